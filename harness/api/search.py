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
from collections.abc import Callable, Collection, Mapping, Sequence
from concurrent.futures import Executor
from dataclasses import dataclass, replace
from functools import cache
from itertools import count, islice, product
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

import msgspec

from stormcellar.checkers.operations import counted
from stormcellar.checkers.verdict import Status, Verdict, worst
from stormcellar.errors import Failed, InvalidInput
from stormcellar.harness.analysis.evidence import AllEvidence
from stormcellar.harness.analysis.tolerated import notes_of_search
from stormcellar.harness.api.caller import Caller
from stormcellar.harness.api.result import Result, with_notes
from stormcellar.harness.assembly import catalog
from stormcellar.harness.assembly.definition import Definition
from stormcellar.harness.assembly.plan_defaults import complete
from stormcellar.harness.fuzz.campaign import Campaign, InThisProcess, on_dask, processes
from stormcellar.harness.fuzz.services import STAGES, applicable
from stormcellar.harness.one_run.run_plan import prepare
from stormcellar.harness.one_run.trial import FAILURES, Trial, play
from stormcellar.harness.planning.plan import Plan
from stormcellar.harness.planning.plan_file import SCHEDULE, read_plan_file
from stormcellar.harness.runner.signals import StopRequest
from stormcellar.harness.runner.virtual import HasClients

DEFAULT_RUNS: Final = 50
DEFAULT_S: Final = 20.0
"""The limits of a test's search, unless it has its own. The seconds are processor time, because a search on a
busy machine would otherwise pass after a few runs."""
RUNS_ALONE: Final = 5
HOPELESS_RUNS: Final = 4
"""A search stops after this many runs if no operation has succeeded in any of them."""
LONGER: Final = (3, 9)
"""A fault without a conclusive run gets a run that is this many times as long, and then another one."""
FORBIDDING: Final = 'forbid_errors=["{}"]'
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
        if "seed" not in self.given and (again := self._try_again(remembered)) is not None:
            return again
        with TemporaryDirectory(prefix="stormcellar-") as folder:
            campaign = Campaign(Path(folder), {**self.given, "seed": own.seed + 1}, self.definition)
            faults = applicable_faults(own, self.definition) if "faults" not in self.given else []
            self._play(campaign, faults, time.monotonic() + self.limits.seconds)
            result = self._concluded(campaign, own, faults)
        result = shrunk(result, shrink_s)
        if result.status == "invalid":
            _remember(result.smallest or result, remembered)
        return result

    def _concluded(self, campaign: Campaign, own: Plan, faults: Sequence[str]) -> Result:
        """Makes the last runs, and returns the one that decides the search, with the verdict on all of
        them."""
        trials = [trial for _, trial in sorted(campaign.results.items())]
        plan_of = cache(campaign.plan)
        if any(trial.is_failure for trial in trials) or _is_hopeless(trials):
            last, added = None, {}
        else:
            last = self.record(own, True)
            added = {} if last.status in FAILURES else self._longer_runs(trials, plan_of, last)
        trials += [trial for _, trial in added.values()]
        runs = Counter([trial.status for trial in trials] + ([] if last is None else [last.status]))

        def repeated(trial: Trial) -> Result:
            return self._repeated(added[trial.seed][0] if trial.seed in added else plan_of(trial.seed), trial)

        if failures := [trial for trial in trials if trial.is_failure]:
            return replace(repeated(min(failures, key=lambda trial: trial.status != "invalid")), runs=runs)
        valid = [trial for trial in trials if trial.status == "valid"]
        result = last
        if result is None or (result.status not in (*FAILURES, "valid") and valid):
            result = repeated((valid or trials)[-1])
        if result.status in FAILURES:
            return replace(result, runs=runs)
        evidence = self._evidence(trials, own, last)
        judged = evidence.verdict(with_operations=bool(own.objects) or "workload" in self.given)
        notes = evidence.notes(faults) + notes_of_search([it.exceptions for it in trials], FORBIDDING)
        if added:
            notes.append(
                f"the search added {counted(len(added), 'longer run')} for faults without a conclusive one"
            )
        if last is None:
            notes.append("the search stopped early, because no operation had succeeded")
        return with_notes(replace(result, runs=runs, verdict=_joined(judged, result.verdict)), *notes)

    def _evidence(self, trials: Sequence[Trial], own: Plan, last: Result | None) -> AllEvidence:
        named = [spec.name for spec in own.fault_specs] if "faults" in self.given else []
        return AllEvidence(
            [trial.evidence for trial in trials] + ([] if last is None else [last._evidence]), named
        )

    def _longer_runs(
        self, trials: Sequence[Trial], plan_of: Callable[[int], Plan], last: Result
    ) -> dict[int, tuple[Plan, Trial]]:
        """Repeats the short runs of faults that had no conclusive one with more time, so that bad luck does
        not make the search vacuous. Returns the new runs by their seeds, up to the first failure."""
        added: dict[int, tuple[Plan, Trial]] = {}

        def unchecked() -> Collection[str]:
            evidence = self._evidence([*trials, *[it for _, it in added.values()]], last.plan, last)
            return evidence.unchecked_faults() if evidence.has_worked else ()

        for factor, name in product(LONGER, unchecked()):
            seeds = [trial.seed for trial in trials if name in trial.evidence.faults]
            if not seeds or name not in unchecked():
                continue
            short, seed = plan_of(seeds[0]), trials[-1].seed + len(added) + 1
            times = {it: getattr(short, it) * factor for it in ("time_limit_s", "fault_interval_s")}
            longer = {it: time_s for it, time_s in times.items() if it not in self.given}
            plan = msgspec.structs.replace(short, seed=seed, **longer)
            added[seed] = plan, play(plan, prepare(plan, self.definition))
            if added[seed][1].is_failure:
                break
        return added

    def _play(self, campaign: Campaign, faults: Collection[str], ends_s: float) -> None:
        """Plays until the first failure. The first runs are made in this process, because many bugs are found
        before a worker would have imported the service's libraries."""
        limits, first = self.limits, campaign.given["seed"]
        runs = sys.maxsize if limits.runs is None else limits.runs - 1
        alone = 0 if limits.dask else runs if limits.jobs == 1 else min(runs, RUNS_ALONE)

        def ends() -> bool:
            trials = campaign.results.values()
            is_spent = campaign.spent_s > limits.processor_s and len(trials) >= len(STAGES)
            is_spent = is_spent and {name for it in trials for name in it.evidence.faults} >= set(faults)
            return stop.requested or is_spent or _is_hopeless(trials) or time.monotonic() > ends_s

        def play_on(executor: Executor, jobs: int, number: int) -> None:
            nonlocal ends_s
            for result in campaign.play(executor, jobs, islice(count(first), number), ends):
                ends_s = -math.inf if result.is_failure else ends_s

        with warnings.catch_warnings(), StopRequest() as stop:
            warnings.filterwarnings("ignore", ".*use of fork", DeprecationWarning)
            play_on(InThisProcess(), 1, alone)
            if runs > alone and not ends():
                jobs = min(limits.jobs, runs - alone)
                with on_dask(limits.dask) if limits.dask else processes(jobs, START_METHOD) as executor:
                    play_on(executor, jobs, runs)
        if stop.requested:
            raise KeyboardInterrupt

    def _repeated(self, plan: Plan, trial: Trial) -> Result:
        """Records the run that decides the search."""
        result = self.record(plan, False)
        if result.status == trial.status:
            note = (
                f"seed {result.seed} had another history when it was repeated, so the test is not "
                "deterministic, and a replay may differ, too"
            )
            return result if trial.digest in ("", result.digest) else with_notes(result, note)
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
                return with_notes(result, note)
        except InvalidInput:  # it no longer fits the test
            pass
        shutil.rmtree(remembered, ignore_errors=True)
        return None


