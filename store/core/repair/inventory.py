"""The hash trees over this node's records. They are built from the disk in slices when first needed, updated
with every change, and rebuilt from memory for a new layout."""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache
from typing import Final

from stormcellar.store.core.component import NodeContext
from stormcellar.store.core.machine import DamagedRecord
from stormcellar.store.core.messages import DataRecord
from stormcellar.store.core.ownership.layout import Placement, union
from stormcellar.store.core.repair.merkle import Forest, digest_of
from stormcellar.store.core.replica import DATA, Replica, Watcher

SLICE_RECORDS: Final = 128
SLICE_KEYS: Final = 500
"""Records that are read or moved between trees before other tasks get their turn."""
PAUSE_NANOS: Final = 2_000_000


def others(place: Placement, name: str, key: str) -> tuple[str, ...]:
    """The other replicas of `key`, in both preference lists while it moves; none if `name` is in neither."""
    return _others(place.replicas(key), name)


@lru_cache(maxsize=10_000)
def _others(lists: tuple[tuple[str, ...], ...], name: str) -> tuple[str, ...]:
    both = union(lists)
    return tuple([node for node in both if node != name]) if name in both else ()


class Inventory:
    """`watcher` gets the record of every key, first from the disk and then after each change (None: dropped);
    `damaged` gets unreadable storage keys."""

    def __init__(self, node: NodeContext, replica: Replica, damaged: Callable[[str], None]) -> None:
        self.forest = Forest()
        self.watcher: Watcher = lambda key, record: None
        self._node = node
        self._replica = replica
        self._damaged = damaged
        self._wanted = False
        self._read = False
        self._epoch = 0

    def want(self) -> None:
        """Starts building the trees, once."""
        if not self._wanted:
            self._wanted = True
            self._replica.watcher = self._changed
            self._read_on("")

    def ready(self) -> bool:
        """Whether the trees contain everything that this node shares with others in the present layout."""
        self.want()
        self._follow_layout()
        return self._read and self._epoch > 0 and self.forest.whole

    def shares(self, peer: str, key: str) -> bool:
        """Whether this node and `peer` are both replicas of `key` in the present layout."""
        return peer in others(self._node.placement, self._node.name, key)

    def _read_on(self, after: str) -> None:
        page = self._node.journal.scan(DATA, after, self._node.page(SLICE_RECORDS))
        for storage_key in page:
            key = storage_key[len(DATA) :]
            try:
                self._changed(key, self._replica.record(key))
            except DamagedRecord:
                self._damaged(storage_key)
        if len(page) == self._node.page(SLICE_RECORDS):
            self._node.after(PAUSE_NANOS, lambda: self._read_on(page[-1]))
        else:
            self._read = True

    def _changed(self, key: str, record: DataRecord | None) -> None:
        self._follow_layout()
        self.forest.put(key, None if record is None else digest_of(key, record))
        self.watcher(key, record)

    def _follow_layout(self) -> None:
        place = self._node.placement
        if place.epoch == self._epoch:
            return
        self._epoch = place.epoch
        self.forest.share(lambda key: others(place, self._node.name, key))
        self._grow(place.epoch)

    def _grow(self, epoch: int) -> None:
        if epoch == self._epoch and not self.forest.whole:
            self.forest.grow(SLICE_KEYS)
            self._node.after(PAUSE_NANOS, lambda: self._grow(epoch))
