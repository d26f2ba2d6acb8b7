"""Plays a case on a cluster, in a process of its own.

A run is one start of the cluster, with all the rounds that this serves. A round may never repeat, so it is
recorded from the start, and its files are only removed once it has turned out to leave no doubt.
"""

from __future__ import annotations

import shutil
import time
from collections.abc import Sequence
from contextlib import suppress
from copy import deepcopy
from functools import partial
from pathlib import Path
from statistics import median_low
from typing import Final

import msgspec
from msgspec.structs import replace

from stormcellar.checkers.history import NEMESIS
from stormcellar.checkers.verdict import Cause, Status
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.plan.plan import Plan, replay_command
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.runner.pacing import allowance_s
from stormcellar.harness.core.runner.signals import Overdue, abandonment
from stormcellar.harness.one_run.analysis.cut_short import SO_FAR
from stormcellar.harness.one_run.analysis.evidence import AllEvidence, Evidence
from stormcellar.harness.one_run.analysis.summary import FAILED
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.report.save import save
from stormcellar.harness.one_run.rounds import PlayedRound, play_rounds
from stormcellar.harness.one_run.server_case import ServerCase
from stormcellar.harness.one_run.trial import NOT_COMPLETED, Trial
from stormcellar.harness.one_run.tries import Tries
from stormcellar.harness.search.fuzz.disk_space import DiskAlmostFull, check_space
from stormcellar.harness.servers.executors.assignment import (
    FIRST_ROUND,
    OVERTIME_S,
    SORTING_S,
    TELL_ACCEPTED,
    Assignment,
    ClusterGuide,
    NodeGuide,
    Reviewer,
    Work,
)
from stormcellar.harness.servers.executors.cluster.accepted_triggers import without_accepted
from stormcellar.harness.servers.executors.cluster.failures import result_of_round
from stormcellar.harness.servers.executors.isolated import CLEAN_UP_S, NoResult, call_isolated
from stormcellar.harness.servers.model.coverage import RoundRecord, record_of
from stormcellar.harness.servers.model.failure import failures_in
from stormcellar.harness.servers.model.result import CaseResult, Dropped, Timing, result_of
from stormcellar.harness.servers.model.under_way import PlayedSoFar, forget_played, note_played
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

START_TRIES: Final = 3
HANG_S: Final = 600.0
"""A run hangs if it takes this much longer than its own time limits allow."""
MACHINES_HANG_S: Final = 3600.0
"""The same on virtual machines, which may be emulated."""
TRIAGE_S: Final = SORTING_S + OVERTIME_S
"""For shrinking the failed namespaces of one run."""
LAST_ROUNDS: Final = 2
"""The last round and the second reading take about as long as this many of the quickest rounds."""
QUICKEST_MAX_S: Final = 5.0
HUNG: Final = Cause("run hung")


def in_own_process(
    work: Work,
    assignment: Assignment,
    definition: Definition,
    folder: Path,
) -> CaseResult | Dropped:
    """Calls `work` in a process of its own, and turns a hang into a result. Raises `DiskAlmostFull`."""
    case, deadline = assignment.case, assignment.deadline
    limit_s = hang_limit_s(case.plans if assignment.guide is None else 2 * case.plans)
    if not deadline.owes_round:
        limit_s = min(limit_s, deadline.seconds + case.own_plan.analysis_limit_s + OVERTIME_S + CLEAN_UP_S)
    try:
        play = partial(work, assignment, definition, folder)
        return call_isolated(play, limit_s, check=partial(check_space, folder))
    except NoResult as error:
        plan = RunDir(folder).read_plan() if RunDir(folder).plan.is_file() else case.plans[0]
        summary = f"the run did not finish: {error}"
        trial = Trial(plan.seed, FAILED, str(HUNG), summary, 0, "", replay_command(plan), reason=HUNG)
        return result_of(case.plans[0], trial)
    except (KeyboardInterrupt, DiskAlmostFull):
        if not RunDir(folder).results.exists():
            shutil.rmtree(folder, ignore_errors=True)
        raise
    finally:
        forget_played(folder)


def hang_limit_s(plans: Sequence[Plan]) -> float:
    """The time after which a run of these rounds counts as hung."""
    hang_s = MACHINES_HANG_S if plans[0].cluster == "vagrant" else HANG_S
    if plans[0].namespaces:
        hang_s += TRIAGE_S
    return (
        hang_s
        + sum(map(allowance_s, plans))
        + sum(plan.time_limit_s + 2 * plan.recovery_limit_s + plan.analysis_limit_s for plan in plans)
    )


def play_rounds_here(
    assignment: Assignment, definition: Definition, folder: Path, triage: Reviewer
) -> CaseResult | Dropped:
    """Makes a run, and leaves the files of its last round in `folder` if that has failed. A start may fail by
    chance, as on a busy machine, so it gets a few tries."""
    case, deadline, known, guide, _ = assignment
    assert not isinstance(guide, NodeGuide)
    end_s, failed_starts = time.monotonic() + deadline.seconds, list[str]()
    overtime_s = end_s if known.is_red else end_s + OVERTIME_S
    while True:
        start = _Start(folder, end_s, deadline.owes_round, deepcopy(guide))
        with triage.overtime(FIRST_ROUND if deadline.owes_round else "stop a cluster"):
            result = start.play(case, definition, triage)
        if isinstance(result, CaseResult) and result.failures and start.last and not known.wanted:
            with triage.overtime(TELL_ACCEPTED), abandonment.when(lambda: time.monotonic() >= overtime_s):
                result = without_accepted(result, start.last, definition)
        if isinstance(result, Dropped) or not (result.trial.is_failure or result.outcome.doubt):
            shutil.rmtree(folder, ignore_errors=True)
        if isinstance(result, Dropped):
            return result
        has_started = (
            result.trial.status != FAILED or result.trial.operations > 0 or result.evidence.past_s > 0
        )
        if has_started or len(failed_starts) + 1 == START_TRIES:
            return result.with_outcome(failed_starts=tuple(failed_starts))
        failed_starts.append(result.trial.summary)


