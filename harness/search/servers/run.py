"""One run of a search of real servers, and the shrinking of one. Each takes place in a process of its own.

A real run may never repeat, so it is recorded from the start, and its files are only removed once it has
turned out to be no failure.
"""

from __future__ import annotations

import io
import shutil
import tarfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple, TypeVar

import msgspec

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.verdict import Cause
from stormcellar.harness.core.generators.recorded import read_invocations
from stormcellar.harness.core.interfaces.cluster import Confirming
from stormcellar.harness.core.plan.plan import Plan, replay_command
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.runner.observer import CHECKING, RUNNING, STOPPING, Observer
from stormcellar.harness.core.runner.run import Pieces, execute
from stormcellar.harness.core.runner.signals import abandonment
from stormcellar.harness.one_run.analysis.analyze import analyze
from stormcellar.harness.one_run.analysis.summary import FAILED, RunSummary
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.case import Case
from stormcellar.harness.one_run.report.save import save
from stormcellar.harness.one_run.run_plan import prepare
from stormcellar.harness.one_run.trial import FAILURES, Trial, trial_of
from stormcellar.harness.search.fuzz.disk_space import DiskAlmostFull, check_space
from stormcellar.harness.search.servers.isolated import NoResult, call_isolated
from stormcellar.harness.search.shrink.smallest import Shrinking, shrink, size_of

START_TRIES: Final = 3
HANG_S: Final = 600.0
"""A run hangs if it takes this much longer than its own time limits allow."""
MACHINES_HANG_S: Final = 3600.0
"""The same on virtual machines, which may be emulated."""
SHRINK_TRIES: Final = 3
HUNG: Final = Cause("run hung")

T = TypeVar("T")


class Timing(msgspec.Struct, frozen=True):
    """Where the time of a run went. `final_s` lasts from the last healing to the end of the quiet phase,
    and `rest_s` is for stopping the nodes and checking the history."""

    start_s: float = 0.0
    faults_s: float = 0.0
    final_s: float = 0.0
    rest_s: float = 0.0

    @property
    def total_s(self) -> float:
        return self.start_s + self.faults_s + self.final_s + self.rest_s


class Ran(NamedTuple):
    """`failed_starts` are the errors of the attempts before this one."""

    trial: Trial
    timing: Timing = Timing()
    failed_starts: tuple[str, ...] = ()


class Stopwatch(Observer):
    def __init__(self, plan: Plan) -> None:
        self._time_limit_s = plan.time_limit_s
        self._began_s = time.monotonic()
        self._at_s: dict[str, float] = {}

    def phase(self, name: str) -> None:
        self._at_s[name] = time.monotonic()

    def on_op(self, op: Op) -> None:
        if op.process == NEMESIS:
            self._at_s[NEMESIS] = time.monotonic()

    def timing(self) -> Timing:
        end_s = time.monotonic()
        stopping_s = self._at_s.get(STOPPING, self._at_s.get(CHECKING, end_s))
        running_s = self._at_s.get(RUNNING, stopping_s)
        final_s = min(self._at_s.get(NEMESIS, running_s + self._time_limit_s), stopping_s)
        spans = running_s - self._began_s, final_s - running_s, stopping_s - final_s, end_s - stopping_s
        return Timing(*[round(span, 2) for span in spans])


def run_isolated(plan: Plan, definition: Definition, folder: Path) -> Ran:
    """Makes a run, and leaves its files in `folder` if it has failed. Raises `DiskAlmostFull`."""
    try:
        return call_isolated(
            partial(_run, plan, definition, folder), _limit_s(plan), check=partial(check_space, folder)
        )
    except NoResult as error:
        summary = f"the run did not finish: {error}"
        return Ran(Trial(plan.seed, FAILED, str(HUNG), summary, 0, "", replay_command(plan), reason=HUNG))
    except (KeyboardInterrupt, DiskAlmostFull):
        if not RunDir(folder).results.exists():
            shutil.rmtree(folder, ignore_errors=True)
        raise


def shrink_isolated(original: Path, limit_s: float, definition: Definition, folder: Path) -> str:
    """Leaves the smallest failing run in `folder`, and returns its size in words. That is empty if no run has
    failed again."""
    plan = RunDir(original).read_plan()
    try:
        shrinking = partial(_shrink, original, limit_s, definition, folder)
        return call_isolated(
            shrinking, limit_s + (1 + SHRINK_TRIES) * _limit_s(plan), check=partial(check_space, folder)
        )
    except NoResult:
        return ""


def elsewhere(work: Callable[[Path], T]) -> tuple[T, bytes]:
    """Does the `work` on a worker of Dask, and returns its result with an archive of the folder that it
    left."""
    with TemporaryDirectory(prefix="stormcellar-") as temporary:
        folder, packed = Path(temporary, "run"), io.BytesIO()
        result = work(folder)
        if folder.exists():
            with tarfile.open(fileobj=packed, mode="w:gz") as archive:
                archive.add(folder, ".")
        return result, packed.getvalue()


def unpack(packed: bytes, folder: Path) -> None:
    """Writes the plain files of an archive from `elsewhere` into `folder`."""
    if not packed:
        return
    with tarfile.open(fileobj=io.BytesIO(packed)) as archive:
        for member in archive:
            path = (folder / member.name).resolve()
            if member.isfile() and path.is_relative_to(folder.resolve()):
                contents = archive.extractfile(member)
                assert contents is not None
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_bytes(contents.read())


def _limit_s(plan: Plan) -> float:
    hang_s = MACHINES_HANG_S if plan.cluster == "vagrant" else HANG_S
    return hang_s + plan.time_limit_s + plan.recovery_limit_s + plan.analysis_limit_s


def _run(plan: Plan, definition: Definition, folder: Path) -> Ran:
    """A start may fail by chance, as on a busy machine, so it gets a few tries."""
    failed_starts: list[str] = []
    while True:
        watch, run_dir, pieces = Stopwatch(plan), _new_directory(folder, plan), prepare(plan, definition)
        trial = trial_of(plan, pieces.workload, partial(_recorded, plan, pieces, run_dir, watch))
        has_started = trial.status != FAILED or trial.operations > 0
        if has_started or len(failed_starts) + 1 == START_TRIES:
            break
        failed_starts.append(trial.summary)
    if not trial.is_failure:
        shutil.rmtree(folder, ignore_errors=True)
    return Ran(trial, watch.timing(), tuple(failed_starts))


def _recorded(plan: Plan, pieces: Pieces, run_dir: RunDir, watch: Stopwatch) -> RunSummary:
    if isinstance(pieces.cluster, Confirming):
        pieces.cluster.confirm()
    recorded = execute(plan, pieces, run_dir, watch)
    watch.phase(CHECKING)
    with abandonment:
        summary = analyze(plan, pieces.workload, pieces.requested, recorded, run_dir)
    if summary.status in FAILURES:
        save(summary, recorded.recording)
    return summary


def _shrink(original: Path, limit_s: float, definition: Definition, folder: Path) -> str:
    how = Shrinking(definition, SHRINK_TRIES, limit_s, partial(_new_directory, folder))
    smallest = shrink(RunDir(original), how)
    if smallest is None:
        return ""
    plan = smallest.plan
    return size_of(Case(plan, read_invocations(Path(plan.schedule), plan.concurrency)))


def _new_directory(folder: Path, plan: Plan) -> RunDir:
    shutil.rmtree(folder, ignore_errors=True)
    run_dir = RunDir(folder)
    run_dir.nodes.mkdir(parents=True)
    run_dir.write_plan(plan)
    return run_dir
