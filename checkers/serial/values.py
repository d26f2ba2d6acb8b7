"""Compares one value of a try with its samples: the values that several plays of one serial order had there.

Whatever is equal in all samples must be equal in the try. Where the samples differ, they are taken apart
until the smallest piece that varies is found, and only that piece counts as generated. Two places hold the
same generated value if they agree in every sample. This is the least general generalization of the samples
(Plotkin, A Note on Inductive Generalization, 1970).
"""

from __future__ import annotations

import math
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from functools import cache, partial
from itertools import takewhile
from typing import Any, Final, Literal, NamedTuple

from stormcellar.checkers.serial import pieces, times
from stormcellar.checkers.serial.pieces import Value, opened, text_of
from stormcellar.checkers.serial.shortlist import MANY, Members, Shortlist, nearest
from stormcellar.checkers.serial.times import Period

Path = tuple[str, ...]
"""A table, a column, and the keys of JSON within it."""

ABSENT: Final = "absent"
TOKEN_CHARS: Final = 8
SENTENCE_CHARS: Final = 200
TIGHT: Final = 0.02
"""Numbers that vary by no more than this share of their size are no ids, durations or random choices."""


class Mismatch(NamedTuple):
    """`is_single` is false if the two differ in their number of items or lines, and not just in a value."""

    path: Path
    got: str
    expected: str
    is_single: bool = True


class Binding(NamedTuple):
    """The try has the value `got` where the serial plays had these `samples`. Values with the same `source`,
    such as one sequence, are never given out twice. It is None for the others."""

    path: Path
    samples: tuple[str, ...]
    got: str
    source: tuple[int, ...] | None = None

    @property
    def is_generated(self) -> bool:
        return len(set(self.samples)) > 1


@dataclass
class Match:
    """At the `uncompared` paths, the samples vary so much that a wrong value would fit, too."""

    mismatches: list[Mismatch] = field(default_factory=list)
    bindings: list[Binding] = field(default_factory=list)
    uncompared: list[Path] = field(default_factory=list)

    def add(self, other: Match) -> None:
        self.mismatches += other.mismatches
        self.bindings += other.bindings
        self.uncompared += other.uncompared


