"""Moves the figures of a round to their times in the whole run."""

from __future__ import annotations

from typing import Any, TypeVar

from msgspec import Struct
from msgspec.structs import replace

from stormcellar.checkers.incidents.rows import IncidentRow
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.core.runner.processors import Shortage
from stormcellar.harness.core.runner.stalls import Stall
from stormcellar.harness.one_run.long_run.whole_history import Place

_S = TypeVar("_S", bound=Struct)


def entry(fault: FaultEntry, by_s: float) -> FaultEntry:
    strikes = tuple([_moved(strike, by_s, "at_s") for strike in fault.strikes])
    return replace(_moved(fault, by_s, "intended_s", "applied_s", "healed_s"), strikes=strikes)


def incident(row: IncidentRow, place: Place) -> IncidentRow:
    by_s = place.began_s
    injections = [_moved(each, by_s, "at_s", "applied_s", "healing_s", "healed_s") for each in row.injections]
    return replace(
        _moved(row, by_s, "at_s", "end_s"),
        injections=tuple([replace(each, index=each.index + place.first_event) for each in injections]),
        outages=tuple([_moved(outage, by_s, "from_s", "until_s") for outage in row.outages]),
        changes=tuple([_moved(change, by_s, "at_s") for change in row.changes]),
    )


def stall(span: Stall, by_s: float) -> Stall:
    return span._replace(start_s=span.start_s + by_s, end_s=span.end_s + by_s)


def shortage(span: Shortage, by_s: float) -> Shortage:
    return span._replace(start_s=span.start_s + by_s, end_s=span.end_s + by_s)


def _moved(value: _S, by_s: float, *fields: str) -> _S:
    moments: dict[str, Any] = {name: getattr(value, name) for name in fields}
    return replace(value, **{name: at_s + by_s for name, at_s in moments.items() if at_s is not None})
