"""Divides a run into its incidents, and measures each one."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import cached_property, reduce
from math import inf
from operator import attrgetter, or_
from statistics import median
from typing import Final, NamedTuple

from msgspec.structs import replace

from stormcellar.checkers.history import HistoryError, Op, OpPair
from stormcellar.checkers.incidents.injections import Injections
from stormcellar.checkers.incidents.leaders import Handover, Leaders
from stormcellar.checkers.incidents.losses import Losses, first_of
from stormcellar.checkers.incidents.rows import IncidentRow, InjectedFault, LeaderChange, Observed, Outage
from stormcellar.checkers.incidents.writes import OUTAGE_S, Request, Writes
from stormcellar.checkers.operations import joined
from stormcellar.checkers.sets import lost_adds

SETTLING_S: Final = 10.0
"""What begins this soon after the end of an incident still belongs to it."""
LATENCIES_MIN: Final = 5
"""The median of fewer writes says too little."""

NAME_SERVER: Final = (
    "let the client say who has responded with Answer(value, via=NAME), or give it uses_own_node = True if "
    "it only talks to self.node"
)
NO_WRITES: Final = "outages only show with a workload that changes data"
FEW_WRITES: Final = (
    f"the slowdown needs {LATENCIES_MIN} acknowledged writes during the fault, and as many without any fault"
)
NO_SET: Final = "lost writes are only counted with the workload set"
UNREAD: Final = "lost writes can only be counted once everything has been read back, and all nodes agree"
UNPLACED: Final = (
    "some lost writes fit several rows; it helps if the client names its server, and if everything is read "
    "back between the faults, as in a drill"
)
NO_NAMES: Final = "nothing shows who has led; define primaries in the description"
NO_SAMPLE: Final = "no leader was seen after the fault"
NO_RESPONDER: Final = f"the history does not show which node has acknowledged a write; {NAME_SERVER}"
FORWARDED: Final = (
    "the client's via also names followers, so we only know which leader has acknowledged a write while the "
    "old one is completely cut off"
)
NO_WRITE_OF_SUCCESSOR: Final = (
    "a failover cannot be timed unless the new leader is seen to acknowledge a write"
)
TWO_CAUSES: Final = "a failover cannot be timed if an earlier fault may have caused it; play one at a time"
NEVER_STEPPED_DOWN: Final = "a change back to an earlier leader cannot be timed if it had never stepped down"
MAY_LINGER: Final = (
    "a deposed leader may have been elected again, or may never have stepped down; let primaries name every "
    "node that claims to lead"
)
NEEDS_OPERATOR: Final = (
    "no write succeeded until we started the killed node, which its own restart policy had left down"
)
NOT_HEALED: Final = "the run ended before the fault was healed"
NO_HEALTH: Final = "only a run on a real cluster checks when the nodes are back"


def incidents(observed: Observed) -> list[IncidentRow]:
    """The rows in the order of time. A run without any fault, outage or change of the leader has none."""
    return Measurement(observed).rows()


@dataclass
class _Period:
    """The events of one row."""

    at_s: float
    end_s: float
    injections: list[InjectedFault] = field(default_factory=list)
    outages: list[Outage] = field(default_factory=list)
    handovers: list[Handover] = field(default_factory=list)


class _Missing(NamedTuple):
    """The `adds` that the first `length` events show to be lost, or None if no reads can tell."""

    adds: list[OpPair] | None
    length: int
    is_end_read: bool


class Measurement:
    """Holds what all rows share, which the limits are judged by, too."""

    def __init__(self, observed: Observed) -> None:
        self.observed = observed
        self.writes = Writes(observed.history, observed.is_read_only)
        self.injections = Injections(observed.injections)
        self.leaders = Leaders(observed, self.writes, self.injections)
        self.end_s = observed.history[-1].time / 1e9 if observed.history else 0.0
        self.gaps = self.writes.gaps(min([each.at_s for each in observed.injections], default=inf))
        self._outages = [gap for gap in self.gaps if gap.length_s >= OUTAGE_S]

    def rows(self) -> list[IncidentRow]:
        periods = self._periods()
        usual_s = self._usual_latency_s(periods)
        rows = [self._row(period, usual_s) for period in periods]
        return self._with_losses(rows)

    def struck_s(self, injection: InjectedFault, nodes: Sequence[str]) -> float:
        """The last moment at which the injection had demonstrably not struck these leaders yet."""
        if not self.leaders.is_any_response_proof(nodes, injection):
            return injection.at_s
        served = self.writes.acknowledged_in(injection.at_s, injection.from_s)
        own = [write for write in served if write.via in nodes or not self.leaders.names_only_leaders]
        return max([write.sent_s for write in own], default=injection.at_s)

    # Dividing the run ------------------------------------------------------------------------------

    def _periods(self) -> list[_Period]:
        periods: list[_Period] = []
        for injection in self.observed.injections:
            if not (periods and self._continues(periods[-1], injection)):
                periods.append(_Period(injection.at_s, injection.at_s))
            periods[-1].injections.append(injection)
            periods[-1].end_s = max(periods[-1].end_s, self._over_s(injection))
        events: list[Outage | Handover] = [*self._outages, *self.leaders.handovers]
        settled = 0
        for event in sorted(events, key=lambda each: _span_s(each)[0]):
            while settled < len(periods) and periods[settled].end_s + SETTLING_S < _span_s(event)[0]:
                settled += 1
            period = self._period_of(event, periods, settled)
            period.end_s = max(period.end_s, _span_s(event)[1])
            if isinstance(event, Outage):
                period.outages.append(event)
            else:
                period.handovers.append(event)
        return periods

    def _continues(self, period: _Period, injection: InjectedFault) -> bool:
        """Whether the clients have had no write acknowledged between both, although they have tried."""
        if beginnings_s := self.observed.beginnings_s:
            return not any(period.at_s < at_s <= injection.at_s for at_s in beginnings_s)
        if (gap := self._outage_at(injection.at_s)) and gap.from_s + OUTAGE_S <= injection.at_s:
            return injection.at_s <= period.end_s + SETTLING_S or gap.from_s <= period.end_s
        earlier = period.injections[-1]
        is_in_force = earlier.until_s > injection.at_s
        return is_in_force and not self.writes.acknowledged_in(earlier.from_s, injection.at_s)

    def _outage_at(self, at_s: float) -> Outage | None:
        place = bisect_right(self._outages, at_s, key=attrgetter("until_s"))
        return next((gap for gap in self._outages[place : place + 1] if gap.from_s <= at_s), None)

    def _over_s(self, injection: InjectedFault) -> float:
        if injection.healed_s is None:
            return min(injection.until_s, self.end_s)
        backs_s = [self._back_at_s(node, injection) for node in injection.away]
        return max([injection.healed_s, *[at_s for at_s in backs_s if at_s is not None]])

    def _period_of(self, event: Outage | Handover, periods: list[_Period], settled: int) -> _Period:
        """Adds one if no fault was near. A change of the leader belongs to the fault that took it away, even
        if the description only reports it after the next one. The first `settled` periods are long over."""
        from_s, until_s = _span_s(event)
        begun = bisect_right(periods, until_s, key=attrgetter("at_s"))
        near = [period for period in periods[settled:begun] if from_s <= period.end_s + SETTLING_S]
        if isinstance(event, Handover):
            for period in reversed(near):
                if any(handover.successor == event.leader for handover in period.handovers):
                    return near[-1]
                if any(event.leader in injection.away for injection in period.injections):
                    return period
        if near:
            return near[-1]
        periods.insert(begun, _Period(from_s, until_s))
        return periods[begun]

    # One row ---------------------------------------------------------------------------------------

    def _row(self, period: _Period, usual_s: float | None) -> IncidentRow:
        unknown: dict[str, str] = {}
        own_s = {injection.at_s for injection in period.injections}
        next_s = next(
            (each.at_s for each in self.injections.after(period.at_s) if each.at_s not in own_s), inf
        )
        near = self.injections.touching(period.at_s, period.at_s)
        in_force = [each for each in near if each.at_s < period.at_s < each.until_s]
        changes = [self._change(each, period, unknown) for each in period.handovers if each.is_certain]
        if needs_operator := any(map(self._needs_operator, period.injections)):
            unknown["outage_s"] = NEEDS_OPERATOR
        return IncidentRow(
            round(period.at_s, 3),
            round(period.end_s, 3),
            tuple(period.injections),
            tuple(dict.fromkeys(injection.fault for injection in in_force)),
            outage_s=None if needs_operator else self._outage_s(period, next_s, unknown),
            outages=tuple(period.outages),
            slowdown=self._slowdown(period, next_s, usual_s, unknown),
            leaders=self._sequence(period, unknown),
            changes=tuple(changes),
            back_s=self._back_s(period, unknown),
            unknown=unknown,
            needs_operator=needs_operator,
        )

    def _needs_operator(self, injection: InjectedFault) -> bool:
        """Whether all writes have failed for as long as this injection has kept a stranded node down. If
        another fault was in force meanwhile, that one may be to blame. And if we have started the node before
        our wait had expired, as after Ctrl-C, a successor might still have come."""
        if not injection.stranded or injection.healing_s is None:
            return False
        span_s = injection.from_s, injection.healing_s
        if not any(injection.at_s <= at_s <= round(span_s[1], 3) for at_s in self.observed.given_up_s):
            return False
        is_alone = all(other is injection for other in self.injections.touching(*span_s))
        return is_alone and bool(self.writes.open_in(*span_s)) and not self.writes.acknowledged_in(*span_s)

    def _outage_s(self, period: _Period, next_s: float, unknown: dict[str, str]) -> float | None:
        first = bisect_right(self.gaps, period.at_s, key=attrgetter("until_s"))
        last = bisect_left(self.gaps, min(period.end_s, next_s), key=attrgetter("from_s"))
        short = [gap for gap in self.gaps[first : max(last, first + 1)] if gap.length_s < OUTAGE_S]
        was_asked = first < len(self.gaps) and self.gaps[first].from_s < next_s
        if not (period.outages or was_asked):
            if not self.writes.sent:
                unknown["outage_s"] = NO_WRITES
            return None
        return max([gap.length_s for gap in (*period.outages, *short)], default=0.0)

    def _usual_latency_s(self, periods: Sequence[_Period]) -> float | None:
        calm, from_s = list[Request](), 0.0
        for period in periods:
            calm += self.writes.acknowledged_in(from_s, period.at_s)
            from_s = max(from_s, period.end_s)
        return _median_latency_s([*calm, *self.writes.acknowledged_in(from_s, inf)])

    def _slowdown(
        self, period: _Period, next_s: float, usual_s: float | None, unknown: dict[str, str]
    ) -> float | None:
        lasting = [each for each in period.injections if each.is_lasting and not each.is_brief]
        from_s = min([each.from_s for each in lasting], default=period.at_s)
        until_s = min(max([each.until_s for each in lasting], default=period.end_s), next_s)
        latency_s = _median_latency_s(self.writes.acknowledged_in(from_s, until_s))
        if latency_s is None or not usual_s:
            unknown["slowdown"] = FEW_WRITES
            return None
        return round(latency_s / usual_s, 2)

    def _sequence(self, period: _Period, unknown: dict[str, str]) -> tuple[str, ...] | None:
        if not self.observed.has_leader:
            return None
        if not self.leaders.first or self._may_hide_change(period):
            unknown["leaders"] = MAY_LINGER if self.leaders.first and self.leaders.are_sampled else NO_NAMES
            return None
        struck_s = max([injection.from_s for injection in period.injections], default=period.at_s)
        if not (period.handovers or self.leaders.are_seen_after(struck_s)):
            unknown["leaders"] = NO_SAMPLE
            return None
        leaders = self.leaders.at(period.handovers[0].at_s if period.handovers else struck_s)
        sequence = [leaders]
        for handover in period.handovers:
            sequence.append((sequence[-1] - {handover.leader}) | {handover.successor})
        return tuple("+".join(sorted(leaders)) for leaders in sequence)

    def _may_hide_change(self, period: _Period) -> bool:
        """Without samples, a leader that was away and then serves again may have been deposed meanwhile."""
        if period.handovers or self.leaders.are_sampled:
            return not all(handover.is_certain for handover in period.handovers)
        last = self.leaders.last_handover(period.at_s)
        since_s = -inf if last is None else last.at_s
        return bisect_left(self._removals_s, since_s) < bisect_right(self._removals_s, period.end_s)

    @cached_property
    def _removals_s(self) -> list[float]:
        """When the faults began that took a leader away."""
        faults = self.injections.after(-inf)
        return [each.at_s for each in faults if not self.leaders.at(each.at_s).isdisjoint(each.away)]

    def _change(self, handover: Handover, period: _Period, unknown: dict[str, str]) -> LeaderChange:
        """Measures one change of the leader.

        Its time counts from the fault that took the leader away, or else from the row's first fault. If no
        fault came before it, or only another change did, nothing says when it began, so it has no time."""
        reigns_s = [each.at_s for each in period.handovers if each.successor == handover.leader]
        since_s = max([at_s for at_s in reigns_s if at_s < handover.at_s], default=-inf)
        before = [each for each in period.injections if since_s <= each.from_s and each.at_s <= handover.at_s]
        cause = next((each for each in reversed(before) if handover.leader in each.away), None)
        is_first = handover is period.handovers[0]
        from_s, took_s = period.at_s if is_first else handover.at_s, None
        if cause is not None:
            from_s = self.struck_s(cause, [handover.leader])
        if cause is not None or (is_first and before):
            took_s = self._took_s(handover, cause, from_s, unknown)
        if (two_leaders_s := self.leaders.two_leaders_s(handover, from_s)) is None:
            unknown["two_leaders_s"] = self._why_unnamed()
        elif self.leaders.may_overstate_two_leaders(handover, from_s):
            two_leaders_s, unknown["two_leaders_s"] = None, MAY_LINGER
        return LeaderChange(
            round(handover.at_s, 3), handover.leader, handover.successor, took_s, two_leaders_s
        )

    def _took_s(
        self, handover: Handover, cause: InjectedFault | None, from_s: float, unknown: dict[str, str]
    ) -> float | None:
        leaders, first, would_show = self.leaders, None, True
        if cause is not None and self._may_predate(handover, cause):
            unknown["took_s"] = TWO_CAUSES
            return None
        if leaders.is_failback(handover):
            unknown["took_s"] = NEVER_STEPPED_DOWN
            return None
        if leaders.names_only_leaders:
            first = leaders.first_of_successor(handover, from_s)
        elif cause is not None:
            first = leaders.first_without([handover.leader], cause)
            would_show = leaders.is_any_response_proof([handover.leader], cause)
        else:
            would_show = False
        if first is None:
            unknown["took_s"] = NO_WRITE_OF_SUCCESSOR if would_show else self._why_unnamed()
            return None
        return round(first.done_s - from_s, 3)

    def _may_predate(self, handover: Handover, cause: InjectedFault) -> bool:
        """Whether the leader had been away, and that fault or its outage has ended just before, so that a
        late description may report that change."""
        recent_s = cause.at_s - SETTLING_S
        place = bisect_left(self._outages, recent_s, key=attrgetter("until_s"))
        since_s = min([recent_s, *[gap.from_s for gap in self._outages[place : place + 1]]])
        for earlier in self.injections.touching(since_s, cause.at_s):
            gap = self._outage_at(earlier.until_s)
            over_s = earlier.until_s if gap is None else gap.until_s
            is_recent = earlier.until_s <= cause.at_s <= over_s + SETTLING_S
            if is_recent and handover.leader in earlier.away and not earlier.is_brief:
                between = self.leaders.handovers_from(earlier.at_s, handover.at_s)
                if not any(each.leader == handover.leader for each in between):
                    return True
        return False

    def _why_unnamed(self) -> str:
        return FORWARDED if self.leaders.names_responders else NO_RESPONDER

    def _back_s(self, period: _Period, unknown: dict[str, str]) -> float | None:
        """A node that was taken away again and again only has to be back after the last time."""
        absences = {node: injection for injection in period.injections for node in injection.away}.items()
        if not absences:
            return None
        backs_s = [self._back_at_s(node, injection) for node, injection in absences]
        known_s = [at_s for at_s in backs_s if at_s is not None]
        if len(known_s) == len(absences):
            return round(max(known_s) - max(injection.until_s for _, injection in absences), 3)
        missing = sorted({node for (node, _), at_s in zip(absences, backs_s, strict=True) if at_s is None})
        if any(injection.healing_s is None for _, injection in absences):
            unknown["back_s"] = NOT_HEALED
        elif self.observed.health:
            unknown["back_s"] = f"nothing showed that {joined(missing)} came back"
        else:
            unknown["back_s"] = NO_HEALTH
        return None

    def _back_at_s(self, node: str, injection: InjectedFault) -> float | None:
        """When the node was first healthy after this injection, and no longer claimed to lead beside its
        successor. It is None if the next fault took the node away before that."""
        if injection.healing_s is None:
            return None
        near = self.injections.touching(injection.healing_s, inf)
        again = (each for each in near if node in each.away and each is not injection)
        until_s = next((each.at_s for each in again if each.until_s > injection.healing_s), inf)
        healthy_s = self.leaders.first_healthy_s(node, injection.healing_s)
        if healthy_s >= until_s:
            return None
        later = self.injections.after(healthy_s, until_s)  # a switchover may depose it again
        until_s = next((each.at_s for each in later if node in each.nodes), until_s)
        if self.leaders.still_claims(node, until_s):
            return None
        handovers = self.leaders.handovers_from(healthy_s, until_s)  # claims after a new reign do not count
        until_s = next((each.at_s for each in handovers if each.successor == node), until_s)
        return self.leaders.last_claim_s(node, healthy_s, until_s)

    # Losses ----------------------------------------------------------------------------------------

    def _with_losses(self, rows: list[IncidentRow]) -> list[IncidentRow]:
        try:
            lost, length, is_end_read = self._lost_adds()
        except HistoryError:  # the workload's checker reports that
            lost = None
        if lost is None:
            why = UNREAD if self.observed.keeps_writes else NO_SET
            return [replace(row, unknown={**row.unknown, "lost": why}) for row in rows]
        history = self.observed.history[:length]
        read_s = inf if is_end_read else history[-1].time / 1e9
        unread = [replace(row, unknown={**row.unknown, "lost": UNREAD}) for row in rows if row.at_s > read_s]
        return [*self._counted(rows[: len(rows) - len(unread)], lost, history), *unread]

    def _counted(
        self, rows: list[IncidentRow], lost: list[OpPair], history: Sequence[Op]
    ) -> list[IncidentRow]:
        if not lost:
            return [replace(row, lost=0) for row in rows]
        losses = Losses(self.observed._replace(history=history), self.leaders, rows, lost)
        suspects = [losses.suspects(add) for add in lost]
        certain = Counter(first_of(places) for places in suspects if places.bit_count() == 1)
        shared = Counter(first_of(places) for places in suspects if places.bit_count() > 1)
        doubted = reduce(or_, [places for places in suspects if places.bit_count() > 1], 0)
        counted = []
        for place, row in enumerate(rows):
            known = replace(row, surely_lost=certain[place], lost_here_or_later=shared[place])
            if doubted & (1 << place):
                counted.append(replace(known, unknown={**row.unknown, "lost": UNPLACED}))
            else:
                counted.append(replace(known, lost=certain[place]))
        if unexplained := [add for add, places in zip(lost, suspects, strict=True) if not places]:
            counted.append(self._row_of_losses(unexplained))
        return sorted(counted, key=attrgetter("at_s"))

    def _row_of_losses(self, adds: Sequence[OpPair]) -> IncidentRow:
        """For writes that have vanished while nothing else happened."""
        times_s = [op.time / 1e9 for add in adds for op in (add.invoke, add.completion or add.invoke)]
        row = self._row(_Period(min(times_s), max(times_s)), self._usual_latency_s([]))
        return replace(row, lost=len(adds), surely_lost=len(adds))

    def _lost_adds(self) -> _Missing:
        """The lost additions that the verdict counts.

        Usually the final reads show them. But a later fault may have repaired the damage, and then only the
        reads before that fault do. If the final reads have failed, we use the last reads that have
        succeeded."""
        history, interims = self.observed.history, self.observed.interims
        if not self.observed.keeps_writes:
            return _Missing(None, len(history), False)
        at_end = lost_adds(history)
        found = _Missing(at_end, len(history), at_end is not None)
        if at_end:
            return found
        for length in interims if found.is_end_read else reversed(interims):
            lost = lost_adds(history[:length])
            if lost:
                return _Missing(lost, length, found.is_end_read)
            if found.adds is None:
                found = _Missing(lost, length, False)
        return found


def _span_s(event: Outage | Handover) -> tuple[float, float]:
    return (event.from_s, event.until_s) if isinstance(event, Outage) else (event.at_s, event.at_s)


def _median_latency_s(writes: Sequence[Request]) -> float | None:
    if len(writes) < LATENCIES_MIN:
        return None
    return median([write.done_s - write.sent_s for write in writes])
