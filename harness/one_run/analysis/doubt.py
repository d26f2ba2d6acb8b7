"""Recognizes a round that has no violation, but whose server may have stopped working."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence

import msgspec

from stormcellar.checkers.convergence import COPIES
from stormcellar.checkers.dumps.records import DUMP
from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.recovery import Recovery
from stormcellar.checkers.verdict import Status
from stormcellar.harness.core.generators.final import SILENCE_NS
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.interfaces.fault import RequestedFault
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.runner.followers import is_for_cluster
from stormcellar.harness.core.runner.quiet_phase import damaged_nodes, served_by
from stormcellar.harness.one_run.analysis.acceptance import accepted_texts
from stormcellar.harness.one_run.analysis.stuck import other_load
from stormcellar.harness.one_run.analysis.summary import RunSummary


class Doubt(msgspec.Struct, frozen=True):
    """It `has_excuse` if the circumstances may explain it, such as the load of other programs."""

    summary: str
    has_excuse: bool


def doubt_about(
    run: RunSummary, quiet: Sequence[Op], workload: Workload, requested: Sequence[RequestedFault]
) -> Doubt | None:
    """None unless the recovery or the final reads have failed. In a round that was cut short, they only have
    once their time is over. There is no doubt about an outage that the user has accepted."""
    if accepted_texts([part for part in run.verdict.parts if part.checker == Recovery.name]):
        return None
    plan, undecided = run.plan, [part for part in run.verdict.parts if part.status is Status.UNKNOWN]
    recovery = next((part for part in undecided if part.checker == Recovery.name), None)
    if recovery is not None and not run.was_cut_short:
        return Doubt(recovery.summary, has_excuse=True)
    is_served, excused = served_by(plan, workload), damaged_nodes(run.history, requested)
    if run.was_cut_short:
        is_healed = all(entry.healed_s is not None or entry.skipped for entry in run.entries)
        if not (is_healed and plan.recovery_limit_s):
            return None
        events, limit_s = [*run.history, *quiet], plan.recovery_limit_s
    else:  # the final reads give up after `SILENCE_NS`, and the last pause may be long
        events, limit_s = list(run.history), SILENCE_NS / 2e9
    if any(part.checker == DUMPS and part.status is Status.INVALID for part in run.verdict.parts):
        events = [op for op in events if op.f != DUMP]  # a namespace that no longer responds is a finding
    failures = _longest_failure(events, is_served, excused, not is_for_cluster(plan))
    if not failures:
        return None
    first, last = failures[0], failures[-1]
    seconds = (last.time - first.time) / 1e9
    has_given_up = bool(undecided) and not is_served(events[-1]) and not run.was_cut_short
    if seconds < limit_s and not has_given_up:
        return None
    what = last.f if last.key is None else f"{last.f} of {last.key}"
    summary = f"after the faults, each {what} at {last.node} failed for {seconds:.0f} s ({last.error})"
    load = other_load(run.shortages, run.stalls, first.time / 1e9, max(seconds, limit_s))
    return Doubt(f"{summary}; but {load}" if load else summary, bool(load) or seconds < limit_s)


def _longest_failure(
    events: Sequence[Op], is_served: Callable[[Op], bool], excused: Collection[str], by_node: bool
) -> list[Op]:
    """The failures of the request that was repeated in vain for the longest time after the last fault. If
    followers may refuse, it must have failed at every node that was asked."""
    failures: dict[tuple[str, str | None, str | None], list[Op]] = {}
    for op in events:
        if op.process == NEMESIS:
            failures.clear()
        elif op.type == "invoke" or op.node in excused:
            continue
        elif is_served(op):
            failures[op.f, op.key, op.node] = []
        else:
            failures.setdefault((op.f, op.key, op.node), []).append(op)
    answered = {(f, key) for (f, key, _), ops in failures.items() if not ops}
    repeated = [
        ops
        for (f, key, _), ops in failures.items()
        if len(ops) > 1 and ((by_node and f not in (COPIES, DUMP)) or (f, key) not in answered)
    ]
    return max(repeated, key=lambda ops: ops[-1].time - ops[0].time, default=[])
