"""Gives a finding its cause: the write that rests on a stale read, and the view that has sent it."""

from __future__ import annotations

import re
import time
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from stormcellar.checkers.serial.changes import Change
from stormcellar.checkers.serial.facts import Facts
from stormcellar.checkers.serial.findings import Harm, SerialAnomaly
from stormcellar.checkers.serial.model import has_written
from stormcellar.checkers.serial.times import TIME, seconds_of
from stormcellar.harness.one_run.analysis.node_errors import short_path
from stormcellar.harness.one_run.report.explanation import remedies
from stormcellar.harness.one_run.report.explanation.build import Fault, explain
from stormcellar.harness.one_run.report.explanation.causes import StaleRead, stale_reads
from stormcellar.harness.one_run.report.explanation.scene import RequestAttempt, Scene
from stormcellar.harness.one_run.report.explanation.value import Explanation
from stormcellar.harness.races.replay.replays import Execution
from stormcellar.harness.races.results import Finding, Kind, Party, Symptom
from stormcellar.harness.races.setups import SoloRun
from stormcellar.harness.statements.recording import Recording
from stormcellar.harness.statements.step import Step

TITLE_CHARS: Final = 60
TIME_ZONES_S: Final = 15 * 3_600


class Played(NamedTuple):
    """A try. The request that was held or killed is the first."""

    facts: Facts
    requests: Sequence[SoloRun]
    executions: Sequence[Execution]

    @property
    def steps(self) -> list[Step]:
        return [step for execution in self.executions for step in execution.steps]


class Blamed:
    """Its `symptom` is cheap, because most findings repeat an earlier one. Only `explained` does the rest."""

    def __init__(self, finding: SerialAnomaly, played: Played) -> None:
        self.harm, self.kind = finding.harm, _kind_of(finding, played.facts)
        self._finding, self._played = finding, played
        self._stale = _stale_read(finding, played) if self.kind == "race" else None
        self._at = 0
        """The position of the request that is to blame."""
        if self._stale:
            self._at = self._stale.read.step.operation or 0
        elif self.kind == "error" and played.executions[0].status < 500:
            self._at = 1
        self.route = played.requests[self._at].operation.route
        self._table = "the response"
        if finding.tables:
            self._table = self._stale.read.access.name if self._stale else finding.tables[0]
        self._model = ""
        if self._stale and self._stale.own and self._table in finding.tables:
            self._model = played.executions[self._at].models.get(self._stale.own.step, "")
        names = [f"{self.kind}: {subject} in {self.route}" for subject in self._subjects()]
        as_in_file = tuple(" ".join(name.replace("#", "").split()) for name in names)
        self.symptom = Symptom(self.kind, as_in_file, self._cause(), self.route, self.harm)

    def explained(self) -> Finding:
        finding, played, stale = self._finding, self._played, self._stale
        explanation = _explanation(finding, played)
        headline = finding.sentence
        steps = [execution.held for execution in played.executions]
        if stale:
            steps[self._at], steps[1 - self._at] = (stale.own or stale.read).step, stale.change.step
        if stale and finding.tables:
            headline, remedy = self._of_stale_read(stale)
        elif explanation.diagnosis:
            remedy = explanation.diagnosis.remedy
        elif self.kind == "crash":
            remedy = "Make all changes of the request in one transaction."
        else:
            remedy = remedies.in_users_words(remedies.LOCK_SHARED_ROW, played.steps)
        parties = [
            Party(_title(solo), execution.status, solo.operation.id.test, _place(step))
            for solo, execution, step in zip(played.requests, played.executions, steps, strict=True)
        ]
        details = headline, tuple(parties), self._difference(), remedy, explanation
        return Finding(self.kind, self.symptom.names, self.symptom.cause, self.route, self.harm, *details)

    def _subjects(self) -> list[str]:
        """What is wrong. A timestamp is only named if nothing else is, because it depends on the speed of the
        machine whether two of them differ enough."""
        finding = self._finding
        if self.kind == "error":
            ended = self._played.executions[self._at].ended
            return [ended.error.partition(":")[0] if ended and ended.error else finding.family]
        if self.kind == "crash":
            return ["half-done change"]
        if not finding.columns:
            return ["two winners" if finding.harm is Harm.DUPLICATE else f"wrong {finding.family}"]
        changes = [change for solo in self._played.requests for change in solo.changes]
        stamps = {name for change in changes for name in _timestamps(change)}
        return [name for name in finding.columns if name not in stamps] or finding.columns

    def _cause(self) -> str:
        if not (self._stale and self._finding.tables):
            return ""
        if self._model:
            return f"save() of {self._model}"
        return f"stale read of {self._table} at {_place(self._stale.read.step) or self.route}"

    def _of_stale_read(self, stale: StaleRead) -> tuple[str, str]:
        """The headline and the remedy."""
        table, played = self._table, self._played
        if model := self._model:
            store = stale.read.step.store
            lock = "select_for_update()" if store and store.has_row_locks else "an IMMEDIATE transaction"
            return (
                f"{model}.save() writes a whole row of {table} that is out of date",
                f"Use save(update_fields=[...]). If a new value depends on the old row, also use {lock}.",
            )
        is_update = stale.change.access.use != "insert"
        remedy = remedies.in_users_words(
            remedies.LOCK_ROW if is_update else remedies.LOCK_SHARED_ROW, played.steps
        )
        if not is_update:
            remedy += " Against duplicates, a unique constraint works, too."
        where = f" at {_place(stale.read.step)}" if stale.read.step.origin else ""
        return f"{self.route} acts on a read of {table}{where} that is out of date", remedy

    def _difference(self) -> str:
        """The judge indents each difference below the order with which it has compared."""
        ended = self._played.executions[self._at].ended
        if self.kind == "error" and ended and ended.error:
            return ended.error
        differences = [line.strip() for line in self._finding.lines if line.startswith(" ")]
        differences.sort(key=lambda line: not re.match(rf"{re.escape(self._table)}\b", line))
        if len(differences) > 1:
            return f"{differences[0]}, among other differences"
        return differences[0] if differences else "; ".join(self._finding.lines)