@dataclass(frozen=True)
class Matcher:
    """`own` is the period of the try. `periods` has that of each sample, and `shifted` says whether its
    sequences were moved. Without `keeps_order`, the items of an array may come in any order. Members of
    objects with an `ignored` name are skipped. `bounded` says which of the varying numbers must lie near
    their samples."""

    own: Period
    periods: Sequence[Period]
    shifted: Sequence[bool]
    keeps_order: bool = True
    ignored: Collection[str] = ()
    bounded: Literal["all", "tight", "none"] = "none"

    def shortlist(self, rows: Sequence[Members], table: str = "") -> Shortlist:
        may_have_turned = partial(times.may_have_turned, own=self.own, first=min(self.periods))
        return Shortlist(rows, may_have_turned, table, self.keeps_order, self.ignored)

    def match(self, path: Path, got: Value, samples: Sequence[Value]) -> Match:
        """Raises `TooManyComparisons`."""
        if all(sample == got for sample in samples):
            is_number = isinstance(got, str) and got.isdecimal()
            return Match([], [Binding(path, (str(got),) * len(samples), str(got))] if is_number else [])
        value = opened(got)
        others: list[Any] = [opened(sample) for sample in samples]
        kinds = {type(other) for other in others}
        if type(value) not in kinds:
            return _mismatch(path, value, others[0])
        if len(kinds) > 1 or value is None:
            return Match(uncompared=[path])
        if isinstance(value, dict):
            return self._of_object(path, value, others)
        if isinstance(value, list):
            return self._of_array(path, value, others)
        return self._of_text(path, value, others, 0)

    def _of_object(self, path: Path, got: dict[str, Value], samples: Sequence[dict[str, Value]]) -> Match:
        found = Match()
        steady = {name: None for name in samples[0] if all(name in sample for sample in samples)}
        for name in steady:
            if name in self.ignored:
                continue
            if name in got:
                found.add(self.match((*path, name), got[name], [sample[name] for sample in samples]))
            else:
                found.add(_mismatch((*path, name), ABSENT, samples[0][name]))

        def rest(members: dict[str, Value]) -> list[Value]:
            return [{"key": name, "value": value} for name, value in members.items() if name not in steady]

        if any(len(sample) > len(steady) for sample in samples):  # their keys are generated
            found.add(self._of_bag(path, rest(got), [rest(sample) for sample in samples]))
        else:
            for name in got:
                if name not in steady and name not in self.ignored:
                    found.add(_mismatch((*path, name), got[name], ABSENT))
        return found

    def _of_array(self, path: Path, got: list[Value], samples: Sequence[list[Value]]) -> Match:
        if not self.keeps_order or any(len(sample) != len(got) for sample in samples):
            return self._of_bag(path, got, samples)
        found = Match()
        for item, *own_samples in zip(got, *samples, strict=True):
            found.add(self.match(path, item, own_samples))
        return found

    def _of_bag(self, path: Path, got: list[Value], samples: Sequence[list[Value]]) -> Match:
        lengths = {len(sample) for sample in samples}
        if len(got) not in lengths:
            return _mismatch(path, got, samples[0], is_single=False)
        fitting = next(sample for sample in samples if len(sample) == len(got))
        aligned = []
        for sample in samples:
            own = sample if len(sample) == len(got) else fitting
            aligned.append([own[position] for position in pieces.counterparts(fitting, own)])
        left, varying = list(got), []
        for expected in zip(*aligned, strict=True):
            if expected.count(expected[0]) == len(expected) and expected[0] in left:
                left.remove(expected[0])
            else:
                varying.append(expected)
        return self._paired(path, left, varying) if left else Match()

    def _paired(self, path: Path, got: list[Value], expected: Sequence[Sequence[Value]]) -> Match:
        """Gives the samples of each item the nearest one of the try, beginning with those that fit best. An
        item that fits in several places binds nothing, because we cannot know which one it is."""
        rows, *samples = _as_rows([got, *expected])
        shortlist = self.shortlist(rows)
        match = cache(lambda slot, item: self.match(path, got[item], expected[slot]))

        def cost(slot: int, item: int) -> int:
            """A shortlist can only tell how many members differ, and not in how many places."""
            mismatches = match(slot, item).mismatches
            return len({each.path[: len(path) + 1] for each in mismatches} if len(got) > MANY else mismatches)

        def best_for(slot: int) -> tuple[int, int]:
            best = nearest(shortlist.ranked(samples[slot]), partial(cost, slot))
            assert best is not None
            return best

        def has_rival(slot: int, least: int, item: int) -> bool:
            ranked = takewhile(lambda row: row[0] <= least, shortlist.ranked(samples[slot], with_taken=True))
            return any(other != item and cost(slot, other) == least for _, other in ranked)

        found = Match()
        for slot in sorted(range(len(expected)), key=lambda slot: best_for(slot)[0]):
            least, item = best_for(slot)
            shortlist.take(item)
            own = match(slot, item)
            found.add(Match(own.mismatches, [], own.uncompared) if has_rival(slot, least, item) else own)
        return found

    def _of_text(self, path: Path, got: str, samples: Sequence[str], level: int) -> Match:
        is_steady = len(set(samples)) == 1
        if is_steady and got == samples[0]:
            return Match()
        is_word = level > pieces.WORDS
        if level == pieces.LEVELS or all(map(pieces.is_single, samples)) or (is_steady and is_word):
            return self._of_single(path, got, tuple(samples))
        own, others = pieces.split(got, level), [pieces.split(sample, level) for sample in samples]
        lengths = {len(other) for other in others}
        if is_word and (len(lengths) > 1 or not _is_composed(others)):
            return self._of_single(path, got, tuple(samples))
        if len(lengths) > 1:
            return _of_ends(path, own, others)
        if lengths != {len(own)}:
            is_sentence = len(got) <= SENTENCE_CHARS and level > 0
            return _mismatch(path, *_from_first_difference(own, others), is_single=is_sentence)
        found = Match()
        for piece, *own_samples in zip(own, *others, strict=True):
            found.add(self._of_text(path, piece, own_samples, level + 1))
        return found

    def _of_single(self, path: Path, got: str, samples: tuple[str, ...]) -> Match:
        if len(set(samples)) == 1:
            is_right = times.has_just_turned(got, self.own, samples[0], min(self.periods))
        elif (offsets := times.offsets_of(samples, self.periods)) is not None:
            is_right = times.is_on_time(got, self.own, offsets, self.periods)
        elif not got:
            is_right = "" in samples
        else:
            return self._of_generated(path, got, samples)
        return Match() if is_right else _mismatch(path, got, samples[0])

    def _of_generated(self, path: Path, got: str, samples: tuple[str, ...]) -> Match:
        """A number may vary in its last digits only, as the tokens of a bucket do that fills with time."""
        bindings = self._bindings(path, got, samples)
        is_checked = any(binding.source for binding in bindings) or bool(times.TIME.fullmatch(samples[0]))
        number, *others = map(_number_of, (got, *samples))
        if all(map(math.isfinite, (number, *others))):
            is_tight = max(others) - min(others) <= TIGHT * min(map(abs, others))
            is_bounded = self.bounded == "all" or (self.bounded == "tight" and is_tight)
            if is_bounded and not self._is_near(number, others):
                return _mismatch(path, got, samples[0])
            is_checked = is_checked or is_tight
        return Match([], bindings, [] if is_checked else [path])

    def _is_near(self, number: float, samples: Sequence[float]) -> bool:
        """A duration grows with the length of its play, and so a long try gets more slack."""
        longest_s = max(times.SLACK_S, *(period.length_s for period in self.periods))
        slack = 2 * (max(samples) - min(samples)) * max(1.0, self.own.length_s / longest_s)
        return min(samples) - slack <= number <= max(samples) + slack

    def _bindings(self, path: Path, got: str, samples: tuple[str, ...]) -> list[Binding]:
        """An id only varies when its sequence is moved, and the distance shows which sequence that is. A
        token never repeats. A choice among a few values, or a duration, may agree with another one by chance,
        so it binds nothing."""
        if times.TIME.fullmatch(samples[0]):
            return []
        unmoved = {sample for sample, moved in zip(samples, self.shifted, strict=True) if not moved}
        if len(unmoved) == 1 and all(sample.isdecimal() and len(sample) < 20 for sample in samples):
            distances = tuple([int(sample) - int(samples[0]) for sample in samples])
            return [Binding(path, samples, got, distances)]
        if len(set(samples)) == len(samples) and min(map(len, samples)) >= TOKEN_CHARS:
            return [Binding(path, samples, got, None if "." in got else ())]
        if len(unmoved) == 1 or 2 * len(set(samples)) > len(samples):
            return [Binding(path, samples, got)]
        return []


