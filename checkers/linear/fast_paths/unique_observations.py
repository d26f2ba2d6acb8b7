"""Observations: pure calls that are legal in several states, inserted into an order of clusters. A heuristic:
an order that it finds is right, but it may miss one.

The history is first decided without its observations. If it is invalid, it stays invalid with them. If it is
valid, the fast path tries to fit the observations in, and may have to give up.

*To show that it is valid,* the fast path puts each observation into the first gap of the order from
unique_order.py that real time and the state allow. It never puts one before an observation that ended before
it started. If an observation has no gap, it is treated as a read of a nearby cluster in whose state it is
legal, provided that no chains cross as a result, and the chains are sorted again. That cluster may belong to
a crashed write that nobody read. These choices are greedy, so an order that is found is correct, but a
failure proves nothing.

*To show that it is invalid,* the fast path looks for an observation that is illegal in the state of some
cluster, but must have happened inside that cluster, because it began after one of the cluster's calls had
ended, and ended before another one started. The core consists of these three calls and their origins.
"""

from __future__ import annotations

from bisect import bisect_left
from itertools import accumulate
from typing import Final

from stormcellar.checkers.linear.fast_paths.unique_clusters import AMBIGUOUS, NO_CLUSTER, Clusters
from stormcellar.checkers.linear.problem import NEVER, Call
from stormcellar.checkers.models import ILLEGAL, Model, State

_LOOKED_AT: Final = 50
"""Clusters tried for each observation."""


def with_observations(order: list[Call], clusters: Clusters, model: Model) -> tuple[list[Call], list[int]]:
    """`order` with each observation inserted as early as possible, and the indices of those that fit nowhere;
    if there are any, none is inserted."""
    states, turns = _states(order, model)
    first_end_from = list(accumulate((call.deadline for call in reversed(order)), min))
    first_end_from.reverse()
    last_start_to = list(accumulate((call.start for call in order), max))
    observed = [(clusters.calls[index], index) for index in clusters.observations]
    by_end = sorted((call.deadline, rank) for rank, (call, _) in enumerate(observed))
    gaps: list[int] = []
    misfits = []
    floor = ended = 0
    for call, index in observed:
        while by_end[ended][0] < call.start:
            floor = max(floor, gaps[by_end[ended][1]])
            ended += 1
        gap = max(floor, bisect_left(first_end_from, call.start))
        last = bisect_left(last_start_to, call.deadline)
        while gap <= last and model.step(states[gap], call.f, call.value) is ILLEGAL:
            gap = turns[gap]
        if gap > last:
            misfits.append(index)
        gaps.append(gap if gap <= last else 0)
    if misfits:
        return order, misfits
    return _merged(order, sorted(zip(gaps, clusters.observations, strict=True)), clusters), []


def _merged(order: list[Call], placed: list[tuple[int, int]], clusters: Clusters) -> list[Call]:
    whole: list[Call] = []
    done = 0
    for gap, index in placed:
        whole += order[done:gap]
        whole.append(clusters.calls[index])
        done = gap
    return whole + order[done:]


def attach_observations(clusters: Clusters, misfits: list[int], model: Model) -> bool:
    """Turns each misfit into a read of a suitable cluster; False if one has none."""
    followed = {NO_CLUSTER, AMBIGUOUS, *clusters.before.values()}
    zones = _Zones(clusters)
    for index in misfits:
        call = clusters.calls[index]
        cluster = _best_cluster(call, clusters, model, followed, zones)
        if cluster is None:
            return False
        if cluster in clusters.dropped:
            clusters.dropped.remove(cluster)
            if cluster in clusters.could_follow:
                clusters.before[cluster] = clusters.could_follow[cluster]
                followed.add(clusters.could_follow[cluster])
            else:
                clusters.heads.append(cluster)
        clusters.read_of[index] = cluster
        clusters.first_end[cluster] = min(clusters.first_end[cluster], call.deadline)
        clusters.last_start[cluster] = max(clusters.last_start[cluster], call.start)
    adopted = set(misfits)
    clusters.observations = [index for index in clusters.observations if index not in adopted]
    return True


