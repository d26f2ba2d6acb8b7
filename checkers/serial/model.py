"""What one serial order does, as several plays of it show, and how the rows of a try differ from that."""

from __future__ import annotations

import dataclasses
import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from functools import cache, cached_property
from itertools import chain
from typing import Final, Literal, NamedTuple

from stormcellar.checkers.serial import pieces
from stormcellar.checkers.serial.changes import Change
from stormcellar.checkers.serial.facts import Experiment, Outcome
from stormcellar.checkers.serial.renaming import OWN_VALUE, SLOTS_MAX, Pairer, Renaming, Slot
from stormcellar.checkers.serial.shortlist import MANY
from stormcellar.checkers.serial.times import NUMBER, TIME, Period, seconds_of
from stormcellar.checkers.serial.values import Match, Matcher, Mismatch
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

Row = Mapping[str, str | None]
Groups = Sequence[Sequence[Change]]
"""The changes of one play, in groups whose rows could take each other's place."""
Ids = Mapping[str | None, str | None]
"""For the id of each new row of one table in a shifted play, its id in the first play."""
CHOICE: Final = "(which row)"


class Sample(NamedTuple):
    experiment: Experiment
    outcome: Outcome

    @property
    def sizes(self) -> Counter[tuple[str, str]]:
        return sizes_of(self.outcome)

    def is_like(self, other: Sample) -> bool:
        return self.outcome.statuses == other.outcome.statuses and self.sizes == other.sizes


class Difference(NamedTuple):
    """A row that only the try or only the serial order has, or that has `mismatches`. `key` is empty for a
    new row."""

    table: str
    kind: Literal["extra", "missing", "other"]
    key: str
    got: Row
    expected: Row
    mismatches: Sequence[Mismatch] = ()

    @property
    def columns(self) -> list[str]:
        return list(dict.fromkeys(mismatch.path[1] for mismatch in self.mismatches))

    @property
    def names(self) -> list[str]:
        """For example, `items.stock`, or `extra row in orders`."""
        if self.kind == "other":
            return [f"{self.table}.{column}" for column in self.columns]
        return [f"{self.kind} row in {self.table}"]

    @property
    def is_extra_new_row(self) -> bool:
        return self.kind == "extra" and not self.key

    @property
    def only_has_other_times(self) -> bool:
        values = [row.get(column) for column in self.columns for row in (self.got, self.expected)]
        return self.kind == "other" and all(TIME.fullmatch(value or "") for value in values)


def sizes_of(outcome: Outcome) -> Counter[tuple[str, str]]:
    """How many rows of each table are new, changed and gone."""
    return Counter((change.table, change.kind) for change in outcome.changes)


def matcher_of(got: Outcome, samples: Sequence[Sample]) -> Matcher:
    return Matcher(
        Period(got.began_s, got.ended_s),
        [Period(sample.outcome.began_s, sample.outcome.ended_s) for sample in samples],
        [sample.experiment.manner == "shifted" for sample in samples],
    )


def models_of(samples: Sequence[Sample]) -> list[Model]:
    """One for each way in which the plays of an order have turned out. A play with moved sequences makes none
    by itself, because a request that names a new row's id cannot work in it."""
    groups: list[list[Sample]] = []
    for sample in sorted(samples, key=lambda sample: sample.experiment.manner == "shifted"):
        if group := next((group for group in groups if group[0].is_like(sample)), None):
            group.append(sample)
        elif sample.experiment.manner != "shifted":
            groups.append([sample])
    return [Model(group) for group in groups]


