"""A connected socket under trio, which sends many frames at once and without a task switch.

trio's own streams need a task switch for each send. Here ordinary code hands a whole batch of frames to the
kernel, and a task waits only if the kernel takes no more.
"""

from __future__ import annotations

import socket
import sys
from collections import deque
from contextlib import suppress
from typing import Final

import trio
from trio.lowlevel import notify_closing, wait_readable, wait_writable

from stormcellar.dialing import plain_reason
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

RECEIVE_BYTES: Final = 64 << 10
TAKE_BYTES: Final = 1 << 20
"""The most that a channel takes from its outbox at once. The rest can still be dropped."""
KEEPALIVE: Final = {"TCP_KEEPIDLE": 10, "TCP_KEEPINTVL": 5, "TCP_KEEPCNT": 3}
"""Seconds of silence, seconds between probes, and number of probes until TCP closes a dead connection, where
the system supports it. With the default of two hours every partition would leave dead connections behind."""


class Outbox:
    """Frames to be sent. Above `bytes_max` the oldest are dropped and counted."""

    def __init__(self, bytes_max: int = sys.maxsize) -> None:
        self._frames: deque[bytes] = deque()
        self._urgent: deque[bytes] = deque()
        self._bytes_max = bytes_max
        self.bytes = 0
        self.dropped = 0

    def __len__(self) -> int:
        return len(self._frames) + len(self._urgent)

    def push(self, frame: bytes, is_urgent: bool = False) -> None:
        """Queues a frame. An urgent one overtakes the others, and is dropped after them."""
        (self._urgent if is_urgent else self._frames).append(frame)
        self.bytes += len(frame)
        while self.bytes > self._bytes_max:
            self.drop_oldest()

    def take(self) -> bytes:
        """Removes and returns the oldest frames, up to about `TAKE_BYTES`."""
        frames = self._frames
        while self._urgent:
            frames.appendleft(self._urgent.pop())
        if self.bytes <= TAKE_BYTES or len(frames) == 1:
            taken = frames[0] if len(frames) == 1 else b"".join(frames)
            frames.clear()
            self.bytes = 0
            return taken
        oldest: list[bytes] = []
        size = 0
        while frames and size < TAKE_BYTES:
            oldest.append(frames.popleft())
            size += len(oldest[-1])
        self.bytes -= size
        return b"".join(oldest)

    def drop_oldest(self) -> None:
        self.bytes -= len((self._frames or self._urgent).popleft())
        self.dropped += 1

    def drop_all(self) -> None:
        self.dropped += len(self)
        self._urgent.clear()
        self._frames.clear()
        self.bytes = 0


class Channel:
    """One connection. Every error appears as the end of the received data; `broken` has the reason.

    `first` is sent before the content of `outbox`. The outbox may outlive the channel; frames that the
    channel has taken and not sent are lost with it.
    """

    def __init__(self, sock: socket.socket, outbox: Outbox, first: bytes = b"") -> None:
        sock.setblocking(False)
        with suppress(OSError):  # macOS raises if the peer has closed already; reading shows that too
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            for option, value in KEEPALIVE.items():
                if hasattr(socket, option):
                    sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, option), value)
        self._sock = sock
        self._sending = memoryview(first)
        self._draining = trio.Lock()
        self.outbox = outbox
        self.broken: str | None = None

    @property
    def unsent_bytes(self) -> int:
        return len(self._sending) + self.outbox.bytes

    @property
    def blocked(self) -> bool:
        """Whether the kernel has not taken all that was given to it, and still may."""
        return self.broken is None and bool(self._sending)

    @property
    def draining(self) -> bool:
        return self._draining.locked()

    async def receive(self) -> bytes:
        """At least one byte; empty at the end of the connection, also after an error."""
        while self.broken is None:
            try:
                await wait_readable(self._sock)
                data = self._sock.recv(RECEIVE_BYTES)
            except BlockingIOError:
                continue
            except (OSError, trio.ClosedResourceError) as error:
                self._break(error)
            else:
                if not data:
                    self.broken = "closed by the other side"
                return data
        return b""

    def receive_now(self) -> bytes:
        """The data that have arrived. If there are none, `receive` finds out whether the connection has
        ended."""
        try:
            return self._sock.recv(RECEIVE_BYTES) if self.broken is None else b""
        except OSError:
            return b""

    def receive_arrived(self) -> bytes:
        """As `receive_now`, but also with TLS. Only for use while no task is in `receive`."""
        return self.receive_now()

    def ended(self) -> bool:
        """Whether the peer has closed the connection. Only for use while no task is in `receive`."""
        try:
            if not self._sock.recv(1, socket.MSG_PEEK):
                self.broken = "closed by the other side"
        except BlockingIOError:
            pass
        except OSError as error:
            self._break(error)
        return self.broken is not None

    def flush(self) -> bool:
        """Sends as much as the kernel takes at once. False if data is left, which needs `drain`."""
        while self._sending or self._refill():
            if self.broken is not None:
                return True
            try:
                sent = self._sock.send(self._sending)
            except BlockingIOError:
                return False
            except OSError as error:
                self._break(error)
                return True
            self._sending = self._sending[sent:]
        return True

    def _refill(self) -> bool:
        """Takes more frames from the outbox after all earlier ones are sent; whether there are any."""
        if not self.outbox or self.broken is not None:
            return False
        self._sending = memoryview(self.outbox.take())
        return True

    async def drain(self) -> None:
        """Returns when everything is sent or the channel is broken."""
        async with self._draining:
            while not self.flush():
                try:
                    await wait_writable(self._sock)
                except (OSError, trio.ClosedResourceError) as error:
                    self._break(error)

    def close(self) -> None:
        self.broken = self.broken or "closed"
        if self._sock.fileno() != -1:
            notify_closing(self._sock)
            self._sock.close()

    def _break(self, error: Exception) -> None:
        reason = plain_reason(error) if isinstance(error, OSError) else "closed"
        self.broken = self.broken or reason