def _as_rows(lists: Sequence[Sequence[Any]]) -> Sequence[Sequence[Members]]:
    """Unless all items are objects, each of them becomes a row with one column."""
    if all(isinstance(item, dict) for items in lists for item in items):
        return lists
    return [[{"": item} for item in items] for items in lists]


def _number_of(text: str) -> float:
    return float(text) if times.NUMBER.fullmatch(text) else math.nan


def _is_composed(samples: Sequence[Sequence[str]]) -> bool:
    """Whether words that fall into equally many pieces really have that form, as `order-17` does. A random
    token may contain a separator by chance."""
    places = list(zip(*samples, strict=True))
    if len(places) == 1:
        return True
    between, separators = places[::2], places[1::2]
    if separators[0][0].isdecimal():
        return all(len(set(place)) == 1 for place in between)
    has_steady_part = any(len(set(place)) == 1 and place[0] for place in between)
    has_only_numbers = all(pieces.is_single(piece) or not piece for place in between for piece in place)
    return (has_steady_part or has_only_numbers) and all(len(set(place)) == 1 for place in separators)


def _of_ends(path: Path, got: Sequence[str], samples: Sequence[Sequence[str]]) -> Match:
    """Of a text whose length varies, the beginning and the end that all samples share must be there."""
    for step in (1, -1):
        for piece, *others in zip(got[::step], *(sample[::step] for sample in samples), strict=False):
            if len(set(others)) > 1:
                break
            if piece != others[0]:
                return _mismatch(path, piece, others[0])
    return Match(uncompared=[path])


def _from_first_difference(got: Sequence[str], samples: Sequence[Sequence[str]]) -> tuple[str, str]:
    """Leaves out the beginning of long texts, so that a reader sees where they differ."""
    start = 0
    if len("".join(got)) > SENTENCE_CHARS:
        for piece, *others in zip(got, *samples, strict=False):
            if len(set(others)) == 1 and piece != others[0]:
                break
            start += 1
    return "".join(got[start:]), "".join(samples[0][start:])


def _mismatch(path: Path, got: Value, expected: Value, is_single: bool = True) -> Match:
    return Match([Mismatch(path, text_of(got), text_of(expected), is_single)])
