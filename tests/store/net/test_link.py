"""Outgoing links: lost messages, log lines, and the first frame."""

from __future__ import annotations

import logging
import random

import pytest
import trio
import trio.testing

from stormcellar.store.core.messages import HelloPeer
from stormcellar.store.net.address import Address
from stormcellar.store.net.handshake import PLAIN
from stormcellar.store.net.link import Dialer, Link
from stormcellar.store.net.wire import FrameDecoder, decode_opening
from tests.support.nodes import free_ports

HELLO = HelloPeer("demo", "n1", 1, "layout", "127.0.0.1:7000")


def link_to(port: int) -> Link:
    return Link("n2", Address("127.0.0.1", port), Dialer(PLAIN, lambda: HELLO), random.Random(1))


def test_link_to_missing_peer(
    caplog: pytest.LogCaptureFixture,
) -> None:
    (port,) = free_ports(1)

    async def main() -> None:
        link = link_to(port)
        with trio.fail_after(10):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(link.run)
                for attempt in range(3):
                    link.outbox.push(b"lost")
                    while link.outbox.dropped <= attempt:
                        await trio.testing.wait_all_tasks_blocked(0.01)
                nursery.cancel_scope.cancel()

    caplog.set_level(logging.INFO)
    trio.run(main)
    assert [record.getMessage() for record in caplog.records] == [
        f'link-down peer=n2 at=127.0.0.1:{port} reason="Connection refused"'
    ]


def test_link_keeps_message_burst() -> None:
    outbox = link_to(1).outbox
    for _ in range(10_000):
        outbox.push(b"a short one")
    for _ in range(60):
        outbox.push(bytes(1 << 20))
    assert outbox.dropped == 0


def test_link_reconnects_with_hello() -> None:
    async def main() -> None:
        (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
        link = link_to(listener.socket.getsockname()[1])
        with trio.fail_after(10):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(link.run)
                for _ in range(3):
                    async with await listener.accept() as stream:
                        assert decode_opening(await _first_frame(stream)) == HELLO
                nursery.cancel_scope.cancel()

    trio.run(main)


async def test_redirect_spares_old_address() -> None:
    """The node flushes its links before their tasks can run."""
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    link = link_to(listener.socket.getsockname()[1])
    async with listener, trio.open_nursery() as nursery:
        nursery.start_soon(link.run)
        async with await listener.accept() as stream:
            await _first_frame(stream)
            link.redirect(Address("127.0.0.1", *free_ports(1)))
            link.outbox.push(b"for the new address")
            link.channel.flush()
            assert await stream.receive_some() == b""
        nursery.cancel_scope.cancel()


def test_peer_sends_on_foreign_link(caplog: pytest.LogCaptureFixture) -> None:
    async def main() -> None:
        (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
        link = link_to(listener.socket.getsockname()[1])
        with trio.fail_after(10):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(link.run)
                async with await listener.accept() as stream:
                    await stream.send_all(b"!")
                    await _first_frame(stream)
                    assert await stream.receive_some() == b""
                nursery.cancel_scope.cancel()

    trio.run(main)
    assert "it sent something on a link that only this node may use" in caplog.text


async def _first_frame(stream: trio.SocketStream) -> bytes:
    decoder = FrameDecoder()
    while True:
        decoder.feed(bytes(await stream.receive_some()))
        for payload in decoder:
            return payload
