"""The aimed part of a test's search. A failed try only becomes a result once a fresh start has repeated
it."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Collection, Generator, Mapping
from contextlib import closing
from dataclasses import replace
from typing import Any, Final, NamedTuple

import msgspec

from stormcellar.checkers.notes import LeftScript, first_of
from stormcellar.checkers.operations import counted
from stormcellar.checkers.verdict import Cause
from stormcellar.harness.aim.planners import planner_for
from stormcellar.harness.aim.search import AimedSearch, Budget
from stormcellar.harness.api.caller import Caller
from stormcellar.harness.api.result import Result, with_notes
from stormcellar.harness.assembly.definition import Definition
from stormcellar.harness.interfaces import progress
from stormcellar.harness.one_run.case import Case, is_without_chance
from stormcellar.harness.one_run.tries import Tried, Tries
from stormcellar.harness.planning.plan import SIMULATED, Plan
from stormcellar.harness.runner.signals import StopRequest
from stormcellar.harness.shrink.smallest import Interrupted, Reason, Shrinking, record_case, smallest_script

NEAR_S: Final = 30.0


class Suspect(NamedTuple):
    """The failure of the try with this `number`, before it has been repeated."""

    tried: Tried
    reason: Reason
    smallest: Case | None
    number: int


class Aiming:
    """`own` has the test's settings, of which the user has chosen those in `given`. `done` is as for
    `AimedSearch`. `search` is None if the test has nothing to aim at, and `seconds` is the time that its
    tries have taken."""

    def __init__(
        self,
        own: Plan,
        given: Mapping[str, Any],
        definition: Definition,
        caller: Caller,
        done: Collection[str] = (),
    ) -> None:
        self.search: AimedSearch | None = None
        self.seconds = 0.0
        self._definition = definition
        self._caller = caller
        self._tries = Tries(definition, is_simulated=own.cluster in SIMULATED)
        self.alike: list[Cause | None] = []
        """The causes of further failures that have the same origin as one that was shown."""
        self._unrepeated = self._unshown = 0
        self._planner = planner_for(own, definition, "faults" in given)
        if self._planner is not None:
            plan = msgspec.structs.replace(
                own, test=caller.test, call=caller.calls, schedule="", min_operations=0
            )
            self.search = AimedSearch(plan, self._planner, self._tries, done)

    def failures(
        self, budget: Budget, shrink_s: float | None, shrunk: Callable[[Result], Result], most: int = 1
    ) -> Generator[Result, None, None]:
        """Yields up to `most` different failures. A try is shrunk at once, because its simulation is still
        running, but several are only repeated at the end. `shrunk` adds the smallest run to a result. Raises
        KeyboardInterrupt."""
        if (search := self.search) is None:
            return
        began_s, how = (
            time.monotonic(),
            Shrinking(self._definition, 1, shrink_s or 0, self._caller.new_directory),
        )
        waiting: list[Suspect] = []
        with self._tries, StopRequest() as stop:
            for tried in search.failures(budget, lambda: stop.requested):
                reason, smallest = Reason.of(tried.trial), None
                if search.planner.is_minimal(tried.case):
                    smallest = tried.case if shrink_s else None
                elif shrink_s and is_without_chance(tried.case.plan):
                    smallest = smallest_script(tried.case, reason, self._tries, how, lambda: stop.requested)
                suspect = Suspect(tried, reason, smallest, search.count)
                if most > 1 and tried.trial.status == "invalid":
                    waiting.append(suspect)
                    search.accept(str(reason.cause))
                elif (result := self._repeated(suspect, how, shrunk, stop)) is not None:
                    yield result
                    break
            self.seconds = time.monotonic() - began_s
            groups: dict[object, list[Suspect]] = {}
            for suspect in sorted(waiting, key=lambda suspect: search.planner.rank(suspect.tried)):
                groups.setdefault(search.planner.origin(suspect.tried), []).append(suspect)
            self._unshown = max(0, len(groups) - most)
            for group in list(groups.values())[:most]:
                while group and (result := self._repeated(group.pop(0), how, shrunk, stop)) is None:
                    pass
                if result is not None:
                    self.alike += [suspect.reason.cause for suspect in group]
                    yield result
        if stop.requested:
            raise KeyboardInterrupt

    def notes(self) -> list[str]:
        unrepeated = (
            f"{counted(self._unrepeated, 'failure')} after a restore of the databases did not repeat from a "
            "fresh start, and did not count; the application may keep state in its memory"
        )
        unshown = f"fix or accept these failures to see {self._unshown:,} more"
        own = [unrepeated] * bool(self._unrepeated) + [unshown] * bool(self._unshown)
        return [*(self.search.notes() if self.search else ()), *own]

    def _repeated(
        self, suspect: Suspect, how: Shrinking, shrunk: Callable[[Result], Result], stop: StopRequest
    ) -> Result | None:
        """If the try only fails after those before it, they are repeated together, without a restore between
        them."""
        tried, reason, smallest, number = suspect
        assert self._planner is not None
        reason = reason._replace(family=self._planner.family(tried))
        self._tries.close()
        cases = [*[smallest] * (smallest is not None), *[tried.case] * (tried.case != smallest)]
        cases.append(self._planner.with_past(tried))
        progress.show("repeating a failure from a fresh start")
        for case in filter(None, cases):
            if (summary := record_case(case, reason, how)) is None:
                if stop.requested:
                    raise KeyboardInterrupt
                continue
            if stop.requested:
                raise Interrupted(summary)
            result = Result.of(summary, self._definition, self._caller)
            result = replace(result, runs=Counter([summary.status]))
            if case is smallest:
                result = replace(result, smallest=replace(result, _is_smallest=True))
            return with_notes(
                result if case is smallest else shrunk(result), f"aimed try {number:,} found this failure"
            )
        assert self.search is not None
        self._unrepeated += 1
        self.search.was_misled()
        return None


def searched_near(result: Result, given: Mapping[str, Any], definition: Definition, caller: Caller) -> Result:
    """A run that has left its script has not tried what it was asked to. So the holds and the failures of
    steps are tried anew for its operations, and the first one that fails replaces the result."""
    if not (result.valid and first_of(LeftScript, result.typed_notes)):
        return result
    given = {name: value for name, value in given.items() if name != "faults"}  # those of the recorded plan
    aiming = Aiming(result.plan, given, definition, caller)
    if aiming.search is not None:
        aiming.search.begin_with([op for op in result.history if op.type == "invoke"], is_all=True)
    with closing(aiming.failures(Budget(processor_s=NEAR_S), None, lambda found: found)) as failures:
        if (found := next(failures, None)) is not None:
            return with_notes(found, "the schedule no longer fits the code, so this run was found near it")
    return with_notes(result, *[f"near that schedule, {note}" for note in aiming.notes()])
