"""The subsets of some amounts that have a given sum, by dynamic programming on the bits of an integer."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from stormcellar.checkers.linear.fast_paths.decision import Effort

BITS_PER_STEP: Final = 20_000
"""Shifting so many bits takes about as long as a step of a search."""

Item = tuple[int, int]
"""A number that names the item, and its amount."""


def subsets(
    items: Iterable[Item], target: int, effort: Effort, helpers: Sequence[int] = ()
) -> Iterator[list[Item]]:
    """The subsets of `items` whose amounts add up to `target`, alone or with some of the amounts `helpers`.

    Subsets that do without the first items come first. Items of equal amounts are interchangeable, so only
    the first of them are ever taken. Items with the amount 0 are never taken."""
    equal: dict[int, list[Item]] = {}
    for item in items:
        if item[1]:
            equal.setdefault(item[1], []).append(item)
    groups = list(equal.values())
    amounts = [*(amount for group in groups for _, amount in group), *helpers]
    zero = -sum(amount for amount in amounts if amount < 0)
    most = sum(amount for amount in amounts if amount > 0)
    if not -zero <= target <= most:
        return
    width = zero + min(most, target + zero) + 1
    effort.spend(1 + len(amounts) * (1 + width // BITS_PER_STEP))
    # Bit `zero + s` of `sums[n]` is set if the groups from the n-th on, with the helpers, can add up to s.
    width = max(width, zero + 1)
    sums = [_widened(1 << zero, helpers, width)]
    for group in reversed(groups):
        sums.append(_widened(sums[-1], [amount for _, amount in group], width))
    sums.reverse()
    waiting: list[tuple[int, int, list[Item]]] = [(0, target, [])]
    while waiting:
        number, missing, taken = waiting.pop()
        effort.spend(1 + width // BITS_PER_STEP)
        if zero + missing < 0 or not sums[number] >> (zero + missing) & 1:
            continue
        if number == len(groups):
            yield taken
            continue
        group = groups[number]
        for count in range(len(group), -1, -1):
            waiting.append((number + 1, missing - count * group[0][1], taken + group[:count]))


def _widened(sums: int, amounts: Iterable[int], width: int) -> int:
    """The sums that are possible with any of `amounts` in addition. Those beyond `width` bits are dropped,
    because even all negative amounts together could not bring them back to the target."""
    mask = (1 << width) - 1
    for amount in amounts:
        if amount < 0:
            sums |= sums >> -amount
        elif amount < width:
            sums |= sums << amount & mask
    return sums
