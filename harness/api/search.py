"""The search of a test: the failure of an earlier search, then the aimed tries, and then random runs. It
records the run that decides the search, shrinks a failure, and remembers it."""

from __future__ import annotations

import math
import sys
import time
from collections import Counter
from collections.abc import Callable, Generator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

import msgspec

from stormcellar.checkers.operations import counted
from stormcellar.checkers.verdict import Status, Verdict, worst
from stormcellar.errors import Failed
from stormcellar.harness.aim.search import Budget
from stormcellar.harness.analysis.acceptance import needless
from stormcellar.harness.analysis.tolerated import notes_of_search
from stormcellar.harness.api.aimed import Aiming
from stormcellar.harness.api.caller import Caller
from stormcellar.harness.api.memory import Memory
from stormcellar.harness.api.result import Result, with_notes
from stormcellar.harness.assembly.catalog import has_random_runs
from stormcellar.harness.assembly.definition import Definition
from stormcellar.harness.fuzz.campaign import Campaign
from stormcellar.harness.fuzz.search import Limits, Search
from stormcellar.harness.interfaces import progress
from stormcellar.harness.one_run.processor_time import processor_time_s
from stormcellar.harness.one_run.trial import FAILURES, Trial
from stormcellar.harness.planning.plan import SIMULATED, Plan
from stormcellar.harness.shrink.smallest import Interrupted, has_crashed

DEFAULT_RUNS: Final = 50
DEFAULT_S: Final = 20.0
"""The limits of a test's search, unless it has its own. The seconds are processor time, because a search on a
busy machine would otherwise pass after a few runs."""
AIMED_S: Final = 25.0
VARYING_S: Final = 10.0
"""The processor time for the plan of aimed tries, and the time within which variations follow it."""
JOURNEY_S: Final = 45.0
JOURNEY_WALL_S: Final = 180.0
"""Real processes spend most of a try waiting, so their search also has a limit in wall time."""
FAILURES_MAX: Final = 10
"""The most failures that a search looks for if it keeps going."""
RUNS_ALONE: Final = 5
"""The first runs are made in this process, because many bugs are found before a worker would have started."""
FORBIDDING: Final = 'forbid_errors=["{}"]'
START_METHOD: Final = "fork" if sys.platform == "linux" else "spawn"
"""Forked workers cost no imports, and a program need not guard its main code for them."""


