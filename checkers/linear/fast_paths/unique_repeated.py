"""One value that is written repeatedly, such as nil where there are deletes: assigns each read of it to a
write, in one greedy sweep over the history. O(n log n).

In a history with deletions, many calls write nil. The algorithm allows one such repeated value, provided that
no change needs it or leaves it. It first orders the history without the reads of that value, because if that
fails, there is no order with them either.

With `f` for its first end and `s` for its last start, every other chain is then either a wall or a point. A
*wall* has `f < s`, so its value is present for the whole time from `f` to `s`. A *point* has `s < f`, so it
fits anywhere between the two, as long as that is outside the walls.

A sweep over the history now takes each write of the repeated value as late as possible. A call that ends
inside a wall must come before that wall, so its end is moved to the start of the wall. The sweep follows
these rules:

- When a write ends, it is taken if it has not been already. The points that are open come right before it.
- When a wall begins, or when a point ends that cannot have come before the last write, another value becomes
  present. The points that are open come now.
- A read that begins while the repeated value is present reads the last write. Any other read waits.
- When a waiting read ends, the open write with the earliest end is taken, and crashed writes count as ending
  last. If no write is open, there is no linearization.

If the sweep succeeds, the origin of every read is known, and theorem 1 of unique_order.py gives the order.

*Theorem 2.* *If no write is left for a read, there is no linearization.*

*Proof.* Whenever a waiting read ends, a write is needed in its *span*, which runs from the `s` of the last
wall or point before the read to the end of the read. The spans are disjoint, because no write was taken
inside one. Begin with the last span, in which the sweep failed. Add every span whose write is open in it, and
continue in that way transitively. The resulting `k + 1` spans need `k + 1` writes, but only the `k` writes
that were taken are open in any of them, for two reasons:

- For each span `i` except the last, its write `w(i)` ends in or after a later span. If `i` was added because
  of a later span, it is that one. If it was added because of an earlier span `h`, then `w(i)` ends no sooner
  than `w(h)`. By induction, `w(h)` ends in or after a span that is later than `h`, and the argument can be
  repeated until that span is later than `i`.
- Any other write `w` that is open in span `i` did not end there, or it would have been taken. So it ends no
  sooner than `w(i)`, and is open in a later span too. Eventually it is open in the last span, where the sweep
  could have taken it.

The core then consists of these reads, the calls that bound their walls and points, the `k` writes, and the
origins that are needed. A read that lies entirely inside one wall is a conflict by itself. The shortest
invalid prefix is found by bisection.

The sweep takes O(n log n). For an invalid history, finding the core adds the number of all spans times the
number of spans in the core.
"""

from __future__ import annotations

from bisect import bisect_left
from heapq import heappop, heappush
from typing import Final, NamedTuple

from stormcellar.checkers.linear.fast_paths.unique_clusters import NO_CLUSTER, Clusters
from stormcellar.checkers.linear.fast_paths.unique_conflict import Conflict, ConflictEvents, conflict_of
from stormcellar.checkers.linear.fast_paths.unique_order import chains_of
from stormcellar.checkers.linear.problem import NEVER
from stormcellar.checkers.models import Model

# The kinds of events at one position, in processing order.
_WRITE_ENDS, _READ_ENDS, _WALL, _POINT_ENDS, _WRITE_BEGINS, _READ_BEGINS = range(6)

_Event = tuple[int, int, int]
"""A position; the kind of event; the index of a read, or the cluster of a write, a wall or a point."""


class _Zone(NamedTuple):
    """The bounds of a chain. A wall: from its first end to its last start; a point: from its last start to
    its first end."""

    first_end: int
    last_start: int


class _Rewrite(NamedTuple):
    """A restoration of the repeated value: another value had replaced it (`displaced_by`), and `read` needs
    it again. It happened between positions `since` and `until` by the write of cluster `spent_write`
    (NO_CLUSTER: none was left). `until` is the read's end, or the start of the wall `before` in which the
    read ended."""

    read: int
    displaced_by: _Zone
    before: _Zone | None
    since: int
    until: int
    spent_write: int


def assign_reads(clusters: Clusters, model: Model) -> Conflict | None:
    """Assigns each ambiguous read to a write; a Conflict if that is impossible. The clusters must have an
    order without these reads."""
    sweep = _Sweep(clusters)
    evidence = sweep.read_inside_wall() or sweep.run()
    if evidence is not None:
        return conflict_of(clusters, evidence, model)
    clusters.read_of.update((index, sweep.seen[index]) for index in clusters.ambiguous_reads)
    clusters.heads += sweep.used
    clusters.dropped = sorted(set(clusters.dropped).difference(sweep.used))
    for index in clusters.ambiguous_reads:
        _, _, start, end, _ = clusters.calls[index]
        cluster = sweep.seen[index]
        assert end is not None
        clusters.first_end[cluster] = min(clusters.first_end[cluster], end)
        clusters.last_start[cluster] = max(clusters.last_start[cluster], start)
    clusters.ambiguous_reads = []
    return None


