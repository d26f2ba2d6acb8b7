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
from stormcellar.checkers.verdict import Status, Verdict, deciding
from stormcellar.harness import catalog
from stormcellar.harness.plan import PlanError
from stormcellar.harness.report.counterexample import Counterexample, Step, counterexamples
from stormcellar.harness.shrink.edits import Case, sooner, with_needed_faults, with_nodes
from stormcellar.harness.trial import play

ROUNDS_MAX: Final = 4
BEGINNING_S: Final = 5.0
"""For each guess at the operations that matter, as a right one saves most of the search."""
SMALLER_S: Final = 0.1
"""For each smaller run. The shorter it is, the more often it is repeated, as fewer operations make a rare
order of events rarer."""


def is_same(cause: str, found: str) -> bool:
    """Whether `found` has the checker of `cause`, and no other kinds of anomalies."""
    (checker, _, kinds), (other, _, others) = cause.partition(": "), found.partition(": ")
    return checker == other and set(others.split(", ")) <= set(kinds.split(", "))


def counterexample_of(verdict: Verdict) -> Counterexample | None:
    """That of the violation which `harness shrink` keeps."""
    parts = deciding(Status.INVALID, verdict.parts)
    return next(counterexamples(parts[0]), None) if parts else None


class Search:
    """`cause`: as in `Result`. `tries`: how often a smaller run is repeated until it fails; in the simulator
    each time with another seed. `on_smaller` is called after each round of the search. `clock`: measures
    `limit_s`."""

    def __init__(
        self,
        cause: str,
        tries: int,
        limit_s: float,
        on_smaller: Callable[[Case], None] = lambda _: None,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._cause = cause
        self._tries = tries
        self._clock = clock
        self._end_s = clock() + limit_s
        self._on_smaller = on_smaller

    def smallest(self, case: Case, steps: Sequence[Step]) -> Case | None:
        """None if the run cannot be repeated. `steps`: the operations of its counterexample."""
        found = self._first(_beginnings(case, steps), BEGINNING_S)
        for _ in range(ROUNDS_MAX if found else 0):
            assert found is not None
            before = found
            for is_fault in (True, False):
                found = self._with_fewer(found, is_fault)
            found = self._with_fewer_nodes(found)
            found = self._first(sooner(found)) or found
            self._on_smaller(found)
            if (len(found.operations), found.plan.nodes) == (len(before.operations), before.plan.nodes):
                break
        return found

    def _with_fewer(self, case: Case, is_fault: bool) -> Case:
        """Leaves out half of the faults or of the other operations, then quarters, and so on."""
        chosen = [op for op in case.operations if (op.process == NEMESIS) == is_fault]
        size = len(chosen)
        while size:
            for first in range(0, len(chosen), size)[::-1]:
                left_out = {op.index for op in chosen[first : first + size]}
                fewer = [op for op in case.operations if op.index not in left_out]
                if smaller := self._first([Case(case.plan, fewer)]):
                    case = smaller
                    del chosen[first : first + size]
            size //= 2
        return case

    def _with_fewer_nodes(self, case: Case) -> Case:
        """Only with the nodes that clients ask, and then without each other one; and with fewer clients."""
        asked = {op.node for op in case.operations}
        for gone in (set(case.plan.nodes) - asked, *({node} for node in case.plan.nodes[::-1])):
            if kept := [node for node in case.plan.nodes if node not in gone]:
                case = self._first([with_nodes(case, kept)]) or case
        return self._first([with_nodes(case, case.plan.nodes, one_client=True)]) or case

    def _first(self, cases: Iterable[Case], least_s: float = SMALLER_S) -> Case | None:
        """The first that fails for the same cause."""
        return next((found for case in cases if (found := self._failing(case, least_s))), None)

    def _failing(self, case: Case, least_s: float) -> Case | None:
        """With the seed of the try that failed. None also when the time is up. `least_s`: the minimum time in
        which it is repeated."""
        least_end_s = self._clock() + least_s
        for number in count():
            now_s = self._clock()
            if now_s > self._end_s or (number >= self._tries and now_s >= least_end_s):
                break
            tried = Case(replace(case.plan, seed=(case.plan.seed + number) % 2**63), case.operations)
            try:
                tried = with_needed_faults(tried)
                pieces = catalog.assemble(tried.plan)._replace(recorded=tried.operations)
                if is_same(self._cause, play(tried.plan, pieces).cause):
                    return tried
            except PlanError:  # such as a fault that needs more nodes
                break
        return None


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
