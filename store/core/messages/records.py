"""The records in a node's storage. Tags 1 to 9."""

from __future__ import annotations

from typing import Annotated, Any

from msgspec import Meta

from stormcellar.store.core.messages.base import (
    Ballot,
    ChangeId,
    Key,
    Message,
    Natural,
    NodeName,
    Stamp,
    Value,
)
from stormcellar.store.core.messages.client import TRANSACTION_MAX, CommitWay


class Cell(Message, frozen=True, tag=1):
    """A last-write-wins value; `value` None is a tombstone. From `expires_ms` of wall-clock time on (0:
    never) it counts as a tombstone with the same stamp."""

    stamp: Stamp
    value: Value | None
    expires_ms: Natural = 0


TransactionKeys = Annotated[tuple[Key, ...], Meta(max_length=TRANSACTION_MAX)]


class Lock(Message, frozen=True):
    """The lock of `transaction`, which begins with the name of its coordinator. If it commits and `writes`,
    the key's value will be `after`. `keys`: on the transaction's first key, all of its keys in order; on the
    others, only the first. `unless_changed`: the transaction has not locked its first key, and commits only
    while this is the latest change there. `revision` and `expires_ms` go with `after`."""

    transaction: ChangeId
    way: CommitWay
    keys: Annotated[TransactionKeys, Meta(min_length=1)]
    writes: bool
    after: Value | None
    unless_changed: ChangeId | None = None
    revision: Natural = 0
    expires_ms: Natural = 0


class Committed(Message, frozen=True):
    """A transaction that has committed, while it may still hold locks on its other `keys`."""

    transaction: ChangeId
    keys: TransactionKeys


class Register(Message, frozen=True):
    """A linearizable key's state: `value` None is "absent"; `version` counts changes; `recent` names the
    latest changes, newest last, so that a proposer can find its own among them. `committed`: transactions
    with this as their first key (up to 64; earlier releases had no limit). `revision` grows with each write
    (`Proposer.revision`); it is 0 if an earlier release has stored the value. At `expires_ms` of the
    cluster's time (0: never) the key is due to be deleted. `recent` has not dropped a change for lack of
    room whose version is `named_since` or higher; earlier releases leave 0 there."""

    value: Value | None
    version: Natural
    recent: Annotated[tuple[ChangeId, ...], Meta(max_length=64)]
    lock: Lock | None = None
    committed: Annotated[tuple[Committed, ...], Meta(max_length=1_000)] = ()
    revision: Natural = 0
    expires_ms: Natural = 0
    named_since: Natural = 0

    @property
    def is_busy(self) -> bool:
        """Whether a transaction needs the state."""
        return self.lock is not None or bool(self.committed)

    @property
    def is_deleted(self) -> bool:
        return self.value is None and not self.is_busy


class Acceptor(Message, frozen=True, tag=2):
    """A CASPaxos acceptor's durable state for one key (Rystsov 2018, section 2.2). `dead_since`: the node's
    boot number and monotonic clock in ms when it accepted that there is no value."""

    promised: Ballot
    accepted: Ballot
    state: Register | None
    dead_since: tuple[Natural, Natural] = (0, 0)


class Siblings(Message, frozen=True, tag=3):
    """Concurrent values, none of which may be dropped: a dotted version vector set (Almeida, Baquero,
    Gonçalves, Preguiça, Fonte, "Scalable and Accurate Causality Tracking for Eventually Consistent Stores",
    DAIS 2014). For each actor, sorted by name: (actor, events seen, its newest values, newest first). No
    values left is a tombstone; `stamp` is of the latest write, for the tombstone's grace only."""

    stamp: Stamp
    entries: tuple[tuple[NodeName, Natural, tuple[Value, ...]], ...]


class Count(Message, frozen=True, tag=4):
    """A counter that goes up and down (Shapiro, Preguiça, Baquero, Zawirski 2011, "A Comprehensive Study of
    Convergent and Commutative Replicated Data Types", PN-Counter): (actor, sum added, sum taken), sorted by
    actor."""

    entries: tuple[tuple[NodeName, Natural, Natural], ...]


class Elements(Message, frozen=True, tag=5):
    """An add-wins set without tombstones (Bieniusa et al. 2012, "An Optimized Conflict-free Replicated Set"):
    `seen` is a version vector, `dots` the (actor, event) pairs that keep each element in; both sorted."""

    seen: tuple[tuple[NodeName, Natural], ...]
    dots: tuple[tuple[Value, tuple[tuple[NodeName, Natural], ...]], ...]


class Fields(Message, frozen=True, tag=6):
    """A map of last-write-wins registers, sorted by field; a None is a removed field."""

    entries: tuple[tuple[str, Stamp, Value | None], ...]


DataRecord = Cell | Siblings | Count | Elements | Fields
"""The record of a key at all levels but `linearizable`; `store/core/data/record.py` merges them."""


class Hint(Message, frozen=True, tag=7):
    """A write for the node `target`, stored until that can take it."""

    target: NodeName
    record: DataRecord
    kept_ms: Natural
    """The wall-clock time at which it was first stored."""


class Note(Message, frozen=True, tag=8):
    """The state of one of the node's components, in its own format."""

    content: Any


Record = DataRecord | Acceptor | Hint | Note
