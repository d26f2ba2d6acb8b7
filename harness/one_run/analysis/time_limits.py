"""Judges `--failover-limit` and `--outage-limit` by the acknowledgements in the history."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from stormcellar.checkers.incidents.measure import NAME_SERVER, Measurement
from stormcellar.checkers.incidents.removals import (
    Removal,
    Timeliness,
    removals,
    timeliness,
    was_successor_asked,
)
from stormcellar.checkers.incidents.rows import IncidentRow, InjectedFault, Observed, Outage
from stormcellar.checkers.incidents.writes import OUTAGE_S
from stormcellar.checkers.operations import counted, joined
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.core.interfaces.moves import ROLES
from stormcellar.harness.core.plan.plan import Plan, changed_settings
from stormcellar.harness.core.runner.run import RecordedRun
from stormcellar.harness.one_run.analysis.failovers import AIM
from stormcellar.harness.one_run.analysis.stuck import other_load

FAILOVER: Final = "failover"
OUTAGE: Final = "outage"
MISSED_AT: Final = "missed_at_s"
"""The detail that has a moment of each failover or outage that has exceeded the limit."""
HAD_NO_OCCASION: Final = "had_no_occasion"
"""The detail of a vacuous verdict that says that the run had no failover to which the limit applies."""


def judge_failovers(
    plan: Plan, measured: Measurement, recorded: RecordedRun, untested: str, is_part: bool
) -> Verdict:
    """The limit only holds while the leader is completely gone, and no other fault is in force. `untested`
    says why the run had no failover. A run that `is_part` of a search need not test the limit by itself."""
    limit_s, judged = plan.failover_limit_s, dict[Timeliness, list[Removal]]()
    for removal in removals(measured):
        judged.setdefault(timeliness(measured, removal, limit_s), []).append(removal)
    if late := judged.get(Timeliness.LATE):
        worst = max(late, key=lambda removal: removal.unserved_s)
        what = f"no other node acknowledged a change for {worst.unserved_s:.1f} s"
        summary = f"{_after(worst)}, {what}, but the limit for a failover is {limit_s:g} s"
        verdict = _missed(FAILOVER, summary, recorded, worst.injection.from_s, limit_s)
        return replace(verdict, details={MISSED_AT: [removal.injection.from_s for removal in late]})
    if unshown := judged.get(Timeliness.UNSHOWN):
        why = f"{_after(unshown[0])}, nothing shows that a successor has acknowledged a change in time"
        why += "" if measured.leaders.names_responders else f"; {NAME_SERVER}"
    elif unasked := judged.get(Timeliness.UNASKED):
        why = (
            f"{_after(unasked[0])}, no client is known to have asked a successor in time; raise --concurrency"
        )
    elif timely := judged.get(Timeliness.TIMELY):
        longest_s = max(removal.took_s or 0 for removal in timely)
        took = f"{counted(len(timely), 'failover')} took at most {longest_s:.1f} s"
        summary = f"{took}, and the limit is {limit_s:g} s"
        if (others := len(measured.leaders.handovers) - len(timely)) > 0:
            summary += (
                f"; it does not apply to {counted(others, 'other change')} of the leader, because it only "
                "holds while the leader is completely gone, and no other fault is in force"
            )
        return Verdict(FAILOVER, Status.VALID, summary)
    else:
        why = untested or f"no failover was complete while no other fault was in force; {AIM}"
    is_asked = "failover_limit_s" in changed_settings(plan)  # or else the description only promises it
    is_aimed = not plan.situation or any(move.role == ROLES[0] for move in plan.program.held)
    if not is_asked or (is_part and not is_aimed):
        return Verdict(FAILOVER, Status.VALID, f"not judged: {why}")
    details = {} if unshown or judged.get(Timeliness.UNASKED) else {HAD_NO_OCCASION: True}
    return Verdict(FAILOVER, Status.VACUOUS, f"--failover-limit was not checked: {why}", details)


def _after(removal: Removal) -> str:
    injection = removal.injection
    return f"after the {injection.fault} of {joined(removal.nodes)} at {injection.from_s:.1f} s"


def judge_outages(
    plan: Plan,
    measured: Measurement,
    rows: Sequence[IncidentRow],
    recorded: RecordedRun,
    is_part: bool,
    clients_wait: bool,
) -> Verdict:
    """No system can serve without most of its nodes, so that time does not count. And an outage that has only
    ended because its fault was healed does not show that the system would have kept the limit. If the
    `clients_wait` for each other, a pause in which no write fails may be no outage at all."""
    limit_s, observed = plan.outage_limit_s, measured.observed
    if endless := [row for row in rows if row.needs_operator]:
        nodes = [node for injection in endless[0].injections for node in injection.stranded]
        summary = (
            f"the outage from {endless[0].at_s:.1f} s on ({endless[0].name}) lasts until somebody starts "
            f"{joined(nodes)}, because no restart policy does, but the limit is {limit_s:g} s"
        )
        details = {MISSED_AT: [row.end_s for row in endless]}
        return Verdict(OUTAGE, Status.INVALID, summary, details, kinds=("late",))
    gaps = [_owed_part(gap, observed) for gap in measured.gaps]
    too_long = [gap for gap in gaps if gap.length_s > limit_s]
    unasked = [gap for gap in too_long if not was_successor_asked(measured, gap)]
    waits = [gap for gap in too_long if _may_be_contention(measured, gap, clients_wait)]
    missed = [gap for gap in too_long if gap not in unasked and gap not in waits]
    longest = max(missed or gaps, key=lambda gap: gap.length_s, default=None)
    if longest is not None and missed:
        row = next((row for row in reversed(rows) if row.at_s < longest.until_s), None)
        is_near = row is not None and bool(row.injections) and longest.from_s <= row.end_s
        cause = f" ({row.name})" if row is not None and is_near else ""
        what = f"no write was acknowledged for {longest.length_s:.1f} s from {longest.from_s:.1f} s on{cause}"
        summary = f"{what}, but the limit is {limit_s:g} s"
        verdict = _missed(OUTAGE, summary, recorded, longest.from_s, limit_s)
        return replace(verdict, details={MISSED_AT: [gap.until_s for gap in missed]})
    cut_short = [each for each in observed.injections if _was_healed_first(each, gaps, observed)]
    if waits:
        why = (
            f"from {waits[0].from_s:.1f} s on, the clients may only have waited for each other, or "
            "conflicted with each other; use the workload set, whose writes never do"
        )
    elif unasked:
        why = (
            f"in the outage from {unasked[0].from_s:.1f} s on, no client has asked a node that could have "
            "taken over; raise --concurrency"
        )
    elif longest is None:
        why = "the clients sent no writes; use a workload that changes data"
    elif not gaps[-1].has_ended and gaps[-1].length_s >= OUTAGE_S:
        why = f"the clients stopped after {gaps[-1].length_s:.1f} s of an outage; raise --time-limit"
    elif cut_short and len(cut_short) == len(observed.injections):
        why = (
            f"the writes only continued once the {cut_short[0].fault} at {cut_short[0].from_s:.1f} s was "
            "healed, which was before the limit; "
        )
        is_staged = plan.situation and not plan.fixed_timing
        why += "add a fault that lasts" if is_staged else "use --situation, and no --fixed-timing"
    else:
        summary = f"no outage was longer than {longest.length_s:.1f} s, and the limit is {limit_s:g} s"
        if (whole_s := max(gap.length_s for gap in measured.gaps)) > longest.length_s:
            summary += f"; one of {whole_s:.1f} s does not count in full, because no system could have served"
        if cut_short:
            summary += f"; {counted(len(cut_short), 'fault')} had been healed before the writes continued"
        return Verdict(OUTAGE, Status.VALID, summary)
    if is_part:
        return Verdict(OUTAGE, Status.VALID, f"not judged: {why}")
    return Verdict(OUTAGE, Status.VACUOUS, f"--outage-limit was not checked: {why}")


def _may_be_contention(measured: Measurement, gap: Outage, clients_wait: bool) -> bool:
    """Whether the clients may only have been in each other's way."""
    during = [each for each in measured.writes.sent if each.sent_s < gap.until_s and each.done_s > gap.from_s]
    failed = [write for write in during if not write.is_ok]
    return all(write.is_declined for write in failed) and (clients_wait or bool(failed))


