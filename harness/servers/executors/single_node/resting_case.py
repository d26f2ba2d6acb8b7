"""Plays a case of resting scripts on the single node."""

from __future__ import annotations

import math
import shutil
import time
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from stormcellar.checkers.verdict import Status
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.runner.signals import Overdue, abandonment
from stormcellar.harness.one_run.analysis.summary import FAILED
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.rounds import PlayedRound
from stormcellar.harness.one_run.server_case import ServerCase
from stormcellar.harness.servers.executors.assignment import FIRST_ROUND, OVERTIME_S, Assignment, Reviewer
from stormcellar.harness.servers.executors.cluster.failures import result_of_round
from stormcellar.harness.servers.executors.cluster.run import play_rounds_here
from stormcellar.harness.servers.executors.proofs import SiblingFolders, discard, saved
from stormcellar.harness.servers.executors.single_node.hangs import prove_hang
from stormcellar.harness.servers.executors.single_node.resting import RestingNodes
from stormcellar.harness.servers.executors.single_node.tour import events_of, with_events
from stormcellar.harness.servers.model.coverage import record_of
from stormcellar.harness.servers.model.result import CaseResult, Dropped, Suspicion, Timing
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)


def play_at_rest(
    assignment: Assignment, definition: Definition, folder: Path, triage: Reviewer
) -> CaseResult | Dropped:
    """A case that the single node cannot finish gets a cluster. Of a tour, that only plays the event at which
    the single node has given up."""
    plan, deadline, nodes = assignment.case.own_plan, assignment.deadline, triage.nodes
    end_s, played = time.monotonic() + deadline.seconds, None
    try:
        with (
            suppress(ClusterError),
            triage.overtime(FIRST_ROUND if deadline.owes_round else "stop a node"),
            abandonment.when(lambda: time.monotonic() >= end_s and not deadline.owes_round),
        ):
            played = nodes.play(plan, folder, end_s=end_s if assignment.case.is_tour else math.inf)
    except Overdue:
        shutil.rmtree(folder, ignore_errors=True)
        return Dropped()
    if played is not None and played.trial.status != FAILED:
        return _finished(played._replace(trial=triage.review(played)))
    if assignment.case.is_tour:
        plan = with_events(plan, nodes.begun[-1:] or events_of(plan.program)[:1])
    if played is not None:
        played = SiblingFolders(folder.with_name(f"{folder.name}-first")).keep(played)
        limit_s = end_s if assignment.known.is_red else end_s + OVERTIME_S
        with triage.overtime("settle whether the node hangs"):
            result = _hang_in(played, nodes, definition, folder, limit_s) if nodes.has_hung else None
        if result is not None:
            discard(played)
            return result
    left = deadline._replace(seconds=end_s - time.monotonic())
    on_cluster = assignment._replace(case=ServerCase((plan,)), deadline=left)
    outcome = play_rounds_here(on_cluster, definition, folder, triage)
    return outcome if played is None else _after_unfinished(played, outcome, triage)


def _hang_in(
    hung: PlayedRound, nodes: RestingNodes, definition: Definition, folder: Path, end_s: float
) -> CaseResult | None:
    """The result of the scripts that have made the node hang, if that can be shown before `end_s`."""
    proof = None
    with suppress(Overdue, ClusterError), abandonment.when(lambda: time.monotonic() >= end_s):
        proof = prove_hang(hung, nodes, definition, folder)
    if proof is None:
        return None
    played, command = proof
    result, moment = result_of_round(played), f"after `{command}`, without any fault"
    failures = [replace(failure, place=replace(failure.place, moment=moment)) for failure in result.failures]
    return _with_round(result, played).with_outcome(
        failures=tuple(failures), trigger=moment, doubt=played.doubt
    )


def _with_round(result: CaseResult, played: PlayedRound) -> CaseResult:
    result = replace(result, timing=Timing(faults_s=round(played.seconds, 2)))
    return result.with_coverage(rounds=(record_of(played),))


def _finished(played: PlayedRound) -> CaseResult:
    result = _with_round(result_of_round(played), played).with_outline(is_quick=True)
    if played.trial.is_failure:
        saved(played)
    else:
        discard(played)
    return result


def _after_unfinished(
    first: PlayedRound, outcome: CaseResult | Dropped, triage: Reviewer
) -> CaseResult | Dropped:
    """Reports why the first try has not been finished, unless the cluster has had its own trouble."""
    if isinstance(outcome, Dropped):
        discard(first)
        return Dropped(outcome.open_question or first.trial.summary)
    if outcome.trial.status != Status.VALID.value or triage.has_failures:
        discard(first)
        return outcome
    suspicion = Suspicion(first.trial.summary, saved(first).name, was_repeated=True)
    return outcome.with_outcome(suspicions=(*outcome.outcome.suspicions, suspicion))
