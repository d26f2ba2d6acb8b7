"""Gives a finding its cause: the write that rests on a stale read, and the function that has sent it."""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Final

from msgspec.structs import asdict
from msgspec.structs import replace as replace_fields

from stormcellar.checkers.operations import sentence
from stormcellar.checkers.serial.changes import Change
from stormcellar.checkers.serial.excuses import ID
from stormcellar.checkers.serial.facts import Facts
from stormcellar.checkers.serial.findings import (
    Discrepancy,
    Harm,
    SerialAnomaly,
    Surplus,
    WrongValue,
    is_of_amount,
    table_of,
)
from stormcellar.checkers.serial.model import has_written
from stormcellar.checkers.serial.statuses import OF_CALLS, RETURNED
from stormcellar.checkers.serial.times import NUMBER, TIME, seconds_of
from stormcellar.harness.overlaps.diagnosis.build import Fault, explain
from stormcellar.harness.overlaps.diagnosis.causes import (
    Blame,
    StaleRead,
    check_of_duplicate,
    is_unhandled_duplicate,
    place_of,
    reads_behind,
    stale_reads,
)
from stormcellar.harness.overlaps.diagnosis.patterns import HALF_DONE, pattern_of
from stormcellar.harness.overlaps.diagnosis.rows import contradiction
from stormcellar.harness.overlaps.diagnosis.scene import RequestAttempt, Scene, Touch
from stormcellar.harness.overlaps.diagnosis.value import Explanation
from stormcellar.harness.overlaps.names import as_line
from stormcellar.harness.races.diagnosis.doubts import Suspicion, doubts_about
from stormcellar.harness.races.diagnosis.functions import deciding_function, short_stack, writing_functions
from stormcellar.harness.races.diagnosis.writers import Writers
from stormcellar.harness.races.model.messages import Post
from stormcellar.harness.races.model.own_files import is_own_file
from stormcellar.harness.races.model.results import Doubt, Finding, Kind, Party, Symptom
from stormcellar.harness.races.setups.common_rows import fields_of
from stormcellar.harness.races.setups.played import PlayedTry
from stormcellar.harness.races.setups.replays import Execution
from stormcellar.harness.races.setups.setups import SoloRun
from stormcellar.harness.statements.footprints import footprint
from stormcellar.harness.statements.helpers import knows_statement, stack_of
from stormcellar.harness.statements.recording import Recording
from stormcellar.harness.statements.source_lines import source_line
from stormcellar.harness.statements.step import Step
from stormcellar.old_names import keep_attributes
from stormcellar.source_paths import short_path

keep_attributes(__name__)

TITLE_CHARS: Final = 60
FIELDS_MAX: Final = 3
TIME_ZONES_S: Final = 15 * 3_600


def diagnose(
    anomaly: SerialAnomaly,
    played: PlayedTry,
    wrong_values: Sequence[WrongValue] = (),
    surpluses: Sequence[Surplus] = (),
) -> Attribution:
    """Finds the request, the read and the write that are to blame for one of the judge's findings. The last
    two arguments are those of its answer."""
    kind, writers = _kind_of(anomaly, played.facts), Writers(played)
    stale = writers.stale_read(anomaly.tables) if kind == "race" else None
    return Attribution(anomaly, played, kind, writers, stale, wrong_values, surpluses)


