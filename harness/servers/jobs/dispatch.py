"""Hands a case to the executor that it names, and the failures of that to the sorting."""

from __future__ import annotations

import dataclasses
import time
from collections.abc import Callable, Mapping
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from stormcellar.checkers.verdict import Status
from stormcellar.harness.cluster.binaries.news import read_news, watching
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.server_case import ExecutorName
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.servers.executors.assignment import Assignment, Reviewer, Work
from stormcellar.harness.servers.executors.cluster.run import in_own_process, play_rounds_here
from stormcellar.harness.servers.executors.single_node.resting_case import play_at_rest
from stormcellar.harness.servers.executors.single_node.session import in_own_session, play_on_single_node
from stormcellar.harness.servers.model.backlog import Backlog
from stormcellar.harness.servers.model.result import CaseResult, Dropped, result_of
from stormcellar.harness.servers.sorting.triage import Triage


class Executor(NamedTuple):
    """`play` is called in the process that `isolate` makes."""

    play: Callable[[Assignment, Definition, Path, Reviewer], CaseResult | Dropped]
    isolate: Callable[[Work, Assignment, Definition, Path], CaseResult | Dropped] = in_own_process


EXECUTORS: Final[Mapping[ExecutorName, Executor]] = {
    ExecutorName.CLUSTER: Executor(play_rounds_here),
    ExecutorName.FAILPOINTS: Executor(play_on_single_node, in_own_session),
    ExecutorName.SCRIPTS: Executor(play_at_rest),
    ExecutorName.TOUR: Executor(play_at_rest),
}


def play_case(assignment: Assignment, definition: Definition, folder: Path) -> CaseResult | Dropped:
    """Plays a case in a process of its own. If it fails or is inconclusive, `folder` becomes its run
    directory, and each of its proofs gets one beside that. Raises `DiskAlmostFull`."""
    isolate = EXECUTORS[assignment.case.executor].isolate
    if not assignment.unreached:
        return isolate(play_here, assignment, definition, folder)
    with watching(assignment.unreached) as watch:
        result = isolate(play_here, assignment, dataclasses.replace(definition, code_watch=watch), folder)
        return result.with_coverage(code=read_news(watch.log)) if isinstance(result, CaseResult) else result


def sort_backlog(
    backlog: Backlog, assignment: Assignment, definition: Definition, folder: Path
) -> CaseResult | Dropped:
    """Sorts the failures that earlier jobs have left, instead of playing the case. Raises
    `DiskAlmostFull`."""
    return in_own_process(partial(play_here, backlog=backlog), assignment, definition, folder)


def play_here(
    assignment: Assignment, definition: Definition, folder: Path, backlog: Backlog | None = None
) -> CaseResult | Dropped:
    """The work of a job's process."""
    plan, end_s = assignment.case.own_plan, time.monotonic() + assignment.deadline.seconds
    with closing(Triage(assignment.known, definition, folder, assignment.case, end_s, backlog)) as triage:
        if backlog is not None:
            return triage.conclude(result_of(plan, Trial(plan.seed, Status.VALID.value, "", "", 0, "", "")))
        result = EXECUTORS[assignment.case.executor].play(assignment, definition, folder, triage)
        return result if isinstance(result, Dropped) else triage.conclude(result)
