"""One run of a search of real servers, and the shrinking of one. Each takes place in a process of its own.

A run is one start of the cluster, with all the rounds that this serves. A round may never repeat, so it is
recorded from the start, and its files are only removed once it has turned out to leave no doubt.
"""

from __future__ import annotations

import io
import math
import shutil
import tarfile
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from copy import deepcopy
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final, NamedTuple, TypeVar

import msgspec
from msgspec.structs import replace

from stormcellar.checkers.dumps.records import Script
from stormcellar.checkers.history import NEMESIS
from stormcellar.checkers.kinds import causes
from stormcellar.checkers.operations import counted
from stormcellar.checkers.verdict import Cause, Status, deciding
from stormcellar.harness.core.generators.recorded import read_invocations
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.interfaces.step_failures import Failpoint
from stormcellar.harness.core.plan.plan import Plan, replay_command
from stormcellar.harness.core.records.node_data import ask_for_data
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.runner.signals import Overdue, abandonment
from stormcellar.harness.one_run.analysis.cut_short import SO_FAR
from stormcellar.harness.one_run.analysis.doubt import Doubt
from stormcellar.harness.one_run.analysis.evidence import AllEvidence, Evidence
from stormcellar.harness.one_run.analysis.node_errors import precedes_faults
from stormcellar.harness.one_run.analysis.reach import trigger
from stormcellar.harness.one_run.analysis.summary import FAILED, RunSummary
from stormcellar.harness.one_run.assembly.commands import read_scripts
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.case import Case
from stormcellar.harness.one_run.report.save import save
from stormcellar.harness.one_run.rounds import PlayedRound, play_rounds
from stormcellar.harness.one_run.server_case import ServerCase, read_rounds
from stormcellar.harness.one_run.trial import NOT_COMPLETED, Trial
from stormcellar.harness.one_run.tries import Tries
from stormcellar.harness.search.fuzz.disk_space import DiskAlmostFull, check_space
from stormcellar.harness.search.shrink.smallest import (
    Shrinking,
    counterexample_of,
    shrink,
    size_of,
    with_behaviours,
)
from stormcellar.harness.servers.executors.cluster.triage import Knowledge, Triage
from stormcellar.harness.servers.executors.isolated import CLEAN_UP_S, NoResult, call_isolated
from stormcellar.harness.servers.model.coverage import RoundRecord, record_of
from stormcellar.harness.servers.model.defects import Defect
from stormcellar.harness.servers.strategies.rounds.guide import FailpointGuide
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

START_TRIES: Final = 3
HANG_S: Final = 600.0
"""A run hangs if it takes this much longer than its own time limits allow."""
MACHINES_HANG_S: Final = 3600.0
"""The same on virtual machines, which may be emulated."""
TRIAGE_S: Final = 600.0
"""For shrinking the failed namespaces of one run."""
SHRINK_TRIES: Final = 3
LAST_ROUNDS: Final = 2
"""The last round and the second reading take about as long as this many of the quickest rounds."""
QUICKEST_MAX_S: Final = 5.0
NOTHING_KNOWN: Final = Knowledge()
HUNG: Final = Cause("run hung")

T = TypeVar("T")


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


class Ran(NamedTuple):
    """`trial` is that of the failed round, or else stands for all rounds. `failed_starts` are the errors of
    the attempts before this one. `plan` is that of the last round, and `past_s` is the time of those that its
    failure may not need. If it `was_cut_short`, the time ran out during another round."""

    trial: Trial
    timing: Timing = Timing()
    failed_starts: tuple[str, ...] = ()
    plan: Plan | None = None
    past_s: float = 0.0
    was_cut_short: bool = False
    rounds: Mapping[int, RoundRecord] = {}
    """By their numbers."""
    doubtful_rereads: tuple[RoundRecord, ...] = ()
    """The second readings that could not have shown a violation, although their rounds could."""
    trigger: str = ""
    version: str = ""
    doubt: Doubt | None = None
    """About its last round, whose files are then kept."""
    is_conclusive: bool = True
    """Whether its last round could have shown a violation."""
    open_question: str = ""
    """What a checker could not decide, because its round was cut short."""
    found: tuple[Found, ...] = ()
    """The findings of its dumps, which have not ended it."""
    defects: tuple[Defect, ...] = ()
    unsorted: int = 0
    """As in `Triage`."""
    script: Script | None = None
    severity: int = 0
    """Those of its failed namespace."""
    strikes: tuple[Failpoint, ...] = ()
    """Those of a finding of the sweep."""


class Found(NamedTuple):
    """A run with one cause. `folder` is the name of its directory, beside that of the run which has led to
    it."""

    ran: Ran
    folder: str


class Dropped(NamedTuple):
    """The time ran out during the first round of a run, which had shown nothing wrong until then."""

    open_question: str = ""


class Shrunk(NamedTuple):
    """The `size` of the smallest run in words. It is empty if no run has failed again."""

    size: str


