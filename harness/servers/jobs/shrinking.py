"""Makes the case of a failed run smaller, with the executor that has played it."""

from __future__ import annotations

import shutil
import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Final

from stormcellar.checkers.operations import counted
from stormcellar.checkers.verdict import Status
from stormcellar.harness.core.generators.recorded import decode_invocations
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.interleaving.turns import split_turns
from stormcellar.harness.core.plan.plan import Plan, PlanError
from stormcellar.harness.core.records.node_data import ask_for_data
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.runner.signals import Overdue, abandonment
from stormcellar.harness.one_run.assembly.commands import read_scripts
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.case import Case
from stormcellar.harness.one_run.server_case import ServerCase, read_rounds
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.search.fuzz.disk_space import check_space
from stormcellar.harness.search.shrink.shrinker import with_fewer
from stormcellar.harness.search.shrink.smallest import Shrinking, shrink, size_of
from stormcellar.harness.servers.executors.assignment import Assignment, Deadline, Knowledge
from stormcellar.harness.servers.executors.cluster.run import hang_limit_s
from stormcellar.harness.servers.executors.isolated import NoResult, call_isolated
from stormcellar.harness.servers.executors.single_node.simplifications import (
    simplifications,
    simplified,
    size_in_words,
)
from stormcellar.harness.servers.jobs.dispatch import play_case
from stormcellar.harness.servers.model.result import CaseResult

SHRINK_TRIES: Final = 3


def shrink_isolated(original: Path, limit_s: float, definition: Definition, folder: Path) -> str:
    """Leaves the smallest failing run in `folder`, and returns its size in words. That is empty if no run has
    failed again."""
    case = read_rounds(original)
    if not case.is_plain:
        try:
            return CaseShrinker(original, limit_s, definition, folder).shrink()
        except PlanError:  # its verdict is gone
            return ""
    shrinking = partial(_shrink_operations, original, limit_s, definition, folder)
    try:
        return call_isolated(
            shrinking, limit_s + hang_limit_s(case.plans), check=partial(check_space, folder)
        )
    except NoResult:
        return ""


class CaseShrinker:
    """A shrinker for a case that is more than one plain run. It deletes the earlier rounds of a cluster, or
    the optional work of a single node. Each candidate gets so many `tries`, and the last one that has failed
    is left in `folder`. Its methods raise `PlanError` and `DiskAlmostFull`."""

    def __init__(
        self, original: Path, limit_s: float, definition: Definition, folder: Path, tries: int = 1
    ) -> None:
        verdict = RunDir(original).read_verdict()
        self._case = read_rounds(original)
        if not (self._case.is_for_single_node or (verdict and verdict.cause)):
            raise PlanError(f"{original} has no violation to shrink")
        self._cause = verdict.cause if verdict else None
        self._end_s = time.monotonic() + limit_s
        self._definition = definition
        self._folder = folder
        self._tries = tries
        self._smallest: ServerCase | None = None

    def repeats(self) -> bool:
        """Plays the whole case."""
        return self._fails(self._case) is not None

    def shrink(self) -> str:
        """Returns the size of the smallest failing case in words, or an empty text if none has failed. A
        round is not tried all by itself, because the caller has done that."""
        case = self._case
        if case.is_for_single_node:
            with_fewer(case, simplifications(case), simplified, self._fails)
        else:
            numbers = [case.plans[position].round for position in case.needless]
            with_fewer(case, numbers, _without_rounds, self._fails, needs_some=True)
        return "" if self._smallest is None else _size_of(self._smallest)

    def _fails(self, case: ServerCase) -> ServerCase | None:
        for _ in range(self._tries):
            if time.monotonic() < self._end_s and self._play(case):
                self._smallest = read_rounds(self._folder)
                return self._smallest
        return None

    def _play(self, case: ServerCase) -> bool:
        """Each candidate is played in the final folder, because its reports name their directory."""
        best, has_failed = self._folder.with_name(f"{self._folder.name}-best"), False
        shutil.rmtree(best, ignore_errors=True)
        if self._folder.exists():
            self._folder.rename(best)
        known = Knowledge(wanted=str(self._cause or ""))
        try:
            assignment = Assignment(case, Deadline(self._end_s - time.monotonic()), known)
            result = play_case(assignment, self._definition, self._folder)
            if isinstance(result, CaseResult) and self._is_same(result.trial):
                self._cause, has_failed = self._cause or result.trial.reason, True
        finally:
            shutil.rmtree(best if has_failed else self._folder, ignore_errors=True)
            if best.exists():
                best.rename(self._folder)
        return has_failed

    def _is_same(self, trial: Trial) -> bool:
        """Release 0.6.0 has stored no verdict for a single node, so the first failure decides then."""
        return (
            trial.status == Status.INVALID.value if self._cause is None else self._cause.covers(trial.reason)
        )


def _size_of(case: ServerCase) -> str:
    if case.is_for_single_node:
        return size_in_words(case)
    return f"{len(case.plans)} rounds" if len(case.plans) > 1 else "one round"


def _without_rounds(case: ServerCase, numbers: Sequence[int]) -> ServerCase:
    return case.only([position for position in case.needless if case.plans[position].round not in numbers])


def _shrink_operations(original: Path, limit_s: float, definition: Definition, folder: Path) -> str:
    """The end of the time is for recording the smallest run."""
    how = Shrinking(definition, SHRINK_TRIES, 0.75 * limit_s, partial(_new_directory, folder))
    end_s = time.monotonic() + limit_s
    try:
        with abandonment.when(lambda: time.monotonic() >= end_s):
            smallest = shrink(RunDir(original), how)
    except Overdue:
        shutil.rmtree(folder, ignore_errors=True)
        return ""
    if smallest is None:
        return ""
    plan = smallest.plan
    if plan.workload == DUMPS:
        return counted(sum(len(script.commands) for script in set(read_scripts(plan).scripts)), "command")
    lines, _ = split_turns(Path(plan.schedule).read_bytes())
    return size_of(Case(plan, decode_invocations(lines, plan.concurrency)))


def _new_directory(folder: Path, plan: Plan) -> RunDir:
    shutil.rmtree(folder, ignore_errors=True)
    run_dir = RunDir(folder)
    run_dir.nodes.mkdir(parents=True)
    run_dir.write_plan(plan)
    ask_for_data(folder)
    return run_dir
