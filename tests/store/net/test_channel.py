"""Channels and outboxes: limits, partial sends, and the end of a connection."""

from __future__ import annotations

import socket

import pytest
import trio
import trio.testing
from hypothesis import given
from hypothesis import strategies as st

from stormcellar.store.net.channel import Channel, Outbox


@given(st.lists(st.binary(min_size=1, max_size=20)), st.integers(20, 60))
def test_outbox_drops_oldest_frames(frames: list[bytes], bytes_max: int) -> None:
    outbox = Outbox(bytes_max)
    for frame in frames:
        outbox.push(frame)
    kept = frames[outbox.dropped :]
    assert len(outbox) == len(kept)
    assert outbox.bytes == sum(map(len, kept)) <= bytes_max
    if outbox.dropped:
        assert sum(map(len, frames[outbox.dropped - 1 :])) > bytes_max
    assert outbox.take() == b"".join(kept)
    assert (len(outbox), outbox.bytes) == (0, 0)


def pair(first: bytes = b"") -> tuple[Channel, socket.socket]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        ours = socket.create_connection(listener.getsockname())
        theirs, _ = listener.accept()
    return Channel(ours, Outbox(), first), theirs


@pytest.mark.slow
def test_drain_after_partial_send() -> None:
    sent = b"hello" + b"".join(b"%07d" % number for number in range(1_000_000))

    async def main() -> bytes:
        channel, theirs = pair(first=b"hello")
        received = bytearray()

        async def read_all() -> None:
            reader = trio.SocketStream(trio.socket.from_stdlib_socket(theirs))
            async for data in reader:
                received.extend(data)

        async with trio.open_nursery() as nursery:
            for number in range(1_000_000):
                channel.outbox.push(b"%07d" % number)
            assert not channel.flush()
            assert 0 < channel.unsent_bytes < len(sent)
            nursery.start_soon(read_all)
            await channel.drain()
            assert channel.unsent_bytes == 0
            channel.close()
        return bytes(received)

    assert trio.run(main) == sent


@pytest.mark.skipif(not hasattr(socket, "TCP_KEEPIDLE"), reason="needs TCP_KEEPIDLE")
def test_keepalive_detects_dead_peer() -> None:
    channel, theirs = pair()
    idle, interval, count = (
        channel._sock.getsockopt(socket.IPPROTO_TCP, option)
        for option in (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_KEEPCNT)
    )
    assert idle + interval * count <= 30
    channel._sock.close()
    theirs.close()


def test_receive_at_connection_end() -> None:
    async def main() -> None:
        channel, theirs = pair()
        theirs.sendall(b"last words")
        theirs.close()
        assert not channel.ended()
        assert await channel.receive() == b"last words"
        assert channel.ended()
        assert await channel.receive() == b""
        assert channel.broken == "closed by the other side"
        channel.close()

    trio.run(main)


def test_socket_without_options() -> None:
    ours, theirs = socket.socketpair()

    async def main() -> None:
        channel = Channel(ours, Outbox(), first=b"hello")
        assert channel.flush()
        assert theirs.recv(10) == b"hello"
        channel.close()

    trio.run(main)
    theirs.close()


def test_close_wakes_waiting_tasks() -> None:
    async def main() -> None:
        channel, theirs = pair()
        channel.outbox.push(bytes(64 << 20))

        async def read() -> None:
            assert await channel.receive() == b""

        async with trio.open_nursery() as nursery:
            nursery.start_soon(read)
            nursery.start_soon(channel.drain)
            await trio.testing.wait_all_tasks_blocked()
            channel.close()
        theirs.close()

    trio.run(main)


def test_urgent_frames_overtake_data() -> None:
    outbox = Outbox(6)
    outbox.push(b"aa")
    outbox.push(b"1", is_urgent=True)
    outbox.push(b"bb")
    outbox.push(b"2", is_urgent=True)
    outbox.push(b"cc")
    assert (len(outbox), outbox.dropped) == (4, 1)
    assert outbox.take() == b"12bbcc"
    assert (len(outbox), outbox.bytes) == (0, 0)
