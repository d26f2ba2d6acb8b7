"""Shrinks a recorded run, and records the smallest run in a directory of its own."""

from __future__ import annotations

import math
import shutil
import time
from collections.abc import Callable, Sequence
from functools import partial
from itertools import product
from typing import Final, NamedTuple

from msgspec.structs import replace

from stormcellar.checkers.dumps.check import steps_of
from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.notes import NodeExited, Note, PatternTested, first_of
from stormcellar.checkers.operations import counted, joined
from stormcellar.checkers.recovery import Recovery
from stormcellar.checkers.verdict import Cause, Status, Verdict, deciding
from stormcellar.harness.core.generators.recorded import read_invocations
from stormcellar.harness.core.interfaces import progress
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.interleaving.turns import schedule_text
from stormcellar.harness.core.plan.plan import SIMULATED, Plan, PlanError
from stormcellar.harness.core.plan.plan_file import SCHEDULE
from stormcellar.harness.core.plan.sizes import size_text
from stormcellar.harness.core.records.atomic_write import write_atomically
from stormcellar.harness.core.records.run_dir import RunDir, read_lines
from stormcellar.harness.core.runner.signals import StopRequest
from stormcellar.harness.core.runner.virtual import FollowsScripts
from stormcellar.harness.one_run.analysis.stored_data import REPLICAS
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.case import is_without_chance
from stormcellar.harness.one_run.processor_time import processor_time_s
from stormcellar.harness.one_run.report.counterexample import (
    Counterexample,
    LabeledOperation,
    counterexamples,
)
from stormcellar.harness.one_run.report.holds import last_holds
from stormcellar.harness.one_run.report.messages import reproduction
from stormcellar.harness.one_run.report.save import save
from stormcellar.harness.one_run.rounds import play_rounds
from stormcellar.harness.one_run.run_plan import run_plan
from stormcellar.harness.one_run.server_case import ServerCase
from stormcellar.harness.one_run.trial import NOT_COMPLETED, Trial, cause_of, play
from stormcellar.harness.one_run.tries import Tries
from stormcellar.harness.search.shrink import script_passes, time_passes
from stormcellar.harness.search.shrink.edits import Case
from stormcellar.harness.search.shrink.moves import fewest_moves
from stormcellar.harness.search.shrink.namespaces import play_scripts, shrink_run
from stormcellar.harness.search.shrink.pinning import pinned, related
from stormcellar.harness.search.shrink.predicates import FailsByChance, FailsByScript
from stormcellar.harness.search.shrink.pytest_file import pytest_file
from stormcellar.harness.search.shrink.serializing import with_tested_patterns
from stormcellar.harness.search.shrink.shrinker import first_failing, shrink_case
from stormcellar.harness.search.shrink.without_overlaps import without_overlaps
from stormcellar.harness.simulator.programs.warm_starts import warm_starts
from stormcellar.harness.statements.recording import read_recording
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

TEST_FILE: Final = "test_reproduction.py"
PAGE_FILE: Final = "reproduction.txt"
QUIET_RATE: Final = 10.0
"""The most operations a second after a schedule. A heavier load costs time, and might itself cause the
failure."""


class Shrinking(NamedTuple):
    """`tries` is the least number of chances to fail for a case without a script, and `limit_s` the time for
    all cases. `new_directory` makes the directory for a plan. Unless the caller has just seen the failure
    again, it `plays_original`: a run without a script is then played whole before that time begins."""

    definition: Definition
    tries: int
    limit_s: float
    new_directory: Callable[[Plan], RunDir]
    on_smaller: Callable[[Case], None] = lambda _: None
    plays_original: bool = False


class Reason(NamedTuple):
    """Why a run has failed. Runs that were not completed all have the same cause, so `node` names the one
    that has exited, if any. With `family`, any cause of the same checker counts if its kind begins with
    that."""

    cause: Cause
    node: str = ""
    family: str = ""

    @classmethod
    def of(cls, trial: Trial) -> Reason:
        assert trial.reason is not None
        return cls(trial.reason, _exited(trial.evidence.notes))

    def is_of(self, cause: Cause | None, notes: Sequence[Note]) -> bool:
        """Whether a run with this cause and these typed notes has failed for the same reason."""
        if self.family and cause is not None and cause.checker == self.cause.checker:
            return any(kind.startswith(self.family) for kind in cause.kinds)
        return self.cause.covers(cause) and _exited(notes) == self.node

    def explains(self, trial: Trial) -> bool:
        return self.is_of(trial.reason, trial.evidence.notes)


class Interrupted(KeyboardInterrupt):
    """Ctrl-C has ended the shrinking. `smallest` is the smallest failure until then, which has been
    recorded."""

    def __init__(self, smallest: RunSummary) -> None:
        super().__init__()
        self.smallest = smallest


