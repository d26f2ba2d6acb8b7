"""The passes for a case without a script, whose operations follow their times."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final

from msgspec.structs import replace

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.transactions.accesses import is_transaction
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.report.counterexample import LabeledOperation
from stormcellar.harness.search.shrink.edits import Case, sooner, with_nodes
from stormcellar.harness.search.shrink.predicates import FailsByChance
from stormcellar.harness.search.shrink.shrinker import (
    Fails,
    Pass,
    fewer_behaviours,
    first_failing,
    less_data,
    shrink_case,
    with_fewer,
)

RACES_MAX: Final = 3
FEW_OPERATIONS: Final = 8
"""A run that is no longer than this is not worth a bisection."""
AFTER_RACE_NS: Final = 500_000_000
BEGINNING_S: Final = 5.0
"""For each guess at the operations that matter, as a right one saves most of the search."""


def smallest(
    case: Case,
    steps: Sequence[LabeledOperation],
    fails: FailsByChance,
    limit_s: float,
    on_round: Callable[[Case], None] = lambda _: None,
    original: Case | None = None,
) -> Case | None:
    """Returns None if even the whole run does not fail again. `steps` are the operations of its
    counterexample, and `limit_s` is the time that `fails` has. `original` is the whole run if that has failed
    again already."""
    found = _starting_point(case, steps, fails, limit_s, original)
    return None if found is None else shrink_case(found, PASSES, fails, on_round)


def _starting_point(
    case: Case, steps: Sequence[LabeledOperation], fails: FailsByChance, limit_s: float, original: Case | None
) -> Case | None:
    patiently = dataclasses.replace(fails, least_s=min(BEGINNING_S, limit_s / 24))
    found = first_failing(_races(case, steps), fails) or first_failing(_beginnings(case, steps), patiently)
    found = found or original or patiently(case)
    if found is None or len(found.operations) <= FEW_OPERATIONS:
        return found
    at_once = dataclasses.replace(fails, tries=1, least_s=0)
    return latest_start(earliest_end(found, at_once), fails)


def earliest_end(case: Case, fails: Fails) -> Case:
    """Bisects for the shortest beginning of the run that fails. In the simulator a beginning has the same
    history as the whole run up to there, so one try is enough, however rare the order of events is."""
    too_short = 0
    while (length := (too_short + len(case.operations)) // 2) > too_short:
        if shorter := fails(Case(case.plan, case.operations[:length])):
            case = shorter
        else:
            too_short = length
    return case


def latest_start(case: Case, fails: Fails) -> Case:
    """Keeps the faults and the last 2, 4, 8 or more operations, because the cause is now near the end."""
    of_clients = [op for op in case.operations if op.process != NEMESIS]
    lengths = [2**power for power in range(1, len(of_clients).bit_length() - 1)]
    return first_failing((_without(case, of_clients[:-length]) for length in lengths), fails) or case


def fewer_faults(case: Case, fails: Fails) -> Case:
    return with_fewer(case, [op for op in case.operations if op.process == NEMESIS], _without, fails)


def fewer_operations(case: Case, fails: Fails) -> Case:
    return with_fewer(case, [op for op in case.operations if op.process != NEMESIS], _without, fails)


def fewer_nodes(case: Case, fails: Fails) -> Case:
    """Keeps only the nodes that clients ask, and then leaves out each other one. If only some nodes have
    clients, the nodes have roles, and all of them stay."""
    if case.plan.clients or not catalog.kind_of(case.plan).owns_nodes:
        return case
    unasked = set(case.plan.nodes) - {op.node for op in case.operations}
    for gone in [unasked, *({node} for node in reversed(case.plan.nodes))]:
        kept = [node for node in case.plan.nodes if node not in gone]
        if 0 < len(kept) < len(case.plan.nodes):
            case = fails(with_nodes(case, kept)) or case
    return case


def fewer_clients(case: Case, fails: Fails) -> Case:
    for one_client in (True, False):
        fewer = with_nodes(case, case.plan.nodes, one_client)
        if fewer.plan.concurrency < case.plan.concurrency:
            case = fails(fewer) or case
    return case


def shorter_pauses(case: Case, fails: Fails) -> Case:
    return first_failing([shorter for shorter in sooner(case) if shorter != case], fails) or case


PASSES: Final[Sequence[Pass]] = (
    less_data,
    fewer_behaviours,
    fewer_faults,
    fewer_operations,
    fewer_nodes,
    fewer_clients,
    shorter_pauses,
)


def _without(case: Case, removed: Sequence[Op]) -> Case:
    gone = {op.index for op in removed}
    return Case(case.plan, [op for op in case.operations if op.index not in gone])


def _races(case: Case, steps: Sequence[LabeledOperation]) -> Iterator[Case]:
    """Guesses that the violation is a race, which needs no fault: some overlapping operations of the
    counterexample, now started at the same moment, followed by its last operation."""
    groups: list[list[LabeledOperation]] = []
    for step in steps:
        if groups and step.start < max(other.end or other.start for other in groups[-1]):
            groups[-1].append(step)
        else:
            groups.append([step])
    by_index = {op.index: op for op in case.operations}
    for group in [group for group in reversed(groups) if len(group) > 1][:RACES_MAX]:
        racing = [replace(by_index[step.start], time=0) for step in group if step.start in by_index]
        last = by_index.get(steps[-1].start) if steps[-1] not in group else None
        if racing:
            yield Case(case.plan, racing if last is None else [*racing, replace(last, time=AFTER_RACE_NS)])


def _beginnings(case: Case, steps: Sequence[LabeledOperation]) -> Iterator[Case]:
    """The counterexample with the faults before it, then with all operations on its keys, then all until its
    end."""
    last = max([step.end or step.start for step in steps], default=len(case.operations) * 2)
    starts = {step.start for step in steps}
    before = [op for op in case.operations if op.index <= last]
    keys = {key for op in before if op.index in starts for key in _keys(op)}

    def only(keep: Callable[[Op], bool]) -> Case:
        return Case(case.plan, [op for op in before if op.process == NEMESIS or keep(op)])

    if steps:
        yield only(lambda op: op.index in starts)
        yield only(lambda op: not keys.isdisjoint(_keys(op)))
        yield Case(case.plan, before)


def _keys(op: Op) -> list[Any]:
    return [key for _, key, _ in op.value] if is_transaction(op.value) else [op.key]
