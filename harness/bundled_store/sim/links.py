"""The outgoing links of a simulated node, in place of `store/net/link.py`.

A link sends one message at a time, and a large one takes a while. The others wait in a bounded queue, which
drops its oldest messages when it is full. Only gossip overtakes them.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final

from msgspec.msgpack import encode

from stormcellar.harness.core.world.world import World
from stormcellar.store.core.messages import Gossip, PeerMessage, Traced
from stormcellar.store.net.wire import FRAME_BYTES_MAX, WireError

QUEUE_BYTES_MAX: Final = 64 << 20
"""As in a real link, whose module the simulator must not import, because it does I/O."""
HEADER_BYTES: Final = 4
NS_PER_BYTE: Final = 20
"""That is 50 MB a second, because the links to two other replicas share a node's gigabit."""
FREE_BYTES: Final = 4 << 10
"""The usual delays of the network and of a disk already allow for a message or a record of this size."""


def wire_bytes(message: PeerMessage) -> int:
    """The size of a message without its trace, because traces must not change the run. Raises `WireError` if
    it does not fit into a frame."""
    size = len(encode(_untraced(message)))
    if size > FRAME_BYTES_MAX:
        raise WireError(f"a {type(_untraced(message)).__name__} of {size} bytes does not fit into a frame")
    return HEADER_BYTES + size


def sending_ns(size: int) -> int:
    return max(0, size - FREE_BYTES) * NS_PER_BYTE


class SimLink:
    """`deliver` hands a message to the network, once its last byte has left."""

    def __init__(self, world: World, deliver: Callable[[PeerMessage], None]) -> None:
        self._world = world
        self._deliver = deliver
        self._queue: deque[tuple[PeerMessage, int]] = deque()
        self._gossip: deque[tuple[PeerMessage, int]] = deque()
        self._queued_bytes = 0
        self._leaving: PeerMessage | None = None

    def send(self, message: PeerMessage) -> int:
        """Returns the number of older messages that it has displaced. Raises `WireError`."""
        size, dropped = wire_bytes(message), 0
        if self._leaving is None:
            self._begin(message, size)
            return dropped
        queue = self._gossip if isinstance(_untraced(message), Gossip) else self._queue
        queue.append((message, size))
        self._queued_bytes += size
        while self._queued_bytes > QUEUE_BYTES_MAX:
            self._take(self._queue or self._gossip)
            dropped += 1
        return dropped

    def close(self) -> None:
        """Loses all that has not left yet."""
        self._queue.clear()
        self._gossip.clear()
        self._leaving = None

    def _take(self, queue: deque[tuple[PeerMessage, int]]) -> tuple[PeerMessage, int]:
        message, size = queue.popleft()
        self._queued_bytes -= size
        return message, size

    def _begin(self, message: PeerMessage, size: int) -> None:
        if size <= FREE_BYTES:
            self._deliver(message)
        else:
            self._leaving = message
            self._world.at(self._world.now + sending_ns(size), self._finish)

    def _finish(self) -> None:
        message, self._leaving = self._leaving, None
        if message is not None:
            self._deliver(message)
        while self._leaving is None and (queue := self._gossip or self._queue):
            self._begin(*self._take(queue))


def _untraced(message: PeerMessage) -> PeerMessage:
    return message.message if isinstance(message, Traced) else message