class Deadline(NamedTuple):
    """A run ends within `seconds`. But if it `owes_round`, it finishes one in any case."""

    seconds: float = math.inf
    owes_round: bool = False


def play_isolated(
    rounds: ServerCase,
    deadline: Deadline,
    definition: Definition,
    folder: Path,
    known: Knowledge = NOTHING_KNOWN,
    striker: FailpointGuide | None = None,
) -> Ran | Dropped:
    """Makes a run, and leaves the files of its last round in `folder` if that has failed. Raises
    `DiskAlmostFull`."""
    limit_s = _limit_s(rounds.plans if striker is None else 2 * rounds.plans)
    if not deadline.owes_round:
        limit_s = min(limit_s, deadline.seconds + rounds.own_plan.analysis_limit_s + CLEAN_UP_S)
    try:
        play = partial(_run, rounds, deadline, definition, folder, known, striker)
        return call_isolated(play, limit_s, check=partial(check_space, folder))
    except NoResult as error:
        plan = RunDir(folder).read_plan() if RunDir(folder).plan.is_file() else rounds.plans[0]
        summary = f"the run did not finish: {error}"
        return Ran(Trial(plan.seed, FAILED, str(HUNG), summary, 0, "", replay_command(plan), reason=HUNG))
    except (KeyboardInterrupt, DiskAlmostFull):
        if not RunDir(folder).results.exists():
            shutil.rmtree(folder, ignore_errors=True)
        raise


def shrink_isolated(original: Path, limit_s: float, definition: Definition, folder: Path) -> str:
    """Leaves the smallest failing run in `folder`, and returns its size in words. That is empty if no run has
    failed again."""
    rounds = read_rounds(original)
    shrinking = partial(_shrink if rounds.is_plain else _drop_rounds, original, limit_s, definition, folder)
    try:
        return call_isolated(shrinking, limit_s + _limit_s(rounds.plans), check=partial(check_space, folder))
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


def _limit_s(plans: Sequence[Plan]) -> float:
    hang_s = MACHINES_HANG_S if plans[0].cluster == "vagrant" else HANG_S
    if plans[0].namespaces:
        hang_s += TRIAGE_S
    return hang_s + sum(
        plan.time_limit_s + 2 * plan.recovery_limit_s + plan.analysis_limit_s for plan in plans
    )


def _run(
    rounds: ServerCase,
    deadline: Deadline,
    definition: Definition,
    folder: Path,
    known: Knowledge = NOTHING_KNOWN,
    striker: FailpointGuide | None = None,
) -> Ran | Dropped:
    """A start may fail by chance, as on a busy machine, so it gets a few tries."""
    end_s, failed_starts = time.monotonic() + deadline.seconds, list[str]()
    while True:
        triage = Triage(known, definition, folder)
        ran = _Start(folder, end_s, deadline.owes_round, deepcopy(striker)).play(rounds, definition, triage)
        if isinstance(ran, Dropped) or not (ran.trial.is_failure or ran.doubt):
            shutil.rmtree(folder, ignore_errors=True)
        if isinstance(ran, Dropped):
            return ran
        has_started = ran.trial.status != FAILED or ran.trial.operations > 0 or ran.past_s > 0
        if has_started or len(failed_starts) + 1 == START_TRIES:
            return _with_dumps(ran._replace(failed_starts=tuple(failed_starts)), triage, end_s)
        failed_starts.append(ran.trial.summary)


def _with_dumps(ran: Ran, triage: Triage, end_s: float) -> Ran:
    end_s = min(end_s, time.monotonic() + TRIAGE_S)
    with abandonment.when(lambda: time.monotonic() >= end_s):
        proofs = triage.proofs(end_s)
    found = []
    for played, folder in proofs:
        own = Ran(played.trial, Timing(rest_s=round(played.seconds, 2)), plan=played.plan)
        found.append(Found(_described(own, played), folder.name))
    return ran._replace(found=tuple(found), defects=tuple(triage.learned), unsorted=triage.unsorted)


class _Start:
    """The rounds of one start of the cluster, which must be over at `end_s`."""

    def __init__(self, folder: Path, end_s: float, owes_round: bool, striker: FailpointGuide | None) -> None:
        self._striker = striker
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

    def play(self, rounds: ServerCase, definition: Definition, triage: Triage) -> Ran | Dropped:
        shutil.rmtree(self._folder, ignore_errors=True)
        last, was_cut_short, problem = None, True, ""
        open_question = ""
        try:
            with Tries(definition) as tries, suppress(Overdue), abandonment.when(self._is_overdue):
                for played in play_rounds(
                    rounds, tries, self._folder, self._must_end, triage.review, self._striker
                ):
                    if played.was_cut_short and not (played.trial.is_failure or played.doubt):
                        open_question = _open_question(played)
                        if last is None and triage.has_failures:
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
        ran = Ran(trial, timing, (), last.plan, past_s, was_cut_short, self._records, tuple(self._doubtful))
        is_conclusive = last.doubt is None and (last.trial.status == Status.VALID.value or self._is_reached)
        ran = ran._replace(doubt=last.doubt, is_conclusive=is_conclusive, open_question=open_question)
        return _described(ran, last)

    def _is_overdue(self) -> bool:
        return time.monotonic() >= self._end_s and (bool(self._trials) or not self._owes_round)

    def _must_end(self) -> bool:
        return time.monotonic() + LAST_ROUNDS * min(QUICKEST_MAX_S, *self._rounds_s) >= self._end_s

    def _note(self, played: PlayedRound, began_s: float) -> None:
        """The history of the round began at `began_s`."""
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
            if self._striker is not None:
                self._striker.learn(played.plan, record)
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