def _owed_part(gap: Outage, observed: Observed) -> Outage:
    """The longest part of it in which the faults have left a majority."""
    if gap.length_s < OUTAGE_S:
        return gap
    during = [each for each in observed.injections if each.at_s < gap.until_s and each.until_s > gap.from_s]
    edges_s = {
        at_s for each in during for at_s in (each.at_s, each.until_s) if gap.from_s < at_s < gap.until_s
    }
    parts, from_s, since_s = [], gap.from_s, gap.from_s
    for at_s in [*sorted(edges_s), gap.until_s]:
        if not _has_majority([each for each in during if each.at_s <= since_s < each.until_s], observed):
            parts.append(Outage(from_s, since_s))
            from_s = at_s
        since_s = at_s
    return max([Outage(from_s, gap.until_s, gap.has_ended), *parts], key=lambda part: part.length_s)


def _has_majority(injections: Sequence[InjectedFault], observed: Observed) -> bool:
    """In any shard, while the clients can reach some node. One node of a pair is enough, if it runs."""
    unreachable = {node for injection in injections for node in injection.unreachable}
    if all(unreachable.issuperset(shard) for shard in observed.shards):
        return False
    away = {node for injection in injections for node in injection.away}
    silent = {node for injection in injections for node in injection.silent}
    for shard in observed.shards:
        if set(shard) - silent if len(shard) == 2 else 2 * len(set(shard) - away) > len(shard):
            return True
    return False


def _was_healed_first(injection: InjectedFault, gaps: Sequence[Outage], observed: Observed) -> bool:
    if injection.healing_s is None or injection.is_brief or not _has_majority([injection], observed):
        return False
    return any(gap.from_s + OUTAGE_S <= injection.healing_s < gap.until_s for gap in gaps)


def _missed(name: str, summary: str, recorded: RecordedRun, from_s: float, limit_s: float) -> Verdict:
    if load := other_load(recorded.shortages, recorded.stalls, from_s, limit_s):
        summary += f"; but {load}, so close other programs"
        return Verdict(name, Status.UNKNOWN, summary, explains_others=True)
    return Verdict(name, Status.INVALID, summary, kinds=("late",))
