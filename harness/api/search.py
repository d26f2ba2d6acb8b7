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
from concurrent.futures import Executor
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
from stormcellar.harness.fuzz.campaign import Campaign, InThisProcess, on_dask, processes
from stormcellar.harness.fuzz.services import STAGES
from stormcellar.harness.plan import Plan
from stormcellar.harness.plan_defaults import complete
from stormcellar.harness.plan_file import SCHEDULE, read_plan_file
from stormcellar.harness.runner.signals import StopRequest
from stormcellar.harness.trial import FAILURES
from stormcellar.harness.trial import Result as Trial

DEFAULT_RUNS: Final = 50
DEFAULT_S: Final = 20.0
"""The limits of a test's search, unless it has its own. The seconds are processor time, because a search on a
busy machine would otherwise pass after a few runs."""
RUNS_ALONE: Final = 5
START_METHOD: Final = "fork" if sys.platform == "linux" else "spawn"
"""Forked workers cost no imports, and a program need not guard its main code for them."""


@dataclass(frozen=True)
class Limits:
    """There are at most `runs` runs, and only the last one begins after `seconds`, or after `processor_s` if
    every fault has been tried by then."""

    runs: int | None
    seconds: float
    jobs: int
    dask: str | None
    processor_s: float = math.inf


@dataclass(frozen=True)
class Search:
    """`given` has the settings that are not varied. `record` makes a run with a directory; its second
    argument says whether the test's seed alone would repeat it."""

    given: Mapping[str, Any]
    definition: Definition
    caller: Caller
    limits: Limits
    record: Callable[[Plan, bool], Result]

    def run(self, own: Plan, shrink_s: float | None) -> Result:
        """The runs begin short and grow. If none of them fails, the last one is `own`, which has the test's
        settings as they are."""
        remembered = self._memory(own)
        if "seed" not in self.given and (again := self._try_again(remembered)):
            return again
        with TemporaryDirectory(prefix="stormcellar-") as folder:
            campaign = Campaign(Path(folder), {**self.given, "seed": own.seed + 1}, self.definition)
            self._play(campaign, time.monotonic() + self.limits.seconds)
            trials = [trial for _, trial in sorted(campaign.results.items())]
            runs = Counter(trial.status for trial in trials)
            if failures := [trial for trial in trials if trial.is_failure]:
                result = self._repeated(campaign, min(failures, key=lambda trial: trial.status != "invalid"))
            else:
                result = self.record(own, True)
                runs[result.status] += 1
                if result.status not in (*FAILURES, "valid") and runs["valid"]:
                    result = self._repeated(campaign, [it for it in trials if it.status == "valid"][-1])
            if result.status not in FAILURES:
                result = replace(result, notes=(*result.notes, *campaign.notes('forbid_errors=["{}"]')))
        result = shrunk(replace(result, runs=runs), shrink_s)
        if result.status == "invalid":
            _remember(result.smallest or result, remembered)
        return result

    def _play(self, campaign: Campaign, ends_s: float) -> None:
        """Plays until the first failure. The first runs are made in this process, because many bugs are found
        before a worker would have imported the service's libraries."""
        limits, first = self.limits, campaign.given["seed"]
        runs = sys.maxsize if limits.runs is None else limits.runs - 1
        alone = 0 if limits.dask else runs if limits.jobs == 1 else min(runs, RUNS_ALONE)

        def ends() -> bool:
            is_spent = campaign.spent_s > limits.processor_s and len(campaign.results) >= len(STAGES)
            return stop.requested or is_spent or time.monotonic() > ends_s

        def play(executor: Executor, jobs: int, number: int) -> None:
            nonlocal ends_s
            for result in campaign.play(executor, jobs, islice(count(first), number), ends):
                ends_s = -math.inf if result.is_failure else ends_s

        with warnings.catch_warnings(), StopRequest() as stop:
            warnings.filterwarnings("ignore", ".*use of fork", DeprecationWarning)
            play(InThisProcess(), 1, alone)
            if runs > alone and not ends():
                jobs = min(limits.jobs, runs - alone)
                with on_dask(limits.dask) if limits.dask else processes(jobs, START_METHOD) as executor:
                    play(executor, jobs, runs)
        if stop.requested:
            raise KeyboardInterrupt

    def _repeated(self, campaign: Campaign, trial: Trial) -> Result:
        """Records the run that decides the search."""
        result = self.record(campaign.plan(trial.seed), False)
        if result.status == trial.status:
            note = (
                f"seed {result.seed} had another history when it was repeated, so the test is not "
                "deterministic, and a replay may differ, too"
            )
            return (
                result
                if trial.digest in ("", result.digest)
                else replace(result, notes=(*result.notes, note))
            )
        differs = (
            f"seed {result.seed} was {trial.status} in the search ({trial.summary}), "
            f"but {result.status} when it was repeated, so the test is not deterministic "
            "(docs/reference/simulation.md)"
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
