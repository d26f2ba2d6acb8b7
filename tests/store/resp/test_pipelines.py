"""A pipeline that is longer than the sockets hold is taken while its commands run, however slow those are."""

import socket
from contextlib import asynccontextmanager
from itertools import groupby

import trio

from stormcellar.store.core.messages import Done
from stormcellar.store.resp.connection import Port
from stormcellar.store.resp.memory import Memory
from stormcellar.store.resp.server import RespServer
from tests.support.resp import packed

PAIR = packed("SET", "a", "v" * 200) + packed("SET", "b", "v" * 200)
"""Commands that alternate between two keys each have a commit of their own."""
SOCKET_BYTES = 64 << 10


class SlowNode:
    """Each write takes a hundredth of a second, until it has to hurry."""

    def __init__(self):
        self.writes, self.hurries = 0, False

    async def ask(self, body, timeout_s):
        self.writes += 1
        await trio.sleep(0 if self.hurries else 0.01)
        return Done(1)


@asynccontextmanager
async def connected(node, memory_bytes):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setblocking(False)
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, SOCKET_BYTES)
        server = RespServer(listener, Port(node, Memory(memory_bytes), None, 2, False))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(server.run)
            async with await trio.open_tcp_stream(*listener.getsockname()) as stream:
                stream.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SOCKET_BYTES)
                yield stream
            nursery.cancel_scope.cancel()


async def codes(stream, count):
    received, lines = bytearray(), 0
    while lines < count:
        data = await stream.receive_some()
        assert data, "the connection has ended"
        received += data
        lines += data.count(b"\n")
    return [line.split()[0].decode() for line in received.splitlines()]


async def test_sender_waits_for_no_command():
    node = SlowNode()
    async with connected(node, 8 << 20) as stream:
        await stream.send_all(PAIR * 2_500)
        assert node.writes < 1_000
        node.hurries = True
        assert await codes(stream, 5_000) == ["+OK"] * 5_000


async def test_overflow_is_refused():
    """The refusals alone would fill the sockets and the port's memory."""
    node = SlowNode()
    async with connected(node, 256 << 10) as stream:
        await stream.send_all(PAIR * 10_000)
        responses = await codes(stream, 20_000)
        assert responses.count("+OK") == node.writes < 2_000
        assert [code for code, _ in groupby(responses)][:2] == ["+OK", "-UNAVAILABLE"]
        await stream.send_all(PAIR)
        assert await codes(stream, 2) == ["+OK"] * 2


async def test_quick_pipeline_may_exceed_the_memory():
    node = SlowNode()
    node.hurries = True
    async with connected(node, 4 << 20) as stream:
        await stream.send_all(packed("SET", "k", bytes(1 << 20)) * 40)
        assert await codes(stream, 40) == ["+OK"] * 40
