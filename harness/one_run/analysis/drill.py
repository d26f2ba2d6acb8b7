"""Gives the rows of a run the names of a drill's incidents, and says why a drill has stopped early.

The figures are those of `checkers/incidents/`, and the verdict is that of the ordinary checkers.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from enum import StrEnum
from math import inf
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from stormcellar.checkers.history import Op
from stormcellar.checkers.incidents.rows import IncidentRow
from stormcellar.checkers.notes import Aftermath, Awaiting, Departure, WaitExpired, first_of
from stormcellar.checkers.operations import joined
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.core.interfaces import fault_ledger
from stormcellar.harness.core.interfaces.fault import RequestedFault
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.drill import SWITCHOVER, Drill, Playable, Unplayable
from stormcellar.harness.core.records.servers import ServerSample
from stormcellar.harness.core.runner.leadership import Leadership
from stormcellar.harness.core.runner.run import RecordedRun
from stormcellar.harness.one_run.analysis.notes import in_words
from stormcellar.harness.one_run.analysis.reach import NAME, Stretch, stretches_of

SEE_LOGS: Final = "see the logs in nodes/"


class Outcome(StrEnum):
    PLAYED = "played"
    NO_EFFECT = "no effect"
    """One of its faults has failed, or has shown no effect."""
    CUT_SHORT = "cut short"
    """The run was stopped during it, so its figures may be too small."""
    NOT_REACHED = "not reached"


class IncidentResult(Struct, frozen=True):
    """One incident, which has lasted from its first fault until the next incident began. `reason` explains
    an outcome other than `PLAYED`. It has no `row` if none of its faults did anything. The `departures`
    are the fences, reboots and deliberate exits during it."""

    name: str
    about: str
    situation: str
    outcome: Outcome
    reason: str = ""
    from_s: float | None = None
    until_s: float | None = None
    row: IncidentRow | None = None
    departures: tuple[Departure, ...] = ()


class DrillResult(Struct, frozen=True):
    """`stop` says why not all incidents were played to their end, or why the cluster was not whole after the
    last one. `other_rows` are the outages, changes of the leader and losses that belong to no incident. The
    other fields are those of `Drill`."""

    incidents: tuple[IncidentResult, ...]
    left_out: tuple[Unplayable, ...] = ()
    other_rows: tuple[IncidentRow, ...] = ()
    stop: str = ""
    aims_at_leader: bool = True
    command: str = ""


def beginnings_s(plan: Plan, entries: Sequence[FaultEntry]) -> list[float]:
    """The time of the first fault of each incident that has begun."""
    return [stretch.from_s for stretch in stretches_of(plan.program, entries)]


def given_up_s(plan: Plan, recorded: RecordedRun) -> list[float]:
    """The times at which a wait for writes during a fault has expired. With fixed timing, a run does not wait
    for as long as a takeover may take."""
    if plan.fixed_timing:
        return []
    events = Awaiting.SUCCESSOR, Awaiting.FIRST_CHANGE, Awaiting.PROGRESS
    return [wait.at_s for wait in _expired_waits(recorded) if wait.event in events]


def drill_result(
    drill: Drill,
    plan: Plan,
    recorded: RecordedRun,
    entries: Sequence[FaultEntry],
    samples: Sequence[ServerSample],
    rows: Sequence[IncidentRow],
) -> DrillResult:
    stretches = stretches_of(plan.program, entries)[: len(drill.incidents)]
    end_s = recorded.history[-1].time / 1e9 if recorded.history else 0.0
    departures = [note for note in recorded.typed_notes if isinstance(note, Departure)]
    begun = zip(drill.incidents, stretches, strict=False)
    results = [_played(incident, stretch, rows, departures, end_s) for incident, stretch in begun]
    coming, stop = drill.incidents[len(results) :], ""
    if abort := _abort(recorded):
        if results and _was_under_way(results[-1], stretches[-1], recorded):
            results[-1] = replace(results[-1], outcome=Outcome.CUT_SHORT, reason=abort)
            stop = f"the drill stopped during {results[-1].name}, because {abort}"
        elif coming:
            stop = f"the drill stopped before {coming[0].name}, because {abort}"
    elif coming and results:
        defect = _defect(stretches, plan, recorded, samples, results[-1].departures)
        stop = (
            f"the drill stopped, because the cluster did not become whole after {results[-1].name}: {defect}"
        )
    elif coming:
        stop = "the drill ended before its first incident"
    if results and not stop and any(wait.event is Awaiting.WHOLENESS for wait in _expired_waits(recorded)):
        defect = _defect(stretches, plan, recorded, samples, results[-1].departures)
        stop = f"the cluster did not become whole after {results[-1].name}: {defect}"
    if not stop and (defect := _defect_at_end(recorded)):
        stop = f"the cluster was not whole at the end of the drill: {defect}"
    results += [
        IncidentResult(each.name, each.about, each.situation, Outcome.NOT_REACHED, stop) for each in coming
    ]
    others = [row for row in rows if not any(row is result.row for result in results)]
    return DrillResult(
        tuple(results), drill.left_out, tuple(others), stop, drill.aims_at_leader, drill.command
    )


def judge_incidents(
    result: DrillResult | None, judge_reach: Callable[[list[Op]], Verdict], history: list[Op]
) -> Verdict:
    """Says whether a run has reached its situations, and for a drill does so in its own words. Incidents
    share their faults, so the ledger's verdict would not show that a fault has failed in only one of them."""
    if result is None:
        return judge_reach(history)
    if result.stop:
        return Verdict(NAME, Status.VACUOUS, result.stop, explains_others=True)
    for incident in result.incidents:
        if incident.outcome is Outcome.NO_EFFECT:
            summary = f"{incident.name} was not tested, because {incident.reason}"
            return Verdict(NAME, Status.VACUOUS, summary, explains_others=True)
    return judge_reach(history)


