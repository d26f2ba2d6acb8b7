"""FIFO and unordered queues with unique values: O(n log n).

The conditions are those of Henzinger, Sezgin and Vafeiadis (CONCUR 2013): values leave in the order in which
they came, and a dequeue finds nothing only when no value has to be present. Abdulla et al. (PLDI 2025) also
decide them in O(n log n). The terms are those of lifetimes.py.

*FIFO queue.* Say that `v` precedes `w` if `put_end(v) < put_start(w)` or `take_end(v) < take_start(w)`. A
history is linearizable exactly if some order of the values extends this relation, because each call can then
be given its earliest position.

The algorithm repeatedly takes a value that has no predecessors, which takes O(n log n) with four sorted
lists. If there is no such value, let `a` be the value with the first `put_end`, and `b` the one with the
first `take_end`. Then `b` precedes `a` by their removals, and `a` precedes `b` by their insertions, which is
the conflict. So whenever there is a cycle, there is one of length two.

*Unordered queue.* Each value can be checked by itself, because it only has to be inserted before its single
removal. If an empty removal follows, the unseen removals come last in their stage.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from stormcellar.checkers.linear.fast_paths.decision import Decision
from stormcellar.checkers.linear.fast_paths.lifetimes import (
    EmptyPoints,
    Lifetime,
    LifetimeConflict,
    empty_points,
)
from stormcellar.checkers.linear.fast_paths.unknown_removals import decide_lifetimes
from stormcellar.checkers.linear.problem import NEVER, Call
from stormcellar.checkers.models import UNSEEN, Model

_Step = tuple[int, int, int, Call]
"""A position; insertions before removals; a number that breaks ties; the call."""


def fifo_queue(calls: Sequence[Call], model: Model) -> Decision | None:
    """Decides all histories in which no value is enqueued twice."""
    return decide_lifetimes(calls, "enqueue", partial(_stage_by_stage, _fifo_steps))


def unordered_queue(calls: Sequence[Call], model: Model) -> Decision | None:
    """Decides the same histories as `fifo_queue`."""
    return decide_lifetimes(calls, "enqueue", partial(_stage_by_stage, _unordered_steps))


def _stage_by_stage(
    steps_of: Callable[[list[Lifetime], int, int], list[_Step] | LifetimeConflict],
    lives: list[Lifetime],
    empties: list[Call],
) -> list[Call] | LifetimeConflict:
    """Orders the lifetimes between two empty points separately, with the removals that found nothing between
    them."""
    found = empty_points(lives, empties)
    if not isinstance(found, EmptyPoints):
        return found
    order: list[Call] = []
    for number, stage in enumerate(found.split(lives)):
        begin = found.at[number - 1] if number else -1
        until = found.at[number] if number < len(found.at) else NEVER
        steps = steps_of(stage, begin, until)
        if isinstance(steps, LifetimeConflict):
            return steps
        steps.sort(key=lambda step: step[:3])
        order += [call for *_, call in steps]
        if number < len(found.at):
            order += found.empties[number]
    return order


def _unordered_steps(lives: list[Lifetime], begin: int, until: int) -> list[_Step]:
    """Each call as early as possible; removals without a known answer as late as possible, and only if
    needed."""
    steps: list[_Step] = []
    for life in lives:
        put = max(begin, life.put_start)
        steps.append((put, 0, 0, life.put))
        take = life.take
        if take is not None:
            at = until if take.f == UNSEEN else max(put, life.take_start)
            if at < NEVER:
                steps.append((at, 1, take.f == UNSEEN, take))
    return steps


def _fifo_steps(lives: list[Lifetime], begin: int, until: int) -> list[_Step] | LifetimeConflict:
    """Each call as early as possible, if there is a common order of insertions and removals."""
    turns = _turns(lives)
    if isinstance(turns, LifetimeConflict):
        return turns
    steps: list[_Step] = []
    put = take = begin
    for number, life in enumerate(turns):
        put = max(put, life.put_start)
        take = max(take, put, life.take_start)
        steps.append((put, 0, number, life.put))
        if life.take is not None and take < NEVER:
            steps.append((take, 1, number, life.take))
    return steps


def _turns(lives: list[Lifetime]) -> list[Lifetime] | LifetimeConflict:
    """An order in which no value comes after one that was inserted, or removed, entirely later."""
    if len(lives) < 2:
        return lives
    numbers = range(len(lives))
    in_start = sorted(numbers, key=lambda number: lives[number].put_start)
    in_end = sorted(numbers, key=lambda number: lives[number].put_end)
    out_start = sorted(numbers, key=lambda number: lives[number].take_start)
    out_end = sorted(numbers, key=lambda number: lives[number].take_end)
    free = [0] * len(lives)  # 2: no other value must be inserted, or removed, first
    turns: list[Lifetime] = []
    went_in = went_out = first_in = first_out = 0
    while len(turns) < len(lives):
        before = len(turns)
        while free[in_end[first_in]] == 2:
            first_in += 1
        while free[out_end[first_out]] == 2:
            first_out += 1
        limit = lives[in_end[first_in]].put_end
        while went_in < len(lives) and lives[in_start[went_in]].put_start < limit:
            number = in_start[went_in]
            went_in += 1
            free[number] += 1
            if free[number] == 2:
                turns.append(lives[number])
        limit = lives[out_end[first_out]].take_end
        while went_out < len(lives) and lives[out_start[went_out]].take_start < limit:
            number = out_start[went_out]
            went_out += 1
            free[number] += 1
            if free[number] == 2:
                turns.append(lives[number])
        if len(turns) == before:
            return LifetimeConflict([lives[in_end[first_in]], lives[out_end[first_out]]])
    return turns
