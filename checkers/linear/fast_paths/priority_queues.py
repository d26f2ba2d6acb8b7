"""Priority queues with unique values: O(n log n).

Decrease and conquer, after Lee and Mathur (OOPSLA 2025): the largest value never blocks another one, so it
can be left out if it was removed at a time when no smaller value had to be present. The terms are those of
lifetimes.py.

A history is linearizable exactly if each value `v` has a position between `take_start` and `take_end` at
which no smaller value is certainly present. This follows by induction, because the largest value blocks no
other.

The algorithm takes the values in ascending order, merges the times at which they are certainly present with a
disjoint-set structure, and gives each value its first free position `p(v)`. It removes `v` there, and among
removals at one position, smaller values come first and empty removals last. It inserts `v` just before
`put_end` or just before its removal, whichever is earlier.

No larger value `m` is removed in between. The position `p(m)` is free of `v`, so it either lies before
`put_end(v)`, or does not lie before `take_start(v)`. In the second case it is also free of all smaller
values, so `p(v) <= p(m)`.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence

from stormcellar.checkers.linear.fast_paths.decision import Decision
from stormcellar.checkers.linear.fast_paths.lifetimes import Lifetime, LifetimeConflict, covering
from stormcellar.checkers.linear.fast_paths.unknown_removals import decide_lifetimes
from stormcellar.checkers.linear.problem import NEVER, Call
from stormcellar.checkers.models import Model

_Step = tuple[int, int, int, int, Call]
"""A position; before it (0) or right after (1); the rank of the value; insertion before removal; the call."""


def priority_queue(calls: Sequence[Call], model: Model) -> Decision | None:
    """Decides all histories in which no value is inserted twice and the answers of all removals are known,
    and most others."""
    return decide_lifetimes(calls, "insert", _priority, (lambda life: -life.value,) * 2)


def _priority(lives: list[Lifetime], empties: list[Call]) -> list[Call] | LifetimeConflict:
    bounds = sorted({at for life in lives for at in (life.put_end, life.take_start)})
    covered = _Covered(bounds)
    ranked = sorted(lives, key=lambda life: life.value)
    steps: list[_Step] = []
    for rank, life in enumerate(ranked):
        taken = covered.next_free(life.take_start)
        if taken > life.take_end:
            return LifetimeConflict([*covering(ranked[:rank], life.take_start, life.take_end), life])
        covered.add(life.put_end, life.take_start)
        steps.append((min(life.put_end, taken), life.put_end >= taken, rank, 0, life.put))
        if life.take is not None and taken < NEVER:
            steps.append((taken, 1, rank, 1, life.take))
    for call in empties:
        found = covered.next_free(call.start)
        if found > call.deadline:
            return LifetimeConflict(covering(lives, call.start, call.deadline), [call])
        steps.append((found, 1, len(lives), 0, call))
    steps.sort(key=lambda step: step[:4])
    return [call for *_, call in steps]


class _Covered:
    """A growing union of intervals between given positions: disjoint sets with path halving (Tarjan), in
    which each position leads to the next one that is not covered."""

    def __init__(self, bounds: list[int]) -> None:
        self._bounds = bounds
        self._next = list(range(len(bounds) + 1))

    def add(self, start: int, end: int) -> None:
        """Covers from `start` to before `end`, both among the bounds; nothing if `end` comes first."""
        last = bisect_left(self._bounds, end)
        number = self._find(bisect_left(self._bounds, start))
        while number < last:
            self._next[number] = number + 1
            number = self._find(number + 1)

    def next_free(self, at: int) -> int:
        """The first position from `at` on that is not covered."""
        number = bisect_left(self._bounds, at)
        if number < len(self._bounds) and self._bounds[number] == at:
            found = self._find(number)
        elif number and (found := self._find(number - 1)) >= number:
            pass  # an interval that began earlier covers `at`
        else:
            return at
        return self._bounds[found]

    def _find(self, number: int) -> int:
        leads = self._next
        while leads[number] != number:
            leads[number] = leads[leads[number]]
            number = leads[number]
        return number
