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

from stormcellar.checkers.operations import counted
from stormcellar.checkers.verdict import Cause
from stormcellar.harness.aim.attempts import PARTS
from stormcellar.harness.aim.journeys import JourneyPlanner
from stormcellar.harness.aim.planner import Allowed, Planner
from stormcellar.harness.aim.scenarios import ScenarioPlanner
from stormcellar.harness.aim.search import THREADS, AimedSearch, Budget
from stormcellar.harness.aim.sequences import joined
from stormcellar.harness.api.caller import Caller
from stormcellar.harness.api.result import Result, with_notes
from stormcellar.harness.assembly import catalog
from stormcellar.harness.assembly.definition import Definition
from stormcellar.harness.interfaces import progress
from stormcellar.harness.journey.workload import JourneyWorkload, finding_in
from stormcellar.harness.one_run.case import Case, is_without_chance
from stormcellar.harness.one_run.tries import Tried, Tries
from stormcellar.harness.planning.plan import SIMULATED, Plan
from stormcellar.harness.runner.signals import StopRequest
from stormcellar.harness.scenario.workload import ScenarioWorkload
from stormcellar.harness.script.turns import LEFT_SCRIPT
from stormcellar.harness.shrink.smallest import Interrupted, Reason, Shrinking, record_case, smallest_script
from stormcellar.harness.traces.recorder import CLIENTS

STEP_FAULTS: Final = ("reset", "kill", "slow")
NEAR_S: Final = 30.0
JOINED_MAX: Final = 30
"""The most tries that are repeated as one run."""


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
        self._planner = _planner(own, given, definition)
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
                if isinstance(self._planner, JourneyPlanner) and _is_minimal(tried.case):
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
            for suspect in sorted(waiting, key=_rank):
                groups.setdefault(_origin(suspect), []).append(suspect)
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
        if (found := finding_in(tried.history)) and reason.cause.kinds == (found.name,):
            # The name lists columns, and a fresh start may learn that one more or one less is generated.
            reason = reason._replace(family=found.name.partition(":")[0])
        self._tries.close()
        cases = [*[smallest] * (smallest is not None), *[tried.case] * (tried.case != smallest)]
        if tried.before and isinstance(self._planner, ScenarioPlanner):
            cases.append(joined(self._planner.declared, tried.before[-JOINED_MAX:], tried.case))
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


def _planner(own: Plan, given: Mapping[str, Any], definition: Definition) -> Planner | None:
    pieces = catalog.assemble(own, definition)
    parts = [part for part in PARTS if part not in definition.skip_aims]
    named = own.faults if "faults" in given else STEP_FAULTS
    faults = [name for name in STEP_FAULTS if name in named and name not in definition.skip_faults]
    allowed = Allowed(parts, faults, min(THREADS, own.concurrency))
    if isinstance(pieces.workload, JourneyWorkload):
        return JourneyPlanner(allowed)
    if parts and isinstance(pieces.workload, ScenarioWorkload) and own.cluster in SIMULATED:
        return ScenarioPlanner(pieces.workload.declared, allowed, own.seed)
    return None


def _is_minimal(case: Case) -> bool:
    """A journey's try can only be shrunk if it sends other requests before those that overlap."""
    return sum(op.f == "request" for op in case.operations) <= 2


def _rank(suspect: Suspect) -> tuple[int, bool, int]:
    """A journey's lasting wrong data come first, races before crashes, and then its server errors. Among
    equals, a finding that changes later responses matters more, and then one that spoils more tables."""
    if (found := finding_in(suspect.tried.history)) is None:
        return 0, False, 0
    kind = ("data", "error", "other").index(found.kind)
    return (
        2 * kind + found.name.startswith(("crash", "retry")),
        not found.has_consequences,
        -len(found.tables),
    )


def _origin(suspect: Suspect) -> object:
    """Is equal for a journey's findings of one kind that come from a hold at the same statement, in
    requests of the same shapes. One missing lock can spoil different tables, depending on the values. One
    missing transaction shows at each of a request's own steps, so those crashes are one finding."""
    tried = suspect.tried
    found = finding_in(tried.history)
    turn = next((turn for turn in tried.case.turns if turn.step), None)
    if found is None or turn is None:
        return suspect.number
    kind = found.name.partition(":")[0]
    held = None if kind == "crash" and turn.operation is not None else turn.step
    own = {op.index for op in tried.case.operations if op.f == "request"}
    names = [name for index, name in tried.names.of_requests.values() if index in own]
    return kind, held, frozenset(it.shape for it in names if it.sender == CLIENTS)


def searched_near(result: Result, given: Mapping[str, Any], definition: Definition, caller: Caller) -> Result:
    """A run that has left its script has not tried what it was asked to. So the holds and the failures of
    steps are tried anew for its operations, and the first one that fails replaces the result."""
    if not (result.valid and any(note.startswith(LEFT_SCRIPT) for note in result.notes)):
        return result
    given = {name: value for name, value in given.items() if name != "faults"}  # those of the recorded plan
    aiming = Aiming(result.plan, given, definition, caller)
    if aiming.search is not None:
        aiming.search.begin_with([op for op in result.history if op.type == "invoke"], is_all=True)
    with closing(aiming.failures(Budget(processor_s=NEAR_S), None, lambda found: found)) as failures:
        if (found := next(failures, None)) is not None:
            return with_notes(found, "the schedule no longer fits the code, so this run was found near it")
    return with_notes(result, *[f"near that schedule, {note}" for note in aiming.notes()])
