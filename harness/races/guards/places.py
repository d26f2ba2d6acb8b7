"""Classes each place that writes as guarded, unguarded or unknown.

`recording/assessor.py` has judged each write within its own operation. Here the writes of one line come
together, and meet what only the whole suite shows: the unique indexes, and the rivals that change a column.

A write-back only counts as unguarded if some test changes another column of its table, so Django's admin
is no rival unless a test uses it. The read of another thread may be taken for the request's own, and make
a write look unguarded.
"""

from __future__ import annotations

import linecache
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence, Set
from dataclasses import dataclass
from functools import cache
from typing import Final, Literal, NamedTuple

from stormcellar.checkers.serial.changes import bare_name
from stormcellar.harness.races.frameworks import known
from stormcellar.harness.races.model import records
from stormcellar.harness.races.model.code import digest_of
from stormcellar.harness.races.model.hazards import OF_DUPLICATES, Assessment, Hazard, Protection, Reliance
from stormcellar.harness.races.model.messages import Frame
from stormcellar.harness.races.model.operations import Operation, RequestId, SentWrite, Suite
from stormcellar.harness.races.model.own_files import is_own_file, is_test_code
from stormcellar.harness.races.model.records import WriteRecord
from stormcellar.harness.statements.helpers import deciding_line, function_of
from stormcellar.harness.statements.source_lines import caught_around
from stormcellar.harness.statements.step import Origin
from stormcellar.old_names import keep_attributes
from stormcellar.source_paths import short_path

State = Literal["suspect", "unknown", "guarded"]
"""The first of these is printed as "unguarded"."""

NOT_AN_OPERATION: Final = "it belongs to no request or call that can be searched"
NOT_UNDERSTOOD: Final = "we could not see what it relies on"
NO_RIVAL: Final = (
    "it writes back columns that it has not changed, but no test shows other code that changes them"
)


class Site(NamedTuple):
    """The `line` that writes a `table`. If only a framework's code does, the `route` stands for that line."""

    table: str
    line: Origin | None
    route: str = ""

    @property
    def function(self) -> str:
        return function_of(self.line) if self.line else self.route

    @property
    def text(self) -> str:
        """The text of its line, without the spaces. Only the `record` of release 0.4 has that."""
        return "".join(linecache.getline(*self.line[:2]).split()) if self.line else ""

    def __str__(self) -> str:
        return f"{short_path(self.line.file)}:{self.line.line}" if self.line else self.route


class Rival(NamedTuple):
    """An operation that sets these of the `columns` on which a write relies."""

    operation: Operation
    columns: frozenset[str]


class Exposure(NamedTuple):
    """An `operation` in which a hazard has no guard, with the line of its `read`. Its `rivals` could make
    that read untrue, the likeliest first."""

    operation: Operation
    columns: frozenset[str]
    read: Origin | None
    rivals: tuple[Rival, ...]


@dataclass(frozen=True)
class OpenHazard:
    """A hazard of one site that nothing guards. The `exposures` begin with the cheapest one to replay."""

    hazard: Hazard
    site: Site
    exposures: tuple[Exposure, ...]

    @property
    def name(self) -> str:
        """Is the same in each run, and survives an edit that only moves lines."""
        return f"{self.hazard.value} of {self.site.table} in {self.site.function}"

    @property
    def key(self) -> str:
        """Also tells apart the lines of one function."""
        return digest_of(self.name, self.site.line and self.site.line.line)

    @property
    def columns(self) -> frozenset[str]:
        """Those that any rival sets."""
        return frozenset().union(*(rival.columns for each in self.exposures for rival in each.rivals))

    @property
    def severity(self) -> tuple[bool, int, int, str]:
        """A key for sorting, which puts the gravest first. A helper's callers may have the guard."""
        first = self.exposures[0].operation
        return first.is_helper, self.hazard.rank, first.size, self.name


