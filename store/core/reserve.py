"""What a node still writes while its disk is full, and only the reserve is left.

It admits whatever removes data, and what a read needs. A replica recognizes the removal of ordinary data by
itself. But a ballot does not show what it is for, so the coordinator marks those that may use the reserve.
All others are refused before they have proposed anything, which keeps the failure of a put definite.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from stormcellar.store.core.component import RequestContext
from stormcellar.store.core.data import counters, siblings
from stormcellar.store.core.data.record import is_empty, merge
from stormcellar.store.core.machine import DamagedRecord
from stormcellar.store.core.messages import (
    Accept,
    Acceptor,
    Add,
    AddRemove,
    Assign,
    Body,
    ChangeFields,
    Count,
    DataRecord,
    Delete,
    Edit,
    Elements,
    Prepare,
    Question,
    Register,
    Siblings,
    Transact,
)
from stormcellar.store.core.options import MS

GROWTH_BYTES_MAX: Final = 8 << 20
"""A read may have to finish a change that this replica has missed. Such values only get this much of the
reserve, so that a replica which is far behind still has room for deletions."""
ADDING_VERBS: Final = frozenset({"write", "append", "event", "incr"})
RESERVE_POLL_NANOS: Final = 50 * MS
LAST_ATTEMPT_NANOS: Final = 500 * MS
"""A deletion stops waiting this long before its deadline, so that its failure is still definite."""


def with_reserve(c: RequestContext) -> RequestContext:
    """The context for work that adds no data."""
    return replace(c, uses_reserve=True)


def may_await_reserve(c: RequestContext) -> bool:
    """Whether to try again after `disk-full`, because a compaction can take the whole reserve for a
    moment."""
    return c.uses_reserve and c.deadline - c.node.now > LAST_ATTEMPT_NANOS


def request_only_removes(body: Body) -> bool:
    """Whether `body` is a change that adds no data. A transaction may also read, compare and set TTLs."""
    if type(body) is Transact:
        return not any(step.verb in ADDING_VERBS and step.value is not None for step in body.accesses)
    if type(body) is ChangeFields:
        return all(value is None for value in body.fields.values())
    return type(body) is Delete


def edit_only_removes(held: DataRecord | None, edit: Edit) -> bool:
    match edit:
        case Assign(value=value):
            return value is None
        case AddRemove(add=add):
            return not add
        case Add(by):  # a counter is deleted by subtracting its value
            return isinstance(held, Count) and counters.value(held) + by == 0


def record_only_removes(held: DataRecord | None, incoming: DataRecord) -> bool:
    """Whether `incoming` is a deletion, or leaves fewer elements or siblings than `held` has."""
    if is_empty(incoming, wall_ms=0):
        return True
    merged = merge(held, incoming)
    if isinstance(held, Elements) and isinstance(merged, Elements):
        return len(merged.dots) < len(held.dots)
    if isinstance(held, Siblings) and isinstance(merged, Siblings):
        return siblings.count(merged) < siblings.count(held)
    return False


class Reserve:
    """Admits ballots during one period on the reserve. `acceptor` reads this replica's acceptor of a key."""

    def __init__(self, acceptor: Callable[[str], Acceptor]) -> None:
        self._acceptor = acceptor
        self._grown_bytes = 0

    def admits(self, question: Question) -> bool:
        if not (isinstance(question, Prepare | Accept) and question.uses_reserve):
            return False
        if isinstance(question, Prepare):
            return True
        try:
            growth = _value_bytes(question.state) - _value_bytes(self._acceptor(question.key).state)
        except DamagedRecord:
            return True  # the replica reports the damage, and writes nothing
        if self._grown_bytes + growth > GROWTH_BYTES_MAX:
            return False
        self._grown_bytes = max(0, self._grown_bytes + growth)
        return True


def _value_bytes(state: Register | None) -> int:
    if state is None:
        return 0
    pending = None if state.lock is None else state.lock.after
    return len(state.value or b"") + len(pending or b"")
