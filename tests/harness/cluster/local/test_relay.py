"""Relays between nodes: each direction can be cut and restored by itself."""

import os
import socket
from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio

from stormcellar.harness.cluster.interference import CLIENTS
from stormcellar.harness.cluster.local.child_process import comes_true
from stormcellar.harness.cluster.local.loopback import free_ports
from stormcellar.harness.cluster.local.relay import Relay, Route
from stormcellar.harness.core.interfaces.cluster import PacketConditions

LIMIT_S = 20


@asynccontextmanager
async def two_nodes(source="n1", server=None):
    """Returns the relay, and the address at which `source` reaches n2, by default an echo server."""

    async def echo(stream):
        try:
            async for data in stream:
                await stream.send_all(data)
        except trio.BrokenResourceError:
            pass

    with trio.fail_after(LIMIT_S):
        async with trio.open_nursery() as nursery:
            (listener,) = await nursery.start(partial(trio.serve_tcp, server or echo, 0, host="127.0.0.1"))
            fronts = [("127.0.0.1", port) for port in free_ports(2)]
            routes = {
                "n1": [Route(fronts[0], ("127.0.0.1", 1))],
                "n2": [Route(fronts[1], listener.socket.getsockname())],
            }
            relay = Relay(routes, lambda opener, target: source)
            await relay.open()
            relay.accept("n2")
            try:
                yield relay, fronts[1]
            finally:
                await relay.close()
                nursery.cancel_scope.cancel()


async def ask(stream, data, within_s=LIMIT_S):
    """The response; empty at the timeout."""
    await stream.send_all(data)
    return await heard(stream, within_s)


async def heard(stream, within_s=LIMIT_S):
    with trio.move_on_after(within_s):
        return await stream.receive_some(100)
    return None


async def held(relay):
    await comes_true(lambda: relay.between_nodes.held().any, LIMIT_S)
    return relay.between_nodes.held()


def test_relay_forwards_both_directions():
    async def main():
        async with two_nodes() as (_, address):
            stream = await trio.open_tcp_stream(*address)
            assert await ask(stream, b"hello") == b"hello"

    trio.run(main)


def test_relay_lists_recent_links(monkeypatch):
    async def main():
        async with two_nodes() as (relay, address):
            stream = await trio.open_tcp_stream(*address)
            assert relay.between_nodes.talking() == set()
            await ask(stream, b"hello")
            assert relay.between_nodes.talking() == {("n1", "n2"), ("n2", "n1")}
            monkeypatch.setattr("stormcellar.harness.cluster.local.relay.LATELY_S", -1.0)
            assert relay.between_nodes.talking() == set()

    trio.run(main)


def test_cut_direction_delivered_after_heal():
    for way in (("n1", "n2"), ("n2", "n1")):

        async def main(way=way):
            async with two_nodes() as (relay, address):
                stream = await trio.open_tcp_stream(*address)
                assert await ask(stream, b"before") == b"before"
                relay.between_nodes.cut({way})
                assert await ask(stream, b"after", 0.1) is None
                assert (await held(relay)).bytes == 5
                assert relay.between_nodes.heal().bytes == 5
                assert await heard(stream) == b"after"
                assert not relay.between_nodes.held().any

        trio.run(main)


def test_new_connection_waits_during_cut():
    async def main():
        async with two_nodes() as (relay, address):
            relay.between_nodes.cut({("n2", "n1")})
            stream = await trio.open_tcp_stream(*address)
            assert await ask(stream, b"hello", 0.1) is None
            assert (await held(relay)).connections == 1
            relay.between_nodes.heal()
            assert await heard(stream) == b"hello"

    trio.run(main)


def test_second_cut_replaces_first():
    async def main():
        async with two_nodes() as (relay, address):
            stream = await trio.open_tcp_stream(*address)
            assert await ask(stream, b"before") == b"before"
            relay.between_nodes.cut({("n1", "n2")})
            await stream.send_all(b"x")
            await held(relay)
            relay.between_nodes.cut({})
            assert await heard(stream) == b"x"

    trio.run(main)


