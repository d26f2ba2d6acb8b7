"""The result of a case, which an executor returns, a strategy learns from, and the journal stores."""

from __future__ import annotations

from collections.abc import Hashable
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from stormcellar.checkers.dumps.records import Script
from stormcellar.harness.cluster.binaries.news import CodeNews
from stormcellar.harness.core.plan.plan import Plan, without_secrets
from stormcellar.harness.one_run.analysis.doubt import Doubt
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.servers.model.backlog import Backlog
from stormcellar.harness.servers.model.coverage import RoundRecord
from stormcellar.harness.servers.model.crash_points import Failpoints, SessionRecord
from stormcellar.harness.servers.model.defects import Defect
from stormcellar.harness.servers.model.failure import Failure, failures_in
from stormcellar.harness.servers.model.purpose import CasePurpose, NewCase
from stormcellar.old_names import keep_attributes, keep_members

keep_attributes(__name__)


class Timing(msgspec.Struct, frozen=True):
    """Where the time of a run went. `final_s` lasts from the last healing of each round to its end,
    and `rest_s` is for checking the histories, reading them again and stopping the nodes."""

    start_s: float = 0.0
    faults_s: float = 0.0
    final_s: float = 0.0
    rest_s: float = 0.0

    @property
    def total_s(self) -> float:
        return self.start_s + self.faults_s + self.final_s + self.rest_s


class Suspicion(msgspec.Struct, frozen=True):
    """Something that a round has seen, and that no repetition has confirmed. `folder` is the name of the
    directory with that round's files. It `was_repeated` if its repetition has got to a verdict."""

    summary: str
    folder: str
    was_repeated: bool


class CaseOutcome(msgspec.Struct, frozen=True):
    """What has happened in a case."""

    trial: Trial
    """The verdict of the failed round, or the best verdict if no round has failed."""
    failures: tuple[Failure, ...] = ()
    """One for each of the trial's causes, beginning with the most basic one."""
    trigger: str = ""
    """All circumstances of that first failure, in words."""
    doubt: Doubt | None = None
    """Why the server may have stopped working in the last round."""
    is_conclusive: bool = True
    """Whether the last round could have shown a violation."""
    was_cut_short: bool = False
    open_question: str = ""
    """What a checker could not decide, because the time ran out."""
    suspicions: tuple[Suspicion, ...] = ()
    failed_starts: tuple[str, ...] = ()
    """The error of each earlier attempt to start the cluster."""
    overtime: str = ""
    """What it had to do after its deadline, as in `finish its first round`."""
    has_proofs: bool = False
    """Whether further results have come of it. The journal stores those as results of their own."""


class CaseOutline(msgspec.Struct, frozen=True):
    """The nodes and the workload of a case."""

    workload: str
    level: str
    nodes: int
    settings: tuple[str, ...]
    version: str = ""
    is_quick: bool = False
    """Whether the single node has played its resting scripts."""
    plan: Plan | None = None
    """The plan of its last round. It may have secrets, so the journal leaves it out."""


class FailedScript(msgspec.Struct, frozen=True):
    """The commands of a failed namespace."""

    commands: Script
    partly_shrunk: Script | None = None
    """The commands from which a later job continues to shrink them."""
    failed_copies: int = 0
    played_copies: int = 0
    """The number of namespaces in which they were played, once they were shrunk."""


class CaseEvidence(msgspec.Struct, frozen=True):
    """What it takes to show the failure of a case again."""

    folder: str = ""
    """The run directory with the whole case, below the folder of the search, if that is kept. An executor
    only gives the name of a directory that it has made beside its own."""
    script: FailedScript | None = None
    failpoints: Failpoints = ()
    """Those of a single node."""
    is_shrunk: bool = False
    past_s: float = 0.0
    """The time of the rounds that the failure may not need."""
    witness: str = ""
    """A command that the server has acknowledged in an empty namespace."""

    @property
    def commands(self) -> Script | None:
        return self.script.commands if self.script else None

    @property
    def is_small(self) -> bool:
        """Whether the executor has already narrowed the failure down to one namespace or its failpoints."""
        return self.script is not None or bool(self.failpoints)


