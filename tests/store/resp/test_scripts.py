"""Scripts on real nodes: atomicity, limits and the sandbox. test_like_redis.py compares their responses."""

import signal
from concurrent.futures import ThreadPoolExecutor

import psutil
import pytest
import redis

from stormcellar.store.resp.scripts.known import BYTES_MAX, KnownScripts
from tests.support.resp import PATIENCE_S, Error, packed, redis_nodes

pytestmark = pytest.mark.real

TRANSFER = """
local balance = tonumber(redis.call('GET', 'from'))
if balance == 0 then return 0 end
redis.call('SET', 'from', balance - 1)
return redis.call('INCR', 'to') + balance - 1
"""
WAYS_OUT = "io os require package debug load loadstring loadfile dofile getfenv newproxy python _G"
AS_IN_REDIS = ("stack overflow", "too many results")
WRITE = "redis.call('SET', 'k', 'v') "


def test_lock_of_redis_py_works(store, nodes):
    clients = [redis.Redis(port=node.ready["redis_port"], socket_timeout=PATIENCE_S) for node in nodes[:2]]
    with clients[0] as first, clients[1] as second:
        with first.lock("job", timeout=600) as lock:
            assert lock.extend(600)
            assert second.ttl("job") > 600
            assert not second.lock("job").acquire(blocking=False)
        assert second.lock("job").acquire(blocking=False)


def test_undeclared_keys_are_atomic(store, nodes, connect):
    store("MSET from 30 to 0")
    with ThreadPoolExecutor(6) as pool:
        of_each = pool.map(lambda ask: [ask("EVAL", TRANSFER, 0) for _ in range(8)], map(connect, nodes * 2))
        sums = [response for some in of_each for response in some if not isinstance(response, Error)]
    assert set(sums) == {0, 30}
    assert store("MGET from to") == [b"0", b"30"]


def test_failed_script_changes_nothing(store):
    for command in (("MULTI",), ("SET before v",), ("EVAL", WRITE + "error('oh')", 0), ("SET after v",)):
        store(*command)
    before, failure, after = store("EXEC")
    assert (before, after) == ("OK", "OK")
    assert failure.text.startswith("ERR user_script:1: oh")
    assert store("KEYS *") == [b"after", b"before"]


def test_returned_error_keeps_the_writes(store):
    assert store("EVAL", WRITE + "return redis.error_reply('LIMIT reached')", 0) == Error("LIMIT reached")
    assert store("GET k") == b"v"


@pytest.mark.parametrize(
    ("script", "reason"),
    [
        ("while true do end", "at most 0.5 s"),
        ("string.find(string.rep('a', 300), '.-.-.-.-.-b')", "at most 0.5 s"),
        ("while true do pcall(function() while true do end end) end", "at most 0.5 s"),
        ("local text = 'x' while true do text = text .. text end", "not enough memory"),
        ("local text = 'x' pcall(function() while true do text = text .. text end end)", "not enough memory"),
        ("local function again() return 1 + again() end again()", "stack overflow"),
        ("local list = {} list[1] = list return list", "nested"),
        ("local list = {} for i = 1, 40 do list = {list, list} end return list", "at most"),
        ("return unpack({}, 0, 2147483647)", "too many results"),
        ("while true do redis.call('PING') end", "at most 1000 calls"),
        ("for i = 1, 200 do redis.call('SET', i, i) end", "at most 100 keys"),
        ("redis.pcall('HSET', 'k', 'f', 'v')", "'HSET' in a script"),
        ("redis.call('EVAL', 'return 1', 0)", "'EVAL' in a script"),
        ("return {double = 1.5}", "type double"),
        ("redis.setresp(3)", "RESP2 only"),
        ("return cmsgpack.pack(1)", "'cmsgpack'"),
        ("redis.set_repl(3)", "'set_repl'"),
        ("cjson.encode_sparse_array(true)", "'encode_sparse_array'"),
        ("string.gsub('a', 'a', function() redis.call('PING') end)", "yield across"),
    ],
)
def test_script_meets_a_limit(store, script, reason):
    error = store("EVAL", WRITE + script, 0)
    assert reason in error.text
    assert error.code == ("ERR" if reason in AS_IN_REDIS else "UNSUPPORTED")
    assert store("EVAL", "return redis.call('EXISTS', 'k')", 0) == 0


@pytest.mark.parametrize("name", WAYS_OUT.split())
def test_script_lacks_a_way_out(store, name):
    assert f"nonexistent global variable '{name}'" in store("EVAL", f"return {name}", 0).text


def test_script_gets_no_bytecode(store):
    assert "bytecode" in store("EVAL", b"\x1bLuaQ\0", 0).text
    assert store("EVAL", "return {type(('').dump), getmetatable('')}", 0) == [b"nil", "$-1"]


def test_scripts_share_no_state(store):
    assert store("EVAL", "rawset(string, 'len', 1) table.insert(math, 1) return string.len", 0) == 1
    assert store("EVAL", "return {string.len('abc'), #math}", 0) == [3, 0]


def test_waiting_scripts_survive_a_bad_one(store, nodes, connect):
    clients = [connect(nodes[0]) for _ in range(4)]
    for number, client in enumerate(clients):
        client.socket.sendall(packed("EVAL", "return redis.call('INCR', KEYS[1])", 1, number) * 20)
    assert "at most 0.5 s" in store("EVAL", "while true do end", 0).text
    for client in clients:
        assert [client.response() for _ in range(20)] == list(range(1, 21))


def test_garbage_harms_no_later_script(store):
    large = "local text, list = string.rep('a', 2^16), {} for i = 1, 16 * 56 do list[i] = i .. text end"
    assert store("EVAL", large, 0) == "$-1"
    for number in range(30):
        assert store("EVAL", "return 1", 0, b"%d" % number + bytes(400_000)) == 1


def test_process_ends_with_its_node(tmp_path, connect):
    with redis_nodes(tmp_path, 1) as (node,):
        client = connect(node)
        assert client("EVAL", "redis.log(redis.LOG_WARNING, 'look', 'here')", 0) == "$-1"
        assert "look here" in node.log.read_text()
        (process,) = psutil.Process(node.process.pid).children()
        node.end(signal.SIGTERM)
        assert not process.is_running()


def test_scripts_can_be_switched_off(tmp_path, connect):
    with redis_nodes(tmp_path, 1, redis_scripts=False) as (node,):
        client = connect(node)
        for command in (("EVAL", "return 1", 0), ("EVALSHA a 0",), ("SCRIPT LOAD", "return 1")):
            assert "redis_scripts" in client(*command).text
        assert not psutil.Process(node.process.pid).children()


def test_unused_scripts_are_forgotten():
    known, source = KnownScripts(), bytes(BYTES_MAX // 3)
    for digest in (b"a", b"b", b"a", b"c"):
        known.add(digest, source)
    assert [digest for digest in (b"A", b"b", b"c") if known.get(digest)] == [b"A", b"c"]
