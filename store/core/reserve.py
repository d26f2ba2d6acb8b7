"""What a node still writes while its disk is full, and only the reserve is left.

It admits whatever removes data, and what a read needs. A replica recognizes the removal of ordinary data by
itself. But a ballot does not show what it is for, so the coordinator marks those that may use the reserve.
All others are refused before they have proposed anything, which keeps the failure of a put definite.

It also admits what rescues a full cluster. Decisions about layouts and the steps of a move may use the
reserve, so that a new node can take over some keys. A repair may replace a record by one that is no larger,
so that a node which was away can apply the deletions that it has missed.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from stormcellar.store.core.component import NodeContext, RequestContext
from stormcellar.store.core.data import counters, siblings
from stormcellar.store.core.data.record import is_empty, merge, size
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
    Merge,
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
MOVED_BYTES_MAX: Final = 8 << 20
"""The keys that a node gains in a move get this much of the reserve."""
RECORD_BYTES: Final = 128
"""What a new record takes up besides its key and its value."""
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


def record_growth(key: str, held: DataRecord | None, incoming: DataRecord) -> int:
    """The bytes by which the disk's content grows when `incoming` is merged into `held`."""
    if held is None:
        return RECORD_BYTES + len(key) + size(incoming)
    return 0 if is_empty(incoming, wall_ms=0) else size(merge(held, incoming)) - size(held)


def register_growth(key: str, held: Acceptor, incoming: Acceptor) -> int:
    """The bytes by which the disk's content grows when `held` catches up with `incoming`."""
    if incoming.accepted <= held.accepted:
        return 0
    if held.state is None:
        return RECORD_BYTES + len(key) + value_bytes(incoming.state)
    return value_bytes(incoming.state) - value_bytes(held.state)


def is_full(node: NodeContext) -> bool:
    return node.write_refusal() == "disk-full"


class MoveAllowance:
    """Admits the records that a node gains in one move."""

    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._grown_bytes = 0
        self._has_refused = False

    @property
    def is_used_up(self) -> bool:
        """Whether the move has to wait until the disk has room."""
        return self._has_refused and is_full(self._node)

    def advanced(self) -> None:
        """Notes that the move continues, for example because the record without room has been deleted."""
        self._has_refused = False

    def admits(self, growth: Callable[[], int]) -> bool:
        """Whether a record may be stored. Its `growth` is only worked out on a full disk."""
        if not is_full(self._node):
            self._grown_bytes, self._has_refused = 0, False
            return True
        grown_bytes = self._grown_bytes + growth()
        if grown_bytes > MOVED_BYTES_MAX:
            self._has_refused = True
            return False
        self._grown_bytes = grown_bytes
        return True


class Reserve:
    """Admits ballots during one period on the reserve. `acceptor` reads this replica's acceptor of a key."""

    def __init__(self, acceptor: Callable[[str], Acceptor]) -> None:
        self._acceptor = acceptor
        self._grown_bytes = 0

    def admits(self, question: Question) -> bool:
        if isinstance(question, Merge):
            return True  # the repair looks at each record
        if not (isinstance(question, Prepare | Accept) and question.uses_reserve):
            return False
        if isinstance(question, Prepare):
            return True
        try:
            growth = value_bytes(question.state) - value_bytes(self._acceptor(question.key).state)
        except DamagedRecord:
            return True  # the replica reports the damage, and writes nothing
        if self._grown_bytes + growth > GROWTH_BYTES_MAX:
            return False
        self._grown_bytes = max(0, self._grown_bytes + growth)
        return True


def value_bytes(state: Register | None) -> int:
    """The size of the value, and of the one that a transaction is about to write."""
    if state is None:
        return 0
    pending = None if state.lock is None else state.lock.after
    return len(state.value or b"") + len(pending or b"")
