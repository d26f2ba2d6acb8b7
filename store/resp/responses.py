"""Sends the responses of a connection. Many clients send a whole pipeline before they read, so what the
socket does not take at once is sent in the background."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass
from typing import Final

import trio

from stormcellar.store.net.channel import RECEIVE_BYTES, Channel
from stormcellar.store.net.server import SHARE_BYTES
from stormcellar.store.resp.memory import Memory, Share

STALL_S: Final = 30.0
"""How long a client may hold more than its share of memory without sending or reading."""
ENTRY_BYTES: Final = 96
"""What Python needs for a `Repeated`, apart from its content."""


@dataclass(slots=True)
class Repeated:
    """Equal responses in a row. So the refusals of a pipeline need no memory, however long it is."""

    encoded: bytes
    count: int = 1


class Responses:
    def __init__(self, channel: Channel, memory: Memory, nursery: trio.Nursery) -> None:
        self._channel = channel
        self._memory = memory
        self._nursery = nursery
        self._share = Share(memory, "unread responses")
        self._waiting: deque[Repeated] = deque()
        self._waiting_bytes = 0
        self._sent: trio.Event | None = None
        """Exists while a task sends."""
        self.sending_since = 0.0

    @property
    def is_sending(self) -> bool:
        return self._sent is not None

    @property
    def uses_too_much(self) -> bool:
        return self._share.held > SHARE_BYTES and self._memory.used > self._memory.bytes_max // 2

    def send(self, encoded: bytes, may_wait: bool = False) -> None:
        """A response that `may_wait` is sent together with the following ones, at the next checkpoint."""
        if self._sent is None:
            self._channel.outbox.push(encoded)
            if not may_wait and self._channel.flush():
                return
            self._sent, self.sending_since = trio.Event(), trio.current_time()
            self._nursery.start_soon(self._send_rest, self._sent)
        elif self._waiting and self._waiting[-1].encoded == encoded:
            self._waiting[-1].count += 1
        else:
            self._waiting.append(Repeated(encoded))
            self._waiting_bytes += len(encoded) + ENTRY_BYTES
        self._share.resize(self._channel.unsent_bytes + self._waiting_bytes)

    async def wait_until_sent(self) -> None:
        if self._sent is not None:
            await self._sent.wait()

    async def _send_rest(self, sent: trio.Event) -> None:
        channel = self._channel
        try:
            while channel.broken is None and (channel.unsent_bytes or self._refill()):
                before = channel.unsent_bytes
                self._share.resize(before + self._waiting_bytes)
                with trio.move_on_after(STALL_S) as waiting:
                    await channel.drain()
                if waiting.cancelled_caught and channel.unsent_bytes == before:
                    channel.close()
        finally:
            self._waiting.clear()
            self._sent, self._waiting_bytes = None, 0
            self._share.resize(0)
            sent.set()

    def _refill(self) -> bool:
        """Gives the channel the next responses; False if none are waiting."""
        outbox = self._channel.outbox
        while self._waiting and outbox.bytes < RECEIVE_BYTES:
            first = self._waiting[0]
            outbox.push(first.encoded)
            first.count -= 1
            if not first.count:
                self._waiting_bytes -= len(self._waiting.popleft().encoded) + ENTRY_BYTES
        return bool(outbox)
