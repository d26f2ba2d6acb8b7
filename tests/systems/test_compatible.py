"""The base classes for compatible servers."""

import json

import pytest

from stormcellar.harness.definitions.database import lookup
from stormcellar.harness.search.fuzz.draw import space_of
from stormcellar.harness.servers.findings.journal import Journal
from stormcellar.harness.servers.scheduling.capabilities import choose_cluster
from stormcellar.harness.servers.strategies.catalog import Strategies
from stormcellar.harness.servers.strategies.strategy import SearchContext
from stormcellar.systems.compatible.mysql import MySQLCompatible
from stormcellar.systems.compatible.postgresql import PostgresqlCompatible
from stormcellar.systems.compatible.redis import RedisCompatible
from tests.support.command import call_harness, part, result_of

REDIS = pytest.mark.needs("linux", "redis-server")
ONE_KILL = "--cluster local --nodes 1 --situation kill --time-limit 0.01 --fault-interval 0.4 --json"


class InPython(RedisCompatible):
    def commands(self, node, nodes):
        return {"server": "python3 server.py"}


class Locked(RedisCompatible):
    password = "Wq7example22x"

    def __init__(self, log="yes"):
        self.log = log

    def commands(self, node, nodes):
        place = f"--bind {node.listen} --port {node.port} --dir {node.data} --appendonly {self.log}"
        user = f"--user default on >{self.password} ~* +@all"
        return {"server": f"redis-server {place} --appendfsync always {user}".split()}


class Huge(Locked):
    client = type("HugeClient", (Locked.client,), {"dump": lambda self, space: "x" * 101_000_000})


def run(folder, system, options):
    return call_harness(folder, "run", f"--system={__name__}:{system}", *options.split(), *ONE_KILL.split())


@pytest.mark.parametrize("base", [RedisCompatible, PostgresqlCompatible, MySQLCompatible])
@pytest.mark.parametrize(("own", "has_sets"), [([], True), (["read"], False), (["read", "add"], True)])
def test_sets_need_their_own_read(base, own, has_sets):
    client = type("Own", (base.client,), dict.fromkeys(own, lambda self, *arguments: None))
    system = type("Mine", (base,), {"client": client, "commands": InPython.commands})()
    assert ("add" in lookup.facts(system)["operations"]) == has_sets


@pytest.mark.real
def test_commands_avoid_the_simulator():
    assert choose_cluster({"system": f"{__name__}:InPython"}) in ("local", "netns")


def test_search_begins_with_commands(tmp_path):
    space = space_of({"system": f"{__name__}:Locked", "cluster": "local", "seed": 1})
    strategies = Strategies(SearchContext(space, Journal(tmp_path)))
    assert next(iter(strategies.by_share.values())).name == "commands"
    assert "dumps" not in {space.workload_and_level(seed)["workload"] for seed in range(20)}


@REDIS
@pytest.mark.real
@pytest.mark.slow
@pytest.mark.parametrize(("log", "status"), [("yes", "valid"), ("no", "invalid")])
def test_acknowledged_elements_must_survive(tmp_path, log, status):
    assert (
        part(result_of(run(tmp_path, "Locked", f"--set log={log} --workload set")), "set")["status"] == status
    )


@REDIS
@pytest.mark.real
@pytest.mark.slow
def test_huge_dump_ends_the_run(tmp_path):
    result = result_of(run(tmp_path, "Huge", "--namespaces 2"))
    assert result["status"] == "failed"
    assert "exceed 200,000,000 bytes" in json.dumps(result)


@REDIS
@pytest.mark.real
@pytest.mark.slow
def test_password_in_dump_is_masked(tmp_path):
    schedule = tmp_path / "scripts.json"
    schedule.write_text(json.dumps({"scripts": [{"before": [f"SET s1 {Locked.password}"]}]}))
    result = result_of(run(tmp_path, "Locked", f"--set log=no --schedule {schedule} --junit out"))
    assert result["status"] == "invalid"
    files = [tmp_path / "runs/latest" / name for name in ("report.html", "results.json", "servers.json")]
    for text in (json.dumps(result), *[file.read_text() for file in (*files, tmp_path / "out")]):
        assert Locked.password not in text
