"""Adds the rounds of a long run up to one summary, and keeps none of their histories.

Each checker gets the worst verdict that it has given in any round, so an unknown or vacuous round keeps the
run from being valid. There are two exceptions, in which one unbroken history would not be vacuous either: a
round that Ctrl-C has ended before its faults had their turn, and a round that had no occasion to test a time
limit which another round has tested.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from msgspec.structs import replace

from stormcellar.checkers.compose import title
from stormcellar.checkers.history import Op, pair
from stormcellar.checkers.incidents.rows import IncidentRow
from stormcellar.checkers.notes import Accepted, ServedBefore, first_of
from stormcellar.checkers.operations import counted, joined
from stormcellar.checkers.verdict import CLAIM, Status, Verdict, deciding, worst
from stormcellar.harness.core.interfaces import fault_ledger
from stormcellar.harness.core.interfaces.fault import RequestedFault
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.rounds import Reading, RoundFigures, RoundRecord
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.records.stored_history import StoredHistory
from stormcellar.harness.core.runner.processors import Shortage
from stormcellar.harness.core.runner.stalls import Stall
from stormcellar.harness.one_run.analysis.acceptance import accepted_in
from stormcellar.harness.one_run.analysis.failovers import Failover, Milestones, Reactions
from stormcellar.harness.one_run.analysis.notes import in_words
from stormcellar.harness.one_run.analysis.performance import stats_of
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.one_run.analysis.time_limits import HAD_NO_OCCASION
from stormcellar.harness.one_run.long_run import later
from stormcellar.harness.one_run.long_run.whole_history import Place

NAME: Final = "rounds"
UNFINISHED: Final = "unfinished"
"""The detail of that checker that says why the run has not got to its end."""
NOTES_MAX: Final = 20
_SEVERITY: Final = {Status.VALID: 0, Status.VACUOUS: 2, Status.UNKNOWN: 3, Status.INVALID: 4}


class _Shown(NamedTuple):
    """The verdict that stands for a checker. It was given in the record at this `position`."""

    verdict: Verdict
    position: int
    severity: int
    context: str


@dataclass
class Tally:
    """`failures` and `notes` concern the whole run, and the caller may add some."""

    plan: Plan
    requested: Sequence[RequestedFault]
    run_dir: RunDir
    notes: list[str] = field(default_factory=list)
    failures: list[str] = field(default_factory=list)
    records: list[RoundRecord] = field(default_factory=list)
    latest: dict[int, RoundRecord] = field(default_factory=dict)
    """The latest record of each round that has no violation, with the round that was read longest ago
    first."""
    rounds: int = 0
    operations: int = 0
    entries: list[FaultEntry] = field(default_factory=list)
    _shown: dict[str, _Shown] = field(default_factory=dict)
    _statuses: dict[str, Counter[Status]] = field(default_factory=dict)
    _notes: dict[str, list[Reading]] = field(default_factory=dict)
    _incidents: list[IncidentRow] = field(default_factory=list)
    _failovers: list[Failover] = field(default_factory=list)
    _reactions: Reactions | None = None
    _stalls: list[Stall] = field(default_factory=list)
    _shortages: list[Shortage] = field(default_factory=list)
    _stayed_down: dict[str, str] = field(default_factory=dict)

    def add(self, reading: Reading, place: Place, run: RunSummary) -> RoundRecord:
        is_violation = run.verdict.status is Status.INVALID
        context = self._context(reading) if is_violation else ""
        record = RoundRecord(
            *reading,
            reading.folder,
            run.status,
            run.reason + context,
            place.began_s,
            round(place.began_s + run.duration_s, 6),
            place.first_event,
            RoundFigures() if reading.after else figures_of(run.history),
        )
        was_ended_early = run.interrupted_s is not None and reading.number > 1
        for part in run.verdict.parts:
            if part.status is Status.VACUOUS and was_ended_early:
                self._note(f"{part.checker} does not count, because the run was stopped early", reading)
            elif part.status is not Status.VALID or not reading.after or is_excused(part):
                self._add_verdict(part, context if part.status is Status.INVALID else "", reading)
        where = f"in {reading.title}, " if run.history else ""
        self.failures += [where + failure for failure in run.failures]
        self._stalls += [later.stall(stall, place.began_s) for stall in run.stalls]
        self._shortages += [later.shortage(shortage, place.began_s) for shortage in run.shortages]
        self._stayed_down |= run.stayed_down
        if not reading.after:
            self._add_round(reading, place, run)
        for note in accepted_in(run.verdict) if reading.after else ():
            self._note(note, reading)
        self.add_record(record)
        if is_violation:
            del self.latest[reading.number]
        return record

    def add_record(self, record: RoundRecord) -> None:
        """This is enough for a valid second reading."""
        self.records.append(record)
        self.latest.pop(record.number, None)
        self.latest[record.number] = record
        if not record.after:
            self.rounds += 1
            self.operations += record.figures.total

    @property
    def until_s(self) -> float:
        return self.records[-1].until_s if self.records else 0.0

    @property
    def unread(self) -> list[int]:
        """The rounds whose keys have not been read since the last round, those read longest ago first."""
        return [number for number, record in self.latest.items() if (record.after or number) < self.rounds]

    def summary(
        self, digest: str = "", interrupted_s: float | None = None, unfinished: str = ""
    ) -> RunSummary:
        """`unfinished` says why the run has not got to its end, unless its user or a violation has stopped
        it."""
        verdict = self._verdict(unfinished)
        reactions = self._reactions and replace(self._reactions, failovers=tuple(self._failovers))
        return RunSummary(
            plan=self.plan,
            history=StoredHistory(self.run_dir.history),
            verdict=verdict,
            entries=self.entries,
            digest=digest,
            run_dir=self.run_dir.path,
            interrupted_s=interrupted_s,
            failures=list(dict.fromkeys(self.failures)),
            notes=[*self.notes, *self._notes_of_rounds()],
            stalls=self._stalls,
            shortages=self._shortages,
            stayed_down=self._stayed_down,
            typed_notes=verdict.all_notes,
            reactions=reactions,
            incidents=self._incidents,
            rounds=self.records,
        )

    def _add_round(self, reading: Reading, place: Place, run: RunSummary) -> None:
        self.entries += [later.entry(entry, place.began_s) for entry in run.entries]
        self._incidents += [later.incident(row, place) for row in run.incidents]
        usual = [in_words(note) for note in run.typed_notes if isinstance(note, ServedBefore)]
        for note in (*run.warnings, *run.notes):
            if note not in usual:
                self._note(note, reading)
        if run.reactions is not None:
            milestones = self._reactions.milestones if self._reactions else Milestones()
            self._reactions = Reactions(milestones + run.reactions.milestones)
            self._failovers += [
                replace(each, at_s=each.at_s + place.began_s) for each in run.reactions.failovers
            ]

    def _note(self, text: str, reading: Reading) -> None:
        self._notes.setdefault(text, []).append(reading)

    def _add_verdict(self, verdict: Verdict, context: str, reading: Reading) -> None:
        """The first of the worst verdicts stands for its checker. If all are valid, the last one does, unless
        an earlier one `is_excused`."""
        statuses = self._statuses.setdefault(verdict.checker, Counter())
        if verdict.status is not Status.VALID or not reading.after:
            statuses[verdict.status] += 1
        severity = _SEVERITY[verdict.status]
        if is_excused(verdict):
            severity = 1
        elif verdict.status is Status.VACUOUS and verdict.details.get(HAD_NO_OCCASION):
            severity = -1
        shown = self._shown.get(verdict.checker)
        if shown is None or severity > shown.severity or severity == shown.severity == 0:
            self._shown[verdict.checker] = _Shown(verdict, len(self.records), severity, context)

    def _context(self, reading: Reading) -> str:
        """Says what has happened since the keys of a second reading were last seen."""
        if not (reading.after and (seen := self.latest.get(reading.number))):
            return ""
        since = []
        for entry in reversed(self.entries):
            if entry.intended_s < seen.until_s:
                break
            if not entry.skipped:
                since.append(entry.fault)
        counts = [f"{fault} {_times(count)}" for fault, count in Counter(reversed(since)).items()]
        faults = f"the faults since then were {joined(counts)}" if counts else "no fault has come since then"
        return f"; no violation had shown in these keys until {seen.until_s:.1f} s of the run, and {faults}"

    def _verdict(self, unfinished: str) -> Verdict:
        own = self._of_rounds(unfinished)
        status = worst([own.status, *[shown.verdict.status for shown in self._shown.values()]])
        decisive = min(
            [shown.position for shown in self._shown.values() if shown.verdict.status is status], default=-1
        )
        ordered = list(self._shown.values())
        if status is not Status.VALID:
            ordered.sort(key=lambda shown: shown.position != decisive)
        parts = [self._of_checker(shown, shown.position == decisive) for shown in ordered]
        parts = [own, *parts] if status is Status.VALID else [*parts, own]
        summary = "; ".join(f"{title(part)}: {part.summary}" for part in deciding(status, parts))
        return Verdict("run", status, summary, {}, tuple(parts))

    def _of_checker(self, shown: _Shown, is_decisive: bool) -> Verdict:
        verdict, record = shown.verdict, self.records[shown.position]
        statuses = self._statuses[verdict.checker]
        if verdict.checker == "faults" and verdict.status is Status.VALID:
            whole = fault_ledger.judge(self.entries, self.requested)
            if whole.status is Status.VALID:
                return whole
        where = f"in {record.reading.title}"
        if verdict.status is not Status.VALID and record.number > 1:
            where += f", whose times count from {record.began_s:.1f} s"
        summary = f"{where}, {verdict.summary}{shown.context}"
        if verdict.status is Status.VALID:
            summary = f"valid in {counted(statuses[Status.VALID], 'round')}; {summary}"
        elif (others := statuses[verdict.status] - 1) > 0:
            summary += f"; later, this checker was {verdict.status.value} {_times(others)} more"
        details = {**verdict.details, "round": record.number, "round_dir": record.folder}
        if CLAIM in details:
            details[CLAIM] = f"{where}, {details[CLAIM]}"
        explains_others = verdict.explains_others and is_decisive and verdict.status is not Status.VALID
        return replace(verdict, summary=summary, details=details, explains_others=explains_others)

    def _of_rounds(self, unfinished: str) -> Verdict:
        statuses = Counter(record.status for record in self.records if not record.after)
        played = joined([f"{count:,} {status}" for status, count in statuses.most_common()] or ["none"])
        summary = f"{counted(self.rounds, 'round')} ({played}) with {counted(self.operations, 'operation')}"
        details = {"statuses": dict(statuses), "unread": sorted(self.unread), UNFINISHED: unfinished}
        problems = [unfinished] if unfinished else []
        if self.unread:
            problems.append(
                f"the keys of {counted(len(self.unread), 'earlier round')} were not read again at the end, "
                "so a late loss would have gone unnoticed"
            )
        if problems or not self.rounds:
            return Verdict(NAME, Status.UNKNOWN, "; ".join([*problems, summary]), details)
        if any(record.after for record in self.latest.values()):
            summary += "; the keys of the earlier rounds were read again at the end"
        return Verdict(NAME, Status.VALID, summary, details)

    def _notes_of_rounds(self) -> list[str]:
        notes = []
        for text, (first, *others) in list(self._notes.items())[:NOTES_MAX]:
            also = f" and {counted(len(others), 'later round')}" if others else ""
            notes.append(f"in {first.title}{also}: {text}")
        if any(shown.verdict.status is Status.VACUOUS for shown in self._shown.values()):
            notes.append("if a round needs more time, raise --round-time, and not --time-limit")
        if (more := len(self._notes) - NOTES_MAX) > 0:
            notes.append(f"the reports of the rounds have {counted(more, 'further note')}")
        return notes


def is_excused(verdict: Verdict) -> bool:
    """Whether it is only valid because the system may lose data, or because the user accepts the failure."""
    has_excuse = verdict.details.get("may_be_lost") or first_of(Accepted, verdict.notes)
    return verdict.status is Status.VALID and bool(has_excuse)


def figures_of(history: Sequence[Op]) -> RoundFigures:
    """Reads between the faults and at the end are left out, because they are not sent at the run's rate."""
    operations = [operation for operation in pair(history) if not operation.invoke.final]
    stats = stats_of("", operations)
    seconds = max([operation.invoke.time for operation in operations], default=0) / 1e9
    return RoundFigures(
        seconds, stats.ok, stats.fail, stats.info, stats.latency_ms(0.5), stats.latency_ms(0.99)
    )


def _times(count: int) -> str:
    return {1: "once", 2: "twice"}.get(count, f"{count:,} times")