@dataclass(frozen=True)
class Attribution:
    """A finding of the judge with the `stale` read that is to blame. Its `symptom` is cheap, because most
    findings repeat an earlier one, and only `explained` does the rest.

    One of its `parts` `is_undoing` if that read has led to an update that undoes a change. The `former_route`
    is the one after which release 0.2 has named the whole."""

    anomaly: SerialAnomaly
    played: PlayedTry
    kind: Kind
    writers: Writers
    stale: StaleRead | None
    wrong_values: Sequence[WrongValue] = ()
    surpluses: Sequence[Surplus] = ()
    is_undoing: bool = False
    former_route: str = ""
    names_timestamps: bool = False
    """Is set at the base of a change, which may have left nothing but a timestamp wrong."""

    @property
    def blamed(self) -> int:
        """The position of the request that is to blame."""
        if self.stale:
            return self.stale.read.step.operation or 0
        return 1 if self.kind == "error" and self.played.executions[0].status < 500 else 0

    @property
    def route(self) -> str:
        return self.played.requests[self.blamed].operation.route

    @cached_property
    def doubts(self) -> tuple[Doubt, ...]:
        if self.kind != "race":
            return ()
        columns = [column for column, _ in self._errors()]
        facts = self.blamed, self.stale, self._write, columns, self.wrong_values, self.surpluses
        return doubts_about(Suspicion(self.anomaly, self.played, *facts))

    @cached_property
    def symptom(self) -> Symptom:
        """The finding before its proof. A race with a doubt keeps its names, so that it stays accepted."""
        writes_what_it_read = self.stale is not None and self.stale.own is not None
        function = writing_functions(self._write, self.route, with_view=not writes_what_it_read)
        errors, route = self._errors(), self.former_route or self.route
        stale_tables = [self.stale.read.access.name] if self.stale else []
        return Symptom(
            self.doubts[0].kind if self.doubts else self.kind,
            tuple(
                as_line(f"{self.kind}: {error} in {self._functions_of(subject) or function}")
                for subject, error in errors
            ),
            self._cause(),
            self.route,
            self.anomaly.harm,
            former_names=tuple(f"{self.kind}: {subject} in {route}" for subject, _ in errors),
            function=function,
            is_double_click=self.played.is_double_click,
            tables=tuple(dict.fromkeys([*stale_tables, *self.anomaly.tables])),
            wrong=tuple(subject for subject, _ in errors if table_of(subject) in self.anomaly.tables),
            repeats_effect=self.anomaly.kind == "data" and not self.anomaly.tables,
            has_amount=self._has_amount(),
            is_of_stock_view=bool(self._model) and not _has_own_line(self._write),
        )

    def _has_amount(self) -> bool:
        if any(is_of_amount(error) for _, error in self._errors()):
            return True
        changes = [
            each
            for solo in self.played.requests
            for each in solo.changes
            if each.table in self.anomaly.tables
        ]
        values = [own for change in changes if change.kind == "new" for own in change.values.items()]
        numbers = [
            float(value)
            for column, value in values
            if value and NUMBER.fullmatch(value) and not ID.search(column)
        ]
        return any(number not in (0, 1) for number in numbers)

    def parts(self) -> list[Attribution]:
        """Splits it by the writes that are to blame, of which there is usually one. An update that has undone
        a change is a bug by itself, so it gets its own finding even if the same try shows another race."""
        if self.kind != "race" or not self.anomaly.errors or self.played.is_double_click:
            return [self]
        undoing = self.writers.undoing(self.anomaly.tables)
        errors = defaultdict[Step | None, list[tuple[str, str]]](list)
        for column, error in self._errors():
            write = undoing[column].own if column in undoing else None
            errors[write.step if write and write.step is not self._write else None].append((column, error))
        if list(errors) == [None]:
            return [self]
        parts = []
        for step, own in errors.items():
            part = replace(self, anomaly=replace_fields(self.anomaly, errors=own), former_route=self.route)
            parts.append(replace(part, stale=undoing[own[0][0]], is_undoing=True) if step else part)
        return parts

    def explained(self) -> Finding:
        """The whole finding, with its parties and its explanation."""
        played, stale = self.played, self.stale
        steps = [execution.held for execution in played.executions]
        if stale:
            own = (stale.own or stale.read).step
            steps[self.blamed] = own if knows_statement(own.origin, own) else stale.read.step
            steps[1 - self.blamed] = stale.change.step
        caveat = about_posts([execution.ended.posts for execution in played.executions if execution.ended])
        notes = [f"Derived: {played.derivation}."] if played.derivation else []
        notes += [f"Doubt: {doubt.reason}. To settle it, {doubt.remedy}." for doubt in self.doubts]
        notes += [f"Caveat: {caveat}."] if caveat else []
        explanation = self._explanation()
        return Finding(
            **asdict(self.symptom),
            parties=_told_apart(
                list(map(_party, played.requests, played.executions, steps)), played.requests
            ),
            difference=self._difference(),
            explanation=replace(explanation, assertion=(*explanation.assertion, *notes)),
            derivation=played.derivation,
            caveat=caveat,
            doubts=self.doubts,
        )

    @property
    def _table(self) -> str:
        """The table that is to blame, if any has wrong data."""
        if not self.anomaly.tables:
            return ""
        return self.stale.read.access.name if self.stale else self.anomaly.tables[0]

    @property
    def _model(self) -> str:
        """The model whose `save()` has written back a stale row, if that is the cause."""
        if not (self.stale and self.stale.own and has_spoiled_own_row(self.stale, self.anomaly)):
            return ""
        return self.played.executions[self.blamed].models.get(self.stale.own.step, "")

    @cached_property
    def _write(self) -> Step | None:
        """The write by which the request that is to blame has acted on its stale read."""
        if self.is_undoing and self.stale and self.stale.own:
            return self.stale.own.step
        if self.kind == "error" and (
            refused := unhandled_duplicate(self.played.executions[self.blamed].steps)
        ):
            return refused.step
        telling = min(self.anomaly.tables, key=self._rank_of, default="")
        return self.writers.acting_write(self.blamed, self.stale, telling)

    def _functions_of(self, subject: str) -> str:
        """Who has made a column wrong. It is empty for any other subject."""
        is_column = self.kind == "race" and table_of(subject) in self.anomaly.tables
        return self.writers.functions_of(subject) if is_column else ""

    def _explanation(self) -> Explanation:
        finding, played = self.anomaly, self.played
        stale = _check_behind_error(played) if self.kind == "error" else self.stale
        blame = Blame(stale, self._model, finding.columns) if stale else None
        first = played.executions[0]
        kill = Fault("the kill of app", "the kill of app", first.ended_ns, ["app"])
        recording, faults = Recording(played.steps, start_ns=first.began_ns), [] if first.ended else [kill]
        made = explain(
            finding.sentence, recording, _attempts(played), faults, (), finding.tables, blame=blame
        )
        made = replace(made, assertion=tuple(finding.lines), has_statements_file=False)
        if blame and finding.tables:
            scene = Scene(played.steps, ())
            reads = reads_behind(scene, blame.stale, pattern_of(scene, blame, finding.tables).steps)
            lines = sentence(finding.sentence), *self._lines()
            return replace(made, headline=blame.headline(self.route, reads), assertion=lines)
        if finding.kind == "data" and not finding.tables:  # an effect
            deed = f"and {blame.headline(self.route)}" if blame else f"in {self.route}"
            made = replace(made, headline=f"{made.headline}, {deed}")
        if self.doubts and finding.family == "response":
            return replace(made, diagnosis=None)
        return replace(made, diagnosis=HALF_DONE) if self.kind == "crash" else made

    def _lines(self) -> list[str]:
        """The judge's lines with the most telling difference. It only lists the first few, which may lack
        that one."""
        lines, telling = list(self.anomaly.lines), f"  {self._telling().description}"
        if telling not in lines:
            lines.insert(next(at for at, line in enumerate(lines) if line.startswith(" ")), telling)
        return lines

    def _errors(self) -> list[tuple[str, str]]:
        """What is wrong, as `SerialAnomaly.errors`. A timestamp is only named if nothing else is, because it
        depends on the speed of the machine whether two of them differ enough."""
        finding = self.anomaly
        if self.kind in ("error", "crash") or not finding.errors:
            return [(self._subject(), self._subject())]
        changes = [change for solo in self.played.requests for change in solo.changes]
        stamps = {name for change in changes for name in _timestamps(change)}
        errors = [
            (column, error)
            for column, error in finding.errors
            if self.names_timestamps or column not in stamps
        ]
        return sorted(errors or finding.errors, key=lambda each: self._rank_of(table_of(each[0])))

    def _rank_of(self, table: str) -> tuple[bool, bool]:
        """Orders the tables. The one that is to blame tells most, and one to which the requests only append
        tells least."""
        accesses = [access for step in self.played.steps for access in footprint(step).accesses]
        return table != self._table, {access.use for access in accesses if access.name == table} == {"insert"}

    def _subject(self) -> str:
        """What is wrong if no column is."""
        finding = self.anomaly
        if self.kind == "error":
            ended = self.played.executions[self.blamed].ended
            return ended.error.partition(":")[0] if ended and ended.error else finding.family
        if self.kind == "crash":
            return "half-done change"
        return "two winners" if finding.harm is Harm.DUPLICATE else f"wrong {finding.family}"

    def _cause(self) -> str:
        """What findings are grouped by. Functions that share the line of a read each make their own decision
        from it."""
        if not (self.stale and self.anomaly.tables):
            return ""
        if self._model:
            return f"save() of {self._model}"
        read = self.stale.read.step
        function = deciding_function(read, self._write) or self.route
        return f"stale read of {self._table} at {place_of(read)} for {function}"

    def _difference(self) -> str:
        ended = self.played.executions[self.blamed].ended
        if self.kind == "error":
            return ended.error if ended and ended.error else self.anomaly.sentence
        differences = self.anomaly.differences
        if not differences:
            return "; ".join(self.anomaly.lines)
        telling = self._telling()
        text = telling.description
        if others := [table for table in self.anomaly.tables if table != telling.table]:
            text += f"; also wrong: {', '.join(others)}"
        elif differences[1:]:
            text += ", among other differences"
        if telling.table != self._table and (both := self._contradiction()):
            return f"{both}; {text}"
        return text

    def _telling(self) -> Discrepancy:
        """The difference in the table after which the finding is named."""
        named = table_of(self._errors()[0][0])
        return min(
            self.anomaly.differences,
            key=lambda difference: (difference.table != named, self._rank_of(difference.table)),
        )

    def _contradiction(self) -> str:
        """Two decisions that exclude each other. Of an order that is both cancelled and shipped, the row only
        shows the later decision."""
        stale = self.stale
        if not (stale and stale.own and stale.is_of_own_row):
            return ""
        what = contradiction(stale.read.step, stale.change.step, stale.own.step)
        return f"{stale.own.describe(stale.change)}: {what}" if what else ""


