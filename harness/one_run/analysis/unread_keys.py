"""Keeps a run from being valid while keys remain unread, and from being invalid because of that."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from stormcellar.checkers import unread
from stormcellar.checkers.accounting import Scope
from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.operations import counted
from stormcellar.checkers.verdict import Checker, Status, Verdict
from stormcellar.harness.core.interfaces.fault import OF_SUPERVISOR
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.analysis.cut_short import so_far
from stormcellar.harness.one_run.analysis.interim_verdicts import Interim

NEED_THE_END: Final = frozenset(
    {"set", "set-full", "broadcast", "counter", "carts", "convergence", "copies", "last-reads"}
)
"""The checkers that take the last reads or copies for the final ones, although these may only be stale."""


def with_unread_keys(
    checkers: Sequence[Checker],
    plan: Plan,
    workload: Workload,
    history: Sequence[Op],
    is_whole_replay: bool,
    interims: Sequence[Interim] = (),
) -> list[Checker]:
    """Adds an unknown verdict to the workload's checkers if keys remain unread at the end, or at one of the
    `interims`, because the next fault may have repaired them.

    A replay that was played to its end only asks whether one failure happens again, and shrinking drops the
    final reads that the failure does not need. A demo has its own idea of the end, too."""
    if plan.demo or (is_whole_replay and workload.repeats_final):
        return list(checkers)
    try:
        found = _unread(workload, history)
        early = None if found else _unread_at_interims(workload, history, interims)
    except (ValueError, TypeError, LookupError) as error:
        summary = f"the unread keys could not be counted, because the history is damaged: {error!r}"
        return [*checkers, _Judged(Verdict(unread.NAME, Status.UNKNOWN, summary))]
    if found is None:
        return [*checkers, _Judged(early)] if early else list(checkers)
    if not found.were_asked:
        checkers = [so_far(plan, each) if each.name in NEED_THE_END else each for each in checkers]
    return [*checkers, _Judged(found.verdict)]


def _unread(workload: Workload, history: Sequence[Op]) -> unread.Unread | None:
    if any(map(_is_of_supervisor, history)):
        history = [op for op in history if not _is_of_supervisor(op)]
    return workload.unread(history)


def _unread_at_interims(
    workload: Workload, history: Sequence[Op], interims: Sequence[Interim]
) -> Verdict | None:
    for length, fault_s in interims:
        if (found := _unread(workload, history[:length])) is not None:
            summary = (
                f"{counted(len(found.keys), found.noun)} could not be read back before the fault at "
                f"{fault_s:.1f} s, which may have repaired a loss; the nodes' logs may say why, and the "
                "leader needs a client, so --concurrency should be at least the number of nodes"
            )
            return replace(found.verdict, summary=summary)
    return None


def _is_of_supervisor(op: Op) -> bool:
    """Whether the event only reacts to a node, so that it may also come during the final reads."""
    return op.process == NEMESIS and op.f in OF_SUPERVISOR


@dataclass
class _Judged:
    verdict: Verdict
    name: str = unread.NAME
    scope = Scope((), for_any_data=True)

    def check(self, history: list[Op]) -> Verdict:
        return self.verdict
