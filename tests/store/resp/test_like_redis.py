"""A real Redis and the store get the same random commands, and must give the same responses."""

import platform
import re
import subprocess
import time
from contextlib import closing
from hashlib import sha1
from random import Random

import pytest

from stormcellar.store.resp.missing import MISSING_SUBCOMMANDS, OF_REDIS
from stormcellar.systems import Templates
from tests.support.nodes import free_ports
from tests.support.resp import Error, RespClient
from tests.support.seeds import seeds

pytestmark = [pytest.mark.real, pytest.mark.needs("redis-server")]

ON_KEYS = r"""
SET <key> <value>
set <key> <value> <NX|xx|||> <GET||> <<expiry>|KEEPTTL|>
SET <key> <value> <option> <option> <option?>
<SETNX|GETSET|APPEND> <key> <value>
<SETEX <key> <seconds>|PSETEX <key> <ms>> <value>
<MSET|MSETNX> <key> <value> <<key> <value>|<key> <value>|<key>|>
<GET|GET|GETDEL|STRLEN|TYPE|PERSIST|INCR|DECR> <key>
<MGET|MGET|EXISTS|DEL|UNLINK> <key> <key?> <key?>
GETEX <key> <<expiry>|PERSIST|<option>|>
<INCRBY|DECRBY> <key> <integer>
<RENAME|RENAMENX> <key> <key>
<EXPIRE <key> <seconds>|PEXPIRE <key> <ms>> <condition?> <condition?>
<EXPIREAT <key> <at>|PEXPIREAT <key> <at>000> <condition?> <condition?>
<TTL|PTTL|EXPIRETIME|PEXPIRETIME> <key>
<GET|SET <key>|INCR <key> 1|PING|PING <value>|ECHO <value>|SELECT 0>
"""
FLOATS = "INCRBYFLOAT <key> <float>\n" if platform.machine() == "x86_64" else ""
COMPARISONS = """
SET <key> <value> <IFEQ|IFNE> <value> <GET|> <expiry?>
DELEX <key> <IFEQ <value>|IFNE <value>|IFEQ|>
"""
HOUR_S = 3600
LUA = r"""
return <lua>
return {<lua>, <lua>, <lua>}
local first = <call> return {first, <call>, <call>}
if <call> then return <call> else return <lua> end
return {pcall(function() return <lua>, redis.call(<words>) end)}
return {xpcall(function() error(<lua>) end, function(problem) return type(problem) end)}
return cjson.encode(<lua>)
return cjson.encode(cjson.decode(<json>))
return cjson.decode(<json>)
return <tostring|type|tonumber|redis.status_reply>(<text>)
"""
OTHER_SCRIPTS = [
    "return redis.call('INCR', 'text')",
    "return redis.call('GET')",
    "return redis.call()",
    "return redis.pcall('NO-SUCH')",
    "return redis.call('GET', {})",
    "return redis.pcall('SET', 'k', nil)",
    "return redis.call('SET', 'k', 0.1) and redis.call('GET', 'k')",
    "return redis.sha1hex('abc')",
    "return redis.error_reply('-OWN code')",
    "return redis.error_reply('word')",
    "error({err = 'OWN code'})",
    "error('plain')",
    "return missing",
    "new = 1",
    "redis.call = nil",
    "return (",
    "return {1, nil, 3}",
    "return 1, 2",
    "#!lua\nreturn redis.call('SET', 'k', 1)",
    "#!lua flags=no-writes\nreturn redis.call('SET', 'k', 1)",
]


@pytest.fixture
def redis_port(tmp_path):
    (port,) = free_ports(1)
    words = ["redis-server", "--port", str(port), "--bind", "127.0.0.1", "--save", ""]
    with subprocess.Popen(words, cwd=tmp_path, stdout=subprocess.PIPE) as server:
        assert any(b"Ready to accept" in line for line in server.stdout)
        yield port
        server.kill()


