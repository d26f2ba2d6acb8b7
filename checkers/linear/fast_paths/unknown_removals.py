"""Removals with an unknown answer, assigned to the values that they may have removed.

For queues an optimal assignment exists and is simple. For stacks and priority queues a few assignments are
tried; a history that none of them explains or refutes is left to the search. The terms are those of
lifetimes.py.

*Queues.* Sort the unseen removals by their start and the untaken values by their `put_end`, and match them in
that order.

*Proof.* Let `put_end(u) < put_end(w)`, and suppose that `u` has the later removal `t`, and `w` the earlier
removal `s`. If we exchange the two removals, both values are certainly present only within the former
interval `[put_end(u), t)`, so nothing gets harder. In a FIFO queue, fewer values force `w` out than force `u`
out, so `w` can wait longer. Using one more removal never hurts.

If the history also has optional removals of known values, this argument fails, and only the bounds below
apply.

*Stacks and priority queues.* Here no best assignment is known, so the fast path may leave a history
undecided.

An untaken value can block other calls: a removal that found nothing, in a stack the pop of a value that was
pushed before it, and in a priority queue the removal of a larger value. Its *deadline* is the first end of
such a call that started after its `put_end`. If at any time more deadlines have passed than unseen removals
have started, the history is not linearizable.

Otherwise, the removals are assigned to the values in the order of their deadlines, and then of their
`put_end`. If that fails, the deadlines of the conflicting values are moved forward, and the assignment is
tried again, at most a dozen times.

After that, two bounds remain. If the history is linearizable without any unseen removals, it is linearizable.
If it fails even with one unseen removal for each value, all starting with the first one, it is not. In
between, it is undecided.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple

from stormcellar.checkers.linear.fast_paths.decision import Decision
from stormcellar.checkers.linear.fast_paths.lifetimes import (
    Lifetime,
    LifetimeConflict,
    Lifetimes,
    lifetimes_of,
)
from stormcellar.checkers.linear.problem import NEVER, Call
from stormcellar.checkers.models import UNSEEN, Value

GUESSES: Final = 12

Solve = Callable[[list[Lifetime], list[Call]], list[Call] | LifetimeConflict]
"""An order of the calls of these lifetimes and of the removals that found nothing, or a conflict."""
Key = Callable[[Lifetime], float]


def decide_lifetimes(
    calls: Iterable[Call], insert: str, solve: Solve, blocking: tuple[Key, Key] | None = None
) -> Decision | None:
    """`blocking`: a value blocks the removal of another one, while both are present, if its first key is
    above the second key of the other. None: values block those inserted later, as in a queue."""
    lives = lifetimes_of(calls, insert)
    if not isinstance(lives, Lifetimes):
        return lives
    if not lives.unseen:
        found = solve(lives.all, lives.empties)
        return _invalid(found) if isinstance(found, LifetimeConflict) else Decision(found)
    found = solve(_assign(lives, lambda life: (life.put_end, 0)), lives.empties)
    if not isinstance(found, LifetimeConflict):
        return Decision(found)
    if all(life.certain for life in found.lives):
        return _invalid(found)
    if blocking is None:
        return _invalid(_with_earlier(found, lives), lives.unseen)
    return _assign_by_deadline(lives, solve, blocking) or _decide_by_bounds(lives, solve)


def _assign(lives: Lifetimes, first: Callable[[Lifetime], tuple[int, int]]) -> list[Lifetime]:
    """The unknown removals, sorted by start, assigned to the remaining values, sorted by this key."""
    untaken = sorted((life for life in lives.all if life.take is None), key=first)
    given = {life.value: call for life, call in zip(untaken, lives.unseen, strict=False)}
    return [
        life.removed_by(call, call.start) if (call := given.get(life.value)) is not None else life
        for life in lives.all
    ]


def _with_earlier(found: LifetimeConflict, lives: Lifetimes) -> LifetimeConflict:
    """Adds the values to which the unknown removals would have been assigned before those of the conflict."""
    last = max(life.put_end for life in found.lives if not life.certain)
    chosen = {life.value for life in found.lives}
    earlier = [life for life in lives.all if life.take is None and life.put_end <= last]
    return found._replace(lives=[*found.lives, *(life for life in earlier if life.value not in chosen)])


def _invalid(found: LifetimeConflict, unseen: Sequence[Call] = ()) -> Decision:
    core = [life.put for life in found.lives]
    core += [life.take for life in found.lives if life.take is not None and life.take.f != UNSEEN]
    return Decision(None, core=(*core, *found.empties, *unseen))


def _decide_by_bounds(lives: Lifetimes, solve: Solve) -> Decision | None:
    """Decides by two bounds: without the unknown removals, and with as many as there are values, all from the
    first start on."""
    found = solve(lives.all, lives.empties)
    if not isinstance(found, LifetimeConflict):
        return Decision(found)
    first = lives.unseen[0].start
    free = [life if life.certain else life.removed_by(None, first) for life in lives.all]
    found = solve(free, lives.empties)
    if not isinstance(found, LifetimeConflict):
        return None
    if all(life.certain for life in found.lives):
        return _invalid(found)
    by_value = {life.value: life for life in lives.all}
    return _invalid(found._replace(lives=[by_value[life.value] for life in found.lives]), lives.unseen)


# Assignment by deadline -------------------------------------------------------------------------------------


class Barrier(NamedTuple):
    """A call during which a value must be absent. It began after `start` and ended at `end`."""

    level: float
    start: int
    end: int
    cause: Lifetime | Call


def _assign_by_deadline(lives: Lifetimes, solve: Solve, blocking: tuple[Key, Key]) -> Decision | None:
    """The unknown removals, sorted by start, assigned to the values by the position at which these must be
    absent."""
    bars = _barriers(lives, *blocking)
    too_many = _too_many(lives, bars)
    if too_many is not None:
        return too_many
    deadline = {value: NEVER if bar is None else bar.end for value, bar in bars.items()}
    for _ in range(GUESSES):
        guess = _assign(lives, lambda life: (deadline[life.value], life.put_end))
        found = solve(guess, lives.empties)
        if not isinstance(found, LifetimeConflict):
            return Decision(found)
        ends = [call.end for call in found.empties if call.end is not None]
        ends += [life.take_end for life in found.lives if life.certain]
        loose = [life for life in found.lives if life.value in deadline]
        if not loose:
            return None
        for life in loose:
            later = min((end for end in ends if end > life.put_end), default=NEVER)
            sooner = later if life.take is None else life.take_start
            deadline[life.value] = min(deadline[life.value], sooner)
    return None


def _too_many(lives: Lifetimes, bars: dict[Value, Barrier | None]) -> Decision | None:
    """A conflict if by some position more values had to be absent than unknown removals had begun."""
    due = sorted(
        ((bar, life) for life in lives.all if (bar := bars.get(life.value)) is not None),
        key=lambda each: each[0].end,
    )
    for number, (last, _) in enumerate(due):
        if number >= len(lives.unseen) or lives.unseen[number].start > last.end:
            involved = due[: number + 1]
            lifetimes = [life for _, life in involved]
            causes = {id(bar.cause): bar.cause for bar, _ in involved}.values()
            lifetimes += [cause for cause in causes if isinstance(cause, Lifetime)]
            empties = [cause for cause in causes if isinstance(cause, Call)]
            return _invalid(LifetimeConflict(lifetimes, empties), lives.unseen[:number])
    return None


def _barriers(lives: Lifetimes, above: Key, below: Key) -> dict[Value, Barrier | None]:
    """For each value without a known removal: the first call to end among those that it certainly blocks,
    because it was inserted before they began."""
    bars = [Barrier(below(life), life.take_start, life.take_end, life) for life in lives.all if life.certain]
    bars += [Barrier(-math.inf, call.start, call.end, call) for call in lives.empties if call.end is not None]
    bars.sort(key=lambda bar: bar.level)
    starts = sorted(-bar.start for bar in bars)
    first: list[Barrier | None] = [None] * (len(starts) + 1)  # a Fenwick tree, by descending beginning
    added = 0
    found: dict[Value, Barrier | None] = {}
    for life in sorted((life for life in lives.all if life.take is None), key=above):
        while added < len(bars) and bars[added].level < above(life):
            bar = bars[added]
            number = bisect_left(starts, -bar.start) + 1
            while number < len(first):
                first[number] = _sooner(first[number], bar)
                number += number & -number
            added += 1
        number = bisect_left(starts, -life.put_end)
        found[life.value] = None
        while number:
            found[life.value] = _sooner(found[life.value], first[number])
            number &= number - 1
    return found


def _sooner(one: Barrier | None, other: Barrier | None) -> Barrier | None:
    if one is None or (other is not None and other.end < one.end):
        return other
    return one
