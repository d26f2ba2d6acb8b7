"""Searches for a small run that fails for the same reason (after Zeller and Hildebrandt, Simplifying and
Isolating Failure-Inducing Input, 2002)."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import count
from typing import Any, Final

from msgspec.structs import replace

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.transactions.accesses import is_transaction
from stormcellar.checkers.verdict import Cause, Status, Verdict, deciding
from stormcellar.harness.assembly import catalog
from stormcellar.harness.assembly.definition import NAMES_ONLY, Definition
from stormcellar.harness.interfaces import progress
from stormcellar.harness.one_run.processor_time import processor_time_s as processor_time_s
from stormcellar.harness.one_run.trial import play
from stormcellar.harness.planning.plan import PlanError
from stormcellar.harness.report.counterexample import Counterexample, Step, counterexamples
from stormcellar.harness.shrink.edits import Case, sooner, with_needed_faults, with_nodes
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)


ROUNDS_MAX: Final = 4
RACES_MAX: Final = 3
FEW_OPERATIONS: Final = 8
"""A run that is no longer than this is not worth a bisection."""
AFTER_RACE_NS: Final = 500_000_000
BEGINNING_S: Final = 5.0
"""For each guess at the operations that matter, as a right one saves most of the search."""
SMALLER_S: Final = 0.1
"""For each smaller run. The shorter it is, the more often it is repeated, as fewer operations make a rare
order of events rarer."""


def is_same(cause: str, found: str) -> bool:
    """`Cause.covers` for causes that are given as text, as in `runs.jsonl`."""
    return _parsed(cause).covers(_parsed(found))


def _parsed(text: str) -> Cause:
    checker, _, kinds = text.partition(": ")
    return Cause(checker, tuple(kinds.split(", ")) if kinds else ())


def counterexample_of(verdict: Verdict) -> Counterexample | None:
    """That of the violation which `harness shrink` keeps."""
    parts = deciding(Status.INVALID, verdict.parts)
    return next(counterexamples(parts[0]), None) if parts else None


class Shrinker:
    """`cause`: that of the failure. `tries`: how often a smaller run is repeated until it fails; in the
    simulator each time with another seed. `on_smaller` is called after each round of the search. `clock`:
    measures `limit_s`. The search also ends when `is_stopped` says so."""

    def __init__(
        self,
        cause: Cause | str,
        tries: int,
        limit_s: float,
        on_smaller: Callable[[Case], None] = lambda _: None,
        clock: Callable[[], float] = time.monotonic,
        definition: Definition = NAMES_ONLY,
        is_stopped: Callable[[], bool] = lambda: False,
    ) -> None:
        self._cause = _parsed(cause) if isinstance(cause, str) else cause
        self._definition = definition
        self._beginning_s = min(BEGINNING_S, limit_s / 24)
        self._tries = tries
        self._is_stopped = is_stopped
        self._clock = clock
        self._end_s = clock() + limit_s
        self._on_smaller = on_smaller

    def smallest(self, case: Case, steps: Sequence[Step]) -> Case | None:
        """None if the run cannot be repeated. `steps`: the operations of its counterexample."""
        found = self._first(_races(case, steps)) or self._first(_beginnings(case, steps), self._beginning_s)
        if found and len(found.operations) > FEW_OPERATIONS:
            found = self._latest_start(self._earliest_end(found))
        for _ in range(ROUNDS_MAX if found else 0):
            assert found is not None
            before = found
            for is_fault in (True, False):
                found = self._with_fewer(found, is_fault)
            found = self._with_fewer_nodes(found)
            found = self._first([each for each in sooner(found) if each != found]) or found
            self._on_smaller(found)
            if (len(found.operations), found.plan.nodes) == (len(before.operations), before.plan.nodes):
                break
        return found

    def _earliest_end(self, case: Case) -> Case:
        """Bisects for the shortest beginning of the run that fails. In the simulator a beginning has the same
        history as the whole run up to there, so one try is enough, however rare the order of events is."""
        too_short = 0
        while (length := (too_short + len(case.operations)) // 2) > too_short:
            if shorter := self._failing(Case(case.plan, case.operations[:length]), 0, tries=1):
                case = shorter
            else:
                too_short = length
        return case

    def _latest_start(self, case: Case) -> Case:
        """Keeps the faults and the last 2, 4, 8 or more operations, because the cause is now near the end."""
        clients = [op.index for op in case.operations if op.process != NEMESIS]
        firsts = [clients[-(2**power)] for power in range(1, len(clients).bit_length() - 1)]
        endings = ([op for op in case.operations if op.process == NEMESIS or op.index >= it] for it in firsts)
        return self._first(Case(case.plan, operations) for operations in endings) or case

    def _with_fewer(self, case: Case, is_fault: bool) -> Case:
        """Leaves out half of the faults or of the other operations, then quarters, and so on."""
        chosen = [op for op in case.operations if (op.process == NEMESIS) == is_fault]
        size = len(chosen)
        while size:
            first = 0
            while first < len(chosen):  # from the beginning, because the violation is at the end
                left_out = {op.index for op in chosen[first : first + size]}
                fewer = [op for op in case.operations if op.index not in left_out]
                if smaller := self._first([Case(case.plan, fewer)]):
                    case = smaller
                    del chosen[first : first + size]
                else:
                    first += size
            size //= 2
        return case

    def _with_fewer_nodes(self, case: Case) -> Case:
        """Only with the nodes that clients ask, and then without each other one; and with fewer clients.
        If only some nodes have clients, the nodes have roles, and all of them stay."""
        asked = {op.node for op in case.operations}
        groups = [set(case.plan.nodes) - asked, *({node} for node in case.plan.nodes[::-1])]
        for gone in () if case.plan.clients or case.plan.cluster == "containers" else groups:
            kept = [node for node in case.plan.nodes if node not in gone]
            if 0 < len(kept) < len(case.plan.nodes):
                case = self._first([with_nodes(case, kept)]) or case
        for one_client in (True, False):
            fewer = with_nodes(case, case.plan.nodes, one_client)
            if fewer.plan.concurrency < case.plan.concurrency:
                case = self._first([fewer]) or case
        return case

    def _first(self, cases: Iterable[Case], least_s: float = SMALLER_S) -> Case | None:
        """The first that fails for the same cause."""
        return next((found for case in cases if (found := self._failing(case, least_s))), None)

    def _failing(self, case: Case, least_s: float, tries: int = 0) -> Case | None:
        """With the seed of the try that failed. None also when the time is up. `least_s`: the minimum time in
        which it is repeated. `tries` replaces the search's own number."""
        if all(op.process == NEMESIS for op in case.operations):
            return None
        least_end_s = self._clock() + least_s
        for number in count():
            now_s = self._clock()
            progress.show(f"shrinking: trying {len(case.operations):,} operations and faults")
            if (
                now_s > self._end_s
                or self._is_stopped()
                or (number >= (tries or self._tries) and now_s >= least_end_s)
            ):
                break
            tried = Case(replace(case.plan, seed=(case.plan.seed + number) % 2**63), case.operations)
            try:
                tried = with_needed_faults(tried)
                pieces = catalog.assemble(tried.plan, self._definition)._replace(recorded=tried.operations)
                if self._cause.covers(play(tried.plan, pieces).reason):
                    return tried
            except PlanError:  # such as a fault that needs more nodes
                break
        return None


