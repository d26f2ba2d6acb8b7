"""Plans the faults at the steps of a database's nodes, so that each distinct step fails once in each way."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping
from heapq import heappop, heappush
from typing import Final, NamedTuple

from stormcellar.harness.interfaces.step_failures import FAILURES, OCCASIONS, WATCH, failures_of
from stormcellar.harness.steps.node_steps import SYNC

USUAL_MIN: Final = 10
"""A step that occurs this often without a fault needs no occasion."""


class Aim(NamedTuple):
    """`after` is an occasion, or the text of an earlier aim."""

    failure: str
    step: str = ""
    after: str = ""

    def __str__(self) -> str:
        return self.failure + (self.step and f"={self.step}") + (self.after and f"@{self.after}")


class StepPlanner:
    """First watches the nodes on each occasion. Then rare steps fail first, because random faults hit the
    frequent ones anyway."""

    def __init__(self, harm: Collection[str]) -> None:
        self.steps: Counter[str] = Counter()
        """The number of occasions on which each step is to fail."""
        self.planned: set[tuple[str, str]] = set()
        self._harm = frozenset(harm)
        self._usual: set[str] = set()
        self._looks = [Aim(WATCH, after=name) for name, needs in OCCASIONS.items() if self._harm >= {*needs}]
        self._waiting: list[tuple[int, int, Aim]] = []

    def next(self) -> Aim | None:
        if self._looks:
            return self._looks.pop(0)
        return heappop(self._waiting)[-1] if self._waiting else None

    def learn(self, aim: Aim, seen: Mapping[str, int]) -> None:
        """Plans the failures of the steps that a try has newly shown."""
        if aim == Aim(WATCH):
            if all(step.startswith(SYNC) for step in seen):  # its nodes have nothing to do with each other
                self._looks.clear()
                return
            self._usual = {step for step, count in seen.items() if count >= USUAL_MIN}
            if self._looks:  # a rare step may have been a part of the start, so it gets an occasion
                seen = {step: count for step, count in seen.items() if step in self._usual}
        else:
            seen = {step: count for step, count in seen.items() if step not in self._usual}
        for step, count in seen.items():
            if aim.failure == WATCH:
                self._plan(step, aim.after, count)
            elif step not in self.steps and aim.after in OCCASIONS:
                self._plan(step, str(aim), count)

    def _plan(self, step: str, after: str, count: int) -> None:
        for place, failure in enumerate(failures_of(step)):
            if self._harm >= {*FAILURES[failure]}:
                self.planned.add((failure, step))
                heappush(self._waiting, (place + 2 * self.steps[step], count, Aim(failure, step, after)))
        self.steps[step] += 1
