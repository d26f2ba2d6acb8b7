"""The one planner of faults, which journeys and scenarios share. It also says what it has not tried."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from stormcellar.checkers.history import NEMESIS
from stormcellar.checkers.notes import NodeExited, first_of
from stormcellar.checkers.operations import counted
from stormcellar.harness.one_run.tries import Tried
from stormcellar.harness.overlaps.observations import Observation
from stormcellar.harness.search.aim.attempts import Attempt, FaultKind, Part, Rank
from stormcellar.harness.search.aim.background import BackgroundTries
from stormcellar.harness.search.aim.leftovers import STATES_MAX, Leftovers
from stormcellar.harness.search.aim.planner import Look, Planner
from stormcellar.harness.search.aim.reach import Reach
from stormcellar.harness.search.aim.routine import RoutineStep
from stormcellar.harness.search.aim.second_faults import SecondFaults
from stormcellar.harness.search.aim.stalls import Stalls
from stormcellar.harness.search.aim.starts import Starts
from stormcellar.harness.search.aim.step_faults import shutdowns, step_faults

NEEDS: Final[Mapping[FaultKind, tuple[Part, set[str]]]] = {
    FaultKind.CRASH: ("steps", {"kill"}),
    FaultKind.LOSS: ("steps", {"reset"}),
    FaultKind.STALL: ("holds", {"slow"}),
    FaultKind.SHUTDOWN: ("steps", {"restart"}),
    FaultKind.FAILED_START: ("steps", {"kill", "reset"}),
    FaultKind.SECOND_CRASH: ("steps", {"kill"}),
}
"""The aim and the faults that a test must allow for each kind."""
ONLY_SIMULATED: Final = (FaultKind.FAILED_START, FaultKind.SECOND_CRASH)


class FaultPlanner:
    """Adds to the tries of `planner`, which tells it of each observation and of each try."""

    def __init__(self, planner: Planner, reach: Reach) -> None:
        self._planner = planner
        self._reach = reach
        self._of_steps = [name for name in planner.allowed.faults if reach.has_rules or name != "reset"]
        """The faults that may hit the steps of operations, jobs and polls."""
        self._background = BackgroundTries(planner, reach.crashes_max)
        self._stalls = Stalls(planner, reach)
        self._starts = Starts(planner, reach)
        self._leftovers = Leftovers(planner, reach)
        self._second_faults = SecondFaults(planner)
        self._changing: dict[str, Observation] = {}
        """For each operation, the first observation in which it or its job changed something."""
        self._has_killed_worker = False

    def learn(self, seen: Observation, is_retried: bool = False) -> list[Attempt]:
        """Plans the faults of one operation and its jobs. It returns the failures of single steps instead,
        because their places among the holds depend on the kind of test."""
        if seen.label not in self._changing and any(step.changes for step in (*seen.own, *seen.of_jobs)):
            self._changing[seen.label] = seen
            if self._reach.is_simulated:  # the restart of a real worker only ends once it has sent something
                self._starts.watch_workers(seen)
        self._stalls.aim_at_job(seen)
        for shutdown in shutdowns(seen):
            self._planner.add(shutdown)
        return list(step_faults(seen, self._of_steps, is_retried))

    def learn_pair(self, first: Observation, second: Observation) -> None:
        """Takes two operations that have followed each other."""
        self._stalls.aim_at_pair(first, second)
        self._leftovers.learn(first, second)

    def aim_at_start(self, program: str, restart: Attempt | None = None) -> None:
        """`restart` is an attempt that restarts the program anyway."""
        if self._reach.is_simulated and self._is_allowed(FaultKind.FAILED_START) and self.typical is not None:
            self._starts.watch(program, self.typical, restart)

    def aim_at_routine(self, steps: Iterable[RoutineStep]) -> None:
        if "steps" in self._planner.allowed.parts:
            self._background.aim_at_routine(steps, self._of_steps)

    @property
    def typical(self) -> Observation | None:
        """An operation that shows whether the service still works: one with a job, if there is any."""
        return max(self._changing.values(), key=lambda seen: bool(seen.of_jobs), default=None)

    def follow_up(self, task: Look | Attempt, tried: Tried) -> None:
        if self._reach.has_rules:
            self._second_faults.note(task, tried)
        if isinstance(task, Look):
            return
        self._has_killed_worker |= task.fault is FaultKind.SHUTDOWN and _has_outlived_sigterm(tried)
        planned = len(self._planner.attempts)
        self._starts.follow_up(task, tried)
        self._stalls.follow_up(task, tried)
        self._background.interrupt_again(task, tried)
        if self._reach.is_simulated:
            self._leftovers.follow_up(task, tried)
        if len(self._planner.attempts) > planned:
            self._planner.leading.add(task.digest)

    def excuse(self, task: Look | Attempt, tried: Tried) -> str:
        """A program may exit once it notices that its start has failed, because production restarts it. In a
        journey, the same holds for a timeout during a stall."""
        if isinstance(task, Look) or not (exited := first_of(NodeExited, tried.trial.evidence.notes)):
            return ""
        is_stall = task.fault is FaultKind.STALL and not (self._reach.has_rules or task.only_observes)
        if tried.trial.status == "failed" and (is_stall or task.fault is FaultKind.FAILED_START):
            after = "a stall" if is_stall else "a failed start"
            return f"{exited.node} exited after {after}, and only a supervised node is started again"
        return ""

    # What was not tried ------------------------------------------------------------------------------

    def notes(self) -> list[str]:
        notes = []
        if untried := self._untried():
            notes.append(f"no aimed try had these faults: {'; '.join(untried)}")
        if self._has_killed_worker:
            notes.append("a worker did not exit in time after SIGTERM, so it was killed, as in a deployment")
        return notes

    def _untried(self) -> list[str]:
        by_reason: dict[str, list[str]] = {}
        for kind in NEEDS:
            if why := self._why_untried(kind):
                by_reason.setdefault(why, []).append(kind.value)
        untried = [f"{_listed(kinds)} ({why})" for why, kinds in by_reason.items()]
        if leases_s := self._stalls.too_long_s:
            why = "too long" if self._reach.is_simulated else "too long for real processes"
            untried.append(f"stalls beyond a time to live of {min(leases_s):,g} s or more ({why})")
        if self._starts.left_out and self._is_allowed(FaultKind.FAILED_START):
            steps = counted(self._starts.left_out, "step")
            untried.append(f"failures of {steps} of a start (too many, or sent to SQLite)")
        if (more := len(self._leftovers.states) - STATES_MAX) > 0:
            untried.append(f"second crashes after {counted(more, 'further leftover')} (too many)")
        return untried

    def _why_untried(self, kind: FaultKind) -> str:
        planner = self._planner
        planned = [attempt for attempt in planner.attempts.values() if attempt.fault is kind]
        if any(attempt.digest in planner.covered and not attempt.only_observes for attempt in planned):
            return ""
        if kind is FaultKind.LOSS and not self._reach.has_rules:
            return "they need a scenario"
        if not self._is_allowed(kind):
            return "the test skips them"
        if kind in ONLY_SIMULATED and not self._reach.is_simulated:
            return "they need the simulator"
        if any(task.rank <= Rank.BACKGROUND for task in planner.waiting()):
            return "the search did not get to them"
        if planned:
            return "none of their tries went as planned"
        if kind is FaultKind.STALL and self._stalls.too_long_s:
            return ""
        if kind is FaultKind.FAILED_START and self._starts.left_out:
            return ""
        return "the search saw nothing to aim them at"

    def _is_allowed(self, kind: FaultKind) -> bool:
        part, faults = NEEDS[kind]
        return part in self._planner.allowed.parts and faults <= {*self._planner.allowed.faults}


def _has_outlived_sigterm(tried: Tried) -> bool:
    stops = [op.value for op in tried.history if op.process == NEMESIS and op.f == "stop" and op.value]
    return not tried.missed and any(stop.get("bit") is False for stop in stops)


def _listed(words: Sequence[str]) -> str:
    return " and ".join(filter(None, [", ".join(words[:-1]), words[-1]]))
