"""The result of a case, which an executor returns, a strategy learns from, and the journal stores."""

from __future__ import annotations

from collections.abc import Hashable
from typing import Final, NamedTuple

import msgspec

from stormcellar.checkers.dumps.records import Script
from stormcellar.harness.cluster.binaries.news import CodeNews
from stormcellar.harness.core.interfaces.step_failures import Failpoint
from stormcellar.harness.core.plan.plan import Plan, without_secrets
from stormcellar.harness.one_run.analysis.doubt import Doubt
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.servers.model.coverage import RoundRecord
from stormcellar.harness.servers.model.crash_points import SessionRecord
from stormcellar.harness.servers.model.defects import Defect
from stormcellar.harness.servers.model.failure import Failure, failures_in

FOLLOW_UPS: Final = ("repeat", "deletion", "earlier", "doubt", "proof", "sorting")
"""The purposes of the cases that no strategy has proposed. They repeat a finding, whole or without one of its
parts, a finding of an earlier search, or an inconclusive round. A proof is a further result of another
case, and a sorting continues with the commands of an unshrunk finding."""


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


class CaseResult(msgspec.Struct, frozen=True, tag="run", kw_only=True):
    """The outcome of one case. Its fields are those of a line in `journal.jsonl`."""

    # Why it was played. The search fills these in.
    purpose: str = ""
    """The name of its strategy, or one of the `FOLLOW_UPS`."""
    of_cause: str = ""
    """The finding that it repeats, or the folder of the inconclusive round."""
    with_past: bool = False
    """Whether it repeats the earlier rounds, too."""
    deleted: str = ""
    """The part of its finding that it leaves out."""

    # What has happened.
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
    timing: Timing = Timing()
    past_s: float = 0.0
    """The time of the rounds that its failure may not need."""

    # Its case, in outline.
    folder: str = ""
    """The run directory with the whole case, below the folder of the search, if that is kept. An executor
    only gives the name of a directory that it has made beside its own."""
    workload: str
    level: str
    nodes: int
    settings: tuple[str, ...]
    version: str = ""
    script: Script | None = None
    """The commands of its failed namespace."""
    severity: int = 0
    """The severity of that namespace's failure, for programs that read the journal."""
    is_shrunk: bool = False
    partly_shrunk: Script | None = None
    """The commands from which a later job continues to shrink it."""
    copies: tuple[int, int] = (0, 0)
    """In how many namespaces its shrunk commands have failed, and in how many they were played."""
    is_quick: bool = False
    """Whether the single node has played its resting scripts."""
    strikes: tuple[Failpoint, ...] = ()
    """The failpoints of a single node that has failed."""

    # What it has covered.
    rounds: tuple[RoundRecord, ...] = ()
    """Its rounds, followed by the second readings that have proved nothing. Early releases had none."""
    session: SessionRecord | None = None
    """Its checks on a single node."""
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
    witness: str = ""
    """A command that the server has acknowledged in an empty namespace."""
    has_proofs: bool = False

    # These are stored apart from it.
    plan: Plan | None = None
    """The plan of its last round, which may have secrets."""
    proofs: tuple[CaseResult, ...] = ()
    """A further result for each failure that has not ended the case."""
    code: CodeNews | None = None
    """The functions of the server that it has run."""

    @property
    def is_new(self) -> bool:
        """Whether a strategy has proposed its case."""
        return self.purpose not in FOLLOW_UPS

    @property
    def is_small(self) -> bool:
        """Whether its executor has already narrowed the failure down to one namespace or its failpoints."""
        return self.script is not None or bool(self.strikes)

    @property
    def main_cause(self) -> str:
        """The name of its most basic failure, if it has any."""
        return self.failures[0].name if self.failures else ""

    def failure(self, name: str) -> Failure:
        return next(failure for failure in self.failures if failure.name == name)

    def features(self) -> list[Hashable]:
        """The causes, steps, faults and kinds of command that it has shown."""
        features: list[Hashable] = [result.trial.cause for result in (self, *self.proofs)]
        for played in self.rounds:
            features += [*played.steps, *played.program.unarmed.faults]
            if played.commands is not None:
                features += played.commands.accepted
        return features


class Dropped(NamedTuple):
    """A case for which the time ran out before it had any result. It had shown nothing wrong until then."""

    open_question: str = ""


def result_of(plan: Plan, trial: Trial) -> CaseResult:
    """The result with all that a plan and its trial say. An executor adds the rest."""
    return CaseResult(
        trial=trial,
        failures=failures_in(trial),
        workload=plan.workload,
        level=plan.level,
        nodes=len(plan.nodes),
        settings=without_secrets(plan).set,
        is_shrunk=bool(plan.schedule),
        plan=plan,
    )
