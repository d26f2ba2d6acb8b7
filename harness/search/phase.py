"""The interface of a phase of the search, which decides what is played, but not where or for how long."""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from typing import Generic, TypeVar

from stormcellar.checkers.verdict import Cause
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.case import Case
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.one_run.tries import Tried, Tries

T = TypeVar("T")


@dataclass(frozen=True)
class Budget:
    """A phase begins no job once it has cost as much as `runs` runs or `processor_s` of processor time, or
    once the whole search has taken `seconds`. It may use `jobs` processes, or the Dask cluster at `dask`."""

    runs: int | None = None
    seconds: float = math.inf
    jobs: int = 1
    dask: str | None = None
    processor_s: float = math.inf


@dataclass
class Spent:
    """What the finished `jobs` of a phase have cost. `starts` counts the fresh starts among its tries, and
    `longest_start_s` is the time of the slowest job with one."""

    jobs: int = 0
    seconds: float = 0.0
    processor_s: float = 0.0
    starts: int = 0
    longest_start_s: float = 0.0


@dataclass(frozen=True)
class Job(Generic[T]):
    """`play` makes one run or try. It is called in this process if `workers` is 0, and otherwise pickled for
    one of that many workers. `if_fatal` gives the result if the job kills each worker that Dask gives it to.
    A job that `prepares` the others does not count towards the processor time."""

    play: Callable[[Tries], T]
    workers: int = 0
    prepares: bool = False
    if_fatal: Callable[[], T] | None = None
    is_measured: bool = True
    """Measuring visits every child process, which is too slow for a short job beside a hundred of them."""


@dataclass(eq=False)
class Suspect:
    """A failure that has not been repeated yet. `tried` is None unless it followed a script.

    `origin`, `rank`, `family` and `with_past` are the planner's answers about it. A suspect that `can_wait`
    hides no other failure, so the search looks for a worse one of the same origin before it confirms any."""

    trial: Trial
    plan: Plan
    tried: Tried | None = None
    origin: Hashable = None
    rank: tuple[int, ...] = ()
    family: str = ""
    with_past: Case | None = None
    can_wait: bool = False
    is_minimal: bool = False
    is_known: bool = False
    """Whether an earlier command has found it, too."""
    survives_restore: bool = False
    """Whether a later command can try it again on a restored cluster."""
    source: str = ""
    """A sentence on how it was found."""
    smallest: Case | None = None
    """The result of shrinking `tried`."""
    on_refuted: Callable[[], None] = field(default=lambda: None)
    """Called if it does not repeat from a fresh start."""
    on_accepted: Callable[[], None] = field(default=lambda: None)
    """Called if the search continues, and passes over its cause from now on."""

    @property
    def cause(self) -> Cause:
        return self.trial.reason or Cause(self.trial.cause)

    def is_like(self, other: Suspect) -> bool:
        """Whether one finding stands for both."""
        return self.cause == other.cause or (self.origin is not None and self.origin == other.origin)


class Phase(ABC, Generic[T]):
    """Proposing and observing are separate, because several jobs may be under way at once."""

    hands_over = False
    """Whether the next phase inherits the running cluster and the waiting suspects."""

    def __init__(self, budget: Budget = Budget()) -> None:
        self.budget = budget
        self.spent = Spent()
        self.passed_over: tuple[str, ...] = ()
        """The causes that have been found, which further jobs accept so that they hide no others."""

    @abstractmethod
    def propose(self) -> Job[T] | None:
        """Returns None if it has no job now. That ends the phase, unless a job is still under way."""

    @abstractmethod
    def observe(self, result: T) -> Suspect | None:
        """Gets the result of each job, in the order of the proposals, and returns its failure."""

    @abstractmethod
    def progress(self) -> str:
        """What a waiting user is told."""

    def runs(self) -> float:
        """What it has used of the budget's runs."""
        return self.spent.jobs

    def owes_runs(self) -> bool:
        """Whether it must continue beyond its processor time."""
        return False
