"""Sequences of a scenario's operations, which the search plays one after another to see what they do."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.definitions.scenario.declarations import Declared
from stormcellar.harness.definitions.scenario.generators import CHOICES_OF, CLIENT_OF, earlier_of
from stormcellar.harness.one_run.case import Case

IDS_APART: Final = 60
"""Sequences begin at multiples of this, so that a key such as `int(id) // 5` is the same for their first
operations."""
JOINED_IDS: Final = 6_000_000
"""The distance between the ids of two cases that are played as one."""


def sequence_of(
    declared: Mapping[str, Declared], names: Iterable[str], first_id: int, users: int = 1
) -> list[Op]:
    """The operations and invariants with these names, after the operations whose results they need.

    All of them make the same random choices, so they meet at the same keys. The `users` take turns, and each
    user passes the same results to all of its operations. An operation's process is its user."""
    needed: list[Op] = []
    results: dict[tuple[int, str], str] = {}
    ids = iter(range(first_id + IDS_APART // 2, first_id + IDS_APART))

    def call(name: str, user: int, id: int) -> Op:
        if declared[name].kind != "operation":
            return Op(process=user, f=name)
        value = {parameter: result(source, user) for parameter, source in declared[name].earlier.items()}
        value |= {CHOICES_OF: str(first_id)} if "random" in declared[name].parameters else {}
        return Op(process=user, f=name, key=str(id), value=value or None)

    def result(name: str, user: int) -> str:
        if (user, name) not in results:
            needed.append(op := call(name, user, next(ids)))
            results[user, name] = op.key or ""
        return results[user, name]

    own = [call(name, place % users, first_id + place) for place, name in enumerate(names)]
    return [*needed, *own]


def reuses_result(declared: Mapping[str, Declared], operations: Sequence[Op]) -> int | None:
    """The position of the first operation that changes something with a result which the same kind of
    operation has used before. A random run never does that, so a scenario's rules may rely on it."""
    used: set[tuple[str, str, str]] = set()
    for position, op in enumerate(operations):
        own = {(op.f, *pair) for pair in earlier_of(op).items()} if not declared[op.f].reads else set()
        if own & used:
            return position
        used |= own
    return None


def joined(declared: Mapping[str, Declared], before: Sequence[Case], last: Case) -> Case:
    """One case that plays all of them in turn, each with ids of its own. Those that use a result twice are
    left out, because the scenario may not allow that."""
    cases = [case for case in before if reuses_result(declared, _of_clients(case)) is None] + [last]
    operations: list[Op] = []
    turns = []
    for number, case in enumerate(cases, 1):
        first = max([op.index + 1 for op in operations], default=0)
        operations += [
            replace(_moved(op, number * JOINED_IDS), index=first + op.index) for op in case.operations
        ]
        turns += [
            turn if turn.operation is None else replace(turn, operation=first + turn.operation)
            for turn in case.turns
        ]
    faults = tuple(dict.fromkeys(fault for case in cases for fault in case.plan.faults))
    return Case(replace(last.plan, faults=faults), operations, turns)


def _of_clients(case: Case) -> list[Op]:
    return [op for op in case.operations if op.process != NEMESIS]


def _moved(op: Op, distance: int) -> Op:
    if op.process == NEMESIS or op.key is None:
        return op
    value = {
        name: id if name == CLIENT_OF else str(int(id) + distance) for name, id in (op.value or {}).items()
    }
    return replace(op, key=str(int(op.key) + distance), value=value or None)