class _Start:
    """The rounds of one start of the cluster, which must be over at `end_s`."""

    def __init__(self, folder: Path, end_s: float, owes_round: bool, guide: ClusterGuide | None) -> None:
        self.last: PlayedRound | None = None
        self._guide = guide
        self._folder = folder
        self._end_s = end_s
        self._owes_round = owes_round
        self._began_s = time.monotonic()
        self._trials: list[Trial] = []
        self._rounds_s: list[float] = []
        self._timing = Timing()
        self._records: dict[int, RoundRecord] = {}
        self._doubtful: list[RoundRecord] = []
        self._is_reached = False

    def play(self, case: ServerCase, definition: Definition, triage: Reviewer) -> CaseResult | Dropped:
        shutil.rmtree(self._folder, ignore_errors=True)
        last, was_cut_short, problem = None, True, ""
        open_question = ""
        try:
            with Tries(definition) as tries, suppress(Overdue), abandonment.when(self._is_overdue):
                for played in play_rounds(
                    case, tries, self._folder, self._must_end, triage.review, self._guide
                ):
                    if played.was_cut_short and not (played.trial.is_failure or played.doubt):
                        open_question = _open_question(played)
                        if last is None and (triage.has_failures or triage.has_suspects):
                            last = played
                            self._note(last, tries.began_s)
                        break
                    last = played
                    self._note(last, tries.began_s)
                else:
                    was_cut_short = False
        except ClusterError as error:  # the nodes could not be removed
            problem = str(error)
        if last is None:
            return Dropped(open_question)
        trial = last.trial if last.trial.is_failure else self._all_rounds()
        if last.doubt is not None:
            trial = replace(trial, status=Status.UNKNOWN.value, summary=last.doubt.summary)
        if problem and not trial.is_failure:
            trial = replace(
                trial, status=FAILED, cause=str(NOT_COMPLETED), summary=problem, reason=NOT_COMPLETED
            )
        rest_s = time.monotonic() - self._began_s - self._timing.total_s
        timing = Timing(*[round(span, 2) for span in (*msgspec.structs.astuple(self._timing)[:-1], rest_s)])
        past_s = round(sum(self._rounds_s[position] for position in last.rounds.needless), 2)
        could_have_failed = last.trial.status == Status.VALID.value or self._is_reached
        result = replace(result_of_round(last), timing=timing).with_evidence(past_s=past_s)
        return result.with_coverage(rounds=(*self._records.values(), *self._doubtful)).with_outcome(
            trial=trial,
            failures=result.failures or failures_in(trial),
            was_cut_short=was_cut_short,
            doubt=last.doubt,
            is_conclusive=could_have_failed and last.doubt is None,
            open_question=open_question,
        )

    def _is_overdue(self) -> bool:
        return time.monotonic() >= self._end_s and (bool(self._trials) or not self._owes_round)

    def _must_end(self) -> bool:
        """A round that is cut short may need a repetition after the deadline, so a usual one must fit."""
        last_s = LAST_ROUNDS * min(QUICKEST_MAX_S, *self._rounds_s)
        return time.monotonic() + median_low(self._rounds_s) + last_s >= self._end_s

    def _note(self, played: PlayedRound, began_s: float) -> None:
        """The history of the round began at `began_s`."""
        self.last = played
        summary, timing, start_s = played.summary, self._timing, 0.0
        if summary is not None and played.ends_run:
            save(summary)
        if summary is not None and summary.history and not played.is_reread:
            start_s = 0.0 if self._trials else began_s - self._began_s
            end_s = summary.history[-1].time / 1e9
            healed_s = max([op.time / 1e9 for op in summary.history if op.process == NEMESIS], default=end_s)
            self._timing = Timing(
                timing.start_s + start_s, timing.faults_s + healed_s, timing.final_s + end_s - healed_s
            )
        record = record_of(played._replace(seconds=played.seconds - start_s))
        self._is_reached = record.is_reached
        if not played.is_reread:
            self._trials.append(played.trial)
            self._rounds_s.append(record.seconds)
            self._records[played.plan.round] = record
            failovers = sum(each.reactions.milestones.failovers for each in self._records.values())
            note_played(self._folder, PlayedSoFar(len(self._records), failovers))
            if self._guide is not None:
                self._guide.learn(played.plan, record)
        elif record.evidence.gap and not (played.ends_run or self._records[played.plan.round].evidence.gap):
            self._doubtful.append(record)

    def _all_rounds(self) -> Trial:
        """A round may be too short to show anything, so the best one stands for the run. The search judges
        the evidence of each."""
        trials = self._trials
        best = min(trials, key=lambda trial: ("valid", "unknown", "vacuous").index(trial.status))
        faults = {name: False for trial in trials for name in trial.evidence.faults}
        for trial in trials:
            faults |= {name: True for name, has_effect in trial.evidence.faults.items() if has_effect}
        operations = AllEvidence([trial.evidence for trial in trials]).operations
        return replace(
            best,
            operations=sum(trial.operations for trial in trials),
            exceptions=tuple(dict.fromkeys(each for trial in trials for each in trial.exceptions)),
            evidence=best.evidence if len(trials) == 1 else Evidence(operations, faults, best.evidence.gap),
        )


def _open_question(played: PlayedRound) -> str:
    parts = played.summary.verdict.parts if played.summary is not None else ()
    return next((f"{part.checker}: {part.details[SO_FAR]}" for part in parts if SO_FAR in part.details), "")
