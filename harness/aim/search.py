"""Plays what the planner asks for, until the plan is finished or the budget is spent."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from stormcellar.checkers.history import Op
from stormcellar.checkers.notes import Accepted, LeftScript, NodeExited, Note, Remark
from stormcellar.harness.aim.attempts import Attempt, Rank
from stormcellar.harness.aim.coverage import covered
from stormcellar.harness.aim.observations import (
    observations_of,
    one_by_one,
)
from stormcellar.harness.aim.planner import Look, Planner
from stormcellar.harness.aim.scenarios import ScenarioPlanner
from stormcellar.harness.aim.variations import Variations
from stormcellar.harness.analysis.tolerated import Tolerated
from stormcellar.harness.interfaces import progress
from stormcellar.harness.one_run.case import without_chance
from stormcellar.harness.one_run.draft import Draft
from stormcellar.harness.one_run.processor_time import processor_time_s
from stormcellar.harness.one_run.tries import Tried, Tries
from stormcellar.harness.planning.plan import Plan
from stormcellar.harness.report.notes import in_words

VARIATIONS_MAX: Final = 150
REMARKS_MAX: Final = 8
SECOND_CHANCES_MAX: Final = 2
"""After this many new simulations that made no difference, none is started for that reason."""
FRESH_COST: Final = 10
"""A fresh start costs about as much as this many restored tries."""
LOST_MAX: Final = 3
"""After this many failures that did not repeat, each try gets a fresh start."""


@dataclass(frozen=True)
class Budget:
    """No try begins after `seconds`, or after `processor_s`, or once the tries have cost as much as `runs`
    runs. Variations only begin within `varying_s` of processor time."""

    runs: float = math.inf
    seconds: float = math.inf
    processor_s: float = math.inf
    varying_s: float = math.inf


class AimedSearch:
    """`plan` has the test's own settings. `done` has the digests of the attempts that are covered, and may
    begin with those of earlier commands. `count` is the number of tries."""

    def __init__(self, plan: Plan, planner: Planner, tries: Tries, done: Collection[str] = ()) -> None:
        self.plan = replace(plan, faults=(), concurrency=planner.allowed.threads)
        self.done = planner.covered = set(done)
        self.count = 0
        self.exceptions: list[tuple[Tolerated, ...]] = []
        """Those that the verdict of each try has tolerated."""
        self._accepted = plan.accept
        self._remarks: dict[object, Note] = {}
        """By their topics, so that each kind is only made once."""
        self._earlier = frozenset(done)
        self.planner = planner
        self._variations = Variations(planner) if isinstance(planner, ScenarioPlanner) else None
        self._tries = tries
        self._misled = self._varied = self._second_chances = 0
        self._unreached: set[str] = set()
        self._spent_s = 0.0
        self._has_ends = self._is_near = False

    def begin_with(self, operations: Sequence[Op], is_all: bool = False) -> None:
        """Begins near an earlier failure, which had these operations. With `is_all`, nothing else is
        tried."""
        self.planner.begin_near(operations)
        self._is_near = self._has_ends = is_all

    def accept(self, *causes: str) -> None:
        """Lets the remaining tries pass over failures that have been found."""
        self.plan = replace(self.plan, accept=tuple(dict.fromkeys((*self.plan.accept, *causes))))

    def failures(self, budget: Budget, is_stopped: Callable[[], bool]) -> Iterator[Tried]:
        """Yields each try that fails. The time until the next call does not count."""
        ends_s = time.monotonic() + budget.seconds

        def has_room(limit_s: float) -> bool:
            cost = self.count / FRESH_COST + self._tries.starts
            return (
                cost < budget.runs
                and self._spent_s < limit_s
                and time.monotonic() < ends_s
                and not is_stopped()
            )

        steps = self._steps(lambda: has_room(min(budget.processor_s, budget.varying_s)))
        while has_room(budget.processor_s):
            began_s = processor_time_s()
            tried = next(steps, None)
            self._spent_s += (processor_time_s() - began_s) * (self.count > 1)  # not the preparation
            if tried is None:
                return
            if tried.trial.is_failure:
                yield tried

    def was_misled(self) -> None:
        """Called when a try's failure did not repeat from a fresh start."""
        self._tries.close()
        self._misled += 1
        self._tries.restores &= self._misled < LOST_MAX

    @property
    def is_finished(self) -> bool:
        return self.planner.is_ready and self._has_ends and not self._left()

    def notes(self) -> list[str]:
        """Two or three lines on what was covered."""
        if not (self.planner.is_ready and self.count):
            return []
        unseen = [it.subject for it in self._left() if isinstance(it, Look) and it.subject]
        if not (text := covered(self.planner.attempts.values(), self.done, unseen)):
            text = "no conflict, and no failure of a step"
        earlier = len(self._earlier & self.planner.attempts.keys())
        text += f", with {earlier:,} tries of earlier commands" * bool(earlier)
        notes = [f"{self.count:,} aimed {'try' if self.count == 1 else 'tries'} covered {text}"]
        if not self.is_finished:
            left = self._left()
            is_known = self._has_ends and all(isinstance(task, Attempt) for task in left)
            more_s = max(1, max(1, len(left)) * self._spent_s / self.count)
            notes.append(
                f"the plan of tries needs {'about' if is_known else 'at least'} {more_s:.0f} s more; "
                "search_time sets the limit"
            )
        if self._unreached:
            notes.append(
                f"{len(self._unreached):,} of the tries did not reach their step or could not be judged, "
                "and so do not count as covered"
            )
        return [*notes, *self.planner.notes(), *map(in_words, self.remarks[:REMARKS_MAX])]

    @property
    def remarks(self) -> list[Note]:
        return list(self._remarks.values())

    def _left(self) -> list[Look | Attempt]:
        return [it for it in self.planner.waiting() if isinstance(it, Look) or it.digest not in self.done]

    # The order of the work. Each of these generators yields every try that it plays. ------------------

    def _steps(self, may_vary: Callable[[], bool]) -> Iterator[Tried]:
        planner = self.planner
        yield from planner.watch(self._play, self._tries)
        if not planner.is_ready:
            return
        if not self._is_near:
            planner.begin()
        while True:
            if not self._has_ends and not any(it.rank == Rank.FIRST_LOOK for it in planner.waiting()):
                self._has_ends = True
                planner.plan_ends()
            is_varying = not planner.waiting()
            if is_varying and not (may_vary() and self._can_vary()):
                return
            if (task := planner.next()) is None:
                assert self._variations is not None
                self._variations.add_one()
            elif isinstance(task, Look):
                yield self._judged(task, self._observe(task))
            elif task.digest not in self.done:
                yield self._judged(task, self._attempt(task))
            self._varied += is_varying and task is not None

    def _can_vary(self) -> bool:
        """With fresh starts, a random run does more for the same cost."""
        is_open = not self._is_near and self._tries.is_restoring and self._varied < VARIATIONS_MAX
        return is_open and self._variations is not None and self._variations.are_possible

    def _observe(self, look: Look) -> Tried:
        pace = self.planner.pace
        tried = self._play(one_by_one(look.operations, pace.pause_ns, pace.draft()))
        if not tried.trial.is_failure:
            self.planner.learn(look, list(observations_of(tried, pace, self.planner.background)))
        return tried

    def _attempt(self, attempt: Attempt) -> Tried:
        """If an operation does not even reach the step that it had sent before, the past of the simulation
        may have misled it, for example because its login has expired. So it gets another chance in a new
        one."""
        tried = self._play(attempt.draft, attempt.is_calm, attempt.later_seed)
        first = next((turn for turn in attempt.draft.turns if turn.step), None)
        is_planned = attempt.rank < Rank.VARIATION
        is_suspect = first is not None and first.operation is not None and is_planned and bool(tried.before)
        if is_suspect and first in tried.missed and self._second_chances < SECOND_CHANCES_MAX:
            self._tries.close()
            tried = self._play(attempt.draft)
            self._second_chances += first in tried.missed
        if first not in tried.missed and tried.trial.status != "unknown":
            self.done.add(attempt.digest)
        elif is_planned:
            self._unreached.add(attempt.digest)
        return tried

    def _judged(self, task: Look | Attempt, tried: Tried) -> Tried:
        if not tried.trial.is_failure:
            if self._variations is not None:
                self._variations.note(task, tried)
        elif why := self.planner.excuse(task, tried):
            self._remarks.setdefault(
                why, Remark(why, f"one try did not count, because {why}; in it, {tried.trial.summary}")
            )
            return _passed(tried)
        return tried

    def _play(self, draft: Draft, is_calm: bool = True, later_seed: int = 0) -> Tried:
        """Only faults can leave a service stuck, so the other tries need no quiet phase."""
        plan = without_chance(self.plan) if is_calm else replace(self.plan, seed=self.plan.seed + later_seed)
        plan = plan if draft.faults else replace(plan, recovery_limit_s=0.0)
        left = f", {len(self._left()):,} more planned" * self.planner.is_ready
        progress.show(f"aimed try {self.count + 1:,}{left}")
        self.count += 1
        tried = self._tries.play(draft.case(plan))
        self.exceptions.append(tried.trial.exceptions)
        for note in tried.trial.evidence.notes:
            is_ours = isinstance(note, Accepted) and note.text not in self._accepted
            if not is_ours and not isinstance(note, LeftScript | NodeExited):
                self._remarks.setdefault(note.topic, note)
        return tried


def _passed(tried: Tried) -> Tried:
    return tried._replace(trial=replace(tried.trial, status="vacuous"))
