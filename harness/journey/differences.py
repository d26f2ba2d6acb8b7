"""Compares the changes of two plays of the same requests, apart from what is generated."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import Final, Literal, NamedTuple

from stormcellar.harness.journey.rows import NULL, Change, Values

TOLERANCE_S: Final = 30.0
"""Times are compared instead of being masked, because a deadline that is an hour too early is a bug."""
_TIME: Final = re.compile(r"\d{4}-\d\d-\d\d([ T]\d\d:\d\d:\d\d(\.\d+)?([+-]\d\d(:?\d\d)?|Z)?)?")
_EPOCH: Final = re.compile(r"(1[5-9]\d{8})(\d{3})?(\.\d+)?")
DAY_S: Final = 86_400.0


class Play(NamedTuple):
    """The outcome of some requests: their `statuses`, with 0 for no response, and what they have changed. The
    times are seconds since 1970."""

    statuses: Sequence[int]
    changes: Sequence[Change]
    began_s: float
    ended_s: float


class Difference(NamedTuple):
    """A row that only one play has, or whose `columns` differ. `key` is empty for a new row."""

    table: str
    kind: Literal["extra", "missing", "other"]
    key: str
    got: Values
    expected: Values
    columns: tuple[str, ...] = ()

    @property
    def names(self) -> list[str]:
        """For example, `items.stock`, or `extra row in orders`."""
        if self.kind == "other":
            return [f"{self.table}.{column}" for column in self.columns]
        return [f"{self.kind} row in {self.table}"]


class Noise:
    """What does not count. `ignored` has tables, and columns as `table.column`. A column is `generated` if
    two plays of the same requests in the same order have given it different values."""

    def __init__(self, ignored: Collection[str] = ()) -> None:
        self.ignored = set(ignored)
        self.generated: set[tuple[str, str]] = set()
        self.unsteady: set[str] = set()
        """The tables in which such plays have changed different rows, and which are ignored for that
        reason."""

    def learn(self, first: Play, second: Play) -> None:
        for found in self.differences(first, second):
            if found.kind == "other":
                self.generated.update((found.table, column) for column in found.columns)
            else:
                self.unsteady.add(found.table)

    def counted(self, changes: Sequence[Change]) -> list[Change]:
        return [it for it in changes if it.table not in self.ignored and it.table not in self.unsteady]

    def differences(self, got: Play, expected: Play) -> list[Difference]:
        """Both plays must have begun with the same contents."""
        tables = defaultdict[str, tuple[list[Change], list[Change]]](lambda: ([], []))
        for side, play in enumerate((got, expected)):
            for change in self.counted(play.changes):
                tables[change.table][side].append(change)
        comparison = _Comparison(self, got, expected)
        return [found for table in sorted(tables) for found in comparison.of_table(table, *tables[table])]


class _Comparison(NamedTuple):
    noise: Noise
    got: Play
    expected: Play

    def of_table(self, table: str, got: Sequence[Change], expected: Sequence[Change]) -> Iterator[Difference]:
        olds = [{it.key: it for it in side if it.kind != "new"} for side in (got, expected)]
        for key, change in (olds[0] | olds[1]).items():
            own, other = (side[key].values if key in side else change.before for side in olds)
            if bool(own) != bool(other):
                yield Difference(table, "extra" if own else "missing", key, own, other)
            elif columns := self._columns(table, own, other, change.before):
                yield Difference(table, "other", key, own, other, columns)
        yield from self._of_new(
            table, *([it.values for it in side if it.kind == "new"] for side in (got, expected))
        )

    def _of_new(self, table: str, got: list[Values], expected: list[Values]) -> Iterator[Difference]:
        """New rows have no identity, so the most similar ones are paired first."""
        while got and expected:
            pairs = ((self._columns(table, own, other, {}), own, other) for own in got for other in expected)
            best = next(pairs)
            for pair in () if not best[0] else pairs:
                if not (best := min(best, pair, key=lambda it: len(it[0])))[0]:
                    break
            got.remove(best[1])
            expected.remove(best[2])
            if best[0]:
                yield Difference(table, "other", "", best[1], best[2], best[0])
        yield from (Difference(table, "extra", "", row, {}) for row in got)
        yield from (Difference(table, "missing", "", {}, row) for row in expected)

    def _columns(self, table: str, own: Values, other: Values, before: Values) -> tuple[str, ...]:
        """Those that differ. Of a generated column, it only counts whether it has got a new value."""

        def is_same(column: str) -> bool:
            values = own[column], other.get(column, NULL)
            if values[0] == values[1] or f"{table}.{column}" in self.noise.ignored:
                return True
            if (table, column) in self.noise.generated:
                return NULL not in values and before.get(column) not in values
            return self._is_same_time(*values)

        return tuple([column for column in own if not is_same(column)])

    def _is_same_time(self, own: str, other: str) -> bool:
        """A time may be one that both plays found, or be computed from the moment of its own play."""
        if (first := seconds_of(own)) is None or (second := seconds_of(other)) is None:
            return False
        slack_s = TOLERANCE_S + sum(play.ended_s - play.began_s for play in (self.got, self.expected))
        later_s = self.got.began_s - self.expected.began_s
        if len(own) == len("2000-01-01") and "-" in own:  # one of the plays may have been after midnight
            return abs(first - second) <= DAY_S * abs(
                self.got.ended_s // DAY_S - self.expected.began_s // DAY_S
            )
        return min(abs(first - second), abs(first - second - later_s)) <= slack_s


def seconds_of(text: str) -> float | None:
    """The moment that a timestamp, a date, or a number of seconds or milliseconds since 1970 stands for."""
    if found := _EPOCH.fullmatch(text):
        return float(found[1])
    if _TIME.fullmatch(text):
        with suppress(ValueError):
            moment = datetime.fromisoformat(text)
            return moment.replace(tzinfo=moment.tzinfo or UTC).timestamp()
    return None


def describe(found: Difference, generated: Collection[tuple[str, str]]) -> str:
    """One line, such as `items (name = book): stock is 2 instead of 1`."""
    row: Mapping[str, str] = found.got or found.expected
    shown = [
        f"{column} = {_short(value)}"
        for column, value in row.items()
        if (found.table, column) not in generated and value not in (NULL, "") and seconds_of(value) is None
    ]
    which = found.key or ", ".join(shown[:3])
    if found.kind != "other":
        has = "has an extra" if found.kind == "extra" else "lacks a"
        return f"{found.table} {has} row{which and f' ({which})'}"
    told = [
        f"{it} is {_short(found.got[it])} instead of {_short(found.expected[it])}" for it in found.columns[:3]
    ]
    more = f", and {len(found.columns) - 3} more columns differ" * (len(found.columns) > 3)
    return f"{found.table} ({found.key or 'a new row'}): {', '.join(told)}{more}"


def _short(value: str) -> str:
    text = {NULL: "NULL", "": "empty"}.get(value, value)
    return text if len(text) <= 32 else f"{text[:31]}…"
