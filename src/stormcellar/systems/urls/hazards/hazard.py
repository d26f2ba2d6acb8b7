"""Something of the user's that a run could destroy, and the events that would do it."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from enum import Enum, auto
from typing import Final, NamedTuple

from stormcellar.checkers.operations import joined

NAMES_MAX: Final = 3


class Disruption(Enum):
    WRITE = auto()
    """The run creates its table or its keys, and writes to them."""
    FAILOVER = auto()
    """Another server takes over."""
    RESTART = auto()
    """A server's process ends in any way, and is started again."""
    CRASH = auto()
    """A server ends without warning, perhaps along with its host."""
    LOST_MAJORITY = auto()
    """So many servers end that the others are no majority, even of those that were still members."""


class Hazard(NamedTuple):
    """Any one of its `causes` does the harm. The `problem` and the `remedy` are clauses of one sentence."""

    causes: frozenset[Disruption]
    problem: str
    remedy: str

    def __str__(self) -> str:
        return f"{self.problem}; {self.remedy}"


def caused_by(*causes: Disruption) -> frozenset[Disruption]:
    return frozenset(causes)


def first_harm(hazards: Iterable[Hazard], disruptions: Collection[Disruption]) -> Hazard | None:
    return next((hazard for hazard in hazards if not hazard.causes.isdisjoint(disruptions)), None)


def some_of(names: Sequence[str]) -> str:
    """Lists the first few names, because a database may have thousands."""
    if len(names) > NAMES_MAX:
        return f"{', '.join(names[:NAMES_MAX])} and {len(names) - NAMES_MAX} more"
    return joined(names)


def in_mib(size_bytes: float) -> str:
    return f"{size_bytes / 2**20:.0f} MiB"
