"""Limits on repair: its share of the bandwidth, and the speed of the disk."""

from __future__ import annotations

from stormcellar.old_names import keep_attributes
from stormcellar.store.core.component import NodeContext
from stormcellar.store.core.options import SECOND
from stormcellar.store.core.procedure import Await, Procedure, Sleep

keep_attributes(__name__)


class Pace:
    """A limit on bytes per second."""

    def __init__(self, node: NodeContext, bytes_per_second: int) -> None:
        if bytes_per_second < 1:
            raise ValueError(f"repair_bytes_per_second must be at least 1, got {bytes_per_second}")
        self._node = node
        self._bytes_per_second = bytes_per_second
        self._free_at = 0

    def spend(self, count: int) -> Procedure[None]:
        """Adds `count` bytes, and waits until the rate is below the limit."""
        now = self._node.now
        self._free_at = max(self._free_at, now) + count * SECOND // self._bytes_per_second
        if self._free_at > now:
            yield Sleep(self._free_at - now)


def durable(node: NodeContext, deadline: int) -> Procedure[bool]:
    """Waits until all earlier writes are durable; false if they are not at `deadline`."""
    done = yield Await(lambda resume: node.journal.then(lambda: resume(True)), deadline - node.now)
    return bool(done)
