"""The aimed part of a test's search. A failed try only becomes a result once a fresh start has repeated
it."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Generator, Mapping, Sequence
from contextlib import closing
from dataclasses import replace
from typing import Any, Final

import msgspec

from stormcellar.checkers.operations import counted
from stormcellar.harness.aim.attempts import PARTS
from stormcellar.harness.aim.planner import Allowed
from stormcellar.harness.aim.search import THREADS, AimedSearch, Budget
from stormcellar.harness.aim.sequences import joined
from stormcellar.harness.api.caller import Caller
from stormcellar.harness.api.result import Result, with_notes
from stormcellar.harness.assembly import catalog
from stormcellar.harness.assembly.definition import Definition
from stormcellar.harness.one_run.case import SCRIPTED_WORLD, Case
from stormcellar.harness.one_run.tries import Tried, Tries
from stormcellar.harness.planning.plan import Plan
from stormcellar.harness.runner.signals import StopRequest
from stormcellar.harness.runner.virtual import FollowsScripts
from stormcellar.harness.scenario.workload import ScenarioWorkload
from stormcellar.harness.script.turns import LEFT_SCRIPT
from stormcellar.harness.shrink.smallest import Interrupted, Reason, Shrinking, record_case, smallest_script

STEP_FAULTS: Final = ("reset", "kill", "slow")
NEAR_S: Final = 30.0
JOINED_MAX: Final = 30
"""The most tries that are repeated as one run."""


class Aiming:
    """`own` has the test's settings, of which the user has chosen those in `given`. `done` is as for
    `AimedSearch`."""

    def __init__(
        self,
        own: Plan,
        given: Mapping[str, Any],
        definition: Definition,
        caller: Caller,
        done: Collection[str] = (),
    ) -> None:
        self._definition = definition
        self._caller = caller
        self._tries = Tries(definition)
        self._unrepeated = 0
        self.seconds = 0.0
        """The time that the tries have taken."""
        self.search: AimedSearch | None = None
        """None if the test has nothing to aim at."""
        pieces = catalog.assemble(own, definition)
        parts = [part for part in PARTS if part not in definition.skip_aims]
        if (
            parts
            and isinstance(pieces.workload, ScenarioWorkload)
            and isinstance(pieces.cluster, FollowsScripts)
        ):
            named = own.faults if "faults" in given else STEP_FAULTS
            faults = [name for name in STEP_FAULTS if name in named and name not in definition.skip_faults]
            allowed = Allowed(parts, faults, min(THREADS, own.concurrency))
            plan = msgspec.structs.replace(
                own, test=caller.test, call=caller.calls, schedule="", min_operations=0
            )
            self.search = AimedSearch(plan, pieces.workload.declared, allowed, self._tries, done)

    def failures(
        self, budget: Budget, shrink_s: float | None, shrunk: Callable[[Result], Result]
    ) -> Generator[Result, None, None]:
        """`shrunk` adds the smallest run to a result. Raises KeyboardInterrupt."""
        if (search := self.search) is None:
            return
        began_s = time.monotonic()
        with self._tries, StopRequest() as stop:
            for tried in search.failures(budget, lambda: stop.requested):
                if (result := self._repeated(tried, shrink_s, shrunk, lambda: stop.requested)) is not None:
                    yield with_notes(result, f"aimed try {search.count:,} found this failure")
                else:
                    self._unrepeated += 1
                    search.was_misled()
        self.seconds = time.monotonic() - began_s
        if stop.requested:
            raise KeyboardInterrupt

    def accept(self, *texts: str) -> tuple[str, ...]:
        """Lets the remaining tries accept these violations, and returns them."""
        if self.search is not None:
            self.search.plan = msgspec.structs.replace(self.search.plan, accept=texts)
        return texts

    def notes(self) -> list[str]:
        unrepeated = (
            f"{counted(self._unrepeated, 'failure')} after a restore of the databases did not repeat from a "
            "fresh start, and did not count; the application may keep state in its memory"
        )
        return [*(self.search.notes() if self.search else ()), *[unrepeated] * bool(self._unrepeated)]

    def _repeated(
        self,
        tried: Tried,
        shrink_s: float | None,
        shrunk: Callable[[Result], Result],
        is_stopped: Callable[[], bool],
    ) -> Result | None:
        """Shrinks first, because the simulation is still running. If the try only fails after those before
        it, they are repeated together, without a restore between them."""
        reason = Reason.of(tried.trial)
        how = Shrinking(self._definition, 1, shrink_s or 0, self._caller.new_directory)
        is_shrinkable = shrink_s and set(SCRIPTED_WORLD) <= set(tried.case.plan.world)
        smallest = (
            smallest_script(tried.case, reason, self._tries, how, is_stopped) if is_shrinkable else None
        )
        self._tries.close()
        if smallest is not None and (summary := record_case(smallest, reason, how)) is not None:
            if is_stopped():
                raise Interrupted(summary)
            result = Result.of(summary, self._definition, self._caller)
            return replace(result, smallest=replace(result, _is_smallest=True))
        for case in self._wholes(tried):
            if case != smallest and (summary := record_case(case, reason, how)) is not None:
                return shrunk(Result.of(summary, self._definition, self._caller))
        return None

    def _wholes(self, tried: Tried) -> Sequence[Case]:
        assert self.search is not None
        before = tried.before[-JOINED_MAX:]
        return [tried.case, *([joined(self.search.declared, before, tried.case)] if before else [])]


def searched_near(result: Result, given: Mapping[str, Any], definition: Definition, caller: Caller) -> Result:
    """A run that has left its script has not tried what it was asked to. So the holds and the failures of
    steps are tried anew for its operations, and the first one that fails replaces the result."""
    if not (result.valid and any(note.startswith(LEFT_SCRIPT) for note in result.notes)):
        return result
    aiming = Aiming(result.plan, given, definition, caller)
    if aiming.search is not None:
        aiming.search.begin_with([op for op in result.history if op.type == "invoke"], is_all=True)
    with closing(aiming.failures(Budget(processor_s=NEAR_S), None, lambda found: found)) as failures:
        if (found := next(failures, None)) is not None:
            return with_notes(found, "the schedule no longer fits the code, so this run was found near it")
    return with_notes(result, *[f"near that schedule, {note}" for note in aiming.notes()])
