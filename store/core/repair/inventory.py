"""What a node knows about its records without reading them: their digests in hash trees, and their sizes.

An inventory is built from the disk in slices when it is first needed, updated with every change, and
rearranged in memory for a new layout. Data records and acceptors have one each."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import Any, Final, Generic, TypeVar, cast

from stormcellar.old_names import keep_attributes
from stormcellar.store.core.component import Component, NodeContext
from stormcellar.store.core.data.record import dead_since_ms, size
from stormcellar.store.core.journal import size_of
from stormcellar.store.core.machine import DamagedRecord
from stormcellar.store.core.messages import NO_BALLOT, RESERVED, Acceptor, Ballot, Cell, DataRecord
from stormcellar.store.core.ownership.layout import Placement, union
from stormcellar.store.core.ownership.ring import position, positions
from stormcellar.store.core.pages import rest, walk
from stormcellar.store.core.procedure import Procedure
from stormcellar.store.core.repair.merkle import MASK, Forest, digest_of
from stormcellar.store.core.replica import ACCEPTOR, AFTER_RESERVED, DATA, Replica

keep_attributes(__name__)

SLICE_KEYS: Final = 2_000
"""Keys that are moved between trees before other tasks get their turn."""
_FACTOR: Final = 0x9E3779B97F4A7C15

R = TypeVar("R")


def others(place: Placement, name: str, key: str) -> tuple[str, ...]:
    """The other replicas of `key`, in both preference lists while it moves; none if `name` is in neither."""
    return _others(place.replicas(key), name)


@lru_cache(maxsize=10_000)
def _others(lists: tuple[tuple[str, ...], ...], name: str) -> tuple[str, ...]:
    both = union(lists)
    return tuple(sorted([node for node in both if node != name])) if name in both else ()


class BaseInventory(ABC, Generic[R]):
    """Each of the `watchers` gets the record of every key, first from the disk and then after each change
    (None: dropped). `damaged` gets unreadable storage keys."""

    prefix: str
    """The prefix of the storage keys."""
    follows_moves: bool
    """Whether there are trees for a joint layout, too."""

    def __init__(self, node: NodeContext, replica: Replica, damaged: Callable[[str], None]) -> None:
        self.forest = Forest()
        self.watchers: list[Callable[[str, R | None], None]] = []
        self.is_read = False
        """Whether all records on the disk have been entered."""
        self._node = node
        self._replica = replica
        self._damaged = damaged
        self._wanted = False
        self._epoch = 0

    def want(self) -> None:
        """Starts building the trees, once."""
        if not self._wanted:
            self._wanted = True
            self._watch()
            self._node.begin(self._read_all())

    def ready(self) -> bool:
        """Whether the trees contain everything that this node shares with others in the present layout."""
        self.want()
        self._follow_layout()
        return self.is_read and self._epoch == self._node.epoch > 0 and self.forest.whole

    def shares(self, peer: str, key: str) -> bool:
        """Whether this node and `peer` are both replicas of `key` in the present layout."""
        return not key.startswith(RESERVED) and peer in others(self._node.placement, self._node.name, key)

    @abstractmethod
    def _watch(self) -> None:
        """Has the replica call `_changed` from now on."""

    @abstractmethod
    def _stored(self, key: str) -> R | None:
        """The record of `key`; raises `DamagedRecord`."""

    @abstractmethod
    def _summary(self, key: str, record: R) -> tuple[int | None, int]:
        """The digest and the size of a record, as `Forest.put` takes them."""

    def _read_all(self) -> Procedure[None]:
        self.is_read = yield from walk(self._node, self.prefix, self._read, AFTER_RESERVED)

    def _read(self, key: str) -> int:
        try:
            record = self._stored(key)
        except DamagedRecord as damage:
            self.forest.put(key, self._node.rng.getrandbits(64))  # it equals no other until its repair
            self._damaged(damage.key)
            return 0
        self._changed(key, record)
        return size_of(record)

    def _changed(self, key: str, record: R | None) -> None:
        if self._node.placement.epoch != self._epoch:
            self._follow_layout()
        digest, live_bytes = (None, 0) if record is None else self._summary(key, record)
        self.forest.put(key, digest, live_bytes)
        for watcher in self.watchers:
            watcher(key, record)

    def _follow_layout(self) -> None:
        place, name = self._node.placement, self._node.name
        if place.epoch == self._epoch or (place.joint and not self.follows_moves):
            return
        self._epoch = place.epoch
        points = () if place.arc_lists is None else place.points
        self.forest.share_at(lambda key, at: _others(place.replicas_at(key, at), name), points)
        self._node.begin(self._grow(place.epoch))

    def _grow(self, epoch: int) -> Procedure[None]:
        while epoch == self._epoch and not self.forest.whole:
            self.forest.grow(SLICE_KEYS)
            yield from rest(self._node)


class Inventory(BaseInventory[DataRecord]):
    """The inventory of the data records."""

    prefix = DATA
    follows_moves = True

    def _watch(self) -> None:
        self._replica.watcher = self._changed

    def _stored(self, key: str) -> DataRecord | None:
        return self._replica.record(key)

    def _summary(self, key: str, record: DataRecord) -> tuple[int | None, int]:
        if dead_since_ms(record, 0) is not None:
            return digest_of(key, record), 0
        value_bytes = len(record.value or b"") if type(record) is Cell else size(record)
        return digest_of(key, record), len(key.encode()) + value_bytes


class RegisterInventory(BaseInventory[Acceptor]):
    """The inventory of the acceptors. A ballot has only one state, so the digests need not cover values."""

    prefix = ACCEPTOR
    follows_moves = False

    def _watch(self) -> None:
        self._replica.acceptor_watcher = self._changed

    def have_accepted(self, ballots: Sequence[tuple[str, Ballot]]) -> list[bool]:
        """For each key, whether its acceptor is known to have accepted just that ballot."""
        digest_at = self.forest.digest_at
        return [
            digest_at(key, at) == _digest_at(at, ballot)
            for (key, ballot), at in zip(ballots, positions([key for key, _ in ballots]), strict=True)
        ]

    def _stored(self, key: str) -> Acceptor | None:
        return cast("Acceptor | None", self._node.journal.get(ACCEPTOR + key))

    def _summary(self, key: str, record: Acceptor) -> tuple[int | None, int]:
        if record.state is None:
            return None, 0
        value = record.state.value
        return ballot_digest(key, record.accepted), 0 if value is None else len(key.encode()) + len(value)


def ballot_digest(key: str, ballot: Ballot) -> int:
    """The digest of a register. The sums of these detect all differences but one in about 2**63: positions
    are random, and each is multiplied by the number of the ballot."""
    return _digest_at(position(key), ballot)


def _digest_at(at: int, ballot: Ballot) -> int:
    counter, proposer = ballot
    if ballot == NO_BALLOT:
        return 0
    return (at | 1) * (counter * _FACTOR + position(proposer)) & MASK


class Inventories(Component):
    """Both inventories of a node, which give the amount of its data."""

    def __init__(self, node: NodeContext, replica: Replica, damaged: Callable[[str], None]) -> None:
        self.data = Inventory(node, replica, damaged)
        self.registers = RegisterInventory(node, replica, damaged)

    def want(self) -> None:
        self.data.want()
        self.registers.want()

    @property
    def are_read(self) -> bool:
        return self.data.is_read and self.registers.is_read

    def records(self) -> int:
        """The number of records, including deletions; 0 if it is not known yet."""
        return self.data.forest.keys + self.registers.forest.keys if self.are_read else 0

    def status(self) -> dict[str, Any]:
        self.want()
        data, registers = self.data.forest, self.registers.forest
        amount = {"keys": data.live_keys + registers.live_keys, "bytes": data.bytes + registers.bytes}
        return {"data": {**amount, "counted": self.are_read}}
