"""Turns the search of a test into a `Result`: records the run that decides it, shrinks a failure, and
remembers it.

A failure is kept in `runs/failures/`, and tried first the next time, as Hypothesis does with its examples. It
is forgotten as soon as it no longer fails.
"""

from __future__ import annotations

import hashlib
import shutil
import sys
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

import msgspec

from stormcellar.checkers.operations import counted
from stormcellar.checkers.verdict import Status, Verdict, worst
from stormcellar.errors import Failed, InvalidInput
from stormcellar.harness.analysis.tolerated import notes_of_search
from stormcellar.harness.api.caller import Caller
from stormcellar.harness.api.result import Result, with_notes
from stormcellar.harness.assembly.definition import Definition
from stormcellar.harness.assembly.plan_defaults import complete
from stormcellar.harness.fuzz.campaign import Campaign
from stormcellar.harness.fuzz.search import Limits, Search
from stormcellar.harness.one_run.trial import FAILURES, Trial
from stormcellar.harness.planning.plan import Plan
from stormcellar.harness.planning.plan_file import SCHEDULE, read_plan_file

DEFAULT_RUNS: Final = 50
DEFAULT_S: Final = 20.0
"""The limits of a test's search, unless it has its own. The seconds are processor time, because a search on a
busy machine would otherwise pass after a few runs."""
RUNS_ALONE: Final = 5
"""The first runs are made in this process, because many bugs are found before a worker would have started."""
FORBIDDING: Final = 'forbid_errors=["{}"]'
START_METHOD: Final = "fork" if sys.platform == "linux" else "spawn"
"""Forked workers cost no imports, and a program need not guard its main code for them."""


@dataclass(frozen=True)
class RecordedSearch:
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
            limits = self.limits
            search = Search(
                campaign,
                replace(limits, runs=limits.runs and limits.runs - 1),
                alone=sys.maxsize if limits.jobs == 1 else RUNS_ALONE,
                start_method=START_METHOD,
            )
            for _ in search.play():
                pass
            if search.was_interrupted:
                raise KeyboardInterrupt
            result = self._concluded(search, own)
        result = shrunk(result, shrink_s)
        if result.status == "invalid":
            _remember(result.smallest or result, remembered)
        return result

    def _concluded(self, search: Search, own: Plan) -> Result:
        """Makes the last runs, and returns the one that decides the search, with the verdict on all of
        them."""
        last = [] if search.failure or search.is_hopeless else [self.record(own, True)]
        more = [each._evidence for each in last]
        if last and last[0].status not in FAILURES:
            search.check_faults(more)
        runs = Counter([trial.status for trial in search.trials] + [each.status for each in last])
        valid = [trial for trial in search.trials if trial.status == "valid"]
        if last and not search.failure and (last[0].status in (*FAILURES, "valid") or not valid):
            result = replace(last[0], runs=runs)
        else:
            trial = search.failure or (valid or search.trials)[-1]
            result = replace(self._repeated(search.plan(trial.seed), trial), runs=runs)
        if result.status in FAILURES:
            return result
        notes = search.evidence(more).notes(search.space.owed_faults)
        notes += notes_of_search([trial.exceptions for trial in search.trials], FORBIDDING)
        if added := len(search.added):
            notes.append(
                f"the search added {counted(added, 'longer run')} for faults without a conclusive one"
            )
        if not last:
            notes.append("the search stopped early, because no operation had succeeded")
        return with_notes(replace(result, verdict=_joined(search.verdict(more), result.verdict)), *notes)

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


def _joined(of_search: Verdict, of_run: Verdict) -> Verdict:
    """The verdict of a run without a violation, with that of its search as one more part."""
    if of_search.status is Status.VALID:
        return msgspec.structs.replace(of_run, parts=(*of_run.parts, of_search))
    status, summary = worst([of_search.status, of_run.status]), f"{of_search.checker}: {of_search.summary}"
    return Verdict(of_run.checker, status, summary, parts=(*of_run.parts, of_search))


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
