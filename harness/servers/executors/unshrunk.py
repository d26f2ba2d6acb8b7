"""Sorts failed namespaces that have their run directories already: those of an unshrunk finding, and those
that the sweep has met without needing any failpoint."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

from msgspec.structs import replace

from stormcellar.checkers.dumps.records import Script
from stormcellar.checkers.verdict import Status
from stormcellar.harness.core.interfaces.situation import parse_program
from stormcellar.harness.core.interfaces.step_failures import STOP
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.assembly.plan_defaults import BATCH_RATE, RESTING_CLIENTS
from stormcellar.harness.one_run.server_case import ServerCase
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.search.fuzz.server_space import ROUND_INTERVAL_S, ROUND_LIMIT_S
from stormcellar.harness.search.shrink.namespaces import plan_for, without_moments
from stormcellar.harness.servers.executors.assignment import Assignment, Unshrunk
from stormcellar.harness.servers.executors.investigation import Investigation
from stormcellar.harness.servers.executors.proofs import SiblingFolders
from stormcellar.harness.servers.model.result import CaseResult, result_of
from stormcellar.harness.servers.sorting.experiments import Clue
from stormcellar.harness.servers.sorting.sorter import Inquiry


def sort_unshrunk(assignment: Assignment, definition: Definition, folder: Path) -> CaseResult:
    """Called in a process of its own. The result lists the failures that are now `explained`."""
    case, known, plan = assignment.case, assignment.known, assignment.case.own_plan
    if case.is_for_single_node and not known.resting:
        known = known._replace(resting=tuple(_events_of_sweep(plan)))
    inquiries = [Inquiry(_clue(each.case, each.script, each.symptom)) for each in known.unshrunk]
    with closing(Investigation(known, plan.accept, definition, SiblingFolders(folder))) as investigation:
        scripts = [each.script for each in known.unshrunk] + [each.script for each in known.defects]
        investigation.sorter.vocabulary.learn(command for each in scripts for command in each.commands)
        investigation.sort(inquiries, time.monotonic() + assignment.deadline.seconds)
    result = result_of(plan, Trial(plan.seed, Status.VALID.value, "", "", 0, "", ""))
    return investigation.added_to(result.with_sorted(explained=_explained(known.unshrunk, inquiries)))


def _explained(failures: Sequence[Unshrunk], inquiries: Sequence[Inquiry]) -> tuple[tuple[str, Script], ...]:
    pairs = zip(failures, inquiries, strict=True)
    return tuple([(each.symptom, each.script) for each, inquiry in pairs if inquiry.defect is not None])


def _clue(case: ServerCase, script: Script, symptom: str) -> Clue:
    if case.is_for_single_node:
        return Clue(_events_of_sweep(case.own_plan)[0], without_moments(script), symptom)
    plan = plan_for(case.plans[-1], has_faults=True)
    return Clue(plan, script if plan.faults and not case.rereads else without_moments(script), symptom)


def _events_of_sweep(plan: Plan) -> list[Plan]:
    """An ordinary round for each way in which the sweep has restarted its node without a failpoint."""
    situations = ["kill:all"]
    if f"step:{STOP}" in plan.faults:
        situations.append("restart:graceful@all")
    situations += [f"kill:same after {own.name}" for own in plan.own_faults if own.name in plan.faults]
    plain = replace(
        plan_for(plan, has_faults=False),
        rate=BATCH_RATE,
        concurrency=RESTING_CLIENTS,
        time_limit_s=ROUND_LIMIT_S,
        fault_interval_s=ROUND_INTERVAL_S,
    )
    return [replace(plain, situation=each, faults=parse_program(each).faults) for each in situations]