class Model:
    """The `samples` have the same statuses, and have changed equally many rows of each table.

    An old row that all of them have changed is known by its key. Any other row is only known by its values:
    a new one, or one that the application has chosen at random."""

    def __init__(self, samples: Sequence[Sample]) -> None:
        self.samples = samples
        self.first = samples[0].outcome
        keys = [{_identity(change) for change in sample.outcome.changes} for sample in samples]
        self._known = {identity for identity in set.intersection(*keys) if identity[1] != "new"}

    def compare(self, got: Outcome, renaming: Renaming | None = None) -> tuple[list[Difference], Renaming]:
        """Both must have begun with the same contents. The returned renaming extends the given one. Raises
        `TooManyComparisons`."""
        matcher, rows, expected = matcher_of(got, self.samples), got.changes, self._expected
        match = cache(lambda slot, row: self._match(matcher, rows[row], expected[slot]))
        pairing = Pairer(match).pair(self._slots(rows, matcher), renaming or Renaming())
        clashes = self._clashes({slot: rows[row] for slot, (row, _) in pairing.pairs.items()})
        found = []
        for slot, (row, own_mismatches) in pairing.pairs.items():
            if mismatches := own_mismatches or clashes.get(slot):
                own, other = rows[row], expected[slot][0]
                found.append(Difference(own.table, "other", _key(own), own.values, other.values, mismatches))
        surplus = [change for number, change in enumerate(rows) if number not in pairing.taken]
        lacking = [own[0] for slot, own in enumerate(expected) if slot not in pairing.pairs]
        found += _unpaired(surplus, lacking)
        return sorted(found, key=lambda difference: difference.table), pairing.renaming

    def mismatches_of_new(self, row: Change, got: Outcome) -> list[list[Mismatch]]:
        """How a new row of the try differs from each new row of its table."""
        matcher = matcher_of(got, self.samples)
        return [
            self._match(matcher, row, own).mismatches for own in self._expected if own[0].place == row.place
        ]

    def uncompared(self, got: Outcome) -> set[tuple[str, str]]:
        """The columns of old rows that would fit with a wrong value, too, such as an encrypted one. If
        that only holds for a member of their JSON, its keys follow the column, as in `settings.token`."""
        matcher, rows = matcher_of(got, self.samples), {_identity(change): change for change in got.changes}
        found: set[tuple[str, str]] = set()
        for own in self._expected:
            if _identity(own[0]) in self._known and (row := rows.get(_identity(own[0]))):
                paths = self._match(matcher, row, own).uncompared
                found.update((table, ".".join(keys)) for table, *keys in paths)
        return found

    @cached_property
    def generated(self) -> set[tuple[str, str]]:
        """The columns that hold a generated value in some row, and so mean little to a reader."""
        found = set()
        for first, *others in self._expected:
            for column, value in first.values.items():
                if any(other.values.get(column) != value for other in others):
                    found.add((first.table, column))
        return found

    @cached_property
    def _expected(self) -> list[tuple[Change, ...]]:
        """Each change, with its counterpart in every sample."""
        groups: dict[tuple[str, ...], list[list[Change]]] = {}
        for at, sample in enumerate(self.samples):
            for change in sample.outcome.changes:
                groups.setdefault(self._group(change), [[] for _ in self.samples])[at].append(change)
        first, *others = ([own[at] for own in groups.values()] for at in range(len(self.samples)))
        aligned = [
            _aligned(first, other, sample.experiment.manner == "shifted")
            for other, sample in zip(others, self.samples[1:], strict=True)
        ]
        return list(zip(*map(chain.from_iterable, (first, *aligned)), strict=True))

    def _slots(self, rows: Sequence[Change], matcher: Matcher) -> list[Slot]:
        groups: dict[tuple[str, ...], list[int]] = {}
        for number, change in enumerate(rows):
            groups.setdefault(self._group(change), []).append(number)
        sizes = Counter(self._group(own[0]) for own in self._expected)
        shortlists = {
            group: matcher.shortlist([rows[number].values for number in numbers], table=group[0])
            for group, numbers in groups.items()
            if len(numbers) > MANY or sizes[group] > SLOTS_MAX
        }
        slots = []
        for at, own in enumerate(self._expected):
            group = self._group(own[0])
            samples = [written_values(change) for change in own] if group in shortlists else ()
            slots.append(Slot(at, groups.get(group, ()), shortlists.get(group), samples))
        return slots

    def _group(self, change: Change) -> tuple[str, ...]:
        return _identity(change) if _identity(change) in self._known else (change.table, change.kind)

    def _match(self, matcher: Matcher, got: Change, samples: Sequence[Change]) -> Match:
        found, is_known = Match(), _identity(got) in self._known
        if got.kind != "new" and not is_known:
            found.add(matcher.match((got.table, CHOICE), got.key, [sample.key for sample in samples]))
        matcher = dataclasses.replace(matcher, bounded="all" if is_known else "tight")
        for column in dict.fromkeys(name for change in (got, *samples) for name in written_values(change)):
            path, value = (got.table, column), got.values.get(column)
            values = [sample.values.get(column) for sample in samples]
            match = matcher.match(path, value, values)
            lacks_new_value = not has_written(got, column) and all(
                has_written(own, column) for own in samples
            )
            if lacks_new_value and not match.mismatches:
                match = Match([Mismatch(path, pieces.text_of(value), pieces.text_of(values[0]))])
            match.bindings = [
                binding._replace(source=None) if self._is_reference(got.table, binding.samples) else binding
                for binding in match.bindings
            ]
            found.add(match)
        return found

    @cached_property
    def _tables_of_new_ids(self) -> dict[tuple[str | None, ...], str]:
        """The table of each new row, by its ids in the samples, unless these are all equal."""
        ids = {
            tuple(change.values.get(column) for change in own): own[0].table
            for own in self._expected
            if own[0].kind == "new" and (column := id_column(own[0]))
        }
        return {samples: table for samples, table in ids.items() if len(set(samples)) > 1}

    def _is_reference(self, table: str, samples: tuple[str | None, ...]) -> bool:
        """Whether these are the ids of a new row of another table. One column may refer to several tables,
        as a generic foreign key does, so such a value may equal any other one."""
        return self._tables_of_new_ids.get(samples, table) != table

    def _clashes(self, rows: Mapping[int, Change]) -> dict[int, list[Mismatch]]:
        """Takes the try's row for each slot, and finds the values that two rows share although they differ in
        every sample. An example is a number such as `R-00001` that is made from the last id."""
        found: dict[int, list[Mismatch]] = {}
        earlier: dict[tuple[str, str, str], list[tuple[str | None, ...]]] = {}
        for slot, row in sorted(rows.items()):
            for column, value in row.values.items():
                samples = tuple([change.values.get(column) for change in self._expected[slot]])
                if not value or TIME.fullmatch(value) or self._varies_by_chance(samples):
                    continue
                if self._is_reference(row.table, samples):
                    continue
                others = earlier.setdefault((row.table, column, value), [])
                if any(_always_differ(samples, other) for other in others):
                    found.setdefault(slot, []).append(Mismatch((row.table, column), value, OWN_VALUE))
                if samples not in others:
                    others.append(samples)
        return found

    def _varies_by_chance(self, values: Sequence[str | None]) -> bool:
        """Two such values, like durations, may also agree by chance."""
        played = zip(values, self.samples, strict=True)
        return len({value for value, sample in played if sample.experiment.manner != "shifted"}) > 1


