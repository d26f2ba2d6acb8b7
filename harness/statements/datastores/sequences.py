"""Moves each sequence by a distance of its own, so that an id shows which sequence it comes from."""

from __future__ import annotations

from collections.abc import Hashable
from itertools import chain
from typing import Final, NamedTuple

SPACING: Final = 100


class Bounds(NamedTuple):
    lowest: int
    highest: int
    increment: int
    cycles: bool


class SequenceState(NamedTuple):
    """`value` and `is_called` are the arguments of `setval`. It `feeds` the tables that own it, or whose
    defaults use it."""

    value: int
    is_called: bool
    bounds: Bounds
    feeds: tuple[str, ...] = ()

    @property
    def room(self) -> int:
        """How far it can still move."""
        lowest, highest, increment, _ = self.bounds
        return highest - self.value if increment > 0 else self.value - lowest


class Shifts:
    """A sequence gets its distance when it is first shifted, and keeps it."""

    def __init__(self) -> None:
        self._distances: dict[Hashable, int] = {}

    def shifted(self, name: Hashable, sequence: SequenceState) -> SequenceState:
        """A sequence stays where it is if it would otherwise run out."""
        if name not in self._distances:
            self._distances[name] = self._unused_distance(sequence)
        distance = self._distances[name]
        lowest, highest, increment, cycles = sequence.bounds
        if distance >= sequence.room and not cycles:
            return sequence
        value = sequence.value + (distance if increment > 0 else -distance)
        return sequence._replace(value=lowest + (value - lowest) % (highest - lowest + 1))

    def _unused_distance(self, sequence: SequenceState) -> int:
        """It is a whole number of increments, and leaves the application half of the remaining values."""
        lowest, highest, increment, cycles = sequence.bounds
        step = abs(increment)
        longest = (highest - lowest if cycles else sequence.room) // 2
        round_ones = range(SPACING * step, longest + 1, SPACING * step)
        others = reversed(range(step, longest + 1, step))
        used = set(self._distances.values())
        return next((distance for distance in chain(round_ones, others) if distance not in used), 0)
