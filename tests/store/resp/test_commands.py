"""What a comparison with one Redis cannot show: several nodes, the store's limits, and real clients."""

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from stormcellar.store.core.messages import VALUE_BYTES_MAX
from tests.support.nodes import kv
from tests.support.resp import PATIENCE_S, packed

pytestmark = pytest.mark.real
LARGEST = b"x" * VALUE_BYTES_MAX


def test_data_are_the_linearizable_ones(store, nodes):
    store("SET greeting hello")
    assert kv("get", "greeting", "--node", nodes[1].address).stdout.strip() == "hello"


def test_concurrent_transactions_are_atomic(store, nodes, connect):
    """Nodes that compete for a key may not learn whether their change has won."""

    def transfer(client):
        for command in ("MULTI", "INCR a", "DECR b"):
            client(command)
        return client("EXEC")

    with ThreadPoolExecutor(6) as pool:
        of_each = pool.map(lambda client: [transfer(client) for _ in range(20)], map(connect, nodes * 2))
        responses = [response for some in of_each for response in some]
    done = [tuple(response) for response in responses if isinstance(response, list)]
    assert len(set(done)) == len(done) > 60
    assert set(map(sum, done)) == {0}
    a, b = map(int, store("MGET a b"))
    assert len(done) <= a == -b <= len(responses)


def test_only_the_holder_releases_a_lock(store):
    assert [store("SET lock", name, "NX", "EX", 600) for name in "ab"] == ["OK", "$-1"]
    assert [store("SET lock a EX 900 IFEQ", name) for name in "ba"] == ["$-1", "OK"]
    assert [store("DELEX lock IFEQ b"), store("DELEX lock IFNE a"), store("DELIFEQ lock a")] == [0, 0, 1]


def test_counter_keeps_its_exact_deadline(store, nodes, connect):
    store("SET a 9 EX 600")
    deadline = store("PEXPIRETIME a")
    for node, command in zip(nodes, ("INCR a", "DECRBY a 50", "APPEND a x"), strict=True):
        connect(node)(command)
    assert (store("GET a"), store("PEXPIRETIME a")) == (b"-40x", deadline)


def test_busy_key_still_expires(store):
    store("SET a v PX 200")
    assert any(store("SET a", f"{number}v", "XX", "KEEPTTL") == "$-1" for number in range(5_000))


def test_scan_returns_each_key_once(store, nodes, connect):
    keys = [b"k%02d" % number for number in range(25)]
    store("MSET other v", *[word for key in keys for word in (key, b"")])
    cursor, found = store("SCAN 0 MATCH k* COUNT 4")
    assert "another node" in connect(nodes[1])("SCAN", cursor).text
    while cursor != b"0":
        cursor, more = store("SCAN", cursor, "MATCH", "k*", "COUNT", 4)
        found += more
    assert found == keys


def test_hundred_keys_are_the_limit(store):
    keys = [f"k{number}" for number in range(101)]
    pairs = [word for key in keys for word in (key, "v")]
    for refused in (store("MSET", *pairs), store("MGET", *keys), store("DEL", *keys)):
        assert "at most 100 keys" in refused.text
    assert store("MSETNX", *pairs[2:]) == 1
    assert store("MGET", *keys[1:]) == [b"v"] * 100
    assert store("DEL", *keys[1:]) == 100


@pytest.mark.parametrize(
    ("command", "reason"),
    [
        (("SET k", LARGEST + b"x"), "at most 1048576 bytes"),
        (("APPEND first", LARGEST), "maximum allowed size"),
        (("MSET", *["k", LARGEST] * 9), "at most 8 MiB"),
        (("SET", b"\xff", "v"), "UTF-8"),
        (("SET", b"\0own", "v"), "store's own"),
        (("SET", "", "v"), "1 to 1024 bytes"),
        (("SET k v EX 999999999",), "ten years"),
        (("SET k v IFDEQ 1",), "IFDEQ"),
        (("HSET k f v",), "unknown command 'HSET'"),
        (("SELECT 1",), "databases"),
        (("KEYS *",), "inside a transaction"),
    ],
)
def test_refusal_ends_the_transaction(store, command, reason):
    assert [store("MULTI"), store("SET first v")] == ["OK", "QUEUED"]
    response, result = store(*command), store("EXEC")
    refusal = result if response == "QUEUED" else response
    assert (refusal.code, reason in refusal.text) == ("UNSUPPORTED", True)
    assert store("KEYS *") == []


def test_second_watch_keeps_the_first(store):
    assert [store("WATCH k"), store("SET k changed"), store("WATCH k"), store("MULTI")] == ["OK"] * 4
    assert [store("SET k mine"), store("EXEC"), store("GETDEL k")] == ["QUEUED", "*-1", b"changed"]


def test_failed_watch_ends_the_transaction(store):
    assert store("WATCH", b"\xff").code == "UNSUPPORTED"
    assert [store("MULTI"), store("SET k v"), store("EXEC").code] == ["OK", "QUEUED", "EXECABORT"]
    assert [store("MULTI"), store("EXISTS k"), store("EXEC")] == ["OK", "QUEUED", [0]]


def test_pipeline_is_sent_before_any_read(store):
    """Both directions have more than the sockets hold."""
    keys = [f"k{number}" for number in range(12)]
    store.socket.sendall(b"".join(packed("SET", key, LARGEST) + packed("GET", key) for key in keys))
    assert [store.response() for _ in range(24)] == ["OK", LARGEST] * 12
    assert store("DEL", *keys) == 12


def test_unfinished_requests_leave_room(store, nodes, connect):
    hogs = [connect(nodes[0]) for _ in range(40)]
    for hog in hogs:
        hog.socket.sendall(b"PING\r\n*1\r\n$%d\r\n" % VALUE_BYTES_MAX)
        assert hog.response() == "PONG"
    assert (store("SET k", LARGEST).code, store("SET k v")) == ("UNAVAILABLE", "OK")
    for hog in hogs:
        hog.close()
    assert any(store("SET k", LARGEST) == "OK" for _ in range(100))


@pytest.mark.parametrize("protocol", [2, 3])
def test_redis_py_works(store, nodes, protocol):
    port = nodes[0].ready["redis_port"]
    with redis.Redis(
        "127.0.0.1", port, protocol=protocol, client_name="app", socket_timeout=PATIENCE_S
    ) as client:
        assert client.pipeline().incr("hits").expire("hits", 600).ttl("hits").execute() == [1, True, 600]
        assert list(client.scan_iter()) == [b"hits"]
        assert client.info()["role"] == "master"
        assert client.config_get("append*") == {"appendonly": "yes", "appendfsync": "always"}


DJANGO = """
import sys
from django.core.cache.backends.redis import RedisCache
cache = RedisCache(sys.argv[1], {"OPTIONS": {"socket_timeout": 60}})
cache.set_many({"a": {"x": 1}, "n": 1})
assert (cache.add("a", 2), cache.incr("n"), cache.touch("n", None)) == (False, 2, True)
assert cache.get_many(["a", "n", "z"]) == {"a": {"x": 1}, "n": 2}
assert cache.delete("a") and cache.clear() and not cache.has_key("n")
"""


def test_django_cache_works(store, nodes):
    subprocess.run(
        [sys.executable, "-c", DJANGO, f"redis://127.0.0.1:{nodes[0].ready['redis_port']}"], check=True
    )
