"""Scripts from `COMMAND DOCS`, and the count of the options that a server has accepted."""

import socketserver
import threading
from contextlib import closing, contextmanager
from random import Random

import msgspec
import pytest
import redis

from stormcellar.checkers.dumps.check import CommandCoverage
from stormcellar.checkers.dumps.options import OptionCoverage, option_coverage
from stormcellar.checkers.dumps.records import Documentation, Executed, Snapshot
from stormcellar.harness.servers.strategies.commands.report import figures
from stormcellar.systems import Namespace, Unsupported
from stormcellar.systems.clients.redis_databases import Databases
from stormcellar.systems.clients.redis_docs import read_documented
from stormcellar.systems.clients.redis_tagged import ForeignKeys
from stormcellar.systems.commands import redis as templates
from stormcellar.systems.commands.redis_documented import Argument, Documented, DocumentedCommand, script
from tests.support.command import call_harness, part, result_of
from tests.support.seeds import seeds
from tests.systems.test_compatible import REDIS, Locked
from tests.systems.test_second_responses import ERROR, OK, Handler

KEY = Argument("key", "key")
YEAR_MS = 365 * 86_400_000


def commands_of(seed, *arguments, **traits):
    """The words of many commands of a module that we do not know."""
    documented = Documented([DocumentedCommand("NEW.PUT", "new", arguments, **traits)])
    random = Random(seed)
    return [command.split() for _ in range(20) for command in documented.script(random)]


@pytest.mark.parametrize("seed", seeds(5))
def test_commands_follow_the_grammar(seed):
    choice = Argument("mode", "oneof", parts=tuple(Argument("x", "pure-token", word) for word in ("A", "B")))
    keys = Argument("key", "key", is_multiple=True)
    limit = Argument("count", "integer", "LIMIT", is_optional=True)
    commands = commands_of(seed, Argument("numkeys", "integer"), keys, choice, limit)
    shapes = set()
    for _, count, *words in commands:
        assert {*words[: int(count)]} <= {"k1", "k2", "k3"}
        shapes.add((int(count), *words[int(count) :][:2]))
    assert shapes == {(n, mode, *more) for n in (1, 2) for mode in "AB" for more in ([], ["LIMIT"])}


@pytest.mark.parametrize("seed", seeds(5))
@pytest.mark.parametrize(
    "time",
    [
        Argument("ttl", "integer"),
        Argument("expire_after", "string"),
        Argument("period", "double"),
        Argument("value", "integer", "PX"),
        Argument("at", "unix-time"),
    ],
)
def test_nothing_expires_soon(time, seed):
    """A number that is large as milliseconds is also large as seconds, and as a moment in either unit."""
    times = {int(words[-1]) for words in commands_of(seed, KEY, time)}
    assert min(times) <= 0
    assert min(each for each in times if each > 0) > 100 * YEAR_MS


def test_blocking_command_hardly_waits():
    commands = commands_of(1, KEY, Argument("timeout", "double"), blocks=True)
    assert {words[-1] for words in commands} == {"0.002"}


@pytest.mark.parametrize(
    ("arguments", "traits"),
    [
        ([KEY], {"is_administrative": True}),
        ([KEY], {"blocks": True}),
        ([Argument("index", "string")], {}),
        ([KEY, Argument("host", "string")], {}),
        ([KEY, Argument("source", "of-the-future")], {}),
        ([KEY, Argument("by", "pattern", "BY", is_optional=True)], {}),
    ],
)
def test_harmful_commands_are_not_sent(arguments, traits):
    assert commands_of(1, *arguments, **traits) == []


def test_fifth_of_scripts_is_documented():
    documented, random = Documented([DocumentedCommand("NEW.PUT", "new", (KEY,))]), Random(1)
    count = sum(script(random, documented)[0].startswith("NEW.PUT") for _ in range(500))
    assert 75 < count < 125


def test_templates_remain_without_documentation():
    assert script(Random(1), Unsupported("no")) == templates.script(Random(1))


@contextmanager
def responding(kind, responses):
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        server.responses, server.daemon_threads = responses, True
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        with closing(kind(redis.Redis(*server.server_address, protocol=2))) as client:
            yield client
        server.shutdown()


@pytest.mark.parametrize("response", [ERROR, OK, b"*0\r\n", b"*1\r\n:1\r\n", b"?\r\n"])
def test_server_without_documentation_says_so(response):
    with responding(ForeignKeys, {b"COMMAND": response}) as server:
        assert "COMMAND DOCS" in read_documented(server).reason
        server.execute(Namespace("ns1"), "SET k1 v1")


@pytest.mark.parametrize("kind", [Databases, ForeignKeys])
def test_unknown_type_is_named(kind):
    responses = {b"KEYS": b"*1\r\n+k1\r\n", b"TYPE": b"+bloom\r\n", b"GET": ERROR, b"FUNCTION": b"*0\r\n"}
    with responding(kind, responses | {b"DBSIZE": b":0\r\n"}) as server:
        assert isinstance(server.dump(Namespace("ns1"))["bloom"][b"k1"]["value"], Unsupported)


def test_options_add_up_over_rounds():
    documentation = Documentation({"SET": ["GET", "NX", "XX"], "XGROUP CREATE": ["$", "MKSTREAM"]})

    def of_round(*commands):
        executed = [Executed(command, "", outcome) for command, outcome in commands]
        return option_coverage([Snapshot(), Snapshot(documentation=documentation)], executed)

    first = of_round(("SET k1 v nx", "ok"), ("SET k1 v XX", "refused"), ("MULTI ; SET k1 v GET ; EXEC", "ok"))
    both = first + of_round(("XGROUP CREATE k1 g1 $", "ok"))
    assert both.missed == {"SET": ["GET", "XX"], "XGROUP CREATE": ["MKSTREAM"]}
    assert dict(figures(CommandCoverage(1, options=both)))["options"] == (
        "2 of 5 documented ones accepted; never accepted: SET GET/XX, XGROUP CREATE MKSTREAM"
    )


def test_summary_names_missing_documentation():
    options = option_coverage([Snapshot(documentation=Documentation(why_none="it is too old"))], [])
    assert dict(figures(CommandCoverage(1, options=options)))["options"].endswith("because it is too old")


@REDIS
@pytest.mark.real
@pytest.mark.parametrize("system", ["redis", f"{Locked.__module__}:Locked"])
def test_redis_accepts_its_own_commands(tmp_path, system):
    """No template has a unit other than km. Streams of Redis 7 have bugs that only a restart shows."""
    options = "--cluster local --nodes 1 --workload dumps --namespaces 200 --writers 0 --faults none --seed 1"
    done = call_harness(tmp_path, "run", "--system", system, *options.split(), "--time-limit=0.1", "--json")
    dumps = part(result_of(done), "dumps")
    coverage = msgspec.convert(dumps["details"]["coverage"]["options"], OptionCoverage)
    assert dumps["status"] == "valid"
    assert {"M", "FT", "MI"} & {*coverage.accepted["GEORADIUS"]}
    assert "AUTH" in coverage.missed["MIGRATE"]
