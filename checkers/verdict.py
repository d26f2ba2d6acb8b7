"""Verdicts of checkers, with one of four statuses."""

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum
from typing import Any, Final, Protocol

import msgspec

from stormcellar.checkers.history import Op
from stormcellar.checkers.notes import RunNote

CLAIM: Final = "short_summary"
"""The detail in which a checker may state a violation more briefly than in its summary."""
FIRST_SHOWN: Final = "first_shown_s"
"""The detail in which a checker may date each kind of violation that had shown before its counterexample
ends."""


class Status(Enum):
    """The outcome of a check. When verdicts are combined, the first of these that occurs wins."""

    INVALID = "invalid"
    """A violation was found."""
    UNKNOWN = "unknown"
    """The checker could not decide within its budget, or crashed."""
    VACUOUS = "vacuous"
    """No violation was found, but a fault had no effect or a kind of operation hardly ever succeeded."""
    VALID = "valid"
    """The whole history was checked, and no violation was found."""


class Cause(msgspec.Struct, frozen=True):
    """What went wrong in a run, without the particulars, so that two failures can be compared. `checker`
    found a violation of these `kinds`. For a run that was not completed, `checker` says why."""

    checker: str
    kinds: tuple[str, ...] = ()

    def __str__(self) -> str:
        return f"{self.checker}: {', '.join(self.kinds)}" if self.kinds else self.checker

    def covers(self, other: Cause | None) -> bool:
        """Whether `other` was found by the same checker, and has no other kinds."""
        if other is None or other.checker != self.checker:
            return False
        return set(other.kinds) <= set(self.kinds) if other.kinds else not self.kinds


class Verdict(msgspec.Struct, frozen=True):
    """The result of a checker. `summary` is a sentence for people, `details` has figures for programs, and
    `parts` are the verdicts that this one combines.

    `kinds` names the violations that were found, such as the broken rules. `explains_others` means that the
    same problem may have caused other checkers to fail, or left them too little to judge. `notes` are what
    the user should know even if the verdict is valid."""

    checker: str
    status: Status
    summary: str
    details: dict[str, Any] = {}
    parts: tuple[Verdict, ...] = ()
    explains_others: bool = False
    kinds: tuple[str, ...] = ()
    notes: tuple[RunNote, ...] = ()

    @property
    def all_notes(self) -> list[RunNote]:
        """Its own notes, followed by those of its parts."""
        return [*self.notes, *(note for part in self.parts for note in part.all_notes)]

    @property
    def cause(self) -> Cause | None:
        """The most basic violation among the parts, or this verdict's own. None unless it is invalid."""
        if self.status is not Status.INVALID:
            return None
        first = next(iter(deciding(Status.INVALID, self.parts)), self)
        return Cause(first.checker, first.kinds or _anomalies(first.details))


def _anomalies(details: dict[str, Any]) -> tuple[str, ...]:
    """The anomalies that the built-in checkers name in their details."""
    found = details.get("anomaly") or details.get("anomalies") or details.get("examples") or ()
    if isinstance(found, dict):
        return tuple([str(kind) for kind, examples in found.items() if examples])
    return tuple(map(str, found)) if isinstance(found, list | tuple) else (str(found),)


class Checker(Protocol):
    """Checks a whole history. The result depends only on the arguments of the constructor and on the
    history."""

    name: str

    def check(self, history: list[Op]) -> Verdict: ...


def deciding(status: Status, parts: Iterable[Verdict]) -> list[Verdict]:
    """The parts that explain the `status` of all together, the most basic reason first: too few successful
    operations, for example, before the reads that are therefore missing, and lost data before the stale reads
    that they cause."""
    parts = list(parts)
    is_open = status in (Status.UNKNOWN, Status.VACUOUS)
    basic = [part for part in parts if part.explains_others and (is_open or part.status is status)]
    return basic + [part for part in parts if part.status is status and part not in basic]


def worst(statuses: Iterable[Status]) -> Status:
    """invalid > unknown > vacuous > valid; valid if there are none."""
    found = set(statuses)
    return next((status for status in Status if status in found), Status.VALID)