def _aligned(first: Groups, other: Groups, is_shifted: bool) -> Groups:
    """Puts the changes of the `other` play into the order of their counterparts.

    A row that only links others has nothing but ids, which all differ once the sequences are shifted. Its
    position does not identify it either, because the order of a set may depend on those ids. So such rows are
    aligned again by the counterparts of their parents, for as long as that moves further parents."""
    aligned = [_in_order_of(own, theirs, ()) for own, theirs in zip(first, other, strict=True)]
    earlier: list[Ids] = []
    for _ in first if is_shifted else ():
        ids = list(filter(None, map(_usual_ids, first, aligned)))
        if ids == earlier:
            break
        aligned = [_in_order_of(own, theirs, ids) for own, theirs in zip(first, other, strict=True)]
        earlier = ids
    return aligned


def _in_order_of(first: Sequence[Change], other: Sequence[Change], ids: Sequence[Ids]) -> Sequence[Change]:
    if len(other) != len(first):  # equal rows of a table without a key
        return first
    own, theirs = [*map(written_values, first)], [*map(written_values, other)]
    if ids and len(own) > 1:
        for column in own[0].keys() - {id_column(first[0])}:
            usual = _ids_of_parent(column, first, other, ids)
            for row, change in zip(theirs, other, strict=True):
                if column in row and change.values[column] in usual:
                    row[column] = usual[change.values[column]]
    return [other[position] for position in pieces.counterparts(own, theirs)]