@warm_starts()
def shrink(run: RunDir, how: Shrinking) -> RunSummary | None:
    """Returns the smallest run that fails for the same reason, or None if the run did not fail again. Raises
    `PlanError` if it has no violation, and KeyboardInterrupt."""
    verdict, reason = _failure_of(run)
    if DUMPS in (run.read_plan().workload, reason.cause.checker):
        return _in_namespaces(run, reason.cause, how)
    plan = replace(run.read_plan(), traces=False, stop_on_violation=False, situation="", round_time_s=0.0)
    if plan.is_test:
        plan = replace(plan, rate=min(plan.rate, QUIET_RATE))
    found = counterexample_of(verdict)
    steps = found.steps if found else ()
    clock = _clock_for(plan)
    end_s, summary = clock() + how.limit_s, None
    plans = _with_and_without_quiet_phase(run, plan, reason)
    with StopRequest() as stop:
        for strategy, candidate in product((_by_script, _by_times), plans):
            if summary is not None or stop.requested or clock() >= end_s:
                break
            remaining = how._replace(limit_s=end_s - clock())
            summary = strategy(run, candidate, reason, steps, remaining, lambda: stop.requested)
    if stop.requested:
        raise KeyboardInterrupt if summary is None else Interrupted(summary)
    return summary


def with_fewest_moves(run: RunDir, how: Shrinking) -> RunDir | None:
    """Plays the situation of a real run again, and then without each of its moves and behaviours. Returns the
    last run that has failed, if any. Raises `PlanError`, and KeyboardInterrupt."""
    plan, (verdict, reason) = run.read_plan(), _failure_of(run)
    if not plan.situation or plan.namespaces or plan.cluster in SIMULATED:
        return None
    failed: list[RunDir] = []

    def fails(smaller: Plan) -> bool:
        run_dir = how.new_directory(smaller)
        with Tries(how.definition) as tries:
            (played,) = play_rounds(ServerCase((smaller,)), tries, run_dir.path)
        if played.summary is None or not reason.explains(played.trial):
            shutil.rmtree(run_dir.path, ignore_errors=True)
            return False
        save(played.summary)
        if failed:
            shutil.rmtree(failed.pop().path, ignore_errors=True)
        failed.append(run_dir)
        return True

    history = read_lines(run.history, Op)
    holds = last_holds(verdict, history)
    with StopRequest(abandons=True):
        if not holds and not fails(plan):  # random holds seldom repeat what the recorded ones do
            return None
        end_s = time.monotonic() + how.limit_s
        seconds = max([op.time for op in history], default=0) / 1e9
        fewest_moves(plan, seconds, lambda smaller: time.monotonic() < end_s and fails(smaller), holds)
    return failed[0] if failed else None


def counterexample_of(verdict: Verdict) -> Counterexample | None:
    """The counterexample of the violation that shrinking keeps."""
    parts = deciding(Status.INVALID, verdict.parts)
    return next(counterexamples(parts[0]), None) if parts else None


def without_repairs(operations: list[Op], verdict: Verdict | None) -> list[Op]:
    """Leaves out the final reads if the violation is in the replicas. A replay only checks those after its
    last operation, and by then the reads would have repaired them."""
    parts = deciding(Status.INVALID, verdict.parts) if verdict else []
    if not parts or parts[0].checker != REPLICAS:
        return operations
    return [op for op in operations if op.time <= parts[0].details["began_ns"]]


def _failure_of(run: RunDir) -> tuple[Verdict, Reason]:
    """A node that exits by itself is a failure, too. Raises `PlanError`."""
    verdict = run.read_verdict()
    if verdict is not None and (node := _exited(run.read_notes())):
        return verdict, Reason(NOT_COMPLETED, node)
    if verdict is not None and verdict.cause is not None:
        return verdict, Reason(verdict.cause)
    raise PlanError(f"{run.path} has no violation to shrink")


def has_crashed(notes: Sequence[Note]) -> bool:
    """Whether a node of the run with these typed notes has exited by itself."""
    return bool(_exited(notes))


def _exited(notes: Sequence[Note]) -> str:
    note = first_of(NodeExited, notes)
    return "" if note is None else note.node


def _with_and_without_quiet_phase(run: RunDir, plan: Plan, reason: Reason) -> list[Plan]:
    """The quiet phase usually only costs time, but a failure may have shown nowhere else."""
    if reason.cause.checker == Recovery.name:
        return [plan]
    without = replace(plan, recovery_limit_s=0.0)
    return [without, plan] if plan.is_test and run.quiet.exists() else [without]


