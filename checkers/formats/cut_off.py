"""The operations of an excerpt whose invocations were cut off. They are the first ones of their `processes`,
and the reader has put an invocation right before each completion."""

from __future__ import annotations

from collections.abc import Collection

from msgspec.structs import replace

from stormcellar.checkers.event_order import in_order
from stormcellar.checkers.history import Op


def without_blank_starts(
    history: list[Op], processes: Collection[int | str]
) -> tuple[list[Op], set[int | str]]:
    """Leaves out those that did not succeed and have no value, because nothing shows what they asked for.
    They are then like any other operation before the first line. Also returns the remaining processes."""
    places: dict[int | str, int] = {}
    for place, op in enumerate(history):
        if op.process in processes and op.type != "invoke":
            places.setdefault(op.process, place)
    blank = {
        process for process, at in places.items() if history[at].type != "ok" and history[at].value is None
    }
    left_out = {places[process] - before for process in blank for before in (0, 1)}
    return [op for place, op in enumerate(history) if place not in left_out], set(processes) - blank


def in_order_from_earlier(history: list[Op], processes: Collection[int | str]) -> tuple[list[Op], str]:
    """As `in_order`, with those invocations before all other events."""
    if min(op.index for op in history) >= 0:
        return in_order(_moved(history, processes))
    ordered, sorted_by = in_order(history)
    return _moved(ordered, processes), sorted_by


def _moved(history: list[Op], processes: Collection[int | str]) -> list[Op]:
    """The invocations get the time of the first line, and the indexes before it."""
    waiting, early, rest = set(processes), list[Op](), list[Op]()
    for op in history:
        (early if op.process in waiting else rest).append(op)
        waiting.discard(op.process)
    time, index = min(op.time for op in history), min(op.index for op in history)
    first = index - len(early)
    moved = [replace(op, time=time, index=min(index, max(0, first + at))) for at, op in enumerate(early)]
    return moved + rest