def _described(ran: Ran, last: PlayedRound) -> Ran:
    """Adds what a report says about its last round."""
    if last.summary is None:
        return ran
    words = _trigger(last, last.summary) if last.trial.is_failure else ""
    if words:
        words += with_behaviours(last.plan)
    if details := _of_dumps(last):
        ran = ran._replace(script=msgspec.convert(details["script"], Script), severity=details["severity"])
    return ran._replace(trigger=words, version=last.summary.facts().get("version", ""))


def _of_dumps(played: PlayedRound) -> Mapping[str, Any]:
    """The details of its violation, if that is one of dumps."""
    reason = played.trial.reason
    if played.summary is None or reason is None or reason.checker != DUMPS:
        return {}
    return causes(played.summary.verdict)[reason].details


def _open_question(played: PlayedRound) -> str:
    parts = played.summary.verdict.parts if played.summary is not None else ()
    return next((f"{part.checker}: {part.details[SO_FAR]}" for part in parts if SO_FAR in part.details), "")


def _trigger(failed: PlayedRound, summary: RunSummary) -> str:
    """The faults before the violation, in words. It is empty if the nodes have not even started."""
    if failed.is_reread:
        later = counted(len(failed.rounds.plans) - 1 - failed.rounds.own, "later round")
        last = failed.rounds.plans[-1].situation
        return f"when a round's keys were read again after {later}, the last of them {last!r}"
    if not summary.history:
        return ""
    example, parts = counterexample_of(summary.verdict), deciding(Status.INVALID, summary.verdict.parts)
    at_s = parts[0].details.get("at_s", math.inf) if parts else math.inf
    if details := _of_dumps(failed):
        at_s = details["at_s"]
    elif parts and precedes_faults(parts[0]):
        at_s = -math.inf
    elif example is not None and example.steps and all(step.completed_ns > 0 for step in example.steps):
        at_s = max(step.completed_ns for step in example.steps) / 1e9
    return trigger(failed.plan, summary.entries, at_s)


def _shrink(original: Path, limit_s: float, definition: Definition, folder: Path) -> str:
    """The end of the time is for recording the smallest run."""
    how = Shrinking(definition, SHRINK_TRIES, 0.75 * limit_s, partial(_new_directory, folder))
    end_s = time.monotonic() + limit_s
    try:
        with abandonment.when(lambda: time.monotonic() >= end_s):
            smallest = shrink(RunDir(original), how)
    except Overdue:
        shutil.rmtree(folder, ignore_errors=True)
        return ""
    if smallest is None:
        return ""
    plan = smallest.plan
    if plan.workload == DUMPS:
        return counted(sum(len(script.commands) for script in set(read_scripts(plan).scripts)), "command")
    return size_of(Case(plan, read_invocations(Path(plan.schedule), plan.concurrency)))


def _drop_rounds(original: Path, limit_s: float, definition: Definition, folder: Path) -> str:
    """For a failure that needs earlier rounds: leaves out halves of them, then quarters, and so on."""
    rounds, verdict = read_rounds(original), RunDir(original).read_verdict()
    end_s, attempt = time.monotonic() + limit_s, folder.with_name(f"{folder.name}-try")
    size, first, smallest = len(rounds.needless) // 2, 0, ""
    while size and time.monotonic() < end_s:
        needless = rounds.needless
        fewer = rounds.only([*needless[:first], *needless[first + size :]])
        ran = _run(
            fewer,
            Deadline(end_s - time.monotonic()),
            definition,
            attempt,
            Knowledge(wanted=str(verdict and verdict.cause)),
        )
        if isinstance(ran, Ran) and verdict and verdict.cause and verdict.cause.covers(ran.trial.reason):
            shutil.rmtree(folder, ignore_errors=True)
            rounds = read_rounds(attempt.rename(folder))
            smallest = f"{len(rounds.plans)} rounds" if len(rounds.plans) > 1 else "one round"
        else:
            first += size
        if first >= len(rounds.needless):
            size, first = size // 2, 0
    shutil.rmtree(attempt, ignore_errors=True)
    return smallest


def _new_directory(folder: Path, plan: Plan) -> RunDir:
    shutil.rmtree(folder, ignore_errors=True)
    run_dir = RunDir(folder)
    run_dir.nodes.mkdir(parents=True)
    run_dir.write_plan(plan)
    ask_for_data(folder)
    return run_dir
