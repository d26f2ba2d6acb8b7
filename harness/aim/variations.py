"""Exploration after the plan: variations of the tries that have reached something new."""

from __future__ import annotations

from typing import Final

from stormcellar.checkers.history import NEMESIS
from stormcellar.harness.aim import holds
from stormcellar.harness.aim.attempts import Attempt, Rank
from stormcellar.harness.aim.observations import CLIENTS, Seen
from stormcellar.harness.aim.planner import Look
from stormcellar.harness.aim.scenarios import ScenarioPlanner
from stormcellar.harness.aim.step_faults import fail, failures_of
from stormcellar.harness.one_run.draft import Draft
from stormcellar.harness.one_run.tries import Tried
from stormcellar.harness.script.turns import WAIT_NS
from stormcellar.harness.steps.footprints import footprint
from stormcellar.harness.steps.step import Step

LENGTH_MAX: Final = 7
NEW_STEPS_MAX: Final = 3


class Variations:
    """Something is new if no earlier try had that statement with that error from that line of the
    application."""

    def __init__(self, planner: ScenarioPlanner) -> None:
        self._planner = planner
        self._reached: set[tuple[object, ...]] = set()
        self._promising: list[list[str]] = []
        """The names in each sequence that has reached something new."""

    def note(self, task: Look | Attempt, tried: Tried) -> None:
        """Takes each try that has kept the rules. A step that only an attempt has reached, such as that of an
        error handler, fails once as well."""
        new = [step for step in tried.names.of_requests if self._is_new(step)]
        if new and isinstance(task, Look):
            self._promising.append([op.f for op in task.operations[task.needed :]])
        elif isinstance(task, Attempt) and task.is_calm and task.part != "idle":
            for step in [step for step in new if step.sender != CLIENTS][:NEW_STEPS_MAX]:
                self._fail_too(task, tried, step)

    @property
    def are_possible(self) -> bool:
        """Operations that only read cannot race."""
        seen = (step for each in self._planner.observed for it in each for step in it.own)
        return "variations" in self._planner.allowed.parts and any(step.changes for step in seen)

    def add_one(self) -> None:
        """Plans three operations that overlap, or else a changed sequence with other random choices."""
        planner, random = self._planner, self._planner.random
        before = len(planner.attempts)
        if (long := [seen for seen in planner.observed if len(seen) > 2]) and random.random() < 0.5:
            seen = random.choice(long)
            at = random.randrange(len(seen) - 2)
            for attempt in holds.races(*seen[at : at + 3]):
                planner.add(attempt)
        if len(planner.attempts) == before:
            names = list(random.choice(self._promising)) if self._promising else []
            for _ in range(random.randint(1, 3)):
                names.insert(random.randint(0, len(names)), random.choice(planner.operations))
            start = random.randint(0, max(0, len(names) - LENGTH_MAX))
            users = random.randint(1, min(2, planner.allowed.threads))
            planner.add(
                planner.look(names[start : start + LENGTH_MAX], users, Rank.VARIATION, planner.new_id())
            )

    def _is_new(self, step: Step) -> bool:
        reached = step.sender, step.receiver, step.shape, step.error, step.origin
        is_new = reached not in self._reached
        self._reached.add(reached)
        return is_new

    def _fail_too(self, attempt: Attempt, tried: Tried, step: Step) -> None:
        """The second failure goes before the turns that only wait for the end."""
        named = tried.names.of_requests[step]
        faults = {op.index for op in attempt.draft.operations if op.process == NEMESIS}
        turns = attempt.draft.turns
        last = max([at for at, it in enumerate(turns) if it.step or it.operation in faults], default=None)
        if last is None or any(turn.step == named.name for turn in turns):
            return
        for failure in failures_of(
            Seen(named.name, named.operation is None, step, footprint(step), 0, footprint(step).is_commit)
        ):
            draft = Draft(attempt.draft.operations, turns[: last + 1])
            draft.faults |= attempt.draft.faults
            fail(draft, named, failure, 5 * WAIT_NS)
            draft.turns += turns[last + 1 :]
            identity = attempt.digest, named.name, failure
            self._planner.add(Attempt("variations", Rank.VARIATION, identity, draft))
