"""Shrinks the fault `delay`: first to the places of its last holds, and then to ever fewer of those.

The budget of the holds stays the same, so with fewer places a race comes back more often, not less.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from stormcellar.harness.core.interfaces.cluster import ThreadHold
from stormcellar.harness.core.interfaces.delays import BETWEEN_PLACES, DELAY, LONG, SHORT
from stormcellar.harness.core.interfaces.moves import Program
from stormcellar.harness.one_run.report.holds import SHOWN

RANDOM_PLACES: Final = ("all holds but the last few", "all short holds", "all holds but the last")
"""The parts whose deletion repeats a finding with its own holds, in place of random ones."""
PARTS_MAX: Final = 6


def with_fewer_places(program: Program, holds: Sequence[ThreadHold]) -> Iterator[tuple[str, Program]]:
    """Yields the smaller programs, each with what it lacks. `holds` are the last ones of its failed run."""
    for move in [move for move in program.injections if move.fault.name == DELAY][:1]:
        fault = move.fault
        choices = (
            _subsets(str(fault.kind), fault.amount.split(BETWEEN_PLACES)) if fault.amount else _last(holds)
        )
        for part, kind, places in choices:
            fewer = fault._replace(kind=kind, amount=BETWEEN_PLACES.join(places))
            yield part, program.replacing(move, replace(move, fault=fewer))


def _last(holds: Sequence[ThreadHold]) -> Iterator[tuple[str, str, Sequence[str]]]:
    few, only_long, many = RANDOM_PLACES
    if short := [hold.place for hold in holds if not hold.is_long]:
        yield few, SHORT, short[:SHOWN]
    if long := [hold.place for hold in holds if hold.is_long]:
        yield only_long, LONG, long
    if len(short) > SHOWN:
        yield many, SHORT, short


def _subsets(kind: str, places: Sequence[str]) -> Iterator[tuple[str, str, Sequence[str]]]:
    """Each half by itself, and then all but one part, because a race may need a place from each half."""
    middle, size = len(places) // 2, -(-len(places) // PARTS_MAX)
    rests = [[*places[:start], *places[start + size :]] for start in range(0, len(places), size)]
    for kept in (places[:middle], places[middle:], *reversed(rests)):
        if 0 < len(kept) < len(places):
            yield f"all places but {BETWEEN_PLACES.join(kept)}", kind, kept