@dataclass(frozen=True)
class WritePlace:
    """One place that writes. It has its open `hazards`, the gravest first, and the `guards` that keep any
    others closed, each with the hazard that it closes, if there is one. `why_unknown` can follow
    "because"."""

    site: Site
    hazards: tuple[OpenHazard, ...] = ()
    guards: frozenset[tuple[Protection, Hazard | None]] = frozenset()
    why_unknown: str = ""
    writes_back: bool = False
    """Whether it writes back columns without a guard, even if no rival is known."""

    @property
    def hazard_columns(self) -> dict[Hazard, frozenset[str]]:
        hazards = {Hazard.WRITE_BACK: frozenset[str]()} if self.writes_back else {}
        return hazards | {each.hazard: each.columns for each in self.hazards}

    @property
    def record(self) -> object:
        """Its `PlaceRecord`, for programs that were written for release 0.4."""
        fields = self.site.table, self.site.function, self.site.text, self.hazard_columns, self.guards
        return records.PlaceRecord(*fields)  # type: ignore[attr-defined]

    @property
    def state(self) -> State:
        if self.hazards:
            return "suspect"
        return "unknown" if self.why_unknown else "guarded"


class WritePlaces:
    """All places that write, the gravest unguarded write first."""

    def __init__(self, places: Iterable[WritePlace] = ()) -> None:
        def order(place: WritePlace) -> tuple[object, ...]:
            severity = place.hazards[0].severity if place.hazards else ()
            return not place.hazards, severity, place.state == "guarded", str(place.site), place.site.table

        self.places = sorted(places, key=order)

    @property
    def suspects(self) -> list[WritePlace]:
        return [place for place in self.places if place.hazards]

    @property
    def hazards(self) -> list[OpenHazard]:
        """The open ones of all places, the gravest first."""
        return sorted(
            (each for place in self.places for each in place.hazards), key=lambda each: each.severity
        )

    def counts(self) -> Counter[State]:
        return Counter(place.state for place in self.places)


class _Seen(NamedTuple):
    write: SentWrite
    operation: Operation | None
    assessment: Assessment | None


def classify_places(
    suite: Suite, uncompared: Set[str] = frozenset(), is_for_sqlite: bool = False
) -> WritePlaces:
    """The places of a suite's writes, apart from those to the `uncompared` tables. It `is_for_sqlite` if the
    user has said that production uses SQLite."""
    by_site = _by_site(suite, uncompared)
    judge = _Judge(suite, [seen for own in by_site.values() for seen in own], is_for_sqlite)
    return WritePlaces(judge.place(site, own) for site, own in by_site.items())


def records_of(suite: Suite, uncompared: Set[str], is_for_sqlite: bool) -> list[WriteRecord]:
    """Each place that writes, as each operation shows it by itself."""
    by_site = _by_site(suite, uncompared)
    judge = _Judge(suite, [seen for own in by_site.values() for seen in own], is_for_sqlite)
    of_operations = defaultdict[tuple[Site, RequestId], list[_Seen]](list)
    for site, own in by_site.items():
        for seen in own:
            if seen.operation:
                of_operations[site, seen.operation.id].append(seen)
    places = [(id, judge.place(site, own)) for (site, id), own in of_operations.items()]
    return [WriteRecord(id, place.site.table, place.hazard_columns, place.guards) for id, place in places]


def _by_site(suite: Suite, uncompared: Set[str]) -> dict[Site, list[_Seen]]:
    operations = {each.id: each for each in suite.operations if each.status < 500}
    by_site = defaultdict[Site, list[_Seen]](list)
    for write in suite.writes:
        operation = operations.get(write.request) if write.request and not write.is_concurrent else None
        for site, assessment in sites_of(write, suite):
            if site.table not in uncompared:
                by_site[site].append(_Seen(write, operation, assessment))
    return by_site


def sites_of(write: SentWrite, suite: Suite) -> Iterator[tuple[Site, Assessment | None]]:
    """The site of a write in each of its tables, with each assessment that it has there."""
    test_file = suite.tests.get(write.request.test if write.request else write.sender, "")
    for table in sorted(write.tables):
        own: list[Assessment | None] = [each for each in write.assessments if each.table == table]
        for assessment in own or [None]:
            frames = assessment.frames if assessment else write.frames
            if write.request is None:  # the helper of a test is no place that the user could guard
                frames = tuple(frame for frame in frames if not is_test_code(frame[0])) or frames
            line = line_of(frames, write.statement, test_file)
            yield Site(table, line, "" if line else write.sender), assessment


