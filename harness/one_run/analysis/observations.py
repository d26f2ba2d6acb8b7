"""Collects what the measurement of incidents needs from a recorded run (`checkers/incidents/`)."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from stormcellar.checkers.history import Op
from stormcellar.checkers.incidents.rows import HealthSample, InjectedFault, LeaderSample, Observed
from stormcellar.checkers.set_full import SetFull
from stormcellar.checkers.sets import SetAtEnd
from stormcellar.harness.core.interfaces.fault import (
    Effect,
    RequestedFault,
    is_healed_at_once,
    is_partial,
    stranded,
)
from stormcellar.harness.core.interfaces.fault_ledger import ledger, nemesis_operations, was_skipped
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.servers import ServerSample
from stormcellar.harness.core.runner.absences import SILENT, cut_off, has_missed
from stormcellar.harness.one_run.analysis.interim_verdicts import interims_of

Operation = tuple[Op, Op | None]


def observed_in(
    plan: Plan,
    workload: Workload,
    requested: Sequence[RequestedFault],
    history: Sequence[Op],
    samples: Sequence[ServerSample],
) -> Observed:
    in_order, count = sorted(samples, key=lambda sample: sample.time_s), plan.interleaved_shards
    leaders = [LeaderSample(each.time_s, each.leaders) for each in in_order if each.leaders is not None]
    return Observed(
        history,
        workload.is_read_only,
        [plan.nodes[number::count] for number in range(count)],
        [_with_standby(each, leaders, plan.nodes) for each in injections_in(history, requested, plan.nodes)],
        leaders,
        [HealthSample(each.time_s, *check) for each in in_order for check in (each.healthy or {}).items()],
        has_leader=plan.has_failover or any(sample.leaders for sample in samples),
        keeps_writes=any(isinstance(checker, SetAtEnd | SetFull) for checker in workload.checkers()),
        interims=[interim.length for interim in interims_of(history, ledger(history, requested))],
    )


def _with_standby(
    injection: InjectedFault, leaders: Sequence[LeaderSample], nodes: Sequence[str]
) -> InjectedFault:
    """A partition leaves neither node of a pair a majority, but the standby needs none."""
    if len(nodes) != 2 or len(injection.sides) != 2:
        return injection
    earlier = [sample.leaders for sample in leaders if sample.leaders and sample.at_s <= injection.at_s]
    return replace(injection, away=tuple(earlier[-1])) if earlier else injection


def injections_in(
    history: Sequence[Op], requested: Sequence[RequestedFault], nodes: Sequence[str]
) -> list[InjectedFault]:
    """Leaves out those in which the cluster has done nothing."""
    faults = {f: fault for fault in requested for f in fault.begins}
    operations, injections = nemesis_operations(history), []
    for place, (invoked, done) in enumerate(operations):
        if invoked.f in faults and not (done is not None and was_skipped(done)):
            injections.append(_injection(faults[invoked.f], operations[place:], nodes))
    client_cuts = [each for each in injections if each.unreachable]
    return [_with_silent_hosts(injection, client_cuts) for injection in injections]


def _with_silent_hosts(injection: InjectedFault, client_cuts: Sequence[InjectedFault]) -> InjectedFault:
    """A node cannot respond while it has neither peers nor clients."""
    lasting = [cut for cut in client_cuts if cut.from_s <= injection.at_s < injection.until_s <= cut.until_s]
    silent = [node for cut in lasting for node in cut.unreachable if (node,) in injection.sides]
    return replace(injection, silent=tuple(silent)) if silent else injection


def _injection(fault: RequestedFault, operations: Sequence[Operation], nodes: Sequence[str]) -> InjectedFault:
    """The first of the `operations` injects it."""
    invoked, done = operations[0]
    value = _value_of(done) or _value_of(invoked)
    is_applied = done is not None and done.error is None
    effect = fault.effects.get(invoked.f) if is_applied and not has_missed(fault, invoked.f, value) else None
    struck = tuple([node for node in nodes if node in value.get("nodes", ())])
    away, sides = struck if effect in (*SILENT, Effect.PARTITIONED) else (), list[tuple[str, ...]]()
    if effect is Effect.PARTITIONED and isinstance(grudge := value.get("grudge"), dict):
        away, sides = tuple(sorted(cut_off(grudge, nodes))), _sides(grudge, nodes)
    is_lasting = fault.effects.get(invoked.f) is not Effect.BRIEF
    healing, healed = _healing(fault, struck, operations[1:]) if is_lasting else (None, None)
    return InjectedFault(
        fault.name,
        invoked.f,
        invoked.index,
        invoked.time / 1e9,
        applied_s=_seconds(done) if is_applied else None,
        healing_s=_seconds(healing),
        healed_s=_seconds(healed),
        nodes=struck,
        away=away,
        silent=struck if effect in SILENT and not is_partial(value) else (),
        sides=tuple(sides) if len(sides) > 1 and not is_partial(value) else (),
        is_brief=is_healed_at_once(value),
        is_lasting=is_lasting and bool(fault.ends),
        unreachable=struck if effect is Effect.CLIENTS_CUT else (),
        stranded=tuple(sorted(stranded(value))),
    )


def _healing(
    fault: RequestedFault, struck: Collection[str], later: Sequence[Operation]
) -> tuple[Op | None, Op | None]:
    """The first operation that heals any of the nodes, and the completion that has healed the last."""
    first, left = None, set(struck)
    for invoked, done in later:
        named = _value_of(invoked).get("nodes")
        is_meant = named is None or not struck or not left.isdisjoint(named)
        if invoked.f in (*fault.ends, *fault.undone_by) and is_meant:
            first = first or invoked
            if done is not None and done.error is None:
                left = set() if named is None else left.difference(named)
                if not left:
                    return first, done
    return first, None


def _sides(grudge: Mapping[str, Collection[str]], nodes: Sequence[str]) -> list[tuple[str, ...]]:
    """The groups of nodes between which no message passes in either direction."""
    sides: list[set[str]] = []
    for node in nodes:
        unheard = set(grudge.get(node, ()))
        reached = {other for other in nodes if other not in unheard or node not in grudge.get(other, ())}
        joined = [side for side in sides if side & reached]
        sides = [*[side for side in sides if side not in joined], reached.union(*joined)]
    return sorted(tuple(sorted(side)) for side in sides)


def _value_of(op: Op | None) -> Mapping[str, Any]:
    return op.value if op is not None and isinstance(op.value, dict) else {}


def _seconds(op: Op | None) -> float | None:
    return None if op is None else op.time / 1e9
