"""Watches, subscribers and slow readers cannot keep out a write, on any of the three ports."""

import socket
from contextlib import AsyncExitStack, asynccontextmanager

import pytest
import trio

from stormcellar.store.client import NotServed, open_cluster, pool
from stormcellar.store.core import node as core
from stormcellar.store.core.messages import Access, Get, HelloClient, Request, Transact, Watch
from stormcellar.store.net import budgets, server
from stormcellar.store.net.wire import frame
from stormcellar.store.resp import events
from stormcellar.store.resp import server as resp_server
from stormcellar.store.web import http
from tests.support import http_client
from tests.support.resp import packed
from tests.support.runtimes import Nodes

CONNECTIONS = 8
LARGE = bytes(1 << 20)


@pytest.fixture(autouse=True)
def small_ports(monkeypatch):
    for module in (server, http, resp_server, events):
        monkeypatch.setattr(module, "CONNECTIONS_MAX", CONNECTIONS)
    monkeypatch.setattr(budgets, "SLOW_S", 0)


@asynccontextmanager
async def one_node():
    nodes = Nodes(1, http=True, redis=True)
    async with nodes.running() as nursery, AsyncExitStack() as connections:
        yield nodes, nodes.runtimes["n1"], nursery, connections


async def until(condition):
    while not condition():  # noqa: ASYNC110
        await trio.sleep(0.001)


def count_waiting(runtime):
    """The watches that have begun, and wait for a change."""
    return len(runtime._node._coordinator._watches._open)


async def send(connections, address, data):
    """A connection that can hardly receive anything without reading."""
    sock = trio.socket.socket()
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    await sock.connect(tuple(address))
    stream = await connections.enter_async_context(trio.SocketStream(sock))
    await stream.send_all(data)
    return stream


async def test_watches_leave_requests_free(monkeypatch):
    monkeypatch.setattr(server, "OUTSTANDING_MAX", 4)
    monkeypatch.setattr(core, "OPEN_REQUESTS_MAX", 30)
    monkeypatch.setattr(pool, "WATCH_READS_MAX", 4)
    seen = []

    async def watch(key):
        seen.append(await anext(store.watch(key, timeout_s=60)))

    async with (
        one_node() as (nodes, runtime, nursery, _),
        open_cluster(nodes.addresses.values(), "demo") as store,
    ):
        for number in range(40):
            nursery.start_soon(watch, f"k{number}")
        await until(lambda: count_waiting(runtime) == 40)
        for number in range(40):
            await store.put(f"k{number}", b"v", timeout_s=60)
        await until(lambda: len(seen) == 40)


async def test_budget_of_watches(monkeypatch):
    monkeypatch.setattr(core, "OPEN_WATCHES_MAX", 1)
    async with one_node() as (nodes, runtime, nursery, _):
        client = await nodes.open("n1")
        waiting = Watch("k", True, "", (await client.request(Watch("k", True, "", b"", 0))).cursor, 30_000)
        nursery.start_soon(client.request, waiting, 60)
        await until(lambda: count_waiting(runtime))
        assert (await client.request(waiting)).code == "overloaded"
        await client.put("k", b"v")
        await until(lambda: not client.waiting)
        await client.close()


async def test_watching_connections_leave_room():
    refused = []

    async def watch(client):
        try:
            await anext(client.watch("k", timeout_s=60))
        except NotServed as error:
            refused.append(error.code)
        finally:
            await client.close()

    async with one_node() as (nodes, runtime, nursery, _):
        for count in range(1, CONNECTIONS + 1):
            nursery.start_soon(watch, await nodes.open("n1"))
            await until(lambda count=count: count_waiting(runtime) + len(refused) == count)
        assert refused == ["overloaded"] * (CONNECTIONS // 4)
        client = await nodes.open("n1")
        await client.put("other", b"v")
        await client.close()


async def test_subscribers_leave_room():
    async with one_node() as (nodes, _, _, connections):
        replies = []
        for _ in range(CONNECTIONS):
            stream = await send(connections, nodes.redis["n1"], packed("SUBSCRIBE", "+switch-master"))
            replies.append(await stream.receive_some())
        assert sum([reply.startswith(b"-UNAVAILABLE") for reply in replies]) == CONNECTIONS // 4
        stream = await send(connections, nodes.redis["n1"], packed("SET", "k", "v"))
        assert await stream.receive_some() == b"+OK\r\n"


async def store_large_value(nodes):
    client = await nodes.open("n1")
    await client.put("large", LARGE, timeout_s=60)
    await client.close()


async def test_slow_readers_of_own_port():
    reads = [frame(Request(number, 60_000, Get("large", "linearizable"))) for number in range(1, 9)]
    async with one_node() as (nodes, runtime, _, connections):
        await store_large_value(nodes)
        clients = runtime._server._clients.values()
        for count in range(1, CONNECTIONS + 1):
            await send(connections, nodes.addresses["n1"], b"".join([frame(HelloClient("demo")), *reads]))
            await until(
                lambda n=count: sum([each.is_awaited and not each.outstanding for each in clients]) == n
            )
        await store_large_value(nodes)


async def test_slow_readers_of_http():
    async with one_node() as (nodes, runtime, _, connections):
        await store_large_value(nodes)
        replies = runtime._http._connections.replies
        replies._bytes_max = runtime._http._connections.requests._bytes_max = CONNECTIONS * len(LARGE)
        runtime._http._listener.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
        for _ in range(CONNECTIONS):
            await send(connections, nodes.http["n1"], b"GET /kv/large HTTP/1.1\r\nHost: localhost\r\n\r\n")
        await until(lambda: len(replies.sizes) == CONNECTIONS)
        assert (await http_client.ask(nodes.http["n1"].port, "PUT", "/kv/k", LARGE)).status == 204


@pytest.mark.parametrize("commands", [packed("GET", "large") * 8, packed("MULTI")], ids=["reads", "MULTI"])
async def test_slow_clients_of_redis(commands):
    async with one_node() as (nodes, runtime, _, connections):
        await store_large_value(nodes)
        port = runtime._redis
        port._port.memory.bytes_max = port._port.response_memory.bytes_max = 64 << 20
        for _ in range(CONNECTIONS):
            await send(connections, nodes.redis["n1"], commands)
        await until(
            lambda: sum([each.awaited_since is not None for each in port._conversations]) == CONNECTIONS
        )
        port._port.response_memory.bytes_max = 0
        stream = await send(connections, nodes.redis["n1"], packed("SET", "k", LARGE))
        assert await stream.receive_some() == b"+OK\r\n"


async def test_withheld_results_are_not_definite(monkeypatch):
    """A client would repeat a transaction that is refused as `overloaded`."""
    steps = (Access("incr", "n", b"1"), Access("read", "large"))
    async with one_node() as (nodes, runtime, _, _):
        await store_large_value(nodes)
        runtime._http._connections.replies._bytes_max = 0
        body, headers = b'[["incr", "n", 1], ["read", "large"]]', {"Content-Type": "application/json"}
        assert (await http_client.ask(nodes.http["n1"].port, "POST", "/txn", body, headers)).status == 504
        monkeypatch.setattr(server, "SHARE_BYTES", -1)
        monkeypatch.setattr(server, "UNTAKEN_BYTES_MAX", -1)
        client = await nodes.open("n1")
        assert (await client.request(Transact(steps), 60)).values[0] == b"2"
        assert await client.incr("n") == 3
        assert (await client.request(Get("large", "linearizable"))).code == "overloaded"
        await client.close()
