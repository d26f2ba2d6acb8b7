"""Finds the row that fits some samples best, without comparing them with each of thousands of rows.

A word that all samples have in one place of a column must be in that place of the row, too. An index of the
words therefore shows how many columns of each row differ at least. Rows are compared in that order until none
of the others can be better, so the result is the same as if all had been compared. The items of a long array
are found in the same way.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Final, TypeAlias

from stormcellar.checkers.serial import pieces
from stormcellar.checkers.serial.pieces import Value
from stormcellar.checkers.serial.positions import Index, Positions, by_misses

MANY: Final = 16
"""Up to this many rows need no index."""
COMPARISONS_MAX: Final = 20_000
COMPARISONS_PER_ROW: Final = 10
"""One pairing may take the first number of comparisons, and the second one more for each row."""

Members: TypeAlias = Mapping[str, Value]
Place: TypeAlias = tuple[object, ...]
"""Where a word is within a value. It includes the lengths of the arrays, texts and lines around the word."""
NameOf: TypeAlias = Callable[[tuple[str, ...]], str | None]
"""Takes the samples of a generated value, and returns what the try has for it, if that is known."""


class TooManyComparisons(Exception):
    """The rows of this `table`, or without one the items of an array, would take too long to pair."""

    def __init__(self, count: int, table: str) -> None:
        what = f"{count:,} written rows of {table}" if table else f"{count:,} items of an array"
        super().__init__(
            f"pairing {what} with those of a serial order takes too many comparisons, "
            "so let the test create fewer"
        )
        self.table = table


class Shortlist:
    """The `rows` that a try has written to a `table`, or the items of an array. `may_have_turned` says
    whether a word is a rounded time that need not be equal. `keeps_order` and `ignored` are as for a
    `Matcher`."""

    def __init__(
        self,
        rows: Sequence[Members],
        may_have_turned: Callable[[str], bool],
        table: str = "",
        keeps_order: bool = True,
        ignored: Collection[str] = (),
    ) -> None:
        self._rows, self._table = rows, table
        self._may_have_turned, self._keeps_order, self._ignored = may_have_turned, keeps_order, ignored
        self._all = self._free = (1 << len(rows)) - 1
        self._indexes: dict[str, Index] = {}
        self._comparisons_left = COMPARISONS_MAX + COMPARISONS_PER_ROW * len(rows)

    def take(self, position: int) -> None:
        self._free &= ~(1 << position)

    def ranked(
        self, samples: Sequence[Members], name_of: NameOf = lambda _: None, with_taken: bool = False
    ) -> Iterator[tuple[int, int]]:
        """Yields for each free row how many of its columns differ at least, and then its position, in
        ascending order. Each row counts as a comparison, so this raises `TooManyComparisons`."""
        among = self._all if with_taken else self._free
        wanted = self._wanted(samples, name_of) if among and len(self._rows) > MANY else ()
        for candidate in by_misses(among, wanted):
            self._comparisons_left -= 1
            if self._comparisons_left < 0:
                raise TooManyComparisons(len(self._rows), self._table)
            yield candidate

    def _wanted(self, samples: Sequence[Members], name_of: NameOf) -> Iterator[Positions]:
        """For each column, the rows that may fit in it."""
        for column in samples[0]:
            if column in self._ignored or not all(column in sample for sample in samples):
                continue
            fitting = self._all
            for key in self._needed([sample[column] for sample in samples], name_of):
                fitting &= self._index_of(column).having(key)
            if fitting != self._all:
                yield fitting

    def _needed(self, samples: Sequence[Value], name_of: NameOf) -> Iterator[tuple[Place, str | None]]:
        """The words without which a value cannot fit its samples."""
        if samples.count(samples[0]) == len(samples):
            samples = samples[:1]
        of_samples = [dict(self._words(sample)) for sample in samples]
        for place, first in of_samples[0].items():
            words = [own[place] for own in of_samples if place in own]
            if words.count(first) == len(samples):
                if first is None or not self._may_have_turned(first):
                    yield place, first
            elif len(texts := tuple(filter(None, words))) == len(samples) and (name := name_of(texts)):
                yield place, name

    def _index_of(self, column: str) -> Index:
        if column not in self._indexes:
            self._indexes[column] = Index(self._words(row.get(column)) for row in self._rows)
        return self._indexes[column]

    def _words(self, value: Value, place: Place = ()) -> Iterator[tuple[Place, str | None]]:
        """Takes a value apart as a `Matcher` does."""
        value = pieces.opened(value)
        if isinstance(value, dict):
            for name, member in value.items():
                if name not in self._ignored:
                    yield from self._words(member, (*place, name))
        elif isinstance(value, list):
            for at, item in enumerate(value if self._keeps_order else ()):
                yield from self._words(item, (*place, (at, len(value))))
        elif value is None:
            yield place, None
        else:
            yield from ((place + within, word) for within, word in _words_of(value))


def nearest(ranked: Iterable[tuple[int, int]], cost_of: Callable[[int], int]) -> tuple[int, int] | None:
    """The least cost among the `ranked` rows, and the first position that has it."""
    best = None
    for at_least, position in ranked:
        if best is not None and (at_least, position) > best:
            break
        compared = cost_of(position), position
        best = min(best or compared, compared)
    return best


@lru_cache(maxsize=4_096)
def _words_of(text: str) -> list[tuple[Place, str]]:
    found: list[tuple[Place, str]] = []
    lines = pieces.split(text, 0)
    for number, line in enumerate(lines):
        words = [line] if pieces.is_single(line) else pieces.split(line, pieces.WORDS)
        found += [((number, len(lines), at, len(words)), word) for at, word in enumerate(words)]
    return found
