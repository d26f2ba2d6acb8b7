"""Plays a recorded run or a finding again, for `harness replay` and for regression tests."""

from __future__ import annotations

import shutil
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path

from msgspec.structs import replace

from stormcellar.checkers.operations import counted
from stormcellar.checkers.verdict import Status
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.plan.plan import SIMULATED
from stormcellar.harness.core.plan.plan_file import SCHEDULE
from stormcellar.harness.core.records.atomic_write import write_atomically
from stormcellar.harness.core.records.node_data import DATA
from stormcellar.harness.core.records.run_dir import ROOT, RunDir, start_run_dir
from stormcellar.harness.core.runner.signals import StopRequest
from stormcellar.harness.one_run.analysis.summary import FAILED
from stormcellar.harness.one_run.assembly.definition import NAMES_ONLY, Definition
from stormcellar.harness.one_run.report.save import save
from stormcellar.harness.one_run.rounds import PlayedRound, play_rounds
from stormcellar.harness.one_run.run_plan import prepare, run_plan
from stormcellar.harness.one_run.server_case import ServerCase, as_described_today, write_rounds
from stormcellar.harness.one_run.trial import Trial, trial_of
from stormcellar.harness.one_run.tries import Tries
from stormcellar.harness.servers.executors.assignment import Assignment
from stormcellar.harness.servers.executors.cluster.failures import result_of_round
from stormcellar.harness.servers.jobs.dispatch import play_case
from stormcellar.harness.servers.model.result import CaseResult, Dropped
from stormcellar.harness.servers.reproducer.regression_test import RegressionTest
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)


@dataclass
class ReplayTally:
    """The plays of a failure with this `cause`. Without one, any violation counts as the same."""

    cause: str
    trials: list[Trial] = field(default_factory=list)

    @property
    def has_failure(self) -> bool:
        return any(trial.is_failure for trial in self.trials)

    @property
    def has_come_back(self) -> bool:
        return any(map(self._is_same, self.trials))

    @property
    def status(self) -> str:
        """A recorded rate includes the runs that have missed their fault, so a few of those are no harm."""
        order = (Status.INVALID.value, FAILED, Status.UNKNOWN.value, Status.VALID.value, Status.VACUOUS.value)
        return min([trial.status for trial in self.trials], key=order.index)

    def sentence_of(self, trial: Trial) -> str:
        return trial.causes.get(self.cause, trial.summary)

    def in_words(self) -> str:
        others = Counter(trial.status for trial in self.trials if not self._is_same(trial))
        parts = [f"it failed in {len(self.trials) - others.total()} of {counted(len(self.trials), 'run')}"]
        words = {Status.INVALID.value: "had another violation", FAILED: "could not be completed"}
        for status, number in others.items():
            if status != Status.VALID.value:
                parts.append(f"{number} {words.get(status, f'ended as {status}')}")
        return "; ".join(parts)

    def _is_same(self, trial: Trial) -> bool:
        if not self.cause:
            return trial.status == Status.INVALID.value
        return self.cause in (trial.cause, *trial.causes)


def play_once(
    kept: RegressionTest, definition: Definition = NAMES_ONLY, root: Path = ROOT
) -> tuple[Trial, Path]:
    """Plays it on a fresh cluster, and returns the new run directory, too. Raises `PlanError`."""
    run_dir, _ = start_run_dir(kept.rounds.own_plan, "replay", root)
    case = kept.rounds
    if kept.schedule:
        write_atomically(run_dir.path / SCHEDULE, kept.schedule.encode())
        plans = [
            replace(plan, schedule=plan.schedule and str(run_dir.path / SCHEDULE)) for plan in case.plans
        ]
        case = replace(case, plans=tuple(plans))
    if case.own_plan.cluster not in SIMULATED and not case.own_plan.is_test:
        case = as_described_today(case, definition)
    plan = case.own_plan
    run_dir.write_plan(plan)
    with StopRequest(abandons=True):
        if case.is_for_single_node:
            trial = _play_on_node(case, kept, definition, run_dir)
        elif plan.cluster in SIMULATED or plan.is_test:
            pieces = prepare(plan, definition)
            trial = trial_of(plan, pieces.workload, lambda: run_plan(plan, pieces, run_dir))
        else:
            trial = _play_rounds(case, kept, definition, run_dir)
    if trial.status == Status.VALID.value and (refusal := kept.why_vacuous(run_dir)):
        trial = replace(trial, status=Status.VACUOUS.value, summary=refusal)
    if not trial.is_failure:
        shutil.rmtree(run_dir.path / DATA, ignore_errors=True)
    return trial, run_dir.path


def _play_on_node(case: ServerCase, kept: RegressionTest, definition: Definition, run_dir: RunDir) -> Trial:
    write_rounds(run_dir.path, case)
    run_dir.history.touch()
    result = play_case(Assignment(case), definition, run_dir.path)
    if isinstance(result, Dropped):
        summary = "the node did not get through the steps in time"
        return Trial(case.own_plan.seed, Status.UNKNOWN.value, "", summary, 0, "", "")
    trial = _told_apart(result, kept)
    return (
        replace(trial, summary=f"{result.outcome.trigger}: {trial.summary}")
        if result.outcome.trigger
        else trial
    )


def _told_apart(result: CaseResult, kept: RegressionTest) -> Trial:
    """Gives a failure another name if it has the finding's symptom, but not its trigger or its place."""
    trial = result.trial
    seen = result.failure(kept.cause).signature if kept.cause in trial.violations else None
    if kept.signature is None or seen is None:
        return trial
    if kept.signature.covers(
        seen.with_trigger(replace(seen.trigger, is_confirmed=bool(seen.trigger.command)))
    ):
        return trial
    other = f"{seen.name}, unlike the finding"
    violations = {other if name == kept.cause else name: text for name, text in trial.violations.items()}
    return replace(trial, cause=next(iter(violations)), violations=violations)


def _play_rounds(case: ServerCase, kept: RegressionTest, definition: Definition, run_dir: RunDir) -> Trial:
    """Other violations of dumps have not ended the original run, so they only count at the end."""
    postponed: list[Trial] = []

    def is_last(played: PlayedRound) -> bool:
        return played.plan.round == case.own_plan.round and played.is_reread == case.rereads

    def review(played: PlayedRound) -> Trial:
        trial = played.trial
        is_of_dumps = trial.is_failure and all(each.partition(":")[0] == DUMPS for each in trial.causes)
        if not is_of_dumps or kept.cause in trial.causes or is_last(played):
            return trial
        postponed.append(replace(trial, summary=f"in round {played.plan.round}, {trial.summary}"))
        return replace(trial, status=Status.VALID.value)

    with Tries(definition) as tries:
        reached = False
        for played in play_rounds(case, tries, run_dir.path, review=review):
            reached |= is_last(played)
        if played.summary is not None:
            save(played.summary)
    if played.trial.is_failure:
        return _told_apart(result_of_round(played), kept)
    if postponed:
        return postponed[0]
    if played.doubt is not None or not reached:
        summary = played.doubt.summary if played.doubt else "the run ended before the round of the finding"
        return replace(played.trial, status=Status.UNKNOWN.value, summary=summary)
    return played.trial
