"""The search for a failure, which `harness fuzz`, `stormcellar.run` and the mutants all use."""

from __future__ import annotations

import math
import sys
import time
import warnings
from collections.abc import Iterator, Sequence
from concurrent.futures import Executor
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from itertools import count, islice, product
from typing import Final

from msgspec.structs import replace

from stormcellar.checkers.verdict import Verdict
from stormcellar.harness.analysis.evidence import AllEvidence, Evidence
from stormcellar.harness.fuzz.campaign import Campaign, InThisProcess, processes
from stormcellar.harness.fuzz.draw import space_of
from stormcellar.harness.one_run.run_plan import prepare
from stormcellar.harness.one_run.trial import Trial, play
from stormcellar.harness.planning.plan import Plan
from stormcellar.harness.runner.signals import StopRequest

HOPELESS_RUNS: Final = 4
"""A search of programs stops after this many runs if no operation has succeeded in any of them."""
LONGER: Final = (3, 9)
"""A fault without a conclusive run gets a run that is this many times as long, and then another one."""


@dataclass(frozen=True)
class Limits:
    """There are at most `runs` runs, and none begins after `seconds`, or after `processor_s` if every fault
    has been tried by then. They are made by `jobs` processes, or on the Dask cluster at `dask`."""

    runs: int | None
    seconds: float = math.inf
    jobs: int = 1
    dask: str | None = None
    processor_s: float = math.inf


class Search:
    """Makes the runs of a campaign's seeds, with the settings that the system proposes for each.

    The first `alone` runs are made in this process, and the others in workers that `start_method` starts."""

    def __init__(
        self,
        campaign: Campaign,
        limits: Limits,
        *,
        stops_at_failure: bool = True,
        alone: int = 0,
        start_method: str = "spawn",
    ) -> None:
        """Raises `PlanError`."""
        self.campaign = campaign
        self.space = space_of(campaign.given, campaign.definition)
        self.was_interrupted = False
        self.added: dict[int, tuple[Plan, Trial]] = {}
        """The runs of `check_faults`, by their seeds."""
        self._limits = limits
        self._stops_at_failure = stops_at_failure
        self._alone = alone
        self._start_method = start_method

    @property
    def trials(self) -> list[Trial]:
        """All runs so far, in the order of their seeds."""
        own = [trial for _, trial in sorted(self.campaign.results.items())]
        return own + [trial for _, trial in self.added.values()]

    @property
    def failure(self) -> Trial | None:
        """The first violation, or else the first run that could not be completed."""
        failures = [trial for trial in self.trials if trial.is_failure]
        return min(failures, key=lambda trial: trial.status != "invalid", default=None)

    @property
    def is_hopeless(self) -> bool:
        trials = self.campaign.results.values()
        worked = (tally.has_worked for trial in trials for tally in trial.evidence.operations.values())
        return bool(self.space.first_runs) and len(trials) >= HOPELESS_RUNS and not any(worked)

    def plan(self, seed: int) -> Plan:
        return self.added[seed][0] if seed in self.added else self.campaign.plan(seed)

    def play(self) -> Iterator[Trial]:
        """Yields each run as it ends, until a limit is reached or the user interrupts the search."""
        limits, campaign = self._limits, self.campaign
        runs = sys.maxsize if limits.runs is None else limits.runs
        alone = 0 if limits.dask else min(runs, self._alone)
        ends_s, has_failed = time.monotonic() + limits.seconds, False

        def ends() -> bool:
            is_over = stop.requested or time.monotonic() > ends_s or self._is_spent() or self.is_hopeless
            return is_over or (has_failed and self._stops_at_failure)

        with warnings.catch_warnings(), StopRequest() as stop:
            warnings.filterwarnings("ignore", ".*use of fork", DeprecationWarning)
            for before, last in ((0, alone), (alone, runs)):
                if before == last or ends():
                    continue
                jobs = 1 if last == alone else min(limits.jobs, last - before)
                with self._executor(jobs) if last > alone else nullcontext(InThisProcess()) as executor:
                    for trial in campaign.play(
                        executor, jobs, islice(count(campaign.given["seed"]), last), ends
                    ):
                        has_failed |= trial.is_failure
                        yield trial
        self.was_interrupted = stop.requested

    def _executor(self, jobs: int) -> AbstractContextManager[Executor]:
        if not self._limits.dask:
            return processes(jobs, self._start_method)
        from stormcellar.harness.fuzz.remote.executor import on_dask  # few searches need it

        return on_dask(self._limits.dask, self.campaign.given, self.campaign.definition)

    def _is_spent(self) -> bool:
        trials = self.campaign.results.values()
        if self.campaign.spent_s <= self._limits.processor_s or len(trials) < self.space.first_runs:
            return False
        return {name for trial in trials for name in trial.evidence.faults} >= set(self.space.owed_faults)

    def evidence(self, more: Sequence[Evidence] = ()) -> AllEvidence:
        """That of all runs. `more` is that of runs which the caller has made itself."""
        named = [spec.name for spec in self.space.usual.fault_specs] if "faults" in self.space.given else []
        return AllEvidence([*[trial.evidence for trial in self.trials], *more], named)

    def verdict(self, more: Sequence[Evidence] = ()) -> Verdict:
        """Whether the runs together have checked enough, if none of them has failed."""
        return self.evidence(more).verdict(with_operations="workload" in self.space.given)

    def check_faults(self, more: Sequence[Evidence] = ()) -> None:
        """Repeats the short runs of faults that had no conclusive one with more time, so that bad luck does
        not make the search vacuous. It stops at the first failure."""
        for factor, name in product(LONGER, self.evidence(more).unchecked_faults()):
            seeds = [trial.seed for trial in self.trials if name in trial.evidence.faults]
            evidence = self.evidence(more)
            if self.failure or not (seeds and evidence.has_worked and name in evidence.unchecked_faults()):
                continue
            short, seed = self.plan(seeds[0]), self.trials[-1].seed + 1
            times = {it: getattr(short, it) * factor for it in ("time_limit_s", "fault_interval_s")}
            plan = replace(
                short, seed=seed, **{it: s for it, s in times.items() if it not in self.space.given}
            )
            self.added[seed] = plan, play(plan, prepare(plan, self.campaign.definition))