@dataclass(frozen=True)
class RecordedSearch:
    """`given` has the settings that are not varied. `record` makes a run with a directory; its second
    argument says whether the test's seed alone would repeat it. With `keeps_going`, the search continues
    after a failure."""

    given: Mapping[str, Any]
    definition: Definition
    caller: Caller
    limits: Limits
    record: Callable[[Plan, bool], Result]
    keeps_going: bool = False

    def run(self, own: Plan, shrink_s: float | None) -> Result:
        """Returns the first failure, or the verdict on the whole search. Raises KeyboardInterrupt, after it
        has shown what was covered and kept the smallest failure."""
        memory = Memory.of(self.caller, own, self.given)
        aiming = Aiming(own, self.given, self.definition, self.caller, memory.done() if self._is_new else ())
        made: list[Search] = []
        try:
            found = self._results(own, shrink_s, memory, aiming, made)
            with closing(found):
                first, *others = found if self.keeps_going else [next(found)]
        except KeyboardInterrupt as interrupt:
            progress.conclude(_so_far(aiming, made, memory, interrupt))
            memory.keep_done(aiming.search, has_passed=self._is_new and not memory.has_failure)
            raise
        memory.keep_done(aiming.search, has_passed=first.status not in FAILURES and self._is_new)
        if first.status == "invalid":
            memory.keep((first.smallest or first).path)
        failures = tuple([other for other in others if other.status in FAILURES])
        covered = aiming.notes() if self.keeps_going and first.status == "invalid" else []
        causes = [result.cause for result in (first, *failures)]
        advice = aiming.search.planner.advice(causes, aiming.alike) if aiming.search else []
        return with_notes(replace(first, others=failures), *covered, *memory.notes, *advice)

    @property
    def _is_new(self) -> bool:
        """A search with a seed of its own must be the same each time, so it uses nothing of earlier ones."""
        return "seed" not in self.given

    def _results(
        self, own: Plan, shrink_s: float | None, memory: Memory, aiming: Aiming, made: list[Search]
    ) -> Generator[Result, None, None]:
        """Yields each different failure, and last the verdict on the rest. Once a failure has been yielded,
        the remaining tries and runs accept it."""
        known = own.accept

        def shrink(result: Result) -> Result:
            if result.status == "invalid" and known == own.accept:
                memory.keep(result.path)  # in case the shrinking is interrupted
            return shrunk(result, shrink_s)

        again = memory.try_again(self.definition, self.record, aiming.search) if self._is_new else None
        if again is not None:
            yield again
            known += (str(again.cause),)
            if aiming.search is not None:
                aiming.search.accept(*known)
        most = FAILURES_MAX if self.keeps_going else 1
        with closing(aiming.failures(self._budget(own), shrink_s, shrink, most)) as aimed:
            for result in aimed:
                yield result
                if result.cause is None:
                    return
                known += (str(result.cause),)
        if not has_random_runs(self.definition.workload):
            if known == own.accept:  # a run that only records it says whether the journey can show anything
                yield self._with_coverage(self.record(own, True), own, aiming, ())
            return
        limits = replace(self.limits, seconds=self.limits.seconds - aiming.seconds)
        for _ in range(FAILURES_MAX):
            began_s = time.monotonic()
            result = self._explored(msgspec.structs.replace(own, accept=known), limits, made)
            if result.status not in FAILURES:
                yield self._with_coverage(result, own, aiming, made[-1].trials)
                return
            yield shrink(result)
            if result.cause is None:
                return
            known += (str(result.cause),)
            limits = replace(limits, seconds=limits.seconds - (time.monotonic() - began_s))

    @staticmethod
    def _with_coverage(result: Result, own: Plan, aiming: Aiming, trials: Sequence[Trial]) -> Result:
        """Only a finished plan can show that an acceptance is no longer needed."""
        remarks = [*result.typed_notes, *(note for trial in trials for note in trial.evidence.notes)]
        search = aiming.search
        if search is not None:  # the exceptions of the random runs have their notes already
            seen = {(it.kind, it.place) for trial in trials for it in trial.exceptions}
            new = [[it for it in each if (it.kind, it.place) not in seen] for each in search.exceptions]
            result = with_notes(result, *notes_of_search(new, FORBIDDING))
            if result.valid and (gaps := search.planner.gaps()):
                vacuous = Verdict("search", Status.VACUOUS, "; ".join(gaps))
                result = replace(result, verdict=_joined(vacuous, result.verdict))
        unused = needless(own.accept, [*remarks, *(search.remarks if search else ())])
        return with_notes(
            result, *aiming.notes(), *unused * (result.valid and (search is None or search.is_finished))
        )

    def _budget(self, own: Plan) -> Budget:
        """The aimed tries get as much as the random runs, and leave them the time that they do not need."""
        limits = self.limits
        if not has_random_runs(self.definition.workload):
            is_default = math.isfinite(limits.processor_s)
            runs = math.inf if is_default or limits.runs is None else limits.runs
            seconds = JOURNEY_WALL_S if is_default and own.cluster not in SIMULATED else limits.seconds
            return Budget(runs, seconds, JOURNEY_S if is_default else math.inf)
        if math.isfinite(limits.processor_s):
            return Budget(processor_s=AIMED_S, varying_s=VARYING_S)
        runs = math.inf if limits.runs is None else limits.runs - 1
        varying_s = limits.seconds / 4 if math.isfinite(limits.seconds) else VARYING_S
        return Budget(runs, limits.seconds / 2, varying_s=varying_s)

    def _explored(self, own: Plan, limits: Limits, made: list[Search]) -> Result:
        """The random runs begin short and grow. If none of them fails, the last one is `own`, which has the
        test's settings as they are."""
        given = {**self.given, "seed": own.seed + 1} | ({"accept": own.accept} if own.accept else {})
        with TemporaryDirectory(prefix="stormcellar-") as folder:
            search = Search(
                Campaign(Path(folder), given, self.definition),
                replace(limits, runs=limits.runs and limits.runs - 1),
                alone=sys.maxsize if limits.jobs == 1 else RUNS_ALONE,
                start_method=START_METHOD,
            )
            made.append(search)
            for number, _ in enumerate(search.play(), 1):
                progress.show(f"{counted(number, 'random run')} so far")
            if search.was_interrupted:
                raise KeyboardInterrupt
            return self._concluded(search, own)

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


def _so_far(aiming: Aiming, made: Sequence[Search], memory: Memory, interrupt: KeyboardInterrupt) -> str:
    """What an interrupted search has done. It keeps the failure that it was shrinking."""
    lines = ["stormcellar: the search was interrupted", *aiming.notes()]
    if runs := Counter(trial.status for search in made for trial in search.trials):
        statuses = ", ".join(f"{count:,} {status}" for status, count in runs.most_common())
        lines.append(f"{counted(runs.total(), 'random run')} ({statuses})")
    if isinstance(interrupt, Interrupted):
        memory.keep(interrupt.smallest.run_dir)
        lines += [f"invalid: {interrupt.smallest.reason}", f"kept in {interrupt.smallest.run_dir}"]
    if memory.has_failure:
        lines.append("the next command tries the failure first")
    return "\n  ".join(lines)


def _joined(of_search: Verdict, of_run: Verdict) -> Verdict:
    """The verdict of a run without a violation, with that of its search as one more part."""
    if of_search.status is Status.VALID:
        return msgspec.structs.replace(of_run, parts=(*of_run.parts, of_search))
    status, summary = worst([of_search.status, of_run.status]), f"{of_search.checker}: {of_search.summary}"
    return Verdict(of_run.checker, status, summary, parts=(*of_run.parts, of_search))


def shrunk(result: Result, limit_s: float | None) -> Result:
    """Adds the smallest run to a violation or to the crash of a node, unless `limit_s` is None."""
    is_crash = has_crashed(result.typed_notes) and bool(result.history)
    if limit_s is None or not (result.status == "invalid" or is_crash):
        return result
    began_s = processor_time_s()
    try:
        return replace(result, smallest=replace(result.shrink(limit_s), _is_smallest=True))
    except Failed:
        took_s = min(limit_s, processor_time_s() - began_s)
        return with_notes(result, f"no smaller run failed within {max(1, took_s):.0f} s")
