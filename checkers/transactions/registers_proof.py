"""Explains violations of a model by a few transactions over registers."""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Collection, Iterable
from typing import Final

from stormcellar.checkers.history import OpPair
from stormcellar.checkers.models import Value
from stormcellar.checkers.transactions.anomaly import Anomaly, Dependency
from stormcellar.checkers.transactions.dynamic_order import TooLong
from stormcellar.checkers.transactions.models import NO_ORDER, REAL_TIME, SESSIONS, IsolationModel
from stormcellar.checkers.transactions.order_solver import SERIAL, SNAPSHOTS, OrderSolver, Refuted
from stormcellar.checkers.transactions.parallel_snapshots import PARALLEL_SNAPSHOTS, is_parallel_snapshots
from stormcellar.checkers.transactions.registers_reads import Registers, previous_in_sessions
from stormcellar.checkers.transactions.version_order import VersionOrder
from stormcellar.checkers.transactions.weak import SUFFIXES

NAMES: Final = {PARALLEL_SNAPSHOTS: "G-single", SNAPSHOTS: "G-nonadjacent", SERIAL: "G2-item"}
BASES: Final = {"fractured-read": "read-atomic", "G-causal": "causal", "lost-update": PARALLEL_SNAPSHOTS} | {
    name: base for base, name in NAMES.items()
}
"""The models that cycles of each name violate."""
NEAR_MAX: Final = 300
"""The number of transactions among which a cycle is searched."""
VISITS_MAX: Final = 100_000
"""The effort to show that fewer transactions also violate a model."""


def lost_update(registers: Registers) -> Anomaly | None:
    """Two transactions that read the same version of a key and replaced it."""
    first: dict[tuple[Value, int], int] = {}
    for number, (reads, writes) in enumerate(zip(registers.reads, registers.writes, strict=True)):
        for key, writer in reads.items():
            other = first.setdefault((key, writer), number) if key in writes else number
            if other != number:
                one, two = registers.operations[other], registers.operations[number]
                value = registers.value(writer, key)
                cycle = (
                    Dependency(one, two, "rw", key, value, registers.value(number, key)),
                    Dependency(two, one, "rw", key, value, registers.value(other, key)),
                )
                return Anomaly("lost-update", cycle)
    return None


def violation(registers: Registers, model: IsolationModel) -> Anomaly:
    """The anomaly of a smallest part of the transactions."""
    core = smallest_part(registers, model)
    return Anomaly(NAMES[model.base] + SUFFIXES[model.order], (), tuple(core.operations))


def smallest_part(registers: Registers, model: IsolationModel) -> Registers:
    """A smallest part of the transactions that violates the model, as all of them do."""
    numbers = list(range(len(registers.operations)))
    size = len(numbers)
    while size > 1:
        size = (size + 1) // 2
        place = 0
        while place < len(numbers):
            fewer = numbers[:place] + numbers[place + size :]
            if is_refuted(registers.part(fewer), model):
                numbers = fewer
            else:
                place += size
    return registers.part(numbers)


def is_refuted(registers: Registers, model: IsolationModel) -> bool:
    """Whether it is found soon that no order explains the transactions."""
    if model.base == PARALLEL_SNAPSHOTS:
        return is_parallel_snapshots(registers, model.order) is False
    try:
        OrderSolver(registers, model, VISITS_MAX).run()
    except Refuted:
        return True
    except TooLong:
        pass
    return False


def explained(registers: Registers, anomaly: Anomaly, holding: Collection[IsolationModel]) -> Anomaly:
    """The anomaly with a cycle that follows from the most direct evidence for the order of versions.
    `holding`: the models that the history satisfies."""
    order = next((kept for kept in (SESSIONS, REAL_TIME) if anomaly.name.endswith(SUFFIXES[kept])), NO_ORDER)
    base = BASES.get(anomaly.name.removesuffix(SUFFIXES[order]))
    if base is None:
        return anomaly
    operations = _operations(anomaly)
    cycle = VersionOrder(_near(registers, operations), holding).cycle(IsolationModel(base, order))
    if not cycle:
        is_observed = all(dependency.via is None for dependency in anomaly.dependencies)
        return anomaly if is_observed else Anomaly(anomaly.name, (), tuple(operations))
    if base == PARALLEL_SNAPSHOTS:
        of_writes = [dependency.key for dependency in cycle if dependency.label in ("ww", "rw")]
        is_lost = len(cycle) == len(of_writes) == 2 and of_writes[0] == of_writes[1]
        return Anomaly(("lost-update" if is_lost else NAMES[base]) + SUFFIXES[order], cycle)
    return Anomaly(anomaly.name, cycle)


def _operations(anomaly: Anomaly) -> list[OpPair]:
    found = [*anomaly.operations]
    for dependency in anomaly.dependencies:
        found += [dependency.tail, dependency.head, *([dependency.via] if dependency.via else [])]
    return list({operation.start: operation for operation in found}.values())


def _near(registers: Registers, operations: Iterable[OpPair]) -> Registers:
    """The operations, and the closest ones by way of reads and sessions."""
    if len(registers.operations) <= NEAR_MAX:
        return registers
    starts = {operation.start for operation in operations}
    found = {
        number: None for number, operation in enumerate(registers.operations) if operation.start in starts
    }
    previous = previous_in_sessions(registers.operations)
    readers: dict[int, list[int]] = defaultdict(list)
    for reader, writers in enumerate(registers.seen):
        for writer in writers:
            readers[writer].append(reader)
    waiting = deque(found)
    while waiting and len(found) < NEAR_MAX:
        number = waiting.popleft()
        for near in (*registers.seen[number], *readers[number], previous[number]):
            if near >= 0 and near not in found and len(found) < NEAR_MAX:
                found[near] = None
                waiting.append(near)
    return registers.part(sorted(found))
