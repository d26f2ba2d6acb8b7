"""Stacks with unique values: O(n log n).

Decrease and conquer, after Lee and Mathur (OOPSLA 2025): a value that can lie at the bottom while any other
is certainly present can be left out; where no value is certainly present, the history is split. The terms are
those of lifetimes.py.

The algorithm reduces a set of values step by step. Let `B` be the first `put_end` of the set, and `E` its
last `take_start`.

- A value whose push and pop overlap fits anywhere, so it is left out.
- A value with `put_start < B` and `take_end > E` can lie below all the others, so it is left out too.
- If no value is certainly present at some position between `B` and `E`, the set is split there.
- Otherwise the history is not linearizable, because the lowest value would have to be pushed before `B` and
  popped after `E`. The chain of values that covers that interval is the conflict.

Lee and Mathur show that these greedy choices never have to be undone. The split is searched from both sides,
so it only costs as much as the smaller part, which gives O(n log n) overall. `B` only grows and `E` only
shrinks, so the sorted lists stay valid.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Any

from stormcellar.checkers.linear.fast_paths.decision import Decision, with_unconstrained
from stormcellar.checkers.linear.fast_paths.lifetimes import (
    EmptyPoints,
    Lifetime,
    LifetimeConflict,
    covering,
    empty_points,
)
from stormcellar.checkers.linear.fast_paths.unknown_removals import decide_lifetimes
from stormcellar.checkers.linear.problem import NEVER, Call
from stormcellar.checkers.models import Model

Nest = list[Any]
"""An order as nested lists of steps."""
_Step = tuple[int, Call | None]
"""The first position at which the call can take effect; the call, if any."""


def stack(calls: Sequence[Call], model: Model) -> Decision | None:
    """Decides all histories in which no value is pushed twice and the answers of all pops are known, and most
    others."""
    return decide_lifetimes(calls, "push", _stack, (lambda life: life.put_start, lambda life: life.put_end))


def _stack(lives: list[Lifetime], empties: list[Call]) -> list[Call] | LifetimeConflict:
    found = empty_points(lives, empties)
    if not isinstance(found, EmptyPoints):
        return found
    passing = [life for life in lives if life.take_start < life.put_end]
    steps: list[_Step] = []
    for number, stage in enumerate(found.split(life for life in lives if life.put_end < life.take_start)):
        nest = _Stage(stage).nest() if stage else []
        if isinstance(nest, LifetimeConflict):
            return nest
        steps += _flat(nest)
        if number < len(found.at):
            steps += [(call.start, call) for call in found.empties[number]]
    pairs = [(life.take_start, [life.put, *([life.take] if life.take else [])]) for life in passing]
    return with_unconstrained(_until_never(steps), pairs)


def _until_never(steps: list[_Step]) -> list[Call]:
    """The steps before the first one that never takes effect; those after it are pops that need not have
    happened."""
    order: list[Call] = []
    for start, call in steps:
        if start >= NEVER:
            break
        if call is not None:
            order.append(call)
    return order


class _Part:
    """A set of lifetimes with the first and last ones by start and by end. `lefts` and `rights`: values not
    yet known to be able to begin before, or end after, all others (and some that have left the part). `nest`:
    the place of its order."""

    def __init__(self, number: int, ends: tuple[int, int, int, int], nest: Nest) -> None:
        self.number = number
        self.first, self.last, self.first_out, self.last_out = ends
        self.nest = nest
        self.lefts: list[int] = []
        self.rights: list[int] = []
        self.bottoms: list[int] = []


class _Line:
    """A linked list of numbers (-1: none), which can be cut into several."""

    def __init__(self, numbers: list[int]) -> None:
        self.after = [-1] * len(numbers)
        self.before = [-1] * len(numbers)
        for one, other in pairwise(numbers):
            self.after[one] = other
            self.before[other] = one

    def remove(self, number: int, first: int, last: int) -> tuple[int, int]:
        """Returns the new ends of the list from `first` to `last`."""
        before, after = self.before[number], self.after[number]
        if before >= 0:
            self.after[before] = after
        if after >= 0:
            self.before[after] = before
        return after if number == first else first, before if number == last else last


class _Stage:
    """Numbered lifetimes that are certainly present for a while. Two linked lists hold those not yet placed,
    by the start and by the end of that while; they are cut where the stage is split."""

    def __init__(self, lives: list[Lifetime]) -> None:
        self.lives = lives
        numbers = range(len(lives))
        self.begin = [life.put_end for life in lives]
        self.end = [life.take_start for life in lives]
        by_begin = sorted(numbers, key=self.begin.__getitem__)
        by_end = sorted(numbers, key=self.end.__getitem__)
        self.by_begin, self.by_end = _Line(by_begin), _Line(by_end)
        self.part_of = [0] * len(lives)
        self.known = [0] * len(lives)
        whole = _Part(0, (by_begin[0], by_begin[-1], by_end[0], by_end[-1]), [])
        self._sort_members(whole, list(numbers))
        self.parts = 1
        self.waiting = [whole]
        self.order = whole.nest

    def nest(self) -> Nest | LifetimeConflict:
        while self.waiting:
            part = self.waiting.pop()
            while part.first >= 0:
                self._update_bounds(part)
                if part.bottoms:
                    self._place_at_bottom(part, part.bottoms.pop())
                elif not self._split(part):
                    return LifetimeConflict(
                        covering([self.lives[number] for number in self._numbers(part)], *self._span(part))
                    )
        return self.order

    def _span(self, part: _Part) -> tuple[int, int]:
        return self.begin[part.first], self.end[part.last_out]

    def _sort_members(self, part: _Part, members: list[int]) -> None:
        lives, known = self.lives, self.known
        part.lefts = sorted(
            (member for member in members if not known[member] & 1), key=lambda each: -lives[each].put_start
        )
        part.rights = sorted(
            (member for member in members if not known[member] & 2), key=lambda each: lives[each].take_end
        )

    def _update_bounds(self, part: _Part) -> None:
        """Marks the values that can now begin before, or end after, all others; this stays true from then
        on."""
        begin, end = self._span(part)
        lives = self.lives
        while part.lefts and lives[part.lefts[-1]].put_start < begin:
            self._mark(part, part.lefts.pop(), 1)
        while part.rights and lives[part.rights[-1]].take_end > end:
            self._mark(part, part.rights.pop(), 2)

    def _mark(self, part: _Part, number: int, fact: int) -> None:
        if self.part_of[number] == part.number:
            self.known[number] |= fact
            if self.known[number] == 3:
                part.bottoms.append(number)

    def _place_at_bottom(self, part: _Part, number: int) -> None:
        """It lies under all the others."""
        life = self.lives[number]
        inner: Nest = []
        part.nest += [(life.put_start, life.put), inner, (life.take_start, life.take)]
        part.nest = inner
        self.part_of[number] = -1
        part.first, part.last = self.by_begin.remove(number, part.first, part.last)
        part.first_out, part.last_out = self.by_end.remove(number, part.first_out, part.last_out)

    def _split(self, part: _Part) -> bool:
        """Splits the part where no value is certainly present; False if there is no such point. It looks from
        both sides at once, so the cost is that of the smaller part."""
        begin, end = self.begin, self.end
        after, before_out = self.by_begin.after, self.by_end.before
        left = latest = part.first
        right = earliest = part.last_out
        while True:
            left = after[left]
            right = before_out[right]
            if left < 0 or right < 0:
                return False
            if end[latest] < begin[left]:
                self._cut(part, latest, left, from_left=True)
                return True
            if begin[earliest] > end[right]:
                self._cut(part, right, earliest, from_left=False)
                return True
            if end[left] > end[latest]:
                latest = left
            if begin[right] < begin[earliest]:
                earliest = right

    def _cut(self, part: _Part, latest: int, earliest: int, from_left: bool) -> None:
        """`latest`: the last one to end in the left part; `earliest`: the first one to begin in the right
        part."""
        last, first_out = self.by_begin.before[earliest], self.by_end.after[latest]
        self.by_begin.after[last] = self.by_begin.before[earliest] = -1
        self.by_end.after[latest] = self.by_end.before[first_out] = -1
        left_ends = (part.first, last, part.first_out, latest)
        right_ends = (earliest, part.last, first_out, part.last_out)
        left_nest: Nest = []
        right_nest: Nest = []
        part.nest += [left_nest, right_nest]
        new = _Part(
            self.parts, left_ends if from_left else right_ends, left_nest if from_left else right_nest
        )
        self.parts += 1
        part.first, part.last, part.first_out, part.last_out = right_ends if from_left else left_ends
        part.nest = right_nest if from_left else left_nest
        members = list(self._numbers(new))
        for member in members:
            self.part_of[member] = new.number
        self._sort_members(new, members)
        self.waiting.append(new)

    def _numbers(self, part: _Part) -> Iterator[int]:
        number = part.first
        while number >= 0:
            yield number
            number = self.by_begin.after[number]


def _flat(nest: Nest) -> list[_Step]:
    steps: list[_Step] = []
    waiting: list[Any] = [nest]
    while waiting:
        part = waiting.pop()
        if isinstance(part, list):
            waiting += reversed(part)
        else:
            steps.append(part)
    return steps
