"""Smaller versions of a recorded run. Whether they still fail is for the shrinker's predicate to find out."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final

from msgspec.structs import replace

from stormcellar.checkers.history import NEMESIS
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.case import Case as Case

PAUSES_NS: Final = (5_000_000, 50_000_000, 500_000_000)


def with_nodes(case: Case, nodes: Sequence[str], one_client: bool = False) -> Case:
    """Only with these nodes and their clients, or with one client for each node."""
    places: dict[tuple[str | None, int | str], int] = {}
    kept = []
    asked = [node for node in case.plan.clients or nodes if node in nodes]
    for op in case.operations:
        if op.process == NEMESIS:
            kept.append(replace(op, value=_among(nodes, set(case.plan.nodes).difference(nodes), op.value)))
        elif op.node in asked:
            client = op.node, 0 if one_client else op.process
            rank = places.setdefault(client, sum(node == op.node for node, _ in places))
            kept.append(replace(op, process=asked.index(op.node) + len(asked) * rank))
    threads = [op.process for op in kept if isinstance(op.process, int)]
    plan = replace(
        case.plan,
        nodes=tuple(nodes),
        replication=min(case.plan.replication, len(nodes)),
        concurrency=max(threads, default=0) + 1,
    )
    return Case(plan, kept)


def _among(nodes: Sequence[str], gone: set[str], value: Any) -> Any:
    """The value of a fault without the nodes that are `gone`."""
    if isinstance(value, dict):
        return {name: _among(nodes, gone, part) for name, part in value.items() if name not in gone}
    if isinstance(value, list):
        return [_among(nodes, gone, part) for part in value if not (isinstance(part, str) and part in gone)]
    return value


def with_needed_faults(case: Case) -> Case:
    """The plan asks only for faults that still occur."""
    occurring = {op.f for op in case.operations if op.process == NEMESIS}
    needed = [
        text
        for text, spec in zip(case.plan.faults, case.plan.fault_specs, strict=True)
        for fault in catalog.faults_for([spec], case.plan.nodes, own=case.plan.own_faults).requested
        if occurring & fault.operations
    ]
    return case._replace(plan=replace(case.plan, faults=tuple(needed)))


def sooner(case: Case) -> Iterator[Case]:
    """With pauses of at most some length, the shortest ones first."""
    for longest_ns in PAUSES_NS:
        now = before = 0
        moved = []
        for op in case.operations:
            now, before = now + min(op.time - before, longest_ns), op.time
            moved.append(replace(op, time=now))
        yield Case(case.plan, moved)