def random_command(random, lines, hours):
    """Each command has another lifetime, so that GT and LT do not depend on milliseconds."""
    seconds = hours * HOUR_S
    templates = Templates(
        lines,
        key="a a b c:1 é",
        value=["v", "w", "<integer>", "<float>", '""', r'"\x00\xff\r\n"', r"'it\'s'", '" 1"'],
        integer="0 1 2 -1 007 +1 -0 9223372036854775807 -9223372036854775808 9223372036854775808",
        float="0.1 0.2 -1.5 1000.1 .5 5. 3e3 1e-30 1e30 9007199254740993 -0 inf nan 1e",
        seconds=f"{seconds} " * 6 + "0 -1 x 9223372036854775807",
        ms=f"{seconds}000 " * 6 + "0 -1",
        at=f"{int(time.time()) + seconds} " * 6 + "1",
        expiry=["EX <seconds>", "px <ms>", "EXAT <at>", "PXAT <at>000"],
        option=["NX", "XX", "GET", "KEEPTTL", "PERSIST", "EX", "<expiry>"],
        condition="NX XX gt LT NX XX gt LT ZZ",
    )
    return templates(random)[0]


def comparable(command, response):
    """The two servers have not received their commands at the same time."""
    if (
        command.split()[0] in ("TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME")
        and type(response) is int
        and response > 0
    ):
        seconds = response / 1000 if command.startswith("P") else response
        return round((seconds - time.time() if "TIME" in command else seconds) / HOUR_S)
    return response


@pytest.mark.parametrize("protocol", [2, 3])
def test_random_commands(protocol, store, nodes, connect, redis_port):
    with closing(RespClient(redis_port)) as redis, closing(RespClient(redis_port)) as second:
        first, other = (redis, store), (second, connect(nodes[1]))
        lines = ON_KEYS + FLOATS + ("" if isinstance(redis("DELEX a"), Error) else COMPARISONS)
        for client in (*first, *other):
            client("HELLO", protocol)
        for seed in seeds(3):
            random = Random(f"{seed}/{protocol}")
            commands = (
                random_command(random, lines, hours) for hours in random.sample(range(1, 50_000), 2000)
            )
            ask_both(first, "FLUSHDB")
            for _ in range(250):
                if random.random() < 0.85:
                    ask_both(random.choice([first, other]), next(commands))
                    continue
                ask_both(first, random.choice(["WATCH a", "WATCH b a", "UNWATCH", "EXEC", "DISCARD"]))
                ask_both(other, next(commands))
                queued = [next(commands) for _ in range(random.randrange(5))]
                for command in ["MULTI", *queued]:
                    ask_both(first, command)
                ask_both(first, random.choice(["EXEC"] * 5 + ["DISCARD"]), queued)


def ask_both(clients, command, queued=()):
    print(command)
    theirs, ours = [comparable(command, client.inline(command)) for client in clients]
    if queued and isinstance(theirs, list) and isinstance(ours, list):
        theirs, ours = [list(map(comparable, queued, responses)) for responses in (theirs, ours)]
    assert ours == theirs


def random_script(random):
    templates = Templates(
        LUA,
        lua="<text> <number> <call> nil true false {} {<number>,<text>} {a=<number>} {[3]=<text>} KEYS ARGV",
        text=r"""'a' '' '12' 'é/\n\0\127"' ARGV[1] KEYS[2]""",
        number="0 1 -7 2.9 -2.9 1e15 1/3 2^53 #ARGV",
        call="redis.pcall(<words>)",
        words=(
            "'get',<key> 'INCRBY',<key>,<number> 'SET',<key>,<text> 'set',<key>,<number>,'NX' 'DEL',<key> "
            "'MGET',<key>,<key> 'APPEND',<key>,<text> 'PERSIST',<key> 'PEXPIRE',<key>,1e9 'PING' 'TYPE',<key>"
        ),
        key="KEYS[1] KEYS[2] 'c'",
        json=r"""'[]' '{}' '[1,null,"x"]' '{"a":{"b":[true,false]}}' '-1.5e2' [["\u00e9\ud83d\ude00\n"]]""",
    )
    return templates(random)[0]


