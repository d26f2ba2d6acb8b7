"""The phases of the random runs, and their verdict."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial
from itertools import count, product
from typing import Final

from msgspec.structs import replace

from stormcellar.checkers.verdict import Verdict
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.analysis.evidence import AllEvidence, Evidence
from stormcellar.harness.one_run.run_plan import prepare
from stormcellar.harness.one_run.trial import Trial, play
from stormcellar.harness.one_run.tries import Tries
from stormcellar.harness.search.fuzz.campaign import Campaign, Seeds
from stormcellar.harness.search.fuzz.draw import space_of
from stormcellar.harness.search.phase import Budget, Job, Phase
from stormcellar.harness.search.player import Player
from stormcellar.harness.search.suspects import FailedRun
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

HOPELESS_RUNS: Final = 4
"""A search of programs stops after this many runs if no operation has succeeded in any of them."""
LONGER: Final = (3, 9)
"""A fault without a conclusive run gets a run that is this many times as long, and then another one."""


class RandomRuns(Seeds):
    """Makes the runs of a campaign's seeds, with the settings that the system proposes for each. The first
    `alone` runs are made in this process, and the others in workers."""

    def __init__(self, campaign: Campaign, budget: Budget, *, alone: int = 0) -> None:
        """Raises `PlanError`."""
        super().__init__(campaign, count(campaign.given["seed"]), budget, 0 if budget.dask else alone)
        self.space = space_of(campaign.given, campaign.definition)
        self.added: dict[int, tuple[Plan, Trial]] = {}
        """The runs of `LongerRuns`, by their seeds."""
        self.more: list[Evidence] = []
        """The evidence of the runs that other phases have made."""

    def player(self, start_method: str = "spawn") -> Player:
        """A player that makes the runs where the budget says."""
        given, definition = self.campaign.given, self.campaign.definition
        if not self.budget.dask:
            return Player(Tries(definition), start_method)
        from stormcellar.harness.search.fuzz.remote.executor import on_dask  # few searches need it

        return Player(Tries(definition), elsewhere=partial(on_dask, self.budget.dask, given, definition))

    def propose(self) -> Job[Trial] | None:
        return None if self.is_hopeless else super().propose()

    def owes_runs(self) -> bool:
        """Every fault is tried, however long that takes, unless the test fails anyway."""
        if self.passed_over:
            return False
        trials = self.campaign.results.values()
        settled = {*self.skipped_faults, *[name for trial in trials for name in trial.evidence.faults]}
        return len(trials) < self.space.first_runs or not settled >= set(self.space.owed_faults)

    @property
    def skipped_faults(self) -> Sequence[str]:
        """The faults that the search has stopped trying."""
        return ()

    @property
    def trials(self) -> list[Trial]:
        """All runs so far, in the order of their seeds."""
        own = [trial for _, trial in sorted(self.campaign.results.items())]
        return own + [trial for _, trial in self.added.values()]

    @property
    def has_failed(self) -> bool:
        return any(trial.is_failure for trial in self.trials)

    @property
    def is_hopeless(self) -> bool:
        trials = self.campaign.results.values()
        worked = (tally.has_worked for trial in trials for tally in trial.evidence.operations.values())
        return bool(self.space.first_runs) and len(trials) >= HOPELESS_RUNS and not any(worked)

    def plan(self, seed: int) -> Plan:
        return self.added[seed][0] if seed in self.added else self.campaign.plan(seed)

    def evidence(self) -> AllEvidence:
        """The evidence of all runs."""
        named = [spec.name for spec in self.space.usual.fault_specs] if "faults" in self.space.given else []
        return AllEvidence([*[trial.evidence for trial in self.trials], *self.more], named)

    def verdict(self) -> Verdict:
        """Whether the runs together have checked enough, if none of them has failed."""
        return self.evidence().verdict(with_operations="workload" in self.space.given)


class LongerRuns(Phase[tuple[Plan, Trial]]):
    """Repeats the short runs of faults that had no conclusive one with more time, so that bad luck does not
    make a search vacuous. A search with a finding needs none."""

    def __init__(self, random: RandomRuns) -> None:
        super().__init__()
        self._random = random
        self._plans = self._needed()

    def propose(self) -> Job[tuple[Plan, Trial]] | None:
        if self.passed_over or (plan := next(self._plans, None)) is None:
            return None
        return Job(lambda tries: (plan, play(plan, prepare(plan, tries.definition))))

    def observe(self, result: tuple[Plan, Trial]) -> FailedRun | None:
        plan, trial = result
        self._random.added[plan.seed] = result
        return FailedRun(trial, plan) if trial.is_failure else None

    def progress(self) -> str:
        return "a longer run for a fault without a conclusive one"

    def _needed(self) -> Iterator[Plan]:
        random = self._random
        free = [name for name in ("time_limit_s", "fault_interval_s") if name not in random.space.given]
        for factor, fault in product(LONGER, random.evidence().unchecked_faults()):
            seeds = [trial.seed for trial in random.trials if fault in trial.evidence.faults]
            evidence = random.evidence()
            if seeds and evidence.has_worked and fault in evidence.unchecked_faults():
                short = random.plan(seeds[0])
                times = {name: getattr(short, name) * factor for name in free}
                yield replace(short, seed=random.trials[-1].seed + 1, **times)
