"""Append-only logs with unique values: O(n + total length of the reads).

The longest read gives the order of the appends, and the length of each read its place between them (as in
Elle: Kingsbury and Alvaro, VLDB 2020).

Every read must be a prefix of the longest one, or there is a conflict. Reads of the whole log lie between the
appends, and values that nobody saw come last. A read of a prefix comes after the last value that it contains.
Histories that append a value twice are left to the search.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from stormcellar.checkers.linear.fast_paths.decision import Decision, with_unconstrained
from stormcellar.checkers.linear.problem import Call, by_start
from stormcellar.checkers.models import Model, Value
from stormcellar.checkers.models.logs import SHOWED, SHOWED_FIRST


def append_log(calls: Sequence[Call], model: Model) -> Decision | None:
    """Decides all histories in which no value is appended twice."""
    appends: dict[Value, Call] = {}
    reads = sorted((call for call in calls if call.f != "append" and call.end is not None), key=by_start)
    for call in calls:
        if call.f == "append" and appends.setdefault(call.value, call) is not call:
            return None
    longest = max(reads, key=lambda read: len(read.value or ()), default=None)
    log = () if longest is None else longest.value or ()
    for read in reads:
        seen = read.value or ()
        if seen != log[: len(seen)]:
            assert longest is not None
            at = next(at for at, value in enumerate(seen) if value != log[at])
            return _invalid([read, longest], [seen[at], log[at]], appends)
    wrong = _never_appended_once(log, appends)
    if longest is not None and wrong:
        return _invalid([longest], wrong, appends)
    order = _forced_order(log, appends, [read for read in reads if read.f == "read"])
    floors: dict[Value, int] = {}
    now, now_of = -1, None
    for call in order:
        if call.end is not None and call.end < now:
            assert now_of is not None
            return _out_of_order(call, now_of, longest, appends)
        if call.start > now:
            now, now_of = call.start, call
        if call.f == "append":
            floors[call.value] = now
    floating = []
    for read in reads:
        if read.f == "read-prefix":
            floor = floors[read.value[-1]] if read.value else -1
            if read.end is not None and read.end < floor:
                until = order.index(appends[read.value[-1]])
                later = next(call for call in order[: until + 1] if call.start > read.end)
                return _out_of_order(read, later, longest, appends)
            floating.append((max(read.start, floor), [read]))
    return Decision(with_unconstrained(order, floating))


def _forced_order(log: Sequence[Value], appends: dict[Value, Call], reads: list[Call]) -> list[Call]:
    """The only possible order, up to calls that are indistinguishable."""
    by_length: dict[int, list[Call]] = {}
    for read in reads:
        by_length.setdefault(len(read.value or ()), []).append(read)
    order = by_length.get(0, [])
    for number, value in enumerate(log):
        order = order if number else list(order)
        order.append(appends[value])
        order += by_length.get(number + 1, ())
    shown = set(log)
    rest = [call for call in appends.values() if call.end is not None and call.value not in shown]
    return order + sorted(rest, key=by_start)


def _never_appended_once(log: Sequence[Value], appends: dict[Value, Call]) -> list[Value]:
    """The first value that the log has twice, or that no call appended."""
    seen: set[Value] = set()
    for value in log:
        if value in seen or value not in appends:
            return [value]
        seen.add(value)
    return []


def _out_of_order(early: Call, late: Call, longest: Call | None, appends: dict[Value, Call]) -> Decision:
    """`early` must come after `late`, but ended before `late` began."""
    reads = [call for call in (early, late) if call.f != "append"]
    values = [call.value for call in (early, late) if call.f == "append"]
    if not values:
        values = [early.value[-1]]
    if not reads and longest is not None:
        reads = [longest]
    return _invalid(reads, values, appends)


def _invalid(reads: Iterable[Call], values: Sequence[Value], appends: dict[Value, Call]) -> Decision:
    """The core: the appends of these values, and the reads restricted to them."""
    values = list(dict.fromkeys(values))
    core = [appends[value] for value in values if value in appends]
    return Decision(None, core=(*core, *(_restrict(read, values) for read in reads)))


def _restrict(read: Call, values: Sequence[Value]) -> Call:
    shown = tuple(element for element in read.value or () if element in values)
    rest = tuple(value for value in values if value not in shown)
    return read._replace(f=SHOWED if read.f == "read" else SHOWED_FIRST, value=(shown, rest))