class CaseCoverage(msgspec.Struct, frozen=True):
    """What a case has covered."""

    rounds: tuple[RoundRecord, ...] = ()
    """Its rounds, followed by the second readings that have proved nothing. Early releases had none."""
    session: SessionRecord | None = None
    """Its checks on a single node."""
    code: CodeNews | None = None
    """The functions of the server that it has run, which are stored apart from the journal."""


class Sorted(msgspec.Struct, frozen=True):
    """What a job has learned about the known and the accepted bugs."""

    defects: tuple[Defect, ...] = ()
    """The bugs that it has got to know by their shrunk commands."""
    unsorted: int = 0
    """The number of failed namespaces that no experiment has explained, and that no proof stands for."""
    recurrences: dict[str, int] = {}
    """The number of failed namespaces that experiments have traced to each finding."""
    accepted: dict[str, int] = {}
    """The number of failures that each text of `--accept` has accepted."""
    absorbed: frozenset[tuple[str, str]] = frozenset()
    """Those texts, each with the name of each failure that it has accepted."""
    explained: tuple[tuple[str, Script], ...] = ()
    """The symptom and the commands of each earlier failure that it has traced to a defect."""


@keep_members
class CaseResult(msgspec.Struct, frozen=True):
    """All that is known about one case. `findings/stored_result.py` turns it into a line of the journal."""

    outline: CaseOutline
    outcome: CaseOutcome
    evidence: CaseEvidence = CaseEvidence()
    coverage: CaseCoverage = CaseCoverage()
    sorted: Sorted = Sorted()
    timing: Timing = Timing()
    purpose: CasePurpose = NewCase()
    """The search fills it in."""
    proofs: tuple[CaseResult, ...] = ()
    """A further result for each failure that has not ended the case."""
    backlog: Backlog = Backlog()

    @property
    def trial(self) -> Trial:
        return self.outcome.trial

    @property
    def failures(self) -> tuple[Failure, ...]:
        return self.outcome.failures

    @property
    def is_new(self) -> bool:
        """Whether a strategy has proposed its case."""
        return isinstance(self.purpose, NewCase)

    @property
    def main_cause(self) -> str:
        """The name of its most basic failure, if it has any."""
        return self.failures[0].name if self.failures else ""

    def failure(self, name: str) -> Failure:
        return next(failure for failure in self.failures if failure.name == name)

    def features(self) -> list[Hashable]:
        """The causes, steps, faults and kinds of command that it has shown."""
        features: list[Hashable] = [result.trial.cause for result in (self, *self.proofs)]
        for played in self.coverage.rounds:
            features += [*played.steps, *played.program.unarmed.faults]
            if played.commands is not None:
                features += played.commands.accepted
        return features

    # Each of these returns a copy in which some fields of one part are replaced.

    def with_outline(self, **fields: Any) -> CaseResult:
        return replace(self, outline=replace(self.outline, **fields))

    def with_outcome(self, **fields: Any) -> CaseResult:
        return replace(self, outcome=replace(self.outcome, **fields))

    def with_evidence(self, **fields: Any) -> CaseResult:
        return replace(self, evidence=replace(self.evidence, **fields))

    def with_coverage(self, **fields: Any) -> CaseResult:
        return replace(self, coverage=replace(self.coverage, **fields))

    def with_sorted(self, **fields: Any) -> CaseResult:
        return replace(self, sorted=replace(self.sorted, **fields))

    def with_partly_shrunk(self, commands: Script | None) -> CaseResult:
        assert self.evidence.script is not None
        return self.with_evidence(script=replace(self.evidence.script, partly_shrunk=commands))


class Dropped(NamedTuple):
    """A case for which the time ran out before it had any result. It had shown nothing wrong until then."""

    open_question: str = ""


def result_of(plan: Plan, trial: Trial) -> CaseResult:
    """The result with all that a plan and its trial say. An executor adds the rest."""
    return CaseResult(
        CaseOutline(plan.workload, plan.level, len(plan.nodes), without_secrets(plan).set, plan=plan),
        CaseOutcome(trial, failures_in(trial)),
        CaseEvidence(is_shrunk=bool(plan.schedule)),
    )
