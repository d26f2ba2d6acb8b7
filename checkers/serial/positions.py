"""Ranks the items of a long list by what they have, without looking at each of them.

A set of positions is an integer with one bit for each item, so that one operation covers thousands of items.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator
from functools import lru_cache
from typing import Final, TypeAlias

Positions: TypeAlias = int
KEPT_MAX: Final = 1_024


class Index:
    """Takes the keys of each item. `having` returns the positions of the items with a key."""

    def __init__(self, keys_of_items: Iterable[Iterable[Hashable]]) -> None:
        positions: dict[Hashable, list[int]] = {}
        for position, keys in enumerate(keys_of_items):
            for key in keys:
                positions.setdefault(key, []).append(position)
        self.having = lru_cache(KEPT_MAX)(lambda key: set_of(positions.get(key, ())))


def set_of(positions: Iterable[int]) -> Positions:
    found = 0
    for position in positions:
        found |= 1 << position
    return found


def by_misses(among: Positions, wanted: Iterable[Positions]) -> Iterator[tuple[int, int]]:
    """Yields for each position how many of the `wanted` sets lack it, and then the position itself, in
    ascending order."""
    levels = {0: among}
    for having in wanted:
        following: dict[int, Positions] = defaultdict(int)
        for misses, positions in levels.items():
            following[misses] |= positions & having
            following[misses + 1] |= positions & ~having
        levels = {misses: positions for misses, positions in following.items() if positions}
    for misses in sorted(levels):
        left = levels[misses]
        while left:
            lowest = left & -left
            yield misses, lowest.bit_length() - 1
            left ^= lowest
