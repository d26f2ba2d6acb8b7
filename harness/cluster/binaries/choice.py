"""Chooses the places of one injection of the fault `delay`."""

from __future__ import annotations

import math
import re
from collections.abc import Collection, Mapping, Sequence
from random import Random
from typing import Final

from stormcellar.harness.cluster.binaries.table import CodeTable, Function

UNLOCKS_MAX: Final = 5000
OTHERS_MAX: Final = (30, 300, 1000)
"""The number of entries and calls. A node only has about a hundred holds in a second, and most races begin
behind an unlock, so many injections have few other places."""
LONG_SHARES: Final = (0.01, 0.2)
"""The range for the share of the unusual functions that get a long hold. With a large share, the first
functions after a fault use up the budget, so only a small one reaches the end of a recovery."""


def short_places(table: CodeTable, reached: Collection[int], random: Random) -> list[int]:
    """The places behind all unlocks, and a sample of the others. Half of that is from the functions that have
    run, whose entries are `reached`."""
    unlocks = [
        place.address for function in table.functions for place in function.places if place.follows_unlock
    ]
    chosen, count = _sample(unlocks, UNLOCKS_MAX, random), random.choice(OTHERS_MAX)
    for functions in (table.functions, [each for each in table.functions if each.address in reached]):
        chosen += _sample(
            [place.address for function in functions for place in function.places], count, random
        )
    return chosen


def long_places(table: CodeTable, usual: Collection[int], random: Random) -> list[int]:
    """The entries of some functions that have not run without a fault."""
    unusual = [function.address for function in table.functions if function.address not in usual]
    share = math.exp(random.uniform(*map(math.log, LONG_SHARES)))
    return _sample(unusual, math.ceil(share * len(unusual)), random)


def named_places(
    tables: Mapping[str, CodeTable], names: Sequence[str]
) -> tuple[dict[str, list[int]], list[str]]:
    """Returns the addresses by program, and the names whose lines have no place. Such a name stands for its
    whole function, because lines move from one build to the next. Raises ValueError for an unknown
    function."""
    by_name: dict[str, list[tuple[str, Function]]] = {}
    for program, table in tables.items():
        for function in table.functions:
            by_name.setdefault(function.name, []).append((program, function))
    addresses: dict[str, list[int]] = {program: [] for program in tables}
    widened = []
    for name in names:
        whole = re.sub(r"[:#]\d+$", "", name)
        if whole not in by_name:
            alike = [known for known in by_name if known.endswith((f".{whole}", f"::{whole}"))]
            remedy = (
                f"write {alike[0]}" if alike else "leave it out, because it may have been inlined or renamed"
            )
            raise ValueError(f"the server has no function {whole}; {remedy}")
        places = [
            (program, each, number) for program, each in by_name[whole] for number in range(len(each.places))
        ]
        exact = [(program, each, number) for program, each, number in places if each.name_of(number) == name]
        if name != whole and not exact:
            widened.append(name)
        for program, function, number in exact or places:
            addresses[program].append(function.places[number].address)
    return addresses, widened


def _sample(addresses: Sequence[int], most: int, random: Random) -> list[int]:
    return random.sample(addresses, min(most, len(addresses)))
