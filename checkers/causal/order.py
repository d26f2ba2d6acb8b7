"""The causal order of a history, (session order and reads-from relation)+, and the bad patterns that it
shows: those of CC, and with the order of conflicting writes those of CCv. Each access is a transaction.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cached_property
from typing import Any, Final, NamedTuple

from stormcellar.checkers.history import OpPair
from stormcellar.checkers.operations import counterexample, describe
from stormcellar.checkers.reads_from import INITIAL, Access, ReadsFrom
from stormcellar.checkers.transactions.anomaly import Anomaly, Dependency
from stormcellar.checkers.transactions.models import SESSIONS
from stormcellar.checkers.transactions.registers_reads import Registers
from stormcellar.checkers.transactions.weak import WeakModels

_WHY: Final = {
    "process": "then, in the same session,",
    "wr": "whose write was seen by",
    "ww": "whose write came before",
    "rw": "which did not see",
}
"""By label, the reason for which one access precedes another, as it stands between their descriptions."""

SHOWN_MAX: Final = 12
"""The number of operations that are listed if no cycle shows the contradiction."""


class Pattern(NamedTuple):
    """A bad pattern: a cycle of accesses, or `operations` that no order explains."""

    name: str
    sentence: str
    cycle: tuple[Dependency, ...]
    operations: Sequence[OpPair] = ()

    def details(self, accesses: Sequence[Access]) -> dict[str, Any]:
        """For a verdict: `anomaly`, `key`, `explanation`, `operations`."""
        operations = self.operations or [
            end
            for step in _with_evidence(self.cycle)
            for end in (step.tail, step.head, step.via)
            if end is not None
        ]
        latest = max(operations, key=lambda each: each.start if each.end is None else each.end)
        return {
            "anomaly": self.name,
            "key": latest.key,
            "explanation": [
                f"{describe(latest)}: {self.name}, {self.sentence}",
                *(_reasons(self.cycle, accesses) or map(describe, operations[:SHOWN_MAX])),
            ],
            "operations": counterexample(operations),
        }


class CausalOrder:
    """`pattern`: one that contradicts CC, or None."""

    def __init__(self, accesses: Sequence[Access]) -> None:
        self.registers: Final = as_registers(accesses)
        self._order = WeakModels(self.registers, SESSIONS)
        found, self._forced = self._order.causality()
        self.pattern: Final = None if found is None else _of_causality(found)

    @cached_property
    def divergence(self) -> Pattern | None:
        """The pattern of CCv: a cycle of causality and conflicts."""
        found = self._order.divergence(self._forced)
        sentence = "no single order of the conflicting writes explains the reads of all sessions"
        return None if found is None else Pattern("CyclicCF", sentence, found.dependencies)


OrderOf = Callable[[ReadsFrom], CausalOrder]
"""Returns the causal order of a relation, perhaps from a cache."""


def causal_order(relation: ReadsFrom) -> CausalOrder:
    return CausalOrder(relation.accesses)


def as_registers(accesses: Sequence[Access]) -> Registers:
    """Each access as a transaction."""
    return Registers(
        [access.operation for access in accesses],
        [{access.key: access.seen} if access.seen >= INITIAL else {} for access in accesses],
        [
            {other: accesses[other].key for other in (access.seen, *access.after) if other >= 0}
            for access in accesses
        ],
        [{access.key: access.value} if access.writes else {} for access in accesses],
        {},
    )


def _of_causality(found: Anomaly) -> Pattern:
    missed = found.dependencies[0]
    if missed.label != "rw":
        return Pattern("CyclicCO", "these operations form a cycle of causal dependencies", found.dependencies)
    if not missed.because:
        return Pattern("WriteCOInitRead", "read the initial value", found.dependencies)
    sentence = "read a value that a causally earlier write had overwritten"
    return Pattern("WriteCORead", sentence, found.dependencies)


def _with_evidence(cycle: Iterable[Dependency]) -> Iterator[Dependency]:
    """The dependencies, each after those that show the order of its versions."""
    return (step for dependency in cycle for step in (*dependency.because, dependency))


def _reasons(cycle: Iterable[Dependency], accesses: Sequence[Access]) -> list[str]:
    """A sentence for each dependency. `accesses` show which writes only ended before others began."""
    ended = {
        (accesses[earlier].operation.start, access.operation.start)
        for access in accesses
        for earlier in access.after
        if earlier != access.seen
    }
    found: dict[str, None] = {}
    for step in _with_evidence(cycle):
        reason = _WHY[step.label]
        if (step.tail.start, step.head.start) in ended and step.label == "wr":
            reason = "which took effect before the start of"
        text = f"{describe(step.tail)}, {reason} {describe(step.head)}"
        if step.via is not None and step.label == "ww":
            text += f": {describe(step.via)}, and knew the former"
        found[text] = None
    return [*found]
