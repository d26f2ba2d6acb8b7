"""One phase in the life of a node that is swept: the order of its steps, and the one that is to fail."""

from __future__ import annotations

from collections import Counter
from typing import NamedTuple

from stormcellar.harness.hosts.agent.tracing.calls import Step
from stormcellar.harness.hosts.agent.tracing.errors import ERRORS
from stormcellar.harness.hosts.agent.tracing.names import NO_NAME, StepName

PAIRS_MAX = 5000


class Target(NamedTuple):
    """The `nth` time that this `step` can have this `failure`. With `after`, it only counts if it follows
    that step."""

    failure: str
    step: str
    after: str
    nth: int

    @property
    def fails_sync(self) -> bool:
        return self.failure in ERRORS and self.step.startswith("sync.")


class Phase:
    """`pairs` counts each step with the change before it, and with the errors that it could have."""

    def __init__(self, target: Target | None) -> None:
        self.pairs: Counter[tuple[StepName, StepName, tuple[str, ...]]] = Counter()
        self.changes = 0
        self.has_struck = False
        self._target = target
        self._matches = 0
        self._previous = NO_NAME

    def failure_at(self, step: Step, errors: tuple[str, ...]) -> str:
        """Notes a step, and returns its failure if it is the target."""
        previous, target = self._previous, self._target
        if len(self.pairs) < PAIRS_MAX:
            self.pairs[previous, step.name, errors] += 1
        if step.kind not in ("log", "open", "read", "sync"):
            self._previous = step.name
            self.changes += 1
        if target is None or self.has_struck or not step.name.matches(target.step):
            return ""
        if target.after and not previous.matches(target.after):
            return ""
        if target.failure in ERRORS and target.failure not in errors:
            return ""
        self._matches += 1
        self.has_struck = self._matches == target.nth
        return target.failure if self.has_struck else ""
