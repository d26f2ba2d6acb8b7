"""One of the many runs that fuzzing and shrinking make: only its result is kept, and none of its files."""

from __future__ import annotations

import traceback
from collections.abc import Mapping
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import msgspec

from stormcellar.checkers.verdict import Status, Verdict, deciding
from stormcellar.harness.analysis.analyze import analyze
from stormcellar.harness.analysis.summary import FAILED, RunSummary
from stormcellar.harness.plan import Plan, replay_command
from stormcellar.harness.run_dir import RunDir
from stormcellar.harness.runner.run import Pieces, execute
from stormcellar.marks import collected

FAILURES: Final = (Status.INVALID.value, FAILED)


class Result(msgspec.Struct, frozen=True):
    """A line of `runs.jsonl`. `status` is that of `harness run`. `cause` is the same for failures of the same
    kind. `digest`: the SHA-256 of the history. `replay`: the command that repeats the run. `marks`: those of
    the nodes' code (`stormcellar.marks`), and whether the run has reached each."""

    seed: int
    status: str
    cause: str
    summary: str
    operations: int
    digest: str
    replay: str
    marks: Mapping[str, bool] = {}

    @property
    def is_failure(self) -> bool:
        return self.status in FAILURES


def play(plan: Plan, pieces: Pieces) -> Result:
    """Runs and analyzes a plan, and keeps only the result. An exception, such as that of a node's code, is a
    failure, too."""
    replay = replay_command(plan)
    with collected() as marks:
        try:
            summary = summarized(plan, pieces)
        except Exception as error:
            at = traceback.extract_tb(error.__traceback__)[-1]
            cause = f"{type(error).__name__} in {at.name}, {Path(at.filename).name}"
            return Result(plan.seed, FAILED, cause, f"{type(error).__name__}: {error}", 0, "", replay, marks)
    cause = "run not completed" if summary.failures else violation(summary.verdict)
    operations = sum(op.type == "invoke" for op in summary.history)
    return Result(plan.seed, summary.status, cause, summary.reason, operations, summary.digest, replay, marks)


def summarized(plan: Plan, pieces: Pieces) -> RunSummary:
    """Runs and analyzes a plan without keeping files."""
    with TemporaryDirectory(prefix="stormcellar-") as folder:
        run_dir = RunDir(Path(folder))
        run_dir.nodes.mkdir()
        recorded = execute(plan, pieces, run_dir)
        return analyze(plan, pieces.workload, pieces.requested, recorded, run_dir)


def violation(verdict: Verdict) -> str:
    """The checker that found the violation, if any, and the anomaly or the kinds of wrong values."""
    parts = deciding(Status.INVALID, verdict.parts)
    if not parts:
        return ""
    first = parts[0]
    kinds = first.details.get("anomaly") or first.details.get("anomalies") or first.details.get("examples")
    if isinstance(kinds, dict):
        kinds = ", ".join([str(kind) for kind, found in kinds.items() if found])
    return f"{first.checker}: {kinds}" if kinds else first.checker
