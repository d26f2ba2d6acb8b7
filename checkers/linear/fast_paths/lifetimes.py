"""Lifetimes of values, for queues, stacks and priority queues: from insertion to removal.

If each value is inserted at most once, linearizability depends on four positions for each value: the start
and end of its insertion and of its removal.

A call takes effect at a *position* between its start and its end. An order respects real time if the
positions never decrease along it. It is enough to try the earliest choice, which puts each call at the latest
start among itself and the calls before it.

Removing all calls of one value keeps a history linearizable. So if a few values contradict each other, they
refute the whole history.

Each value `v` has one insertion, from `put_start` to `put_end`, and at most one removal, from `take_start` to
`take_end`. For a value without a removal, both of those are `NEVER`. From `put_end` to `take_start`, the
value is *certainly present*.

Crashed calls are optional. A crashed insertion is left out if no required removal returned its value, and
otherwise it must end before that removal does. An optional removal of a known value may happen after `NEVER`,
which means not at all. An *unseen* removal is one whose result is unknown. It takes some value that no other
removal has taken, or nothing.

A removal that found nothing needs a position `p` at which no value is certainly present. A conflict is
therefore a chain of values that covers all of its possible positions.

Given such a `p`, the values with `take_start <= p` can be finished by `p`. All others have `put_end > p`, so
they can begin after it, and the two orders can be joined. The algorithm therefore places the empty removals
first, each at its earliest position, and then decides each stage between them separately.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from stormcellar.checkers.linear.fast_paths.decision import Decision
from stormcellar.checkers.linear.problem import NEVER, Call, by_start
from stormcellar.checkers.models import UNSEEN, Value


class Lifetime(NamedTuple):
    """A value, inserted between `put_start` and `put_end` and removed between `take_start` and `take_end`.
    These bounds respect that an insertion precedes its removal. From `put_end` to `take_start` the value is
    certainly present, if they are in that order."""

    value: Value
    put: Call
    take: Call | None
    put_start: int
    put_end: int
    take_start: int
    take_end: int

    def removed_by(self, take: Call | None, start: int) -> Lifetime:
        """The same value, removed at or after `start`, or not at all."""
        return self._replace(take=take, take_start=max(start, self.put_start), take_end=NEVER + 1)

    @property
    def certain(self) -> bool:
        """Whether it was removed by a call with a known answer."""
        return self.take is not None and self.take.end is not None


class LifetimeConflict(NamedTuple):
    """Lifetimes, and removals that found nothing, that contradict each other."""

    lives: Sequence[Lifetime]
    empties: Sequence[Call] = ()


class Lifetimes(NamedTuple):
    """`empties`: required removals that found nothing; `unseen`: removals with an unknown answer."""

    all: list[Lifetime]
    empties: list[Call]
    unseen: list[Call]


def lifetimes_of(calls: Iterable[Call], insert: str) -> Lifetimes | Decision | None:
    """None if a value is inserted twice; a Decision if the calls of one value contradict each other."""
    puts: dict[Value, Call] = {}
    takes: dict[Value, Call] = {}
    empties: list[Call] = []
    unseen: list[Call] = []
    twice: tuple[Call, ...] = ()
    for call in calls:
        if call.f == insert:
            if call.value in puts:
                return None
            puts[call.value] = call
        elif call.f == UNSEEN:
            unseen.append(call)
        elif call.value is None:
            if call.end is not None:
                empties.append(call)
        elif (other := takes.setdefault(call.value, call)) is not call:
            twice = (other, call)
    if twice:
        put = puts.get(twice[0].value)
        return Decision(None, core=twice if put is None else (put, *twice))
    for value, take in takes.items():
        if value not in puts:
            return Decision(None, core=(take,))
        if puts[value].start > take.deadline:
            return Decision(None, core=(puts[value], take))
    lives = [_life(put, takes.get(value)) for value, put in puts.items()]
    return Lifetimes([life for life in lives if life is not None], empties, sorted(unseen, key=by_start))


def _life(put: Call, take: Call | None) -> Lifetime | None:
    """None for an insertion that need not have happened."""
    if take is None:
        return (
            None if put.end is None else Lifetime(put.value, put, None, put.start, put.end, NEVER, NEVER + 1)
        )
    put_end = take.deadline if put.end is None else min(put.end, take.deadline)
    return Lifetime(put.value, put, take, put.start, put_end, max(put.start, take.start), take.deadline)


# Empty points ---------------------------------------------------------------------------


class EmptyPoints(NamedTuple):
    """`at`: sorted positions right after which no value has to be present; `empties[i]`: the removals that
    found nothing at the i-th."""

    at: list[int]
    empties: list[list[Call]]

    def split(self, lives: Iterable[Lifetime]) -> list[list[Lifetime]]:
        """The lifetimes before each of the points, and those after the last one."""
        stages: list[list[Lifetime]] = [[] for _ in range(len(self.at) + 1)]
        for life in lives:
            stages[bisect_left(self.at, life.take_start)].append(life)
        return stages


def empty_points(lives: Iterable[Lifetime], empties: Iterable[Call]) -> EmptyPoints | LifetimeConflict:
    """The earliest empty point for each removal that found nothing; a conflict if some value was present
    during all of it."""
    found: dict[int, list[Call]] = {}
    spans = sorted((life.put_end, life.take_start) for life in lives if life.put_end < life.take_start)
    starts: list[int] = []
    ends: list[int] = []
    for start, end in spans:
        if ends and start <= ends[-1]:
            ends[-1] = max(ends[-1], end)
        else:
            starts.append(start)
            ends.append(end)
    for call in sorted(empties, key=by_start):
        at = call.start
        before = bisect_right(starts, at) - 1
        if before >= 0 and ends[before] > at:
            at = ends[before]
        if at > call.deadline:
            return LifetimeConflict(covering(lives, call.start, call.deadline), [call])
        found.setdefault(at, []).append(call)
    ordered = sorted(found)
    return EmptyPoints(ordered, [found[at] for at in ordered])


def covering(lives: Iterable[Lifetime], start: int, end: int) -> list[Lifetime]:
    """A few lifetimes that together cover `start` to before `end`, which must be covered."""
    chain: list[Lifetime] = []
    best: Lifetime | None = None
    for life in sorted(lives, key=lambda life: life.put_end):
        if life.put_end > start and best is not None and best.take_start > start:
            chain.append(best)
            start = best.take_start
            if start >= end:
                return chain
        if best is None or life.take_start > best.take_start:
            best = life
    return chain if best is None else [*chain, best]
