"""Searches many simulated runs for a failure, as `harness fuzz` does, and remembers the last one.

A failure is kept in `runs/failures/`, and tried first the next time, as Hypothesis does with its examples. It
is forgotten as soon as it no longer fails.
"""

from __future__ import annotations

import hashlib
import math
import shutil
import sys
import time
import warnings
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from itertools import count, islice
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

import msgspec

from stormcellar.errors import Failed, InvalidInput
from stormcellar.harness.api.caller import Caller
from stormcellar.harness.api.result import Result
from stormcellar.harness.definition import Definition
from stormcellar.harness.fuzz.campaign import Campaign, on_dask, processes
from stormcellar.harness.plan import Plan
from stormcellar.harness.plan_defaults import complete
from stormcellar.harness.plan_file import SCHEDULE, read_plan_file
from stormcellar.harness.runner.signals import StopRequest
from stormcellar.harness.trial import FAILURES

DEFAULT_RUNS: Final = 50
DEFAULT_S: Final = 20.0
"""The limits of a test's search, unless it has its own."""


@dataclass(frozen=True)
class Limits:
    """No run begins after `runs` runs or `seconds`."""

    runs: int | None
    seconds: float
    jobs: int
    dask: str | None


@dataclass(frozen=True)
class Search:
    """`given` has the settings that are not varied. `record` makes a run with a directory; its second
    argument says whether the test's seed alone would repeat it."""

    given: Mapping[str, Any]
    definition: Definition
    caller: Caller
    limits: Limits
    record: Callable[[Plan, bool], Result]

    def run(self, first: Plan, shrink_s: float | None) -> Result:
        """Begins with `first`, which has the test's settings as they are. The other runs vary them."""
        remembered = self._memory(first)
        if "seed" not in self.given and (again := self._try_again(remembered)):
            return again
        ends_s = time.monotonic() + self.limits.seconds
        result = self.record(first, True)
        runs = Counter([result.status])
        if result.status not in FAILURES and self.limits.runs != 1:
            with TemporaryDirectory(prefix="stormcellar-") as folder:
                campaign = Campaign(Path(folder), {**self.given, "seed": first.seed + 1}, self.definition)
                self._play(campaign, ends_s)
                result = self._deciding(campaign, result)
            runs.update(each.status for each in campaign.results.values())
        result = shrunk(replace(result, runs=runs), shrink_s)
        if result.status == "invalid":
            _remember(result.smallest or result, remembered)
        return result

    def _play(self, campaign: Campaign, ends_s: float) -> None:
        """Plays until the first failure. The workers are forked, because that costs no imports, and because a
        program need not guard its main code then."""
        limits = self.limits
        seeds = islice(count(campaign.given["seed"]), limits.runs and limits.runs - 1)
        jobs = min(limits.jobs, limits.runs - 1 if limits.runs else limits.jobs)
        method = "fork" if sys.platform == "linux" else "spawn"

        def ends() -> bool:
            return stop.requested or time.monotonic() > ends_s

        with warnings.catch_warnings(), StopRequest() as stop:
            warnings.filterwarnings("ignore", ".*use of fork", DeprecationWarning)
            with on_dask(limits.dask) if limits.dask else processes(jobs, method) as executor:
                for result in campaign.play(executor, jobs, seeds, ends):
                    ends_s = -math.inf if result.is_failure else ends_s
        if stop.requested:
            raise KeyboardInterrupt

    def _deciding(self, campaign: Campaign, first: Result) -> Result:
        """Records the run that decides the search: a failure, or else a valid run."""
        results = [result for _, result in sorted(campaign.results.items())]
        failures = sorted(
            [each for each in results if each.is_failure], key=lambda each: each.status != "invalid"
        )
        chosen = failures or [each for each in results if each.status == "valid" and not first.valid]
        if not chosen:
            return first
        result = self.record(campaign.plan(chosen[0].seed), False)
        if result.status == chosen[0].status:
            return result
        differs = (
            f"seed {result.seed} was {chosen[0].status} in the search ({chosen[0].summary}), "
            f"but {result.status} when it was repeated, so the test is not deterministic (docs/simulation.md)"
        )
        return replace(result, failures=(*result.failures, differs))

    def _memory(self, plan: Plan) -> Path:
        """The directory for this search's failure. A test with other settings is another search."""
        settings = sorted((name, value) for name, value in self.given.items() if name != "seed")
        whose = self.caller.test or (
            sys.argv[0],
            plan.system,
        )  # a test's command lines may have temporary paths
        identity = msgspec.json.encode((whose, plan.workload, plan.nodes, settings))
        name = f"{self.caller.name_for(plan)}-{hashlib.sha256(identity).hexdigest()[:12]}"
        return self.caller.root / "failures" / name

    def _try_again(self, remembered: Path) -> Result | None:
        if not remembered.is_dir():
            return None
        try:
            plan = complete(read_plan_file(str(remembered)).settings, (), self.definition)
            if (result := self.record(plan, False)).status == "invalid":
                note = "this is the failure of an earlier search, which was tried first"
                return replace(result, notes=(*result.notes, note))
        except InvalidInput:  # it no longer fits the test
            pass
        shutil.rmtree(remembered, ignore_errors=True)
        return None


def shrunk(result: Result, limit_s: float | None) -> Result:
    """Adds the smallest run to an invalid result, unless `limit_s` is None."""
    if limit_s is None or result.status != "invalid":
        return result
    try:
        return replace(result, smallest=result.shrink(limit_s))
    except Failed:
        return replace(result, notes=(*result.notes, f"no smaller run failed within {limit_s:g} s"))


def _remember(result: Result, directory: Path) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    for name in ("plan.json", SCHEDULE):
        if (result.path / name).exists():
            shutil.copy(result.path / name, directory)