def _has_own_line(step: Step | None) -> bool:
    """Whether the project has asked for a write. A model's own `save` only passes it on."""
    lines = [line for line in (stack_of(step) if step else ()) if is_own_file(line.file)]
    return any(not ((source := source_line(line)) and source.passes_on) for line in lines)


def _told_apart(parties: Sequence[Party], requests: Sequence[SoloRun]) -> tuple[Party, ...]:
    """Gives two requests with one title the fields that only one of them has."""
    fields = [set(fields_of(solo.execution.replay.request)) for solo in requests]
    if len(parties) < 2 or parties[0].title != parties[1].title or fields[0] == fields[1]:
        return tuple(parties)
    own = [", ".join(sorted(fields[at] - fields[1 - at])[:FIELDS_MAX]) for at in (0, 1)]
    return tuple(
        replace_fields(party, title=f"{party.title} with {names}") if names else party
        for party, names in zip(parties, own, strict=True)
    )


def has_spoiled_own_row(stale: StaleRead, finding: SerialAnomaly) -> bool:
    """Whether writing back the stale row can explain what is wrong with its table: a wrong value, or a row
    that the other request had deleted. Any other extra row comes from a decision."""
    table = stale.read.access.name
    if not stale.is_of_own_row or table not in finding.tables:
        return False
    has_wrong_value = any(column.startswith(f"{table}.") for column in finding.columns)
    return has_wrong_value or stale.change.access.use == "delete"


