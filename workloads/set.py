"""The set and set-full workloads: clients add elements, each once, to a few sets; at the end every set is
read through every node. Judged by acknowledged elements that are missing, and by copies that differ.

| way | an add | a read |
|---|---|---|
| `set` | one call of `add` | at the level of the run |
| `cas` | a read, and a cas to that value and the element | at level linearizable |
| `put` | a read, and a blind write of that value and the element | at the level of the run |

`put` is a known mistake that loses elements. It exists to test the checker.

The set-full workload has more reads, and is judged by the time until each element appears in all of them.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Any, Final, Literal

from stormcellar.checkers.final_reads import by_elements
from stormcellar.checkers.history import Op
from stormcellar.checkers.set_full import Demand, SetFull
from stormcellar.checkers.sets import SetAtEnd
from stormcellar.checkers.verdict import Checker
from stormcellar.harness.core.interfaces.calls import Call
from stormcellar.harness.core.interfaces.workload import Steps
from stormcellar.levels import SLOPPY
from stormcellar.workloads.integers import as_data, int_or_text, longer_by
from stormcellar.workloads.level_workload import (
    LINEARIZABLE,
    RandomOperations,
    ReadableWorkload,
    quorums_overlap,
    updated,
)

Way = Literal["set", "cas", "put"]
SETS: Final = 20
FEW_SETS: Final = 5
"""For a brief round, in which comparing the replicas of all `SETS` would take longer than the faults."""


class SetWorkload(RandomOperations, ReadableWorkload):
    """`keeps_acknowledged`: see `SetAtEnd`."""

    name = "set"
    renews_keys = True
    reads_between_faults = True
    summary = "add to sets, read them at the end; judged by missing elements that were acknowledged"
    operations = ("add",)
    read_percentage = 5
    operations_per_round = 24_000
    sets = SETS

    def __init__(self, way: Way, level: str, keeps_acknowledged: bool = True) -> None:
        super().__init__(level)
        self._in_register = way != "set"
        self._keeps_acknowledged = keeps_acknowledged
        self._prefix = "set/s" if way == "set" else "s"

    def operation(self, i: int, draw: int) -> Op:
        """Each added element is new."""
        key = self.own_key(f"{self._prefix}{1 + draw % self.sets}")
        if (draw >> 40) % 100 < self.read_percentage:
            return Op(f="read", key=key)
        return Op(f="add", key=key, value=i + 1)

    def change(self, op: Op) -> Steps:
        if self._in_register:
            return (yield from updated(op.key, longer_by(op.value)))
        yield Call("add", op.key, (op.value,))
        return op.value

    def show(self, value: Any) -> list[int | str] | str:
        """The elements, sorted. A client may return them in any collection, or as the text of a register."""
        if isinstance(value, bytes | str | None):
            value = as_data(value).split(b",") if value else ()
        if not isinstance(value, Collection):
            return repr(value)
        return sorted(map(int_or_text, value), key=lambda element: (isinstance(element, str), element))

    def checkers(self) -> list[Checker]:
        at_end = SetAtEnd(self._keeps_acknowledged, reads_are_compared=not self.level.endswith(SLOPPY))
        return [at_end, *self.final_checkers(by_elements)]


def demand_of(level: str, replication: int) -> Demand:
    """The freshness of reads that `level` promises."""
    if level == LINEARIZABLE:
        return "linearizable"
    return "acknowledged" if quorums_overlap(level, replication) else "eventual"


class SetFullWorkload(SetWorkload):
    name = "set-full"
    summary = "add to sets and read them; judged by stale and lost elements"
    read_percentage = 67
    operations_per_round = 12_000

    def __init__(self, way: Way, level: str, demand: Demand) -> None:
        super().__init__(way, level)
        self._demand = demand

    def checkers(self) -> list[Checker]:
        return [SetFull(self._demand), *self.final_checkers(by_elements)]
