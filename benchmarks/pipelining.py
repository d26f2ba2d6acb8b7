"""A connection that many callers share, as the store's own client has it, for other databases.

Requests that are made at the same moment are sent together, and one task reads the answers for all. So a
client costs about as much for each of the databases that are compared.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from typing import Final, Self

import trio

from stormcellar.dialing import dial
from stormcellar.store.client.errors import Lost, NotSent
from stormcellar.store.net.channel import Channel, Outbox

CONNECT_S: Final = 1.0


class Answer:
    """`content` is set when it has `arrived`, or `error`."""

    __slots__ = ("arrived", "content", "error")

    def __init__(self) -> None:
        self.arrived = trio.Event()
        self.content: bytes | None = None
        self.error = ""


class Pipeline(ABC):
    """Opened by `open`. Requests have numbers, by which `_take_answers` finds them in `_waiting`."""

    FIRST: bytes = b""
    """Sent before the first request."""

    def __init__(self, channel: Channel) -> None:
        self._channel = channel
        self._received = bytearray()
        self._waiting: dict[int, Answer] = {}

    @classmethod
    async def open(cls, port: int, nursery: trio.Nursery) -> Self:
        """Connects to 127.0.0.1, and reads in `nursery` until `close`; raises `NotSent`."""
        try:
            with trio.fail_after(CONNECT_S):
                sock = await dial("127.0.0.1", port)
        except (trio.TooSlowError, OSError) as error:
            raise NotSent(f"nothing answers at port {port}: {error}") from None
        pipeline = cls(Channel(sock, Outbox(), cls.FIRST))
        nursery.start_soon(pipeline._read)
        return pipeline

    def close(self) -> None:
        self._channel.close()

    async def _ask(self, number: int, request: bytes, timeout_s: float) -> bytes | None:
        """The content of the answer; raises `Lost` for an error."""
        answer = self._waiting[number] = Answer()
        with trio.move_on_after(timeout_s) as waiting:
            self._channel.outbox.push(request)
            if len(self._channel.outbox) == 1:  # later callers of this moment leave the sending to the first
                await trio.lowlevel.cancel_shielded_checkpoint()
                await self._channel.drain()
            await answer.arrived.wait()
        if waiting.cancelled_caught or answer.error:
            raise Lost(answer.error or f"no answer within {timeout_s:g} s")
        return answer.content

    async def _read(self) -> None:
        while data := await self._channel.receive():
            self._received += data
            self._take_answers()
        for answer in self._waiting.values():
            answer.error = f"the connection ended: {self._channel.broken}"
            answer.arrived.set()

    @abstractmethod
    def _take_answers(self) -> None:
        """Removes complete answers from `_received` and `_waiting`."""
