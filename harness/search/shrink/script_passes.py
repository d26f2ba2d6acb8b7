"""The passes for a case with a script. They keep the order of whatever remains."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from itertools import pairwise
from typing import Final

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.core.interleaving.turns import Turn
from stormcellar.harness.definitions.scenario.generators import earlier_of
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.case import Case
from stormcellar.harness.search.shrink.pinning import strikes_steps
from stormcellar.harness.search.shrink.shrinker import Fails, Pass, fewer_behaviours, less_data, with_fewer


def guesses(case: Case, suspects: Iterable[Collection[int]]) -> list[Case]:
    """Each group of `suspects` by itself, without faults and then with them, and last the whole case."""
    found: list[Case] = []
    for group in suspects:
        others = [op for op in case.operations if op.index not in group]
        for removed in (others, [op for op in others if op.process != NEMESIS]):
            guess = without_operations(case, removed)
            if guess != case and guess not in found:
                found.append(guess)
    return [*found, case]


def fewer_faults(case: Case, fails: Fails) -> Case:
    return with_fewer(case, _faults(case), _without_faults, fails)


def fewer_operations(case: Case, fails: Fails) -> Case:
    return with_fewer(
        case, [op for op in case.operations if op.process != NEMESIS], without_operations, fails
    )


def fewer_stops(case: Case, fails: Fails) -> Case:
    return with_fewer(case, [turn for turn in case.turns if turn.turn == "stop"], without_turns, fails)


PASSES: Final[Sequence[Pass]] = (less_data, fewer_behaviours, fewer_faults, fewer_operations, fewer_stops)


def without_operations(case: Case, removed: Sequence[Op]) -> Case:
    """An operation stays if one of the remaining ones gets its result. The faults of its single steps go with
    it, because they would otherwise strike whatever happens to pass at that moment."""
    gone = {op.index for op in removed}
    needed: set[str] = set()
    for op in reversed(case.operations):
        if op.process != NEMESIS and (op.index not in gone or op.key in needed):
            gone.discard(op.index)
            if isinstance(op.value, dict):
                needed.update(earlier_of(op).values())
    struck = struck_turns(case)
    for fault in _faults(case):
        turn = struck.get(fault[0].index)
        if strikes_steps(fault[0]) and turn is not None and turn.operation in gone:
            gone.update(op.index for op in fault)
    return case.only(lambda op: op.index not in gone)


def struck_turns(case: Case) -> dict[int, Turn]:
    """By the index of a fault, the turn of the step for which that fault waits."""
    faults = {op.index for op in case.operations if op.process == NEMESIS}
    return {
        turn.operation: before
        for before, turn in pairwise(case.turns)
        if before.step is not None and turn.turn == "start" and turn.operation in faults
    }


def without_turns(case: Case, removed: Sequence[Turn]) -> Case:
    gone = set(removed)
    if gone.isdisjoint(case.turns):
        return case
    return case._replace(turns=[turn for turn in case.turns if turn not in gone])


def _without_faults(case: Case, faults: Sequence[Sequence[Op]]) -> Case:
    return without_operations(case, [op for fault in faults for op in fault])


def _faults(case: Case) -> list[list[Op]]:
    """Each injection together with its healing, because a fault that is never healed is no smaller."""
    requested = catalog.faults_for(case.plan.fault_specs, case.plan.nodes, own=case.plan.own_faults).requested
    ends = {f: fault.ends for fault in requested for f in fault.begins}
    faults: list[list[Op]] = []
    for op in case.operations:
        if op.process != NEMESIS:
            continue
        healed = [fault for fault in faults if len(fault) == 1 and op.f in ends.get(fault[0].f, ())]
        if healed:
            healed[-1].append(op)
        else:
            faults.append([op])
    return faults