def _ids_of_parent(column: str, first: Sequence[Change], other: Sequence[Change], ids: Sequence[Ids]) -> Ids:
    """A column refers to the table whose `ids` turn its values into those of the `first` play."""
    wanted = Counter(change.values.get(column) for change in first)
    values = [change.values.get(column) for change in other]
    for usual in ({}, *ids):
        if Counter(usual.get(value, value) for value in values) == wanted:
            return usual
    return {}


def _usual_ids(first: Sequence[Change], aligned: Sequence[Change]) -> Ids:
    if not first or first[0].kind != "new" or (column := id_column(first[0])) is None:
        return {}
    pairs = zip(first, aligned, strict=True)
    return {theirs.values.get(column): own.values.get(column) for own, theirs in pairs}


def id_column(change: Change) -> str | None:
    """Is None unless a single column is the key."""
    return next((name for name, value in change.values.items() if change.key == f"{name} = {value}"), None)


def _always_differ(one: Sequence[str | None], other: Sequence[str | None]) -> bool:
    """Two steady values are compared by themselves, so one of them must be generated."""
    is_generated = len(set(one)) > 1 or len(set(other)) > 1
    return is_generated and all(own != its for own, its in zip(one, other, strict=True))


def has_written(change: Change, column: str) -> bool:
    return change.kind == "new" or change.values.get(column) != change.before.get(column)


def only_changes_times(change: Change, now_s: float) -> bool:
    """Whether nothing but times have changed in an old row."""

    def without_times(text: str | None) -> str:
        def kept(number: re.Match[str]) -> str:
            return number[0] if seconds_of(number[0], now_s) is None else ""

        return NUMBER.sub(kept, TIME.sub("", str(text)))

    return change.kind == "changed" and all(
        without_times(change.values[name]) == without_times(change.before.get(name))
        for name in written_values(change)
    )


def written_values(change: Change) -> dict[str, pieces.Value]:
    return {column: value for column, value in change.values.items() if has_written(change, column)}


def _identity(change: Change) -> tuple[str, str, str]:
    return change.table, change.kind, change.key


def _key(change: Change) -> str:
    return "" if change.kind == "new" else change.key


def _unpaired(surplus: Sequence[Change], lacking: Sequence[Change]) -> Iterator[Difference]:
    """The changes that only the try, or only the serial order, has made."""
    gone = {(change.table, change.key) for change in (*surplus, *lacking) if change.kind == "gone"}
    sides = [(change, change.values, change.before) for change in surplus]
    sides += [(change, change.before, change.values) for change in lacking]
    for at, (change, got, expected) in enumerate(sides):
        if change.kind != "changed":
            is_extra = (change.kind == "new") == (at < len(surplus))
            yield Difference(change.table, "extra" if is_extra else "missing", _key(change), got, expected)
        elif (change.table, change.key) not in gone:
            mismatches = [
                Mismatch(
                    (change.table, name), pieces.text_of(got.get(name)), pieces.text_of(expected.get(name))
                )
                for name in written_values(change)
            ]
            yield Difference(change.table, "other", change.key, got, expected, mismatches)