def _best_cluster(
    call: Call, clusters: Clusters, model: Model, followed: set[int], zones: _Zones
) -> int | None:
    """A nearby cluster that `call` could be a read of: the one that extends least past the call's end.
    Dropped clusters count, too."""
    latest = bisect_left(clusters.begun, call.deadline)
    near = range(latest - 1, max(0, latest - _LOOKED_AT), -1)
    dropped = clusters.dropped[: bisect_left(clusters.dropped, latest)][-_LOOKED_AT:]
    candidates: list[tuple[int, int, int]] = []
    for cluster in [*(cluster for cluster in near if cluster not in dropped), *dropped]:
        if call.start > clusters.first_end[cluster] or not zones.admit(cluster, call):
            continue
        if cluster in dropped and clusters.could_follow.get(cluster) in followed:
            continue
        if model.step(clusters.state(cluster, model), call.f, call.value) is not ILLEGAL:
            candidates.append(
                (max(0, clusters.last_start[cluster] - call.deadline), len(candidates), cluster)
            )
    return min(candidates)[-1] if candidates else None


class _Zones:
    """The zones of chains that do not cross, and the bounds inside each chain."""

    def __init__(self, clusters: Clusters) -> None:
        self._clusters = clusters
        self._chain_of = {head: head for head in clusters.heads}
        self._start_before = dict.fromkeys(clusters.heads, -1)
        self._end_after = dict.fromkeys(clusters.heads, NEVER)
        self._zone = {head: (clusters.first_end[head], clusters.last_start[head]) for head in clusters.heads}
        next_of = {before: cluster for cluster, before in clusters.before.items()}
        for head in clusters.heads:
            if head in next_of:
                self._join(head, next_of)
        zones = [(end, start, head) for head, (end, start) in self._zone.items()]
        self._forward = sorted(zone for zone in zones if zone[0] < zone[1])
        self._backward = sorted((start, end, head) for end, start, head in zones if start < end)

    def _join(self, head: int, next_of: dict[int, int]) -> None:
        line = [head]
        while line[-1] in next_of:
            line.append(next_of[line[-1]])
        latest, earliest = -1, NEVER
        for cluster in line:
            self._chain_of[cluster] = head
            self._start_before[cluster] = latest
            latest = max(latest, self._clusters.last_start[cluster])
        for cluster in reversed(line):
            self._end_after[cluster] = earliest
            earliest = min(earliest, self._clusters.first_end[cluster])
        self._zone[head] = (earliest, latest)

    def admit(self, cluster: int, call: Call) -> bool:
        """Whether `call` can be a read of `cluster` without making chains cross or a chain contradict
        itself."""
        first_end = min(self._clusters.first_end[cluster], call.deadline)
        last_start = max(self._clusters.last_start[cluster], call.start)
        before = self._clusters.could_follow.get(cluster)
        head = self._chain_of.get(cluster if before is None else before, cluster)
        chain_end, chain_start = self._zone.get(head, (NEVER, -1))
        start_before = self._start_before.get(cluster, -1 if before is None else chain_start)
        if first_end < start_before or self._end_after.get(cluster, NEVER) < last_start:
            return False
        return not self._crossed(head, min(chain_end, first_end), max(chain_start, last_start))

    def _crossed(self, head: int, first_end: int, last_start: int) -> bool:
        rank = bisect_left(self._forward, (last_start,)) - 1
        if rank >= 0 and self._forward[rank][2] == head:
            rank -= 1
        if rank >= 0 and self._forward[rank][1] > first_end:
            return True
        low, high = bisect_left(self._backward, (first_end,)), bisect_left(self._backward, (last_start,))
        return any(end < last_start and other != head for _, end, other in self._backward[low:high])


def _states(order: list[Call], model: Model) -> tuple[list[State], list[int]]:
    """For each gap in the order: the state, and the next gap after a call that may change it."""
    states = [model.initial]
    for call in order:
        states.append(model.step(states[-1], call.f, call.value))
    turns = [len(order) + 1] * (len(order) + 1)
    for gap in range(len(order) - 1, -1, -1):
        turns[gap] = turns[gap + 1] if model.pure(order[gap].f, order[gap].value) else gap + 1
    return states, turns
