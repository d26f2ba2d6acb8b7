"""The cluster's time: the median of the owners' wall clocks.

Whether a record is older than the tombstones' grace must not depend on one node's clock: a machine without a
battery for its clock starts at the time at which it stopped.
"""

from __future__ import annotations

from collections.abc import Collection
from statistics import median_high, median_low
from typing import Final

from stormcellar.marks import sometimes
from stormcellar.store.core.component import NodeContext
from stormcellar.store.core.messages import Ping
from stormcellar.store.core.options import MS, SECOND
from stormcellar.store.core.ownership.layout import Placement

ASK_NANOS: Final = 1 * SECOND
"""The minimum interval between questions for unknown clocks."""


class Clocks:
    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._ahead: dict[str, int] = {}
        """For each peer, the ns by which its wall clock is ahead of this node's monotonic clock."""
        self._asked_at = -ASK_NANOS

    def observe(self, peer: str, wall_ms: int) -> None:
        """`wall_ms` is 0 if the peer's release does not send it."""
        if wall_ms:
            self._ahead[peer] = wall_ms * MS - self._node.now

    def wall(self, place: Placement | None = None) -> int:
        """The median of the known clocks of the owners in `place`, by default the present ones, and of this
        node, in ns; of two, the later."""
        return median_high(self._known(place or self._node.placement))

    def _known(self, place: Placement) -> list[int]:
        node, ahead = self._node, self._ahead
        return [node.wall, *[node.now + ahead[name] for name in self._others(place) if name in ahead]]

    def _others(self, place: Placement) -> Collection[str]:
        """The other owners; without a layout, all nodes that this one has heard from."""
        return [name for name in place.names if name != self._node.name] if place.epoch else self._ahead

    def for_events(self) -> int | None:
        """As `agreed`, but of two clocks the earlier one. The times of a stream never go back, so a time
        that is too late would be passed on to all later events, whereas one that is too early is not."""
        return None if self.agreed() is None else median_low(self._known(self._node.placement))

    def agreed(self) -> int | None:
        """As `wall`, if the clocks of a majority are known. If not, None, and the others are asked for
        theirs."""
        others = self._others(self._node.placement)
        unknown = [name for name in others if name not in self._ahead]
        if 2 * len(unknown) < len(others) + 1:
            return self.wall()
        if self._node.now - self._asked_at >= ASK_NANOS:
            sometimes("the clocks of a majority were unknown")
            self._asked_at = self._node.now
            for name in unknown:
                self._node.send(name, Ping(0, self._node.epoch, ()))
        return None