def unhandled_duplicate(steps: Sequence[Step]) -> Touch | None:
    """The last write of a request that a unique index has refused, unless the request has coped with that."""
    scene = Scene(steps, ())
    writes = [touch for touch in scene.touches if touch.access.changes and not touch.access.is_implied]
    return next((write for write in reversed(writes) if is_unhandled_duplicate(scene, write)), None)


def about_posts(posts: Sequence[Sequence[Post]]) -> str:
    """The caveat for a try whose requests have sent these POSTs. It is empty unless both have sent the same
    one."""
    if len(posts) < 2 or not (shared := [post for post in posts[0] if post in posts[1]]):
        return ""
    file, line, _ = shared[-1].line
    return (
        f"both sent the same POST at {short_path(file)}:{line} before a write, and a mock accepted it twice; "
        "if the real service refuses the second one, this result may not occur"
    )


def _kind_of(finding: SerialAnomaly, facts: Facts) -> Kind:
    if finding.kind == "other":
        return "lesser"
    if facts.crash is not None:
        return "crash"
    return "error" if finding.kind == "error" else "race"


def _check_behind_error(played: PlayedTry) -> StaleRead | None:
    """The check that has missed a duplicate. The data are right, so a refused insert explains a server error
    better than any lost update."""
    scene = Scene(played.steps, ())
    return check_of_duplicate(scene, stale_reads(scene))


def _timestamps(change: Change) -> Iterator[str]:
    """The columns that it has stamped with the present time, unless that fills an empty one."""
    now_s = time.time()
    for column, value in change.values.items():
        if value and TIME.fullmatch(value) and (change.kind == "new" or change.before.get(column)):
            is_present = abs((seconds_of(value, now_s) or 0) - now_s) < TIME_ZONES_S
            if is_present and has_written(change, column):
                yield f"{change.table}.{column}"


def _attempts(played: PlayedTry) -> list[RequestAttempt]:
    requests: list[RequestAttempt] = []
    for span, execution in zip(played.facts.spans, played.executions, strict=True):
        outcome = _outcome_of_call(execution) or f"got {execution.status or 'no response'}"
        times = execution.began_ns, execution.ended_ns
        title, name = (
            f"{'call' if execution.replay.capture.facts else 'request'} {span.position + 1}",
            execution.replay.request.title,
        )
        if any(earlier.title == title for earlier in requests):
            title = f"the duplicate of {title}"
        requests.append(RequestAttempt(execution.operation, title, *times, outcome, name=name))
    return requests


def _party(solo: SoloRun, execution: Execution, step: Step | None) -> Party:
    operation = solo.operation
    of_call = _outcome_of_call(execution), operation.callers, operation.is_helper or solo.may_be_dry_run
    return Party(
        _title(solo), execution.status, operation.id.test, place_of(step), short_stack(step), *of_call
    )


def _outcome_of_call(execution: Execution) -> str:
    """How a direct call has ended. It is empty if there is a real status."""
    if execution.ended is None or execution.status not in OF_CALLS:
        return ""
    if execution.status == RETURNED:
        return "returned"
    return f"raised {execution.ended.error.partition(':')[0] or 'an exception'}"


def _title(solo: SoloRun) -> str:
    title = solo.execution.replay.request.title
    return title if len(title) <= TITLE_CHARS else solo.operation.route
