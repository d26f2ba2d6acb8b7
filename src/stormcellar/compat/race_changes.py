"""How release 0.4 compared a change with its base, for programs that import these names (`old_names.py`).

It took similar source for the same code. Nothing here uses it any more, because replays now decide.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence, Set
from dataclasses import dataclass, field, replace
from typing import cast

from msgspec import Struct

from stormcellar.harness.races.guards.changes import ChangedCode
from stormcellar.harness.races.guards.comparison import Novelty, _closes, _family
from stormcellar.harness.races.guards.places import OpenHazard, Site, WritePlace, WritePlaces, classify_places
from stormcellar.harness.races.model.hazards import OF_DUPLICATES, OF_VALUES, Hazard, Protection
from stormcellar.harness.races.model.operations import Operation, Suite
from stormcellar.harness.statements.step import Origin


class PlaceRecord(Struct, frozen=True):
    """A place that writes, with the `text` of its line. `hazards` has the columns of each open one. Those of
    a write-back are the ones that a rival sets, and there may be none."""

    table: str
    function: str
    text: str
    hazards: dict[Hazard, frozenset[str]]
    guards: frozenset[tuple[Protection, Hazard | None]]


class BaseLedger(Struct, frozen=True, tag=True):
    """What some tests have shown at the base of a change. `early_tasks` has each such task with its table."""

    places: list[PlaceRecord] = []
    early_tasks: list[tuple[str, str]] = []


def base_ledger(suite: Suite, uncompared: Set[str], is_for_sqlite: bool) -> BaseLedger:
    """This reads the source, so it must run where the files are those of the base."""
    places = [
        cast(PlaceRecord, place.record) for place in classify_places(suite, uncompared, is_for_sqlite).places
    ]
    return BaseLedger(places, [(task.task, task.table) for _, task in suite.early_tasks])


@dataclass
class CheckedChange:
    """What the comparison with the base has shown, for `--races-since`."""

    places: list[WritePlace] = field(default_factory=list)
    """Those that run changed code."""
    novelties: list[Novelty] = field(default_factory=list)
    allowed: list[Novelty] = field(default_factory=list)
    """The lost guards that the user has accepted."""
    untested: list[str] = field(default_factory=list)
    """The lines of changed functions that seem to write, but that no test has made write."""
    has_database: bool = False
    lacks_base: bool = False
    """Whether its unguarded writes still had to be compared with the base when the check ended."""

    @property
    def lost_guards(self) -> list[Novelty]:
        return [novelty for novelty in self.novelties if novelty.lost]


class Change(ChangedCode):
    def is_new_text(self, line: Origin | None) -> bool:
        """Whether it lies in changed code, and none of the changed files had such a line before."""
        if line is None or not self.has_line(line.file, line.line):
            return False
        before = b"\n".join(self.old[file] or b"" for file in self._functions).decode(errors="replace")
        return Site("", line).text not in {"".join(each.split()) for each in before.splitlines()}

    def runs_changed_code(self, operation: Operation, table: str) -> bool:
        return operation.id in self.operations or self.declares(table)

    def declares(self, table: str) -> bool:
        """Whether a changed class, setting or migration concerns the table."""
        return table in self._tables | self.constrained_tables

    def concerns(self, hazard: OpenHazard) -> bool:
        operations = [exposure.operation for exposure in hazard.exposures]
        operations += [rival.operation for exposure in hazard.exposures for rival in exposure.rivals]
        return any(self.runs_changed_code(operation, hazard.site.table) for operation in operations)


class Comparison:
    """Takes all places of the change, and the places that some tests have reached at its base."""

    def __init__(self, ledger: WritePlaces, base: Iterable[PlaceRecord], change: Change) -> None:
        self._change = change
        self._now, self._then = (
            _by_table(cast(PlaceRecord, place.record) for place in ledger.places),
            _by_table(base),
        )

    def novelty(self, hazard: OpenHazard) -> Novelty | None:
        """Is None for a hazard that the base had, too."""
        earlier = self._predecessors(hazard)
        if (new := self._beyond(hazard, earlier)) is None:
            return None
        if lost := self._lost_guard(hazard, earlier):
            return Novelty(new, lost)
        lines = hazard.site.line, *(exposure.read for exposure in hazard.exposures)
        is_written = any(map(self._change.is_new_text, lines))
        is_declared = hazard.site.line is None and self._change.declares(hazard.site.table)
        return Novelty(new, is_uncompared=not (earlier or is_written or is_declared))

    def _predecessors(self, hazard: OpenHazard) -> list[PlaceRecord]:
        """The places of the base from which the hazard's place may have come. A line that is still there, in
        its function, is its own successor and nobody else's."""
        site = hazard.site
        then, now = self._then[site.table], self._now[site.table]
        if same := [each for each in then if (each.function, each.text) == (site.function, site.text)]:
            return same
        remaining = {(each.function, each.text) for each in now}
        gone = [each for each in then if (each.function, each.text) not in remaining]
        for own in (
            [each for each in gone if each.function == site.function],
            [each for each in gone if each.text == site.text],
        ):
            if own:
                return own
        return gone

    def _beyond(self, hazard: OpenHazard, earlier: Sequence[PlaceRecord]) -> OpenHazard | None:
        """What is left of a hazard without the part that these places had. A partial fix, such as an index
        that leaves a server error, brings nothing new."""
        kinds = _family(hazard.hazard)
        if hazard.hazard is not Hazard.REFUSED_DUPLICATE:
            kinds = tuple(kind for kind in kinds if kind is not Hazard.REFUSED_DUPLICATE)
        old = [columns for place in earlier for kind, columns in place.hazards.items() if kind in kinds]
        if not old:
            return hazard
        known = frozenset[str]().union(*old)
        if hazard.hazard in OF_VALUES:
            return hazard if hazard.columns - known else None
        if hazard.hazard is not Hazard.WRITE_BACK:
            return None
        for exposure in hazard.exposures:  # no test had to show these rivals at the base
            unchanged = [
                rival for rival in exposure.rivals if rival.operation.id not in self._change.operations
            ]
            known = known.union(*(rival.columns for rival in unchanged))
        exposures = [
            exposure._replace(rivals=tuple(rival for rival in exposure.rivals if rival.columns - known))
            for exposure in hazard.exposures
        ]
        exposures = [exposure for exposure in exposures if exposure.rivals]
        return replace(hazard, exposures=tuple(exposures)) if exposures else None

    def _lost_guard(self, hazard: OpenHazard, earlier: Sequence[PlaceRecord]) -> Protection | None:
        """The guard that closed this hazard at the base. If the place was open then, too, only a new column
        or a new rival makes the difference. A guard that has merely moved to another line is not lost."""
        kinds, site = _family(hazard.hazard), hazard.site
        own = [
            each for each in self._now[site.table] if (each.function, each.text) == (site.function, site.text)
        ]
        if kinds is OF_DUPLICATES and _refused(earlier) - _refused(own):
            return Protection.UNIQUE_INDEX
        were_open = {kind for place in earlier for kind in place.hazards} - {Hazard.REFUSED_DUPLICATE}
        if not were_open.isdisjoint(kinds) and kinds is not OF_VALUES:
            return None
        then, now = (
            _guards(places, hazard.hazard) for places in (earlier, self._successors(hazard, earlier))
        )
        return min(then, key=list(Protection).index) if then.total() > now.total() else None

    def _successors(self, hazard: OpenHazard, earlier: Sequence[PlaceRecord]) -> list[PlaceRecord]:
        """The other new lines in the functions of these places, which may have taken over their guards."""
        site, functions = hazard.site, {hazard.site.function, *(place.function for place in earlier)}
        known = {(each.function, each.text) for each in self._then[site.table]} | {(site.function, site.text)}
        own = [each for each in self._now[site.table] if each.function in functions]
        return [each for each in own if (each.function, each.text) not in known]


def _refused(places: Iterable[PlaceRecord]) -> set[str]:
    """The columns of their checks behind which a unique index refuses the duplicate."""
    return {column for place in places for column in place.hazards.get(Hazard.REFUSED_DUPLICATE, ())}


def _guards(places: Iterable[PlaceRecord], hazard: Hazard) -> Counter[Protection]:
    """How many of the places have each guard against a hazard of this kind."""
    found = Counter[Protection]()
    for place in places:
        own = [guard for guard, closed in place.guards if _closes(guard, closed, hazard)]
        found.update(sorted(own, key=list(Protection).index)[:1])
    return found


def _by_table(places: Iterable[PlaceRecord]) -> defaultdict[str, list[PlaceRecord]]:
    found = defaultdict[str, list[PlaceRecord]](list)
    for place in places:
        found[place.table].append(place)
    return found
