"""Lets the checker of a modelled workload judge a history that also has commands and dumps."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Final

from msgspec.structs import replace

from stormcellar.checkers.dumps.records import OPERATIONS
from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.kinds import StopsEarly, Unfinished
from stormcellar.checkers.verdict import Checker, Verdict

POSITIONS: Final = ("start", "end", "blocked_at")
"""The details that refer to an event by its position."""


def is_of_commands(op: Op) -> bool:
    return op.f in OPERATIONS and op.process != NEMESIS


def modelled(history: Iterable[Op]) -> list[Op]:
    return [op for op in history if not is_of_commands(op)]


class WithoutCommands:
    """A `Checker` that hides the commands from another one. The positions in its verdict refer to the whole
    history."""

    def __init__(self, checker: Checker) -> None:
        self.name = checker.name
        self._checker = checker

    def check(self, history: list[Op]) -> Verdict:
        return in_whole(self._checker.check(modelled(history)), history)

    def further_kinds(self, history: list[Op]) -> Iterator[Verdict | Unfinished]:
        if isinstance(self._checker, StopsEarly):
            for found in self._checker.further_kinds(modelled(history)):
                yield found if isinstance(found, Unfinished) else in_whole(found, history)


def in_whole(
    verdict: Verdict, history: Sequence[Op], is_hidden: Callable[[Op], bool] = is_of_commands
) -> Verdict:
    """Makes the positions in a verdict refer to the whole history, of which its checker has seen a part."""
    places = dict(enumerate(place for place, op in enumerate(history) if not is_hidden(op)))

    def moved(value: Any, name: object = None) -> Any:
        if isinstance(value, Verdict):
            return replace(value, details=moved(value.details), parts=tuple(map(moved, value.parts)))
        if isinstance(value, dict):
            return {key: moved(item, key) for key, item in value.items()}
        if isinstance(value, list):
            return [moved(item) for item in value]
        return places.get(value, value) if name in POSITIONS and type(value) is int else value

    whole: Verdict = moved(verdict)
    return whole
