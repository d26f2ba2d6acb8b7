"""The interface of fast paths. Each gets the calls of one key before the search does, and answers with a
linearization, with calls that contradict each other, or not at all."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from operator import itemgetter
from typing import NamedTuple

from stormcellar.checkers.linear.problem import Call
from stormcellar.checkers.models import ILLEGAL, Illegal, Model, State
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)


class Decision(NamedTuple):
    """Linearizable: `order`, all required calls and the optional ones used. Not linearizable: `core`, calls
    that contradict each other if they begin in state `begins_as` (ILLEGAL: the model's initial one), so that
    they refute the whole history. With a `method`, `core` is only a call near the contradiction."""

    order: list[Call] | None
    core: tuple[Call, ...] = ()
    begins_as: State | Illegal = ILLEGAL
    method: Method | None = None


class Impossibility(NamedTuple):
    """Why a call is impossible, as a clause that follows the call, and the calls that it refers to."""

    clause: str
    related: Sequence[Call]


class Method(NamedTuple):
    """How to explain a history with so many unknown outcomes that the general search cannot minimize it.
    `decide` finds the first impossible completion. `describe` gets that call and the history up to it."""

    decide: FastPath
    describe: Callable[[Call, Sequence[Call], Model], Impossibility]


class TooHard(Exception):
    """A fast path has used up its budget, and leaves the history to the general search."""


class Effort:
    """The budget of a fast path that searches. It counts steps, so that the result does not depend on the
    speed of the machine."""

    def __init__(self, steps: int) -> None:
        self._left = steps

    def spend(self, steps: int) -> None:
        self._left -= steps
        if self._left < 0:
            raise TooHard


FastPath = Callable[[Sequence[Call], Model], Decision | None]
"""None: the history is outside the class that it decides."""

Placed = tuple[int, Sequence[Call]]
"""Calls to insert together, and a position of the history at which all of them are open."""


def with_unconstrained(order: Iterable[Call], floating: Iterable[Placed]) -> list[Call]:
    """Inserts calls that are legal anywhere into `order`, each at its position in real time."""
    waiting = sorted(floating, key=itemgetter(0))
    merged: list[Call] = []
    now = -1
    added = 0
    for call in order:
        now = max(now, call.start)
        while added < len(waiting) and waiting[added][0] < now:
            merged += waiting[added][1]
            added += 1
        merged.append(call)
    for _, calls in waiting[added:]:
        merged += calls
    return merged