def test_stopped_node_refuses_connections():
    async def main():
        async with two_nodes() as (relay, address):
            stream = await trio.open_tcp_stream(*address)
            assert await ask(stream, b"x") == b"x"
            relay.refuse("n2")
            assert not await heard(stream)
            with pytest.raises(OSError, match="connect"):
                await trio.open_tcp_stream(*address)
            relay.accept("n2")
            assert await ask(await trio.open_tcp_stream(*address), b"x") == b"x"

    trio.run(main)


def test_stopped_node_closes_connections_at_once():
    async def main():
        async with two_nodes() as (relay, address):
            stream = await trio.open_tcp_stream(*address)
            assert await ask(stream, b"x") == b"x"
            relay.refuse("n2")
            with socket.socket(fileno=os.dup(stream.socket.fileno())) as same:
                assert same.recv(1, socket.MSG_DONTWAIT) == b""

    trio.run(main)


def test_cut_between_nodes_spares_clients():
    async def main():
        async with two_nodes(CLIENTS) as (relay, address):
            relay.between_nodes.cut({("n1", "n2"), ("n2", "n1")})
            stream = await trio.open_tcp_stream(*address)
            assert await ask(stream, b"x") == b"x"
            relay.with_clients.cut({(CLIENTS, "n2")})
            assert await ask(stream, b"y", 0.1) is None
            relay.with_clients.heal()
            assert await heard(stream) == b"y"

    trio.run(main)


def test_message_of_unknown_source_waits():
    """Its sender has closed the connection, so it may have come from behind the cut."""

    async def main():
        async with two_nodes(None) as (relay, address):
            relay.between_nodes.cut({("n1", "n2")})
            stream = await trio.open_tcp_stream(*address)
            assert await ask(stream, b"x", 0.1) is None
            relay.between_nodes.heal()
            assert await heard(stream) == b"x"

    trio.run(main)


def test_relay_forwards_end_of_stream():
    async def main():
        async with two_nodes() as (_, address):
            stream = await trio.open_tcp_stream(*address)
            assert await ask(stream, b"x") == b"x"
            await stream.send_eof()
            assert await heard(stream) == b""

    trio.run(main)


@pytest.mark.slow
@pytest.mark.parametrize(
    "conditions",
    [
        PacketConditions(delay_ms=200),
        PacketConditions(loss=1),
        PacketConditions(rate_kbit=1),
    ],
    ids=["late", "lossy", "slow"],
)
def test_worse_link_delays_data(conditions):
    async def main():
        async with two_nodes() as (relay, address):
            stream = await trio.open_tcp_stream(*address)
            ways = relay.between_nodes
            ways.shape(["n1"], conditions)
            began = trio.current_time()
            assert await ask(stream, 25 * b"x") == 25 * b"x"
            assert trio.current_time() - began >= 0.19
            assert ways.shape((), PacketConditions()) == 1

    trio.run(main)


async def test_leaving_client_cuts_its_request(monkeypatch):
    monkeypatch.setattr("stormcellar.harness.cluster.local.relay.CUT_SHARE", 1.0)
    monkeypatch.setattr("stormcellar.harness.cluster.local.relay._CUT_S", LIMIT_S)
    request, received = b"SET key value", bytearray()

    async def respond_at_end(stream):
        async for data in stream:
            received.extend(data)
        await stream.send_all(b"stored")

    async with two_nodes(CLIENTS, respond_at_end) as (relay, address):
        relay.interference.begin("disconnect", ["n2"], "request", 1.0)
        async with await trio.open_tcp_stream(*address) as stream:
            with pytest.raises(trio.BrokenResourceError):
                await ask(stream, request)
    assert received
    assert request[:-1].startswith(received)
