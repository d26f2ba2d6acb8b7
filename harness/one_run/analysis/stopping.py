"""Finds a violation while the history grows, for `--stop-on-violation`.

Some workloads have a checker that takes one event at a time. For the others, the ordinary checkers judge the
history so far whenever it has grown by half, which triples their cost. Only checkers whose violations no
later event can undo take part. Whatever needs the final reads is found at the end of the run or round.
"""

from __future__ import annotations

from collections.abc import Sequence
from concurrent.futures import Future
from threading import Thread
from typing import Final

from stormcellar.checkers.compose import check_all
from stormcellar.checkers.history import Op
from stormcellar.checkers.verdict import Checker, Status, Verdict
from stormcellar.harness.core.interfaces.workload import Watcher, Workload
from stormcellar.harness.core.plan.plan import SIMULATED, Plan
from stormcellar.harness.core.runner.run import Pieces
from stormcellar.harness.one_run.analysis.acceptance import accepting
from stormcellar.harness.one_run.analysis.cut_short import needs_the_end
from stormcellar.harness.one_run.analysis.promises import checkers_of, is_linearizable

FIRST_EVENTS: Final = 200
GROWTH: Final = 1.5
JUDGE_EACH_RESPONSE: Final = frozenset({"streams", "increments", "tallies", "echo"})
"""These checkers only blame a response that the history has, so they need not wait for its end either."""


def stream_of(plan: Plan, workload: Workload) -> Watcher | None:
    """The workload's own watcher, if its violations make this run invalid."""
    return workload.stream() if is_linearizable(plan) else None


def can_stop_early(plan: Plan, workload: Workload) -> bool:
    """Whether a violation can be certain before the final reads."""
    return stream_of(plan, workload) is not None or bool(_early_checkers(plan, workload))


def with_watcher(plan: Plan, pieces: Pieces) -> Pieces:
    if not plan.stop_on_violation:
        return pieces
    watcher = stream_of(plan, pieces.workload)
    if watcher is None:
        checkers = accepting(plan.accept, _early_checkers(plan, pieces.workload), None)
        watcher = _Rechecking(checkers, is_simulated=plan.cluster in SIMULATED)
    return pieces._replace(watcher=watcher)


def _early_checkers(plan: Plan, workload: Workload) -> list[Checker]:
    """A violation of real servers may be accepted by its signature, which only a whole run or round has."""
    if plan.accept and plan.cluster not in SIMULATED:
        return []
    return [
        checker
        for checker in checkers_of(plan, workload)
        if checker.name in JUDGE_EACH_RESPONSE or not needs_the_end(plan, checker.name)
    ]


class _Rechecking:
    """Implements `Watcher`. Real clients must not wait for a check, so there it runs in a thread. A
    simulation waits, because its seed alone must decide where it stops."""

    def __init__(self, checkers: Sequence[Checker], is_simulated: bool) -> None:
        self._checkers, self._is_simulated = checkers, is_simulated
        self._history: list[Op] = []
        self._due: float = FIRST_EVENTS
        self._check: Future[Verdict] | None = None

    def feed(self, op: Op) -> Verdict | None:
        self._history.append(op)
        if self._check is None and len(self._history) >= self._due and not op.final:
            self._due = len(self._history) * GROWTH
            self._begin_check(list(self._history))
        if self._check is None or not self._check.done():
            return None
        verdict, self._check = self._check.result(), None
        return verdict if verdict.status is Status.INVALID else None

    def _begin_check(self, history: list[Op]) -> None:
        self._check = check = Future[Verdict]()

        def judge() -> None:
            try:
                check.set_result(check_all(self._checkers, history))
            except Exception as error:
                check.set_exception(error)

        if self._is_simulated:
            judge()
        else:
            Thread(target=judge, name="stop on violation", daemon=True).start()
