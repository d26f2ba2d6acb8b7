"""What a search of real servers has done so far. It is a part of the campaign's folder:

runs/fuzz/<time>/  journal.jsonl   a record for each run and each shrinking, in the order of their ends
                   runs/NAME/      the directories of failed rounds, and of the smallest runs
                   report.html     the page (`page.py`)

The findings and the coverage derive from these records, so a search that is resumed continues from there.
The server may have been fixed in between, so the findings until then only count once they have come back.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final, Literal, TypeAlias

import msgspec

from stormcellar.checkers.dumps.records import Script
from stormcellar.checkers.verdict import Cause, Status
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.interfaces.step_failures import Failpoint
from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.core.records.atomic_write import ArtifactsError
from stormcellar.harness.core.records.run_dir import RunDir, read_lines
from stormcellar.harness.one_run.analysis.doubt import Doubt
from stormcellar.harness.one_run.server_case import read_rounds
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.search.examination import REPEATS, RealFailure, followed
from stormcellar.harness.search.findings import Finding, Repetition
from stormcellar.harness.search.shrink.moves import deletions
from stormcellar.harness.servers.executors.cluster.run import Timing
from stormcellar.harness.servers.findings.inconclusive import InconclusiveRounds
from stormcellar.harness.servers.model.coverage import Coverage, RoundRecord
from stormcellar.harness.servers.model.crash_points import CrashPointQueue, SweepRecord
from stormcellar.harness.servers.model.defects import Defect
from stormcellar.harness.servers.model.steps import Setup, StepCoverage
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

FILE: Final = "journal.jsonl"
KEPT_MAX: Final = 3
"""The number of run directories for each cause. Further failures only leave their plan."""
CAUSES_MAX: Final = 100
"""A search stops at this many causes, because nobody would read more."""

Purpose = Literal["random", "repeat", "earlier", "doubt", "commands", "proof", "sweep", "deletion"]
"""A proof shows one finding among the dumps of another run, or of the sweep. A deletion repeats a finding
without one of its parts."""
NEW_RUNS: Final = ("random", "commands", "sweep")


class CaseResult(msgspec.Struct, frozen=True, tag="run", kw_only=True):
    """One start of the cluster. If its `purpose` is to repeat a finding of this search or of an earlier one,
    `of_cause` names that, and `with_past` says whether it has played that finding's earlier rounds, too.
    `folder` is the directory of its failed round below the campaign's, if that is kept. `past_s` is the time
    of the rounds that this failure may not need, and `trigger` names the faults before it. The runs of
    earlier releases have no `rounds`. If its purpose is to settle the `doubt` of another run, `of_cause` is
    the folder of that run."""

    purpose: Purpose
    of_cause: str = ""
    trial: Trial
    workload: str
    level: str
    nodes: int
    settings: tuple[str, ...]
    timing: Timing
    failed_starts: tuple[str, ...] = ()
    folder: str = ""
    with_past: bool = False
    past_s: float = 0.0
    trigger: str = ""
    version: str = ""
    rounds: tuple[RoundRecord, ...] = ()
    doubt: Doubt | None = None
    is_conclusive: bool = True
    defects: tuple[Defect, ...] = ()
    unsorted: int = 0
    has_proofs: bool = False
    is_shrunk: bool = False
    severity: int = 0
    script: Script | None = None
    """The commands of its failed namespace."""
    strikes: tuple[Failpoint, ...] = ()
    deleted: str = ""


class Resumption(msgspec.Struct, frozen=True, tag="resumption"):
    """Another command continues the search from here on."""


class ShrinkRecord(msgspec.Struct, frozen=True, tag="shrinking"):
    """`size` and `folder` are empty if no run has failed again."""

    cause: str
    size: str
    folder: str


@dataclass(eq=False, kw_only=True)
class ServerFailure(RealFailure):
    """One cause of a failed `run`, which may have several."""

    run: CaseResult
    needed: frozenset[str] = frozenset()
    """The parts of its round without which it has not come back."""

    @property
    def round_s(self) -> float:
        return self.took_s - self.run.timing.start_s

    @property
    def is_main(self) -> bool:
        """Whether it is the most basic cause of its run. A run can only be shrunk towards that one."""
        return next(iter(self.run.trial.causes)) == self.name

    @property
    def summary(self) -> str:
        """A sentence, which begins with the faults before the failure if those are known."""
        summary = self.run.trial.causes[self.name]
        if not (self.run.trigger and self.is_main):
            return summary
        checker = self.name.partition(":")[0]
        return f"{self.run.trigger}: {summary.removeprefix(f'{checker}: ')}"

    @property
    def follows_step(self) -> bool:
        """Whether a step is known to have been struck before it. A round continues after a violation, so its
        step may have come later, and then the trigger lacks its name. Only the main cause has a trigger."""
        if not (self.is_main and self.run.rounds):
            return False
        last = self.run.rounds[-1]
        if not last.has_struck or last.status != self.run.trial.status:
            return False
        return last.program.arm is not None and last.program.arm.strikes[-1].step in self.run.trigger

    @property
    def is_by_product(self) -> bool:
        """Whether it has shown in the repetition of another cause."""
        return self.run.purpose in ("repeat", "deletion") and self.run.of_cause != self.name

    @property
    def is_of_dumps(self) -> bool:
        """Such a failure has been shrunk at once, if it could be."""
        reason = self.run.trial.reason
        return reason is not None and reason.checker == DUMPS and not self.run.strikes

    @property
    def is_unshrunk(self) -> bool:
        """Whether it is one of dumps whose commands alone have not shown it, or had no time for that."""
        return self.is_of_dumps and self.is_main and not self.run.is_shrunk

    @property
    def severity(self) -> int:
        """The worst is 0. Only dumps tell a loss from a wrong counter."""
        return self.run.severity if self.is_of_dumps else 0

    @property
    def is_violation(self) -> bool:
        return self.run.trial.status == Status.INVALID.value


ServerFinding = Finding[ServerFailure, CaseResult]
Record: TypeAlias = CaseResult | ShrinkRecord | Resumption | SweepRecord


class Journal:
    """`findings` are by cause, in the order in which they were found. The `inherited` ones have not come back
    since the search was last resumed, and `recent` are the runs since then."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.runs: list[CaseResult] = []
        self.findings: dict[str, ServerFinding] = {}
        self.inherited: dict[str, ServerFinding] = {}
        self.merged: dict[str, ServerFinding] = {}
        self.recent: list[CaseResult] = []
        self.doubts = InconclusiveRounds()
        self.shrunk: dict[str, ShrinkRecord] = {}
        self.coverage = Coverage()
        self.steps = StepCoverage()
        self.sweeps: list[SweepRecord] = []
        self.agenda = CrashPointQueue()
        self._path = folder / FILE
        records: list[Record] = read_lines(self._path, Record)  # type: ignore[arg-type]
        for record in records:
            self._note(record)

    def add(self, record: Record) -> None:
        """Raises `ArtifactsError`. A line that was cut off when the search was killed stays by itself."""
        try:
            with self._path.open("ab+") as file:
                file.seek(max(0, file.tell() - 1))
                is_whole = file.read(1) in (b"", b"\n")
                file.write((b"" if is_whole else b"\n") + msgspec.json.encode(record) + b"\n")
        except OSError as error:
            raise ArtifactsError(f"{self._path} could not be written: {error.strerror or error}") from None
        self._note(record)

    @property
    def followed(self) -> dict[str, ServerFinding]:
        """The findings that are repeated and shrunk."""
        return {finding.suspect.name: finding for finding in followed(self.findings.values())}

    def kept(self, cause: str) -> list[CaseResult]:
        """The runs with this cause that still have their directories."""
        return [run for run in self.runs if run.folder and cause in run.trial.causes]

    def repeated_in(self, cause: str) -> CaseResult | None:
        """The first kept repetition in which the cause has come back, since it last lost a part."""
        kept = self.kept(cause)
        if cause in self.findings and (smallest := self.findings[cause].record) in kept:
            kept = kept[kept.index(smallest) :]
        return next((run for run in kept if (run.purpose, run.of_cause) == ("repeat", cause)), None)

    def has_room_for(self, cause: str) -> bool:
        """Whether another run with this cause keeps its directory."""
        return cause not in self.findings or len(self.kept(cause)) < KEPT_MAX

    def should_keep(self, trial: Trial, of_cause: str = "") -> bool:
        """Whether a run keeps its directory. The first one with its main cause always does, and so does the
        first one in which the cause that it repeats has come back."""
        main = self.findings.get(next(iter(trial.causes), ""))
        if main is not None and not main.suspect.is_main:
            return True
        if of_cause in trial.causes and self.repeated_in(of_cause) is None:
            return True
        return any(map(self.has_room_for, trial.causes))

    @property
    def is_full(self) -> bool:
        return len(self.findings) >= CAUSES_MAX

    def _note(self, record: Record) -> None:
        if isinstance(record, Resumption):
            self.inherited, self.findings, self.recent = self.inherited | self.findings, {}, []
            self.doubts.reopen()
            return
        if isinstance(record, SweepRecord):
            self.sweeps.append(record)
            self.agenda.add(record)
            return
        if isinstance(record, ShrinkRecord):
            self.shrunk[record.cause] = record
            self.findings[record.cause].was_shrunk = True
            return
        self.runs.append(record)
        self.recent.append(record)
        if record.purpose == "doubt":
            self.doubts.note_repetition(record.of_cause, record.trial, record.doubt)
        elif record.doubt is not None and record.folder:
            self.doubts.add(record.folder, record.doubt)
        for each in record.rounds:
            if record.purpose == "random":
                self.coverage.add(each)
                self.steps.add(each, Setup(record.nodes, record.settings))
        if record.rounds and record.rounds[-1].status == Status.INVALID.value:
            self.coverage.add_failure(record.trial.cause, record.rounds[-1].behaviours)
        expected: Collection[str] = ()
        if record.purpose == "repeat":
            repeated = self.findings[record.of_cause]
            has_failed = record.of_cause in record.trial.causes
            has_other_cause = record.trial.is_failure and not has_failed
            repeated.repetitions.append(Repetition(has_failed, record.with_past, has_other_cause))
            expected = repeated.record.trial.causes
        elif record.purpose == "deletion":
            expected = [
                record.of_cause,
                *[cause for cause in list(record.trial.causes)[1:] if cause in self.findings],
            ]
            self._note_deletion(record)
        for cause in record.trial.causes:
            if cause not in expected:
                self._note_failure(cause, record)
        if record.defects or record.script:
            self._merge_explained()

    def _note_deletion(self, run: CaseResult) -> None:
        """A smaller run that has failed stands for the finding from now on, and is its first repetition. One
        in which another cause has come first says nothing, so its part gets further tries."""
        finding = self.findings[run.of_cause]
        tries = sum((each.of_cause, each.deleted) == (run.of_cause, run.deleted) for each in self.runs)
        if run.folder and next(iter(run.trial.causes), "") == run.of_cause:
            finding.suspect = replace(finding.suspect, run=run, took_s=run.timing.total_s, past_s=0.0)
            finding.record, finding.repetitions = run, [Repetition(has_failed=True)]
        elif not run.trial.is_failure or tries >= REPEATS:
            finding.suspect.needed |= {run.deleted}
        self._list_deletable(finding.suspect)

    def _list_deletable(self, failure: ServerFailure) -> None:
        failure.deletable = []
        if failure.can_repeat and failure.can_shrink:
            with suppress(PlanError):  # its files are gone
                plan = read_rounds(self.folder / failure.run.folder).own_plan
                failure.deletable = [
                    part for part in deletions(plan, failure.round_s) if part not in failure.needed
                ]

    def _merge_explained(self) -> None:
        """Drops the unshrunk findings for which the search has found a shrunk form by now."""
        defects = [defect for run in self.recent for defect in run.defects]
        for cause, finding in list(self.findings.items()):
            reason, script = finding.record.trial.reason, finding.record.script
            if (
                finding.suspect.is_unshrunk
                and reason
                and script
                and any(each.explains(reason.kinds[0], script) for each in defects)
            ):
                self.merged[cause] = self.findings.pop(cause)

    def _note_failure(self, cause: str, run: CaseResult) -> None:
        """A cause that has only shown once, in a repetition, may be the repeated bug in other words, as when
        a panic names a random id. Following it up would never end."""
        failure = ServerFailure(
            cause=Cause(cause), name=cause, run=run, took_s=run.timing.total_s - run.past_s, past_s=run.past_s
        )
        failure.can_shrink = failure.is_violation and not (failure.is_of_dumps or run.strikes)
        if cause in self.inherited:
            self.findings[cause] = self.inherited.pop(cause)
        finding = self.findings.setdefault(cause, Finding(failure, run))
        if failure.is_main and not finding.suspect.is_main:
            finding.alike.append(finding.suspect)
            finding.suspect, finding.record = failure, run
        elif failure is not finding.suspect:
            finding.alike.append(failure)
        first = finding.suspect
        is_stray = first.is_by_product and not finding.alike
        has_files = bool(first.run.folder) and RunDir(self.folder / first.run.folder).plan.is_file()
        first.can_repeat = first.is_main and has_files and not (is_stray or first.is_unshrunk)
        self._list_deletable(first)