def judge_faults(
    result: DrillResult | None, requested: Sequence[RequestedFault], entries: Sequence[FaultEntry]
) -> Verdict:
    """A stopped drill only judges the faults that it has reached, and gives its own reason for the others."""
    if result is None or not result.stop:
        return fault_ledger.judge(entries, requested)
    begun = {entry.fault for entry in entries} | {entry.asked for entry in entries}
    reached = [
        fault._replace(choices=tuple([choice for choice in fault.choices if choice in begun]))
        for fault in requested
        if fault.name in begun
    ]
    verdict = fault_ledger.judge(entries, reached)
    return verdict if reached else replace(verdict, summary="the drill stopped before its first fault")


def _played(
    incident: Playable,
    stretch: Stretch,
    rows: Sequence[IncidentRow],
    departures: Sequence[Departure],
    end_s: float,
) -> IncidentResult:
    own = (
        row for row in rows if row.injections and stretch.from_s <= row.injections[0].at_s < stretch.until_s
    )
    row = next(own, None)
    reason = next(filter(None, map(_why_no_effect, stretch.entries)), "")
    if incident.name == SWITCHOVER and row is not None and row.leaders and not row.changes:
        reason = (
            reason or f"{row.leaders[0]} still led afterwards; let your method wait until another node leads"
        )
    return IncidentResult(
        incident.name,
        incident.about,
        incident.situation,
        Outcome.NO_EFFECT if reason else Outcome.PLAYED,
        reason,
        stretch.from_s,
        min(stretch.until_s, end_s),
        row,
        tuple([each for each in departures if stretch.from_s <= each.at_s < stretch.until_s]),
    )


def _why_no_effect(entry: FaultEntry) -> str:
    if entry.applied_s is None:
        return f"the fault {entry.fault} failed: {entry.error}"
    if entry.has_leaked:
        return f"the fault {entry.fault} leaked: {entry.remedy}"
    if not entry.observed:
        return f"the fault {entry.fault} showed no effect ({entry.evidence or 'no evidence'})"
    return ""