def _is_hopeless(trials: Collection[Trial]) -> bool:
    worked = (tally.has_worked for trial in trials for tally in trial.evidence.operations.values())
    return len(trials) >= HOPELESS_RUNS and not any(worked)


def _joined(of_search: Verdict, of_run: Verdict) -> Verdict:
    """The verdict of a run without a violation, with that of its search as one more part."""
    if of_search.status is Status.VALID:
        return msgspec.structs.replace(of_run, parts=(*of_run.parts, of_search))
    status, summary = worst([of_search.status, of_run.status]), f"{of_search.checker}: {of_search.summary}"
    return Verdict(of_run.checker, status, summary, parts=(*of_run.parts, of_search))


def applicable_faults(plan: Plan, definition: Definition) -> list[str]:
    """The faults that the search of a service goes through. Other searches choose theirs at random."""
    cluster = catalog.cluster_for(plan, definition)
    names = [name for name, fault in catalog.FAULTS.items() if fault.applies(cluster)]
    kept = [name for name in names if name not in definition.skip_faults]
    return applicable(kept, plan, definition) if isinstance(cluster, HasClients) else []


def shrunk(result: Result, limit_s: float | None) -> Result:
    """Adds the smallest run to an invalid result, unless `limit_s` is None."""
    if limit_s is None or result.status != "invalid":
        return result
    try:
        return replace(result, smallest=replace(result.shrink(limit_s), _is_smallest=True))
    except Failed:
        return with_notes(result, f"no smaller run failed within {limit_s:g} s")


def _remember(result: Result, directory: Path) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    for name in ("plan.json", SCHEDULE):
        if (result.path / name).exists():
            shutil.copy(result.path / name, directory)
