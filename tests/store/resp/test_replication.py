"""Sentinel's responses and WAIT."""

import signal

import pytest
import redis

from stormcellar.store.net.address import Address
from stormcellar.store.resp.commands import respond
from stormcellar.store.resp.connection import Connection, Port
from stormcellar.store.resp.memory import Memory
from tests.support.resp import PATIENCE_S, FailingNode, redis_nodes

ADDRESS = "SENTINEL get-master-addr-by-name stormcellar"


@pytest.mark.real
def test_client_survives_its_node(tmp_path):
    with redis_nodes(tmp_path, 3) as nodes:
        addresses = [("127.0.0.1", node.ready["redis_port"]) for node in nodes]
        sentinels = redis.Sentinel(addresses, sentinel_kwargs={"retry": None}, socket_timeout=PATIENCE_S)
        with sentinels.master_for("stormcellar") as client:
            assert client.incr("n") == 1
            nodes[0].end(signal.SIGKILL)
            assert client.incr("n") == 2
        for sentinel in sentinels.sentinels:
            sentinel.close()


@pytest.mark.real
def test_minority_sends_its_clients_away(tmp_path, connect):
    with redis_nodes(tmp_path, 3, redis_timeout_ms=1_000) as nodes:
        sentinel, client, watcher = [connect(nodes[0]) for _ in range(3)]
        own = [b"127.0.0.1", b"%d" % nodes[0].ready["redis_port"]]
        assert any(sentinel(ADDRESS) == own for _ in range(100))
        assert any(watcher("WATCH k") == "OK" for _ in range(100))
        for node in nodes[1:]:
            node.end(signal.SIGKILL)
        assert sentinel(ADDRESS) == "*-1"
        assert b"master,s_down,o_down" in sentinel("SENTINEL masters")[0]
        assert [sentinel(check).code for check in ("PING", "SENTINEL master stormcellar")] == [
            "UNAVAILABLE"
        ] * 2
        assert client("GET k").code == "UNAVAILABLE"
        assert client.file.read() == b""
        assert (watcher("GET k").code, watcher("ECHO open")) == ("UNAVAILABLE", b"open")
        nodes[1].start()
        assert any(sentinel(ADDRESS) == own for _ in range(200))


@pytest.mark.real
@pytest.mark.parametrize("port", [0, 6379])
def test_advertised_address_is_named(tmp_path, connect, port):
    with redis_nodes(tmp_path, 1, redis_advertise=Address("n1.store.test", port)) as (node,):
        assert connect(node)(ADDRESS) == [b"n1.store.test", b"%d" % (port or node.ready["redis_port"])]


@pytest.mark.real
def test_frozen_node_is_announced(tmp_path, connect):
    with redis_nodes(tmp_path, 3) as nodes:
        subscriber = connect(nodes[1])
        assert subscriber("SUBSCRIBE +switch-master") == [b"subscribe", b"+switch-master", 1]
        nodes[0].process.send_signal(signal.SIGSTOP)
        assert subscriber.response()[2].split()[3:] == [b"127.0.0.1", b"%d" % nodes[1].ready["redis_port"]]


@pytest.mark.real
def test_other_names_have_no_master(store):
    assert store("SENTINEL get-master-addr-by-name mymaster") == "*-1"
    assert "it is called stormcellar" in store("SENTINEL master mymaster").text


@pytest.mark.real
def test_wait_counts_a_majority(store, tmp_path, connect):
    assert [store("SET k v"), store("WAIT 2 0"), store("WAITAOF 1 2 0")] == ["OK", 1, [1, 1]]
    with redis_nodes(tmp_path, 1) as (node,):
        assert connect(node)("WAITAOF 1 1 0") == [1, 0]


async def test_wait_counts_no_uncertain_write(autojump_clock):
    connection = Connection(Port(FailingNode("timeout"), Memory(1 << 20), None, 1, False))
    await respond(connection, [b"SET", b"k", b"v"])
    assert await respond(connection, [b"WAITAOF", b"1", b"1", b"0"]) == [0, 0]