@cache
def line_of(frames: tuple[Frame, ...], shape: str = "", test_file: str = "") -> Origin | None:
    """The project's line that has decided on a statement, or else that of any other application."""
    own = [frame for frame in frames if is_own_file(frame[0])]
    outside_tests = [frame for frame in own if frame[0] != test_file and not is_test_code(frame[0])]
    return deciding_line([Origin(*frame) for frame in outside_tests or own or frames], shape)


def _handles_refusal(assessment: Assessment) -> bool:
    """Whether the code around a write catches the error with which a constraint refuses it."""
    caught = {name for frame in assessment.sent_from for name in caught_around(Origin(*frame))}
    return not caught.isdisjoint(known.DUPLICATE_ERRORS)


class _Judge:
    """Knows the constraints, and the operations that set each column."""

    def __init__(self, suite: Suite, everything: Sequence[_Seen], is_for_sqlite: bool) -> None:
        self._is_for_sqlite = is_for_sqlite
        self._tests = {test: number for number, test in enumerate(suite.tests)}
        self._unique = defaultdict[str, list[frozenset[str]]](list)
        self._exclusions = defaultdict[str, list[frozenset[str]]](list)
        self._partial = defaultdict[str, list[frozenset[str]]](list)
        self._checked = defaultdict[str, set[str]](set)
        for guard in suite.guards:
            words = frozenset(guard.key.split(", "))
            columns = words - {"ignoring case", "partial"}
            if guard.kind == "unique index":
                (self._partial if "partial" in words else self._unique)[guard.table].append(columns)
            elif guard.kind == "exclusion":
                self._exclusions[guard.table].append(columns)
            elif guard.kind == "check":
                self._checked[guard.table] |= columns
        self._setters = defaultdict[str, dict[tuple[str, Assessment], Operation]](dict)
        """For each table, the cheapest operation of each route that updates it in each way."""
        for _, operation, assessment in everything:
            if operation and assessment and assessment.assigned:
                own, way = self._setters[assessment.table], (operation.route, assessment)
                own[way] = min(operation, own.get(way, operation), key=self._cost)

    def place(self, site: Site, seen: Sequence[_Seen]) -> WritePlace:
        """A test that calls a helper lacks the lock of the real callers, so these decide if any has run."""
        assessed = [each for each in seen if each.operation and each.assessment]
        assessed = [each for each in assessed if each.operation and not each.operation.is_helper] or assessed
        if not assessed:
            has_operation = any(each.operation for each in seen)
            return WritePlace(site, why_unknown=NOT_UNDERSTOOD if has_operation else NOT_AN_OPERATION)
        exposures = defaultdict[Hazard, list[Exposure]](list)
        guards, why_unknown = set[tuple[Protection, Hazard | None]](), ""
        writes_back = False
        for write, operation, assessment in assessed:
            assert operation is not None
            assert assessment is not None
            if not assessment.reliances and assessment.guard:
                guards.add((self._guard_of(assessment, assessment.guard), None))
            elif not assessment.reliances:
                why_unknown = NOT_UNDERSTOOD
            for reliance in assessment.reliances:
                if self._is_for_sqlite and reliance.is_immediate and not reliance.guard:
                    reliance = reliance._replace(guard=Protection.DATABASE_LOCK)
                reliance = self._with_checks(self._with_indexes(reliance, assessment), assessment)
                rivals = self._rivals(reliance, assessment, operation)
                if rivals:
                    read = line_of(reliance.read, write.statement) if reliance.read else None
                    exposures[reliance.hazard].append(Exposure(operation, reliance.columns, read, rivals))
                elif reliance.guard:
                    guards.add((reliance.guard, reliance.hazard))
                else:
                    why_unknown, writes_back = NO_RIVAL, True
        hazards = [
            OpenHazard(hazard, site, tuple(sorted(exposures[hazard], key=self._order)))
            for hazard in Hazard
            if hazard in exposures
        ]
        return WritePlace(site, tuple(hazards), frozenset(guards), why_unknown, writes_back)

    def _guard_of(self, assessment: Assessment, guard: Protection) -> Protection:
        """An insert needs no check of its own if it leaves that to a unique index."""
        table = bare_name(assessment.table)
        has_index = len(self._unique[table]) + len(self._partial[table]) > 1  # one is the primary key
        is_left_to_index = guard is Protection.APPENDS and has_index and _handles_refusal(assessment)
        return Protection.UNIQUE_INDEX if is_left_to_index else guard

    def _with_checks(self, reliance: Reliance, assessment: Assessment) -> Reliance:
        """A CHECK constraint on a computed column refuses the increment that would pass its limit."""
        if reliance.guard or reliance.hazard is not Hazard.CHECKED_INCREMENT:
            return reliance
        is_checked = {name.lower() for name in reliance.columns} <= self._checked[bare_name(assessment.table)]
        if is_checked and _handles_refusal(assessment):
            return reliance._replace(guard=Protection.CHECK_CONSTRAINT)
        return reliance

    def _with_indexes(self, reliance: Reliance, assessment: Assessment) -> Reliance:
        """A unique index on what was checked refuses the second write, which leaves only that error. But it
        lets in two different values from a checked range, which only an exclusion constraint refuses. It also
        lets in many NULLs, and many values that differ from a given one, unless that is its condition."""
        if reliance.guard or reliance.hazard not in OF_DUPLICATES:
            return reliance
        checked, ranged, unequal, assigned = (
            {name.lower() for name in own}
            for own in (reliance.columns, reliance.ranged, reliance.unequal, assessment.assigned)
        )
        table = bare_name(assessment.table)
        keys = [key for key in self._unique[table] if key <= checked - ranged - unequal]
        keys += [key for key in self._partial[table] if key <= checked - ranged]
        keys += [key for key in self._exclusions[table] if key <= checked]
        if not any(reliance.hazard is not Hazard.WRITE_SKEW or key & assigned for key in keys):
            return reliance
        if assessment.handles_duplicate or _handles_refusal(assessment):
            return reliance._replace(guard=Protection.UNIQUE_INDEX)
        return reliance._replace(hazard=Hazard.REFUSED_DUPLICATE)

    def _rivals(self, reliance: Reliance, assessment: Assessment, own: Operation) -> tuple[Rival, ...]:
        """A copy of the operation is its rival, except for a write-back, which needs one that sets another
        column. A lock on something else than the row only keeps out those who take a lock, too."""
        if reliance.hazard is not Hazard.WRITE_BACK:
            return () if reliance.guard else (Rival(own, reliance.columns),)
        if reliance.guard not in (None, Protection.OTHER_LOCK):
            return ()
        ranks: dict[Rival, tuple[object, ...]] = {}
        for (_, theirs), rival in self._setters[assessment.table].items():
            is_kept_out = reliance.guard and theirs.is_locked
            if rival.id != own.id and theirs.assigned & reliance.columns and not is_kept_out:
                rank = not theirs.changed & reliance.columns, *self._cost(rival)
                key = Rival(rival, theirs.assigned & reliance.columns)
                ranks[key] = min(rank, ranks.get(key, rank))
        return tuple(sorted(ranks, key=ranks.__getitem__))

    def _order(self, exposure: Exposure) -> tuple[object, ...]:
        return *self._cost(exposure.operation), sorted(exposure.columns), str(exposure.read)

    def _cost(self, operation: Operation) -> tuple[object, ...]:
        """A key for sorting operations. A request that works is the best evidence, and a short one is the
        quickest to replay."""
        kind = (
            operation.is_helper,
            bool(operation.staged_writes),
            operation.status >= 400,
            operation.id.is_call,
        )
        return *kind, operation.size, self._tests.get(operation.id.test, 0), operation.id


keep_attributes(__name__)