def without_internals(response):
    """Redis also names the line of the script, and has a field for its statistics in an error."""
    if isinstance(response, bytes):
        return re.sub(rb'"ignore_error_stats_update":true,|,"ignore_error_stats_update":true', b"", response)
    if isinstance(response, Error) and re.search(r"write flag using|from read-only scripts", response.text):
        return "no writes"  # Redis may know that from the flags, and we only at the write
    if isinstance(response, Error):
        return re.sub(r", on @user_script:\d+\.$", "", response.text)
    return response


@pytest.mark.parametrize("protocol", [2, 3])
def test_random_scripts(protocol, store, redis_port):
    with closing(RespClient(redis_port)) as redis:
        for client in (redis, store):
            client("HELLO", protocol)
            client("SET text abc")
            client("SCRIPT FLUSH")
        random = Random(f"{seeds(3)}/{protocol}")
        for script in [*OTHER_SCRIPTS, *[random_script(random) for _ in range(100 * len(seeds(3)))]]:
            digest = sha1(script.encode()).hexdigest()
            command = random.choice(["EVAL", "EVAL", "EVAL", "EVAL_RO", "EVALSHA", "EVALSHA_RO"])
            words = [command, digest if "SHA" in command else script, 2, "a", "b", "5"]
            for request in (words, ["SCRIPT EXISTS", digest], ["EVAL", script, *words[2:]]):
                assert without_internals(store(*request)) == without_internals(redis(*request)), request


@pytest.mark.parametrize(
    "commands",
    [
        ["AUTH default any", "AUTH other any", "HELLO 2 AUTH other any"],
        ["MULTI", "SET a 1", "EXEC now", "SET b 1", "GET a", "EXEC now"],
        ["EVAL return -1", "EVAL return 1", "EVAL return x", "WAIT 1 -1", "WAIT x 0"],
        ["CLUSTER INFO", "PING a b", "UNSUBSCRIBE", "PUNSUBSCRIBE a", "MULTI", "PING", "EXEC"],
        ["SUBSCRIBE +sdown", "PSUBSCRIBE *", "PING", "PING a", "GET a", "UNSUBSCRIBE", "RESET", "PING"],
    ],
)
def test_small_mistakes(store, redis_port, commands):
    with closing(RespClient(redis_port)) as redis:
        assert list(map(store, commands)) == list(map(redis, commands))


def test_what_redis_runs_is_unsupported(store, redis_port):
    """A newer Redis has further commands, which get the error of the version that the port claims."""
    with closing(RespClient(redis_port)) as redis:
        is_claimed_version = b"redis_version:7.0." in redis("INFO server")
        theirs = set(redis("COMMAND LIST"))
    commands = {name for name in theirs if b"|" not in name}
    assert commands == OF_REDIS if is_claimed_version else commands >= OF_REDIS
    assert {b"client|" + name for name in MISSING_SUBCOMMANDS[b"client"]} < theirs
    for name in OF_REDIS - {b"cluster", *store("COMMAND LIST")}:
        assert store(name.decode()).code == "UNSUPPORTED"


def test_random_patterns(store, redis_port):
    with closing(RespClient(redis_port)) as redis:
        random = Random(1)
        for _ in range(80):
            key = "".join(random.choices("aabc-]^*\\", k=random.randint(1, 3)))
            assert store("SET", key, "") == redis("SET", key, "")
        for _ in range(600):
            pattern = "".join(random.choices("aabc**?[[]]^-\\", k=random.randrange(7)))
            assert store("KEYS", pattern) == sorted(redis("KEYS", pattern)), pattern