def _by_script(
    run: RunDir,
    plan: Plan,
    reason: Reason,
    steps: Sequence[LabeledOperation],
    how: Shrinking,
    is_stopped: Callable[[], bool],
) -> RunSummary | None:
    """For the scenario of a simulated service. Tries share a simulation, unless their result then does not
    repeat from a fresh start."""
    pieces = catalog.assemble(replace(plan, schedule=""), how.definition)
    if pieces.workload.repeats_final or not isinstance(pieces.cluster, FollowsScripts):
        return None
    is_over = _deadline(processor_time_s, how.limit_s, is_stopped)
    cases, suspects = _scripts_of(run, plan, how.definition, {step.start for step in steps})
    guesses = [guess for case in cases for guess in script_passes.guesses(case, suspects)]
    for restores in (True, False):
        with Tries(how.definition, restores, plan.cluster in SIMULATED) as tries:
            fails = FailsByScript(tries.play, reason.explains, is_over, _show_size)
            if (found := first_failing(guesses, fails)) is None:
                return None
            case = shrink_case(found, script_passes.PASSES, fails)
        how.on_smaller(case)
        if (summary := record_case(case, reason, how)) is not None or not tries.is_restoring:
            return summary
    return None


def _scripts_of(
    run: RunDir, plan: Plan, definition: Definition, named: set[int]
) -> tuple[list[Case], list[set[int]]]:
    """The run as scripts that may repeat it, and the groups of operations that its failure most likely
    depends on. `named` are those of the counterexample."""
    if plan.schedule and (run.path / SCHEDULE).is_file() and is_without_chance(plan):
        own = catalog.assemble(replace(plan, schedule=str(run.path / SCHEDULE)), definition)
        if own.recorded and own.turns:
            return [Case(replace(plan, schedule=""), own.recorded, own.turns)], []
    history, recording = read_lines(run.history, Op), read_recording(run.steps)
    if not (history and recording.steps and plan.cluster in SIMULATED):
        return [], []
    ways = (False, True) if recording.stops else (False,)
    cases = [pinned(replace(plan, schedule=""), history, recording, with_stops) for with_stops in ways]
    return cases, [named, related(recording, named)] if named else []


def smallest_script(
    case: Case, reason: Reason, tries: Tries, how: Shrinking, is_stopped: Callable[[], bool]
) -> Case:
    """Shrinks a case that has just failed in `tries`."""
    is_over = _deadline(processor_time_s, how.limit_s, is_stopped)
    return shrink_case(
        case, script_passes.PASSES, FailsByScript(tries.play, reason.explains, is_over, _show_size)
    )


def _show_size(case: Case) -> None:
    progress.show(f"shrinking, now at {size_of(case)}")


def _clock_for(plan: Plan) -> Callable[[], float]:
    """A simulation counts processor time, so that the machine's load changes nothing."""
    return processor_time_s if plan.cluster in SIMULATED else time.monotonic


def _deadline(
    clock: Callable[[], float], limit_s: float, is_stopped: Callable[[], bool]
) -> Callable[[], bool]:
    end_s = clock() + limit_s
    return lambda: is_stopped() or clock() > end_s


def _by_times(
    run: RunDir,
    plan: Plan,
    reason: Reason,
    steps: Sequence[LabeledOperation],
    how: Shrinking,
    is_stopped: Callable[[], bool],
) -> RunSummary | None:
    """Each smaller run keeps the times of its operations, and gets several chances to fail."""
    plan = replace(plan, schedule="")
    operations = read_invocations(run.history, plan.concurrency)
    if not catalog.asked_for(plan, how.definition)[0].repeats_final:
        operations = [op for op in operations if not op.final]
    operations = without_repairs(operations, run.read_verdict())
    whole, original = Case(plan, operations), None
    if how.plays_original:
        once = fails_by_chance(plan, reason, how.definition, 1, math.inf, is_stopped)
        original = once(whole)
    fails = fails_by_chance(plan, reason, how.definition, how.tries, how.limit_s, is_stopped)
    smallest = time_passes.smallest(whole, steps, fails, how.limit_s, how.on_smaller, original)
    if smallest is not None and _depends_on_speed(smallest.plan, how.definition):
        history = read_lines(run.history, Op)
        in_turn = without_overlaps(
            smallest, history, lambda case: not is_stopped() and reason.explains(fails.play(case))
        )
        if in_turn is not None and (summary := record_case(in_turn, reason, how)) is not None:
            return summary
    cases = [smallest] if smallest == original or is_stopped() else [smallest, original]
    for case, _ in product(filter(None, cases), range(how.tries)):
        if (summary := record_case(case, reason, how)) is not None:
            return summary
    return None


