"""The periods without faults and the crashes of a run, from its fault ledger, for the checkers of recovery.

Coordinators must soon serve again after a healing, but only if no other fault is in force. Faults that leave
all nodes serving are ignored.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from math import inf

from stormcellar.checkers.history import Op
from stormcellar.checkers.read_back import Crash
from stormcellar.checkers.recovery import FaultFreePeriod
from stormcellar.harness.core.interfaces.fault import RequestedFault
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.core.plan.plan import Plan


def fault_free_periods(
    entries: Sequence[FaultEntry], requested: Sequence[RequestedFault]
) -> list[FaultFreePeriod]:
    """In order of time, each from the healing of the last fault on."""
    harmless = {fault.name for fault in requested if fault.is_harmless}
    harmful = [entry for entry in entries if entry.fault not in harmless and not entry.skipped]
    healed = sorted({entry.healed_s for entry in harmful if entry.healed_s is not None})
    waiting = deque(sorted(harmful, key=lambda entry: entry.intended_s))
    periods: list[FaultFreePeriod] = []
    faults: set[str] = set()
    in_force_until_s = 0.0
    for at in healed:
        while waiting and waiting[0].intended_s < at:
            entry = waiting.popleft()
            in_force_until_s = max(in_force_until_s, inf if entry.healed_s is None else entry.healed_s)
            faults.add(entry.fault)
        if in_force_until_s <= at:
            end_ns = round(waiting[0].intended_s * 1e9) if waiting else None
            periods.append(FaultFreePeriod(tuple(sorted(faults)), round(at * 1e9), end_ns))
            faults = set()
    return periods


def crashes(entries: Sequence[FaultEntry], requested: Sequence[RequestedFault]) -> list[Crash]:
    """The observed ends of processes without warning."""
    crashing = {fault.name for fault in requested if fault.crashes}
    found = []
    for entry in entries:
        if not entry.observed or entry.applied_s is None:
            continue
        if entry.strikes and entry.applied_s < entry.strikes[0].at_s:  # the injection only armed the step
            times_ns = [round(strike.at_s * 1e9) for strike in entry.strikes if strike.held_s is None]
            found += [Crash(entry.fault, at_ns, at_ns) for at_ns in times_ns]
        elif entry.fault in crashing:
            found.append(Crash(entry.fault, round(entry.intended_s * 1e9), round(entry.applied_s * 1e9)))
    return found


def coordinator(plan: Plan) -> Callable[[Op], str | None]:
    """A function that returns the node to which an invocation was sent. Histories that do not record it
    come from runs whose clients were spread over all nodes."""

    def of(invoke: Op) -> str | None:
        if not isinstance(invoke.process, int):
            return None
        return invoke.node or plan.nodes[invoke.process % plan.concurrency % len(plan.nodes)]

    return of