def _races(case: Case, steps: Sequence[Step]) -> Iterator[Case]:
    """Guesses that the violation is a race, which needs no fault: some overlapping operations of the
    counterexample, now started at the same moment, followed by its last operation."""
    groups: list[list[Step]] = []
    for step in steps:
        if groups and step.start < max(other.end or other.start for other in groups[-1]):
            groups[-1].append(step)
        else:
            groups.append([step])
    by_index = {op.index: op for op in case.operations}
    for group in [group for group in reversed(groups) if len(group) > 1][:RACES_MAX]:
        racing = [replace(by_index[step.start], time=0) for step in group if step.start in by_index]
        last = by_index.get(steps[-1].start) if steps[-1] not in group else None
        if racing:
            yield Case(case.plan, racing if last is None else [*racing, replace(last, time=AFTER_RACE_NS)])


def _beginnings(case: Case, steps: Sequence[Step]) -> Iterator[Case]:
    """The counterexample with the faults before it, then with all operations on its keys, then all until its
    end, then the whole run."""
    last = max([step.end or step.start for step in steps], default=len(case.operations) * 2)
    starts = {step.start for step in steps}
    before = [op for op in case.operations if op.index <= last]
    keys = {key for op in before if op.index in starts for key in _keys(op)}

    def only(keep: Callable[[Op], bool]) -> Case:
        return Case(case.plan, [op for op in before if op.process == NEMESIS or keep(op)])

    if steps:
        yield only(lambda op: op.index in starts)
        yield only(lambda op: not keys.isdisjoint(_keys(op)))
        yield Case(case.plan, before)
    yield case


def _keys(op: Op) -> list[Any]:
    return [key for _, key, _ in op.value] if is_transaction(op.value) else [op.key]
