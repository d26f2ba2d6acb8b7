"""The reason why clusters have no order: a conflict, and the calls that make it. O(n log n).

For an invalid history, we want the shortest prefix that is already invalid. A call is *known* to have
happened at its end. An origin is known at the first end in its own cluster and in the clusters that descend
from it. A conflict is *complete* once all its calls are known. If you apply theorem 1 of unique_order.py to
each prefix, the shortest invalid one ends where the first conflict is complete. These are the conflicts, each
with the point at which it is complete:

- A read returned a value that has no origin: the end of that read.
- A change needs a value that has no origin, or changes form a cycle: the first end among its descendants.
- Two changes need the same value: the point where the second one is known.
- An origin started after the first end in its cluster and its descendants: that end.
- A read started after the first end in a descendant cluster: the end of that read.
- Chains `C` and `D` cross, because `c` in `C` started after `f(D)`, and `d` in `D` after `f(C)`: the point
  where both calls are known.

The fast path names one conflict, which need not be the first. A binary search then looks for the shortest
invalid prefix up to the point where that conflict is complete, and decides each prefix with the same
algorithm. It tries the longest prefixes first, because the first conflict is usually nearby.

The *core* of a conflict consists of its calls and all the origins that they need. The core is not
linearizable by itself, because the other calls could be removed from any linearization of the whole. In a
long chain, the core begins at some cluster `X`. It starts in the state of `X`, and leaves out the origin of
`X`.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Container, Iterator
from typing import Final, NamedTuple

from stormcellar.checkers.linear.fast_paths.unique_clusters import NO_CLUSTER, Clusters
from stormcellar.checkers.linear.fast_paths.unique_order import chains_of
from stormcellar.checkers.linear.problem import NEVER, Call
from stormcellar.checkers.models import ILLEGAL, Illegal, Model, State

LONG: Final = 20
"""A core of more calls, all of one chain, starts in the middle of the chain."""


class Conflict(NamedTuple):
    """`at`: the position at which it is complete. `core`: contradictory calls, sorted by start, that begin in
    the state `begins_as` (ILLEGAL: the model's); it has the origins of all values that they need."""

    at: int
    core: tuple[Call, ...]
    begins_as: State | Illegal


class ConflictEvents(NamedTuple):
    """A conflict, named by the positions at which some of its calls start or end. `begins_in`: the cluster
    from which all of them descend, if there is one."""

    at: int
    starts: tuple[int, ...]
    ends: tuple[int, ...]
    begins_in: int = NO_CLUSTER


_NONE = ConflictEvents(NEVER, (), ())


def any_conflict(clusters: Clusters, model: Model) -> Conflict:
    """For clusters without an order. Another conflict may be complete before."""
    known = _known(clusters)
    evidence = min([*_wrong_origins(clusters, known), *_out_of_order(clusters, known)], default=None)
    return conflict_of(clusters, evidence or _crossing(clusters, known), model)


def misplaced_observation(clusters: Clusters, model: Model) -> Conflict | None:
    """The first observation, by completeness, that can only run during a cluster and is illegal in its
    state."""
    earliest = _illegal_inside(clusters, model)
    first = _NONE
    for index, cluster in clusters.read_of.items():
        if cluster in earliest:
            _, _, start, end, _ = clusters.calls[index]
            observed_end, observed_start = earliest[cluster]
            if end is not None and start > observed_end:
                ends = (clusters.first_end[cluster],)
                first = min(first, ConflictEvents(end, (observed_start, start), ends, cluster))
    return None if first is _NONE else conflict_of(clusters, first, model)


def _illegal_inside(clusters: Clusters, model: Model) -> dict[int, tuple[int, int]]:
    """By cluster, the end and start of the first observation that is illegal in its state and began after a
    call of the cluster had ended."""
    forward = sorted(
        (end, start, cluster)
        for cluster, (end, start) in enumerate(zip(clusters.first_end, clusters.last_start, strict=True))
        if end < start
    )
    found: dict[int, tuple[int, int]] = {}
    for index in clusters.observations:
        f, value, start, end, _ = clusters.calls[index]
        rank = bisect_left(forward, (start,)) - 1
        if rank >= 0 and end is not None:
            cluster = forward[rank][2]
            if model.step(clusters.state(cluster, model), f, value) is ILLEGAL:
                found[cluster] = min(found.get(cluster, (NEVER, 0)), (end, start))
    return found


def _known(clusters: Clusters) -> list[int]:
    """By cluster, a position from which its origin is known to have happened: its first end or, if it has
    none, that of a later change."""
    known = clusters.first_end.copy()
    for cluster in clusters.before:
        end = known[cluster]
        before = clusters.before[cluster]
        while end < NEVER and before != NO_CLUSTER and known[before] == NEVER:
            known[before] = end
            before = clusters.before.get(before, NO_CLUSTER)
    return known


def _wrong_origins(clusters: Clusters, known: list[int]) -> Iterator[ConflictEvents]:
    """Reads and changes of a value that no call wrote, and two changes of one value; without any, changes
    that each need the next one."""
    for index in clusters.thin_air_reads:
        end = clusters.calls[index].deadline
        yield ConflictEvents(end, (), (end,))
    changes: dict[int, int] = {}
    for cluster, before in clusters.before.items():
        other = changes.setdefault(before, cluster)
        if before == NO_CLUSTER:
            yield ConflictEvents(known[cluster], (), (known[cluster],))
        elif other != cluster:
            ends = known[cluster], known[other]
            yield ConflictEvents(max(ends), (), ends, before)
    if len(changes) == len(clusters.before) and NO_CLUSTER not in changes:
        reached = {cluster for head in clusters.heads for cluster in _chain(head, changes)}
        for cluster in clusters.before.keys() - reached:
            yield ConflictEvents(known[cluster], (), (known[cluster],))


def _chain(head: int, changes: dict[int, int]) -> Iterator[int]:
    """The clusters of a chain. `changes`: by cluster, the next one."""
    cluster: int | None = head
    while cluster is not None:
        yield cluster
        cluster = changes.get(cluster)


def _out_of_order(clusters: Clusters, known: list[int]) -> Iterator[ConflictEvents]:
    """Calls that began after a later call of their chain had ended."""
    before, first_end, last_start = clusters.before, clusters.first_end, clusters.last_start
    for cluster, (begun, end) in enumerate(zip(clusters.begun, first_end, strict=True)):
        if end < begun:
            yield ConflictEvents(end, (begun,), (end,), before.get(cluster, NO_CLUSTER))
    changes = {earlier: cluster for cluster, earlier in before.items()}
    first = NEVER, 0
    for head in clusters.heads if changes else ():
        latest = head
        for cluster in _chain(head, changes):
            if cluster != latest and first_end[cluster] < last_start[latest]:
                first = min(first, (first_end[cluster], latest))
            if last_start[cluster] > last_start[latest]:
                latest = cluster
    ended, latest = first
    if ended < NEVER:
        end, start = _first_after(clusters, known, {latest}, ended)
        begins_in = before.get(latest, NO_CLUSTER) if start == clusters.begun[latest] else latest
        yield ConflictEvents(max(ended, end), (start,), (ended, end), begins_in)


def _first_after(clusters: Clusters, known: list[int], some: Container[int], after: int) -> tuple[int, int]:
    """Of the calls in some clusters that began after a position, the first that is known to have happened:
    the position from which it is, and its start."""
    calls = clusters.calls
    reads = (calls[index] for index, cluster in clusters.read_of.items() if cluster in some)
    starts = [(call.deadline, call.start) for call in reads if call.start > after]
    begun = enumerate(clusters.begun)
    return min(
        starts + [(known[cluster], start) for cluster, start in begun if start > after and cluster in some]
    )


def _crossing(clusters: Clusters, known: list[int]) -> ConflictEvents:
    """Two chains that each have a call that ended before a call of the other one began."""
    chains = chains_of(clusters)
    assert chains is not None
    next_of, first_end, last_start = chains
    latest = clusters.heads[0]
    begin = list(map(min, first_end, last_start))
    for head in sorted(clusters.heads, key=begin.__getitem__):
        if first_end[head] < last_start[latest] and head != latest:
            break
        if last_start[head] > last_start[latest]:
            latest = head
    latest, head = sorted((latest, head), key=last_start.__getitem__, reverse=True)
    one = frozenset(_chain(latest, next_of))
    _, late = _first_after(clusters, known, one, first_end[head])
    crossed = (
        cluster
        for cluster in clusters.heads
        if first_end[cluster] < late and first_end[latest] < last_start[cluster]
    )
    head = max((cluster for cluster in crossed if cluster != latest), key=clusters.begun.__getitem__)
    other = frozenset(_chain(head, next_of))
    at, start = _first_after(clusters, known, one, first_end[head])
    known_at, other_start = _first_after(clusters, known, other, first_end[latest])
    ends = first_end[latest], first_end[head], at, known_at
    return ConflictEvents(max(ends), (start, other_start), ends)


def conflict_of(clusters: Clusters, evidence: ConflictEvents, model: Model) -> Conflict:
    core = _core(clusters, evidence, NO_CLUSTER)
    if len(core) <= LONG or evidence.begins_in == NO_CLUSTER:
        return Conflict(evidence.at, core, ILLEGAL)
    return Conflict(
        evidence.at, _core(clusters, evidence, evidence.begins_in), clusters.state(evidence.begins_in, model)
    )


def _core(clusters: Clusters, evidence: ConflictEvents, begins_in: int) -> tuple[Call, ...]:
    """The calls at these events and, transitively, the origins of the values that they need, except that of
    `begins_in`."""
    calls, origins = clusters.calls, clusters.origins
    starts, ends = set(evidence.starts), set(evidence.ends)
    needs = {origins[cluster]: before for cluster, before in clusters.before.items()}
    needs.update(clusters.read_of)
    found = {index for index, call in enumerate(calls) if call.start in starts or call.end in ends}
    pending = sorted(found)
    while pending:
        cluster = needs.get(pending.pop(), NO_CLUSTER)
        if cluster > 0 and cluster != begins_in and origins[cluster] not in found:
            found.add(origins[cluster])
            pending.append(origins[cluster])
    return tuple([calls[index] for index in sorted(found)])