class _Sweep:
    """`seen`: the cluster of each ambiguous read; `used`: the clusters of optional writes.

    `_now`: the cluster that is present, or NO_CLUSTER; `_written`: the position of the last write.
    `_others_since`: the walls and points since then, sorted by first end. `_waiting`: the reads that began
    since then."""

    def __init__(self, clusters: Clusters) -> None:
        chains = chains_of(clusters)
        assert chains is not None
        self.seen: Final[dict[int, int]] = {}
        self.used: Final[list[int]] = []
        self._clusters = clusters
        self._zones = {
            head: _Zone(chains.first_end[head], chains.last_start[head])
            for head in set(clusters.heads).difference(clusters.repeated)
        }
        walls = [zone for zone in self._zones.values() if zone.first_end <= zone.last_start]
        self._walls = sorted(walls)
        self._now = 0 if 0 in clusters.repeated else NO_CLUSTER
        self._written = -2
        self._others_since: list[_Zone] = []
        self._waiting: list[int] = []
        self._unused: list[tuple[int, int]] = []
        """A heap of the open writes by deadline; may include some that were used."""
        self._written_clusters: set[int] = set()
        self._rewrites: list[_Rewrite] = []

    def read_inside_wall(self) -> ConflictEvents | None:
        """A read that began and ended inside a wall."""
        for index in self._clusters.ambiguous_reads:
            _, _, start, end, _ = self._clusters.calls[index]
            wall = self._around(start)
            if wall is not None and end is not None and end < wall.last_start:
                return ConflictEvents(end, (start, wall.last_start), (wall.first_end,))
        return None

    def run(self) -> ConflictEvents | None:
        for at, kind, which in sorted(self._events()):
            if kind == _READ_BEGINS:
                if self._now == NO_CLUSTER:
                    self._waiting.append(which)
                else:
                    self.seen[which] = self._now
            elif kind == _WRITE_BEGINS:
                heappush(self._unused, (self._clusters.first_end[which], which))
            elif kind == _WRITE_ENDS:
                if which not in self._written_clusters:
                    self._write(which, at)
            elif kind == _READ_ENDS:
                if which not in self.seen and not self._write_for(which, at):
                    return self._conflict()
            else:
                self._other_value(self._zones[which])
        return None

    def _events(self) -> list[_Event]:
        """All events in order; a call that ends inside a wall must come before it."""
        clusters = self._clusters
        events: list[_Event] = []
        for index in clusters.ambiguous_reads:
            _, _, start, end, _ = clusters.calls[index]
            assert end is not None
            events.append((start, _READ_BEGINS, index))
            events.append((self._before_wall(end), _READ_ENDS, index))
        for cluster in clusters.repeated:
            if cluster:
                events.append((clusters.begun[cluster], _WRITE_BEGINS, cluster))
                if clusters.first_end[cluster] < NEVER:
                    events.append((self._before_wall(clusters.first_end[cluster]), _WRITE_ENDS, cluster))
        for head, zone in self._zones.items():
            is_wall = zone.first_end <= zone.last_start
            events.append((zone.first_end, _WALL if is_wall else _POINT_ENDS, head))
        return events

    def _around(self, position: int) -> _Zone | None:
        rank = bisect_left(self._walls, (position,)) - 1
        return self._walls[rank] if rank >= 0 and position < self._walls[rank].last_start else None

    def _before_wall(self, position: int) -> int:
        wall = self._around(position)
        return position if wall is None else wall.first_end

    def _write(self, cluster: int, at: int) -> None:
        """Writes at `at`: open points come right before, waiting reads right after."""
        self._written_clusters.add(cluster)
        self._now = cluster
        self._written = at
        self._others_since.clear()
        for index in self._waiting:
            self.seen.setdefault(index, cluster)
        self._waiting.clear()

    def _other_value(self, zone: _Zone) -> None:
        """A wall begins or a point ends. The other value came right before the last write, or it replaces the
        value now."""
        if zone.last_start > self._written:
            self._now = NO_CLUSTER
            self._others_since.append(zone)

    def _write_for(self, index: int, at: int) -> bool:
        """Restores the value for a read that ends; False if no write is left."""
        while self._unused and self._unused[0][1] in self._written_clusters:
            heappop(self._unused)
        _, _, start, end, _ = self._clusters.calls[index]
        displaced_by = self._others_since[bisect_left(self._others_since, (start,)) - 1]
        spent_write = self._unused[0][1] if self._unused else NO_CLUSTER
        before = None if end == at else self._around(end or 0)
        self._rewrites.append(_Rewrite(index, displaced_by, before, displaced_by.last_start, at, spent_write))
        if spent_write == NO_CLUSTER:
            return False
        if self._clusters.first_end[spent_write] == NEVER:
            self.used.append(spent_write)
        self._write(spent_write, at)
        return True

    def _conflict(self) -> ConflictEvents:
        """The last restoration, and transitively all those with a write that could have served one of
        these."""
        clusters = self._clusters
        last = self._rewrites.pop()
        involved, left = [last], self._rewrites
        for rewrite in involved:
            able = [
                other
                for other in left
                if clusters.begun[other.spent_write] <= rewrite.until
                and clusters.first_end[other.spent_write] >= rewrite.since
            ]
            involved += able
            left = [other for other in left if other not in able]
        zones = [rewrite.displaced_by for rewrite in involved] + [
            rewrite.before for rewrite in involved if rewrite.before is not None
        ]
        starts = [zone.last_start for zone in zones] + [
            clusters.calls[rewrite.read].start for rewrite in involved
        ]
        starts += [clusters.begun[rewrite.spent_write] for rewrite in involved[1:]]
        return ConflictEvents(last.until, tuple(starts), tuple(zone.first_end for zone in zones))
