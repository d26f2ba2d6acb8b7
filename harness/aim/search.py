"""Plays what the planner asks for, until the plan is finished or the budget is spent."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from stormcellar.checkers.history import Op
from stormcellar.checkers.operations import counted
from stormcellar.harness.aim.attempts import Attempt, Rank
from stormcellar.harness.aim.coverage import covered
from stormcellar.harness.aim.observations import (
    SLACK_NS,
    Background,
    Kind,
    Observation,
    Pace,
    observations_of,
    one_by_one,
)
from stormcellar.harness.aim.planner import Allowed, Look, Planner
from stormcellar.harness.aim.sequences import reuses_result
from stormcellar.harness.aim.variations import Variations
from stormcellar.harness.analysis.acceptance import ACCEPTED
from stormcellar.harness.interfaces import progress
from stormcellar.harness.one_run.case import without_chance
from stormcellar.harness.one_run.draft import Draft
from stormcellar.harness.one_run.processor_time import processor_time_s
from stormcellar.harness.one_run.tries import Tried, Tries
from stormcellar.harness.planning.plan import Plan
from stormcellar.harness.scenario.declarations import Declared

THREADS: Final = 3
WATCH_NS: Final = 2_500_000_000
"""At first, nodes are watched for this long before and after each operation, to tell jobs from polls."""
PROMPT_NS: Final = 200_000_000
"""A job that ends within this time was handed to a waiting worker, and not found by a poll."""
IDLE_NS: Final = 240_000_000_000
IDLE_STEPS_MAX: Final = 3000
"""A service that polls a lot is left idle for less than `IDLE_NS`, so that it sends about this many steps."""
NEAR_MAX: Final = 6
VARIATIONS_MAX: Final = 150
FRESH_COST: Final = 10
"""A fresh start costs about as much as this many restored tries."""
LOST_MAX: Final = 3
"""After this many tries that a restore has misled, each try gets a fresh start."""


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

    def __init__(
        self,
        plan: Plan,
        declared: Mapping[str, Declared],
        allowed: Allowed,
        tries: Tries,
        done: Collection[str] = (),
    ) -> None:
        self.plan = replace(plan, faults=(), concurrency=allowed.threads)
        self.declared = declared
        self.done = set(done)
        self.count = 0
        self.remarks: dict[str, None] = {}
        self._earlier = frozenset(done)
        self._planner = Planner(declared, allowed, plan.seed)
        self._variations = Variations(self._planner)
        self._tries = tries
        self._background = Background()
        self._pace = Pace()
        self._idle_ns = self._misled = self._varied = 0
        self._unreached: set[str] = set()
        self._spent_s = 0.0
        self._has_begun = self._has_ends = self._is_near = False

    def begin_with(self, operations: Sequence[Op], is_all: bool = False) -> None:
        """Begins near an earlier failure, which had these operations. With `is_all`, nothing else is
        tried."""
        names = [op.f for op in operations if op.f in self.declared and not op.final][-NEAR_MAX:]
        for users in (1, 2)[: self._planner.allowed.threads] if names else ():
            self._planner.add(self._planner.look(names + names[-1:], users), place=-1)
        self._is_near = self._has_ends = is_all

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
            self._spent_s += processor_time_s() - began_s
            if tried is None:
                return
            if tried.trial.is_failure:
                yield tried

    def was_misled(self) -> None:
        """Called when a try's failure did not repeat from a fresh start."""
        self._tries.close()
        self._count_misled()

    def _count_misled(self) -> None:
        self._misled += 1
        self._tries.restores &= self._misled < LOST_MAX

    @property
    def is_finished(self) -> bool:
        return self._has_ends and not self._left()

    def notes(self) -> list[str]:
        """Two or three lines on what was covered."""
        if not (text := covered(self._planner.attempts.values(), self.done)):
            text = "no conflict or failure of a step yet" if not self.is_finished else ""
        earlier = len(self._earlier & self._planner.attempts.keys())
        text += f", with {earlier:,} tries of earlier commands" * bool(earlier)
        notes = [f"{self.count:,} aimed {'try' if self.count == 1 else 'tries'} covered {text}"] * bool(text)
        if not self.is_finished and self.count:
            left = self._left()
            is_known = self._has_ends and all(isinstance(task, Attempt) for task in left)
            more_s = max(1, max(1, len(left)) * self._spent_s / self.count)
            notes.append(
                f"the plan of tries needs {'about' if is_known else 'at least'} {more_s:.0f} s more; "
                "raise search_time, or run the test again, which continues there"
            )
        if self._unreached:
            notes.append(
                f"{counted(len(self._unreached), 'step')} that the search had seen did not come again, so "
                f"{'it is' if len(self._unreached) == 1 else 'they are'} not covered"
            )
        return [*notes, *self.remarks]

    def _left(self) -> list[Look | Attempt]:
        return [it for it in self._planner.waiting() if isinstance(it, Look) or it.digest not in self.done]

    # The order of the work. Each of these generators yields every try that it plays. ------------------

    def _steps(self, may_vary: Callable[[], bool]) -> Iterator[Tried]:
        planner = self._planner
        yield from self._watch()
        if not self._has_begun:
            return
        if not self._is_near:
            planner.begin()
        while True:
            if not self._has_ends and not any(it.rank == Rank.FIRST_LOOK for it in planner.waiting()):
                self._has_ends = True
                planner.plan_ends(self._pace.pause_ns, self._idle_ns)
            is_varying = not planner.waiting()
            if is_varying and not (may_vary() and self._can_vary()):
                return
            if (task := planner.next()) is None:
                self._variations.add_one()
            elif isinstance(task, Look):
                yield from self._observe(task)
            elif task.digest not in self.done:
                yield from self._attempt(task)
            self._varied += is_varying and task is not None

    def _can_vary(self) -> bool:
        """With fresh starts, a random run does more for the same cost."""
        return (
            not self._is_near
            and "variations" in self._planner.allowed.parts
            and self._tries.is_restoring
            and any(step.changes for each in self._planner.observed for seen in each for step in seen.own)
            and self._varied < VARIATIONS_MAX
        )

    def _watch(self) -> Iterator[Tried]:
        """Runs all operations once, to learn what nodes send by themselves, and how long jobs take. After a
        restore they must do the same again, or else the application keeps state in its memory."""
        operations = self._planner.look(self._planner.operations).operations
        passes: list[list[Observation]] = []
        for lead_ns in (WATCH_NS, WATCH_NS * 3 // 2):
            draft = Draft()
            draft.pause(lead_ns)
            tried = self._play(one_by_one(operations, WATCH_NS, draft))
            if not tried.trial.operations:  # a random run reports why the service does not start
                return
            if not tried.before:
                yield tried
            self._background.learn(tried)
            passes.append(list(observations_of(tried, Pace(WATCH_NS), self._background)))
            self._idle_ns = self._affordable_idle_ns(tried, lead_ns)
            if not self._tries.is_restoring:
                break
        if (tried.trial.is_failure and tried.before) or _changes(passes[0]) != _changes(passes[-1]):
            self._tries.restores = False
        jobs = [{step.kind for seen in each for step in seen.of_jobs} for each in passes]
        self._background.add_beats(jobs[0] ^ jobs[-1])
        self._pace = _pace_of(passes[0], passes[-1], jobs[0] & jobs[-1])
        self._has_begun = any(seen.outcome == "ok" for seen in passes[0])

    @staticmethod
    def _affordable_idle_ns(tried: Tried, lead_ns: int) -> int:
        sent = sum(step.sent_ns < tried.recording.start_ns + lead_ns for step in tried.recording.steps)
        return min(IDLE_NS, lead_ns * IDLE_STEPS_MAX // max(sent, 1))

    def _observe(self, look: Look) -> Iterator[Tried]:
        tried = self._play(one_by_one(look.operations, self._pace.pause_ns, self._pace.draft()))
        if not tried.trial.is_failure:
            self._planner.learn(look, list(observations_of(tried, self._pace, self._background)))
            self._variations.note(look, tried)
        elif name := self._planner.reject(look):
            self._excuse(tried, f"{name} got the same result twice in a row")
            tried = _passed(tried)
        yield tried

    def _attempt(self, attempt: Attempt) -> Iterator[Tried]:
        """An attempt that does not reach its first step may have been misled by the past of its
        simulation."""
        tried = self._play(attempt.draft, attempt.is_calm)
        first = next((turn for turn in attempt.draft.turns if turn.step), None)
        if (
            first in tried.missed
            and first
            and first.operation is not None
            and tried.before
            and attempt.rank < Rank.VARIATION
        ):
            yield tried
            self._tries.close()
            tried = self._play(attempt.draft)
            if first not in tried.missed:
                self._count_misled()
        if first in tried.missed:
            self._unreached |= {attempt.digest} if attempt.rank < Rank.VARIATION else set()
        elif not tried.trial.is_failure:
            self.done.add(attempt.digest)
            self._variations.note(attempt, tried)
        if why := self._unfair(attempt, tried):
            self._excuse(tried, why)
            tried = _passed(tried)
        yield tried

    def _unfair(self, attempt: Attempt, tried: Tried) -> str:
        """Why a failure may only show that the scenario was not written for such a try; empty if it
        counts."""
        declared, cause = self.declared, tried.trial.reason
        if cause is None or cause.checker != "rules":
            return ""
        operations = [op for op in tried.case.operations if isinstance(op.process, int)]
        is_of_operation = all(it in declared and declared[it].kind == "operation" for it in cause.kinds)
        if is_of_operation and (position := reuses_result(declared, operations)) is not None:
            return f"two clients called {operations[position].f} with the same result"
        if attempt.part == "idle" and not any(kind in declared for kind in cause.kinds):
            return "the clients had been idle for minutes, so their logins may have expired"
        return ""

    def _excuse(self, tried: Tried, why: str) -> None:
        if not any(why in remark for remark in self.remarks):
            self.remarks[f"one try did not count, because {why}; in it, {tried.trial.summary}"] = None

    def _play(self, draft: Draft, is_calm: bool = True) -> Tried:
        """Only faults can leave a service stuck, so the other tries need no quiet phase."""
        plan = without_chance(self.plan) if is_calm else self.plan
        plan = plan if draft.faults else replace(plan, recovery_limit_s=0.0)
        left = f", {len(self._left()):,} more planned" * self._has_begun
        progress.show(f"aimed try {self.count + 1:,}{left}")
        self.count += 1
        tried = self._tries.play(draft.case(plan))
        self.remarks |= dict.fromkeys(
            it
            for it in tried.trial.evidence.remarks
            if it.startswith(ACCEPTED)
            and not any(known.startswith(it.partition(": ")[0]) for known in self.remarks)
        )
        return tried


def _pace_of(cold: Sequence[Observation], warm: Sequence[Observation], jobs: Collection[Kind]) -> Pace:
    """`jobs` are the steps that followed the operations both times."""
    late_ns = [
        it.after_ns - seen.took_ns for seen in (*cold, *warm) for it in seen.of_jobs if it.kind in jobs
    ]
    cold_ns = max(
        [first.took_ns - again.took_ns for first, again in zip(cold, warm, strict=False)], default=0
    )
    if not late_ns:
        return Pace(0, max(0, cold_ns))
    pause_ns = WATCH_NS if max(late_ns) >= PROMPT_NS else 2 * max(0, *late_ns) + SLACK_NS
    return Pace(pause_ns, max(0, cold_ns), WATCH_NS)


def _changes(seen: Sequence[Observation]) -> list[object]:
    """Reads are left out, because a harmless cache saves some of them. So does a library that declares its
    queues only once, and so outside of SQL, only the receivers of the changes count."""
    return [
        (
            each.outcome,
            {it.kind if it.step.protocol == "sql" else it.name.receiver for it in each.own if it.changes},
        )
        for each in seen
    ]


def _passed(tried: Tried) -> Tried:
    return tried._replace(trial=replace(tried.trial, status="vacuous"))
