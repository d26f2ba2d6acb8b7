"""One of the many runs that fuzzing and shrinking make: only its result is kept, and none of its files."""

from __future__ import annotations

import traceback
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import msgspec

from stormcellar.checkers.compose import title
from stormcellar.checkers.kinds import causes
from stormcellar.checkers.verdict import Cause, Status, Verdict
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.plan.plan import Plan, replay_command
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.runner.masking import Masking
from stormcellar.harness.core.runner.run import Pieces, execute
from stormcellar.harness.core.runner.signals import abandonment
from stormcellar.harness.one_run.analysis.analyze import analyze
from stormcellar.harness.one_run.analysis.evidence import Evidence, evidence_of
from stormcellar.harness.one_run.analysis.stopping import with_watcher
from stormcellar.harness.one_run.analysis.summary import FAILED, RunSummary
from stormcellar.harness.one_run.analysis.tolerated import Tolerated, tolerated
from stormcellar.marks import collected
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)


FAILURES: Final = (Status.INVALID.value, FAILED)
NOT_COMPLETED: Final = Cause("run not completed")


class Trial(msgspec.Struct, frozen=True):
    """A line of `runs.jsonl`. `status` is that of `harness run`. `cause` is the same for failures of the same
    kind. `digest`: the SHA-256 of the history. `replay`: the command that repeats the run. `marks`: those of
    the nodes' code (`stormcellar.marks`), and whether the run has reached each. `reason` is the cause as a
    value. `exceptions` are those that the verdict has tolerated, and `evidence` is what the run has
    checked. `violations` has a sentence for each kind of anomaly in an invalid run, by its own cause."""

    seed: int
    status: str
    cause: str
    summary: str
    operations: int
    digest: str
    replay: str
    marks: Mapping[str, bool] = {}
    reason: Cause | None = None
    exceptions: tuple[Tolerated, ...] = ()
    evidence: Evidence = Evidence()
    violations: Mapping[str, str] = {}

    @property
    def causes(self) -> Mapping[str, str]:
        """Each cause of its failure with a sentence, the most basic first. Older records have only one."""
        return self.violations or ({self.cause: self.summary} if self.is_failure else {})

    @property
    def is_failure(self) -> bool:
        return self.status in FAILURES


def play(plan: Plan, pieces: Pieces) -> Trial:
    """Runs and analyzes a plan, and keeps only the result. An exception, such as that of a node's code, is a
    failure, too."""
    return trial_of(plan, pieces.workload, partial(summarized, plan, pieces))


def trial_of(plan: Plan, workload: Workload, make: Callable[[], RunSummary]) -> Trial:
    """The result of the run that `make` carries out."""
    replay = replay_command(plan)
    with collected() as marks:
        try:
            summary = make()
        except Exception as error:
            at = traceback.extract_tb(error.__traceback__)[-1]
            crash = Cause(f"{type(error).__name__} in {at.name}, {Path(at.filename).name}")
            text = f"{type(error).__name__}: {Masking(plan.set).message(str(error))}"
            return Trial(plan.seed, FAILED, str(crash), text, 0, "", replay, marks, crash)
    cause = cause_of(summary)
    operations = sum(op.type == "invoke" for op in summary.history)
    return Trial(
        plan.seed,
        summary.status,
        str(cause or ""),
        summary.reason,
        operations,
        summary.digest,
        replay,
        marks,
        cause,
        () if summary.status in FAILURES else tuple(tolerated(summary.verdict)),
        evidence_of(summary, workload),
        _violations(summary),
    )


def _violations(summary: RunSummary) -> dict[str, str]:
    if summary.status != Status.INVALID.value:
        return {}
    found = {
        str(cause): summary.with_caveat(f"{title(each)}: {each.summary}")
        for cause, each in causes(summary.verdict).items()
    }
    return found | dict.fromkeys(list(found)[:1], summary.reason)


def summarized(plan: Plan, pieces: Pieces) -> RunSummary:
    """Runs and analyzes a plan without keeping files."""
    with TemporaryDirectory(prefix="stormcellar-") as folder:
        run_dir = RunDir(Path(folder))
        run_dir.nodes.mkdir()
        recorded = execute(plan, with_watcher(plan, pieces), run_dir)
        with abandonment:
            return analyze(plan, pieces.workload, pieces.requested, recorded, run_dir)


def cause_of(summary: RunSummary) -> Cause | None:
    """Why the run has failed or is invalid; None if it is neither."""
    return NOT_COMPLETED if summary.failures else summary.verdict.cause


def violation(verdict: Verdict) -> str:
    """The cause of a violation as text; empty if there is none."""
    return str(verdict.cause or "")