def _abort(recorded: RecordedRun) -> str:
    """Why the run has not come to its own end, if so."""
    if recorded.interrupted_s is not None:
        return f"it was interrupted at {recorded.interrupted_s:.1f} s"
    return "the run failed" if recorded.failures or recorded.was_cut_short else ""


def _was_under_way(last: IncidentResult, stretch: Stretch, recorded: RecordedRun) -> bool:
    """Whether the run was stopped before this incident was over. A run that has failed does not say when."""
    if not stretch.is_complete or any(entry.healed_s is None for entry in stretch.entries):
        return True
    healed_s = max(entry.healed_s or 0 for entry in stretch.entries)
    over_s = max(healed_s, last.row.end_s if last.row else 0)
    return (inf if recorded.interrupted_s is None else recorded.interrupted_s) <= over_s


def _expired_waits(recorded: RecordedRun) -> list[WaitExpired]:
    return [note for note in recorded.typed_notes if isinstance(note, WaitExpired)]


def _defect_at_end(recorded: RecordedRun) -> str:
    """What was wrong when we left the cluster, if anything. A node may go away after the last wait."""
    aftermath = first_of(Aftermath, recorded.typed_notes) or Aftermath()
    return "; ".join([*map(_second_leader, aftermath.taken_back), *aftermath.problems])


def _second_leader(departure: Departure) -> str:
    return f"we had to stop {departure.node}, which led beside its successor {departure.successor}"


def _defect(
    stretches: Sequence[Stretch],
    plan: Plan,
    recorded: RecordedRun,
    samples: Sequence[ServerSample],
    departures: Sequence[Departure],
) -> str:
    """What was wrong when the run gave up waiting after the last of these situations."""
    stretch, first_fault_s = stretches[-1], stretches[0].from_s
    waits = [wait for wait in _expired_waits(recorded) if wait.at_s >= stretch.from_s]
    waits = [
        wait for wait in waits if wait.event in (Awaiting.SERVICE, Awaiting.PROGRESS, Awaiting.WHOLENESS)
    ]
    given_up_s = max([wait.at_s for wait in waits], default=inf)
    for entry in stretch.entries:
        if entry.healed_s is None or entry.healed_s > given_up_s:
            return f"the fault {entry.fault} could not be undone in time" + (
                f" ({entry.error})" if entry.error else ""
            )
    healthy: dict[str, bool] = {}
    leadership = Leadership(plan)
    for sample in sorted(samples, key=lambda sample: sample.time_s):
        if sample.time_s >= first_fault_s:
            leadership.on_fault()
        if sample.time_s <= given_up_s:
            leadership.on_sample(sample)
        if stretch.from_s <= sample.time_s <= given_up_s:
            healthy |= sample.healthy or {}
    if leadership.rivals:
        return f"{joined(sorted(leadership.rivals))} still claimed to lead"
    for departure in reversed(departures):
        if departure.successor:
            return _second_leader(departure)
        if departure.stays_down and not healthy.get(departure.node):
            return f"{in_words(departure)}; we only start what we have stopped, so repair it yourself"
    if unhealthy := sorted([node for node in healthy if not healthy[node]]):
        were = "was" if len(unhealthy) == 1 else "were"
        return f"{joined(unhealthy)} {were} not healthy in time; {SEE_LOGS}, or raise --recovery-limit"
    if any(wait.event is Awaiting.PROGRESS for wait in waits if wait.at_s == given_up_s):
        return f"too few writes were acknowledged; {SEE_LOGS}, or raise --rate"
    return (
        "not all clients were served as before, although no node was found unhealthy; "
        f"{SEE_LOGS}, or raise --concurrency, --rate or --recovery-limit"
    )