def _depends_on_speed(plan: Plan, definition: Definition) -> bool:
    """A simulation's times hold on any machine, and a cluster that follows scripts has `_by_script`."""
    if plan.cluster in SIMULATED:
        return False
    return not isinstance(catalog.assemble(plan, definition).cluster, FollowsScripts)


def fails_by_chance(
    plan: Plan,
    reason: Reason,
    definition: Definition,
    tries: int,
    limit_s: float,
    is_stopped: Callable[[], bool] = lambda: False,
) -> FailsByChance:
    clock = _clock_for(plan)
    is_over = _deadline(clock, limit_s, is_stopped)
    return FailsByChance(partial(play_afresh, definition), reason.explains, is_over, clock, tries)


def play_afresh(definition: Definition, case: Case) -> Trial:
    """Plays a case on a new cluster. Raises `PlanError`."""
    pieces = catalog.assemble(case.plan, definition)
    return play(case.plan, pieces._replace(recorded=case.operations, turns=case.turns))


def size_of(case: Case) -> str:
    """For example, `3 operations of 2 clients, 0 faults and healings, 1 node`."""
    faults = sum(op.process == NEMESIS for op in case.operations)
    operations = counted(len(case.operations) - faults, "operation")
    clients = counted(len({op.process for op in case.operations} - {NEMESIS}), "client")
    steps = "1 fault" if faults == 1 else f"{faults} faults and healings"
    size = f"{operations} of {clients}, {steps}, {counted(len(case.plan.nodes), 'node')}"
    return size + with_behaviours(case.plan)


def with_behaviours(plan: Plan) -> str:
    """The end of a sentence that names the client's optional behaviours and the data, if there are any."""
    parts = []
    if plan.preload_keys:
        parts.append(counted(plan.preload_keys, "preloaded key"))
    if plan.value_size:
        parts.append(f"values of {size_text(plan.value_size)}")
    if plan.behaviours:
        noun = "behaviour" if len(plan.behaviours) == 1 else "behaviours"
        parts.append(f"the {noun} {joined(plan.behaviours)}")
    return f", with {joined(parts)}" if parts else ""


def record_case(
    case: Case,
    reason: Reason,
    how: Shrinking,
    tested: Sequence[PatternTested] | None = None,
    shared: Tries | None = None,
) -> RunSummary | None:
    """Repeats the run with traces. If it fails, its directory gets the page, and a test if the plan alone can
    repeat it. Its explanation is tested, unless that has been done. It has a fresh start, unless it is given
    a `shared` cluster."""
    run_dir = how.new_directory(case.plan)
    path, schedule = run_dir.path, schedule_text(case.operations, case.turns)
    write_atomically(path / SCHEDULE, schedule)
    plan = replace(case.plan, traces=True, schedule=str(path / SCHEDULE))
    if plan.is_test:
        plan = replace(plan, argv=run_dir.replay_argv(plan))
    run_dir.write_plan(plan)
    pieces = catalog.assemble(plan, how.definition)
    summary = run_plan(plan, pieces, run_dir) if shared is None else shared.record(plan, pieces, run_dir)
    if not reason.is_of(cause_of(summary), summary.typed_notes):
        shutil.rmtree(path, ignore_errors=True)
        return None
    summary = with_tested_patterns(summary, how.definition, tested, shared)
    write_atomically(path / PAGE_FILE, f"{reproduction(summary, pieces.workload.keys)}\n".encode())
    if not plan.is_test:
        repeats = 1 if plan.cluster in SIMULATED else how.tries
        test = pytest_file(case.plan, schedule.decode(), reason.cause.checker, summary.reason, repeats)
        write_atomically(path / TEST_FILE, test.encode())
    return summary


def _in_namespaces(run: RunDir, cause: Cause, how: Shrinking) -> RunSummary | None:
    with StopRequest(abandons=True):
        if (found := shrink_run(run, cause, how.definition, time.monotonic() + how.limit_s)) is None:
            return None
        plan, scripts = found
        folder = how.new_directory(plan).path
        played = play_scripts(plan, scripts, how.definition, folder)
    if played.summary is None or played.trial.reason is None or played.trial.reason.checker != cause.checker:
        return None
    save(played.summary)
    steps = [step for script in dict.fromkeys(scripts.scripts) for step in (*steps_of(script), "")]
    write_atomically(folder / PAGE_FILE, "\n".join([*steps, played.trial.summary, ""]).encode())
    if not plan.is_test:
        schedule = (folder / SCHEDULE).read_text(encoding="utf-8")
        test = pytest_file(
            replace(played.plan, schedule=""), schedule, cause.checker, played.trial.summary, 1
        )
        write_atomically(folder / TEST_FILE, test.encode())
    return played.summary
