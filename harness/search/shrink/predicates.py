"""The two ways to find out whether a smaller case still fails. Both get the function that plays a case."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from stormcellar.checkers.history import NEMESIS
from stormcellar.harness.core.interfaces import progress
from stormcellar.harness.core.interleaving.turns import StepName
from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.one_run.case import Case
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.one_run.tries import Tried
from stormcellar.harness.search.shrink.edits import with_needed_faults
from stormcellar.harness.search.shrink.script_passes import without_turns

TRIES_MAX: Final = 300
SMALLER_S: Final = 0.1


@dataclass
class FailsByScript:
    """A script decides its run, so one try is enough. `is_same` says whether a try has failed for the same
    reason. Nothing fails any more after `TRIES_MAX` tries, or once `is_over` says so. `on_try` gets the
    smallest failure so far before each try."""

    play: Callable[[Case], Tried]
    is_same: Callable[[Trial], bool]
    is_over: Callable[[], bool] = lambda: False
    on_try: Callable[[Case], None] = lambda _: None
    _tries: int = 0
    _best: Case | None = None

    def __call__(self, case: Case) -> Case | None:
        """Returns the case without the turns that did not take place."""
        tried = self._tried(case)
        if tried is not None and not self.is_same(tried.trial) and (renumbered := _renumbered(tried)):
            tried = self._tried(renumbered)
        if tried is None or not self.is_same(tried.trial):
            return None
        if needless := _needless_retries(tried):
            return self(tried.case.only(lambda op: op.index not in needless))
        self._best = without_turns(tried.case, tried.missed)
        return self._best

    def _tried(self, case: Case) -> Tried | None:
        if _has_only_faults(case) or self._tries >= TRIES_MAX or self.is_over():
            return None
        self._tries += 1
        self.on_try(self._best or case)
        try:
            return self.play(with_needed_faults(case))
        except PlanError:
            return None


@dataclass(frozen=True)
class FailsByChance:
    """Without a script, a case is played with consecutive seeds: at least `tries` times, and for at least
    `least_s` on the `clock`. So a short case is repeated more often, which it needs, because fewer operations
    make a rare order of events rarer."""

    play: Callable[[Case], Trial]
    is_same: Callable[[Trial], bool]
    is_over: Callable[[], bool]
    clock: Callable[[], float]
    tries: int
    least_s: float = SMALLER_S

    def __call__(self, case: Case) -> Case | None:
        """Returns the case with the seed that has failed."""
        if _has_only_faults(case):
            return None
        number, least_end_s = 0, self.clock() + self.least_s
        while not self.is_over() and (number < self.tries or self.clock() < least_end_s):
            progress.show(f"shrinking: trying {len(case.operations):,} operations and faults")
            plan = replace(case.plan, seed=(case.plan.seed + number) % 2**63)
            try:
                seeded = with_needed_faults(Case(plan, case.operations))
                if self.is_same(self.play(seeded)):
                    return seeded
            except PlanError:  # such as a fault that needs more nodes
                return None
            number += 1
        return None


def _has_only_faults(case: Case) -> bool:
    return all(op.process == NEMESIS for op in case.operations)


def _needless_retries(tried: Tried) -> set[int]:
    """The indexes of the attempts that were sent after their operation had succeeded, because the fault that
    made the client retry is gone. No client does that, so the failure only counts if it stays without
    them."""
    succeeded: set[tuple[str, str | None]] = set()
    needless = set()
    for position, op in enumerate(tried.history):
        if position in tried.names.operations and (op.f, op.key) in succeeded:
            needless.add(tried.names.operations[position])
        if op.type == "ok" and op.key is not None:
            succeeded.add((op.f, op.key))
    return needless


def _renumbered(tried: Tried) -> Case | None:
    """The steps of jobs are counted from the start of the run, so with fewer operations, the step that a turn
    means has a lower number. Returns the case with the last such turn moved to the last step of its shape, or
    None if that changes nothing."""
    seen: dict[StepName, int] = {}
    for operation, name in (*tried.names.of_requests.values(), *tried.names.of_finds.values()):
        if operation is None:
            seen[replace(name, number=1)] = name.number
    excess: dict[StepName, int] = {}
    for turn in tried.missed:
        if turn.operation is not None or turn.step is None:
            continue
        shape = replace(turn.step, number=1)
        if shape in seen:
            excess[shape] = max(excess.get(shape, 0), turn.step.number - seen[shape])
    turns = []
    for turn in tried.case.turns:
        if turn.operation is not None or turn.step is None:
            turns.append(turn)
        elif (number := turn.step.number - excess.get(replace(turn.step, number=1), 0)) > 0:
            turns.append(replace(turn, step=replace(turn.step, number=number)))
    return tried.case._replace(turns=turns) if any(excess.values()) else None
