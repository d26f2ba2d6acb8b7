"""The owners that a node can reach, and the key ranges for which they form a quorum.

An owner that is not alive may have crashed or be cut off; from here both look the same, and both are reported
as a partition. Requests find out for themselves which replicas answer, unless their client has another
node to turn to and this one is cut off.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache
from typing import Any, Final, NamedTuple

from stormcellar.store.core.component import Component, NodeContext
from stormcellar.store.core.gossip.swim import Swim
from stormcellar.store.core.options import MS
from stormcellar.store.core.ownership.layout import Placement
from stormcellar.store.core.ownership.moves import arcs
from stormcellar.store.core.ownership.ring import Ring

SIDE_MAX: Final = 50
"""The most names in one event."""
SILENT_PERIODS: Final = 2
"""A node pings a peer in each period of gossip, so it is alone if it hears nothing for this many."""


class RangeCoverage(NamedTuple):
    """The number of key ranges; of those with a quorum of reachable replicas; of those with at least one."""

    ranges: int
    with_quorum: int
    with_one: int


def range_coverage(place: Placement, up: frozenset[str]) -> RangeCoverage:
    """Within a range each ring (two while ownership moves) has one preference list; a quorum is a majority of
    each list. Uses the layout's number of replicas; buckets with another number are ignored."""
    return _coverage(place.rings, place.layout.replication, up)


@lru_cache(maxsize=32)
def _coverage(rings: tuple[Ring, ...], n: int, up: frozenset[str]) -> RangeCoverage:
    ranges = with_quorum = with_one = 0
    for arc in arcs(rings[0], rings[-1], n, n):
        reached = [(len(up.intersection(nodes)), len(nodes)) for nodes in (arc.old, arc.new)]
        ranges += 1
        with_quorum += all(2 * count > size for count, size in reached)
        with_one += all(count for count, _ in reached)
    return RangeCoverage(ranges, with_quorum, with_one)


class Reachability(Component):
    """`partitioned_since`: (monotonic ns, wall-clock ms), None while all owners are alive. `has_left`
    recognizes former owners, which are not shown as dead when they stop."""

    def __init__(
        self, node: NodeContext, swim: Swim, has_left: Callable[[str], bool] = lambda name: False
    ) -> None:
        self._has_left = has_left
        self.partitioned_since: tuple[int, int] | None = None
        self._node = node
        self._period_nanos = node.options.probe_nanos
        self._swim = swim
        self._checked: tuple[Placement, int] | None = None

    def start(self) -> None:
        self._node.heard_at = self._node.now
        if self._period_nanos:
            self._each_period()

    def member_changed(self, peer: str, state: str) -> None:
        self._check()

    def side(self, reachable: bool = True) -> list[str]:
        """The owners, present and next, that are `reachable`, this node included if it is one; or the
        others."""
        return [node for node in self._node.placement.names if self._reaches(node) == reachable]

    def range_coverage(self) -> RangeCoverage:
        return range_coverage(self._node.placement, frozenset(self.side()))

    def is_cut_off(self) -> bool:
        """Whether this node reaches no quorum for any key. Silence shows that much sooner than gossip, where
        a lone node finds nobody to confirm its suspicions."""
        node = self._node
        if not (self._period_nanos and node.epoch):
            return False
        if node.now - node.heard_at > SILENT_PERIODS * self._period_nanos:
            return not range_coverage(node.placement, frozenset({node.name})).with_quorum
        return self.partitioned_since is not None and not self.range_coverage().with_quorum

    def status(self) -> dict[str, Any]:
        """Times are ms of this node's wall clock."""
        own: dict[str, Any] = {
            "members": self._members(),
            "partitioned_since": None if self.partitioned_since is None else self.partitioned_since[1],
        }
        if self._node.epoch:
            coverage = self.range_coverage()
            own["side"] = self.side()
            own["ranges_with_quorum"] = f"{coverage.with_quorum} of {coverage.ranges}"
            own["ranges_with_one_replica"] = f"{coverage.with_one} of {coverage.ranges}"
        return own

    def _reaches(self, node: str) -> bool:
        """An owner that gossip does not know yet counts as reachable, as gossip will add it as alive."""
        return self._node.alive(node) or node not in self._swim.members

    def _members(self) -> dict[str, dict[str, Any]]:
        swim = self._swim
        members = [swim.me, *sorted(swim.members.all(), key=lambda member: member.node)]
        return {
            member.node: {
                "state": "left" if member.state != "alive" and self._has_left(member.node) else member.state,
                "incarnation": member.incarnation,
                "address": swim.address(member.node),
                "since": None if member is swim.me else swim.members.since(member.node)[1],
            }
            for member in members
        }

    def _each_period(self) -> None:
        """A change of the layout can begin or end a partition, too."""
        self._check()
        self._node.after(self._period_nanos, self._each_period)

    def _check(self) -> None:
        checked = self._node.placement, self._swim.members.version
        if self._checked == checked:
            return
        self._checked = checked
        unseen = self.side(reachable=False)
        if unseen and self.partitioned_since is None:
            self.partitioned_since = (self._node.now, self._node.wall // MS)
            self._report("partitioned", unseen=unseen[:SIDE_MAX])
        elif not unseen and self.partitioned_since is not None:
            lasted_ms = (self._node.now - self.partitioned_since[0]) // MS
            self.partitioned_since = None
            self._report("healed", lasted_ms=lasted_ms)

    def _report(self, kind: str, **fields: Any) -> None:
        coverage = self.range_coverage()
        self._node.happened(
            kind,
            side=self.side()[:SIDE_MAX],
            ranges_with_quorum=f"{coverage.with_quorum} of {coverage.ranges}",
            **fields,
        )
