"""A suspect: a failure that the search has seen, but not confirmed yet."""

from __future__ import annotations

from collections.abc import Callable, Hashable
from dataclasses import dataclass, field

from stormcellar.checkers.notes import NodeExited, first_of
from stormcellar.checkers.verdict import Cause
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.analysis.summary import FAILED
from stormcellar.harness.one_run.case import Case
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.one_run.tries import Tried


@dataclass(eq=False, kw_only=True)
class Suspect:
    """What the loop needs to know about a failure. One fix would remove all suspects of one `origin`, and the
    lowest `rank` is the worst. A suspect that `can_wait` hides no other failure, so the search looks for a
    worse one of the same origin before it confirms any."""

    cause: Cause
    origin: Hashable = None
    rank: tuple[int, ...] = ()
    can_wait: bool = False
    took_s: float = 0.0
    """How long its try has taken on a running cluster, which the loop notes."""
    on_refuted: Callable[[], None] = field(default=lambda: None)
    """Called if it cannot be confirmed."""
    on_accepted: Callable[[], None] = field(default=lambda: None)
    """Called if the search continues, and passes over its cause from now on."""

    def is_like(self, other: Suspect) -> bool:
        """Whether one finding stands for both."""
        return self.cause == other.cause or (self.origin is not None and self.origin == other.origin)

    def is_fatal(self, has_passed: bool) -> bool:
        """Whether it ends the search. `has_passed` says whether any job has had no failure."""
        return False


@dataclass(eq=False)
class FailedRun(Suspect):
    """A suspect that a fresh start can repeat from its `plan`. `tried` is None unless it followed a script.
    `family` and `with_past` are the planner's answers about it."""

    trial: Trial
    plan: Plan
    tried: Tried | None = None
    family: str = ""
    with_past: Case | None = None
    is_minimal: bool = False
    is_known: bool = False
    """Whether an earlier command has found it, too."""
    survives_restore: bool = False
    """Whether a later command can try it again on a restored cluster."""
    source: str = ""
    """A sentence on how it was found."""
    smallest: Case | None = None
    """The result of shrinking `tried`."""
    cause: Cause = field(init=False)

    def __post_init__(self) -> None:
        self.cause = self.trial.reason or Cause(self.trial.cause)

    def is_fatal(self, has_passed: bool) -> bool:
        """A run that could not be completed ends the search, because nothing can pass over it. But if a node
        has exited although it worked in earlier runs, that is only one of its bugs."""
        if self.trial.status != FAILED:
            return False
        return not (has_passed and first_of(NodeExited, self.trial.evidence.notes))