def _kind_of(finding: SerialAnomaly, facts: Facts) -> Kind:
    if finding.kind == "other":
        return "lesser"
    if facts.crash is not None:
        return "crash"
    return "error" if finding.kind == "error" else "race"


def _stale_read(finding: SerialAnomaly, played: Played) -> StaleRead | None:
    """The likeliest one: it has missed more than a timestamp, its reader then writes that table, and the
    table has wrong data. Both requests of a lost update have read too early, but only the later write does
    the harm."""

    def doubt(stale: StaleRead) -> tuple[int, ...]:
        is_first = bool(
            stale.own and (stale.own.step.answered_ns or 0) < (stale.change.step.answered_ns or 0)
        )
        is_spoiled = stale.read.access.name in finding.tables
        changes = played.requests[stale.change.step.operation or 0].changes
        missed = [change for change in changes if change.table == stale.read.access.name]
        is_slight = not is_spoiled and all(map(_only_renews_times, missed))
        return is_slight, stale.own is None, not is_spoiled, is_first, (stale.own or stale.read).step.sent_ns

    reads = stale_reads(Scene(played.steps, ()))
    return min(
        [stale for stale in reads if stale.read.access.name not in played.facts.ignored],
        key=doubt,
        default=None,
    )


def _timestamps(change: Change) -> Iterator[str]:
    """The columns that it has stamped with the present time, unless that fills an empty one."""
    now_s = time.time()
    for column, value in change.values.items():
        if value and TIME.fullmatch(value) and (change.kind == "new" or change.before.get(column)):
            is_present = abs((seconds_of(value, now_s) or 0) - now_s) < TIME_ZONES_S
            if is_present and has_written(change, column):
                yield f"{change.table}.{column}"


def _only_renews_times(change: Change) -> bool:
    written = [column for column in change.values if has_written(change, column)]
    return change.kind == "changed" and all(TIME.fullmatch(change.before[column] or "") for column in written)


def _explanation(finding: SerialAnomaly, played: Played) -> Explanation:
    requests = []
    for span, execution in zip(played.facts.spans, played.executions, strict=True):
        outcome = f"got {execution.status or 'no response'}"
        times = execution.began_ns, execution.ended_ns
        title, name = f"request {span.position + 1}", execution.replay.request.title
        requests.append(RequestAttempt(execution.operation, title, *times, outcome, name=name))
    first = played.executions[0]
    faults = [] if first.ended else [Fault("the kill of app", "the kill of app", first.ended_ns, ["app"])]
    recording = Recording(played.steps, start_ns=first.began_ns)
    made = explain(finding.sentence, recording, requests, faults, spoiled=finding.tables)
    return replace(made, assertion=tuple(finding.lines))


def _title(solo: SoloRun) -> str:
    title = solo.execution.replay.request.title
    return title if len(title) <= TITLE_CHARS else solo.operation.route


def _place(step: Step | None) -> str:
    return f"{short_path(step.origin.file)}:{step.origin.line}" if step and step.origin else ""
