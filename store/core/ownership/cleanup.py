"""Cleanup of records that this node no longer owns: sent back to the owners, then dropped, slowly.

Registers are only dropped: their new owners have the chosen state. Data are sent back first, because a write
at a low level may have reached this node alone, and it may have been unreachable when the new owners pulled.

*Deleted values do not return.* A tombstone is dropped after its grace period if all owners have it. So data
on a former owner that are older than the grace period may have been deleted in the meantime, and in a map
this applies to each field separately. A former owner therefore only sends back younger data. A returning
owner treats older data as absent from the moment that it adopts the joint layout. It drops them, and only
then pulls.

These ages are judged by the median of the owners' wall clocks (`gossip/clocks.py`), because the clock of a
returning node may have stopped. If half of the clocks are wrong by more than the grace period, a write that
only a former owner had may be lost, or a deleted value may return.
"""

from __future__ import annotations

from operator import itemgetter
from typing import Any, Final

from stormcellar.marks import sometimes
from stormcellar.store.core.component import Component, NodeContext
from stormcellar.store.core.data.record import written_since
from stormcellar.store.core.journal import size_of
from stormcellar.store.core.machine import DamagedRecord
from stormcellar.store.core.messages import Note, Store, Stored
from stormcellar.store.core.options import MS, SECOND
from stormcellar.store.core.ownership.layout import Placement
from stormcellar.store.core.pages import WINDOW_BYTES, allowance_nanos, pages, rest, walk
from stormcellar.store.core.procedure import Ask, Group, Procedure, Sleep, run_all
from stormcellar.store.core.replica import ACCEPTOR, AFTER_RESERVED, DATA, Replica

CLEANED: Final = "m/swept"
"""Storage key of the latest epoch for which the cleanup is complete."""
PAGE: Final = 64
"""The most records that are sent back concurrently."""
LISTED_KEYS: Final = 1_000
DELAY_NANOS: Final = 2 * SECOND
"""The wait after a layout has become stable, which other nodes may not have received yet."""
ATTEMPT_NANOS: Final = 1_000 * MS
RETRY_NANOS: Final = 2 * SECOND


class Cleanup(Component):
    def __init__(self, node: NodeContext, replica: Replica) -> None:
        self._node = node
        self._replica = replica
        self._dropped = 0
        self._is_running = False

    def layout_changed(self) -> None:
        place = self._node.placement
        self._is_running, self._dropped = False, 0
        if place.joint or place.epoch == 1:
            return
        if self._node.journal.readable_note(CLEANED) != place.epoch:
            self._is_running = True
            self._node.begin(self._clean(place))

    def status(self) -> dict[str, Any]:
        return {"sweep": {"dropped": self._dropped}} if self._is_running else {}

    def _clean(self, place: Placement) -> Procedure[None]:
        """Drop all foreign records, unless there is a newer layout before."""

        def is_current() -> bool:
            return place is self._node.placement

        yield Sleep(DELAY_NANOS)
        if is_current():
            yield from walk(
                self._node,
                ACCEPTOR,
                self._drop_acceptor,
                AFTER_RESERVED,
                LISTED_KEYS,
                is_current,
                self._foreign,
            )
        while is_current() and not (yield from self._send_all_back(place)):
            yield Sleep(RETRY_NANOS)
        if is_current():
            self._is_running = False
            self._node.journal.put(CLEANED, Note(place.epoch))
            if self._dropped:
                self._node.happened("swept", epoch=place.epoch, dropped=self._dropped)

    def _foreign(self, keys: list[str]) -> list[str]:
        """Those of `keys` that this node does not own."""
        place, name = self._node.placement, self._node.name
        if place.instance_ids(name) != (self._node.instance_id,):
            return keys
        return place.select(keys, lambda lists: name not in lists[0])

    def _drop_acceptor(self, key: str) -> int:
        """Drops an acceptor, which reads no bytes."""
        self._replica.drop_acceptor(key)
        self._dropped += 1
        return 0

    def _send_all_back(self, place: Placement) -> Procedure[bool]:
        """Makes one pass over the data records. False if foreign ones may be left."""
        node, after, is_clean = self._node, DATA + AFTER_RESERVED, True
        while place is node.placement and (listed := node.journal.scan(DATA, after, node.page(LISTED_KEYS))):
            after = listed[-1]
            keys = [storage_key.removeprefix(DATA) for storage_key in listed]
            sized = map(self._with_size, self._foreign(keys))
            for window in pages(sized, itemgetter(1), node.page(PAGE), WINDOW_BYTES):
                if place is not node.placement:
                    return False
                timeout_nanos = ATTEMPT_NANOS + allowance_nanos(sum([size for _, size in window]))
                dropped = yield from run_all(
                    [self._send_back(place, key) for key, _ in window], timeout_nanos
                )
                self._dropped += sum(dropped)
                is_clean = is_clean and all(dropped)
                yield Sleep(len(window) * SECOND // node.options.transfer_per_second)
            yield from rest(node)
        return is_clean

    def _with_size(self, key: str) -> tuple[str, int]:
        try:
            return key, size_of(self._replica.record(key))
        except DamagedRecord:
            return key, 0

    def _send_back(self, place: Placement, key: str) -> Procedure[bool]:
        """Send the record to its owners and drop it. False if it is still here."""
        try:
            wall = self._node.clocks.agreed()
            if wall is None:
                return False
            record = self._replica.record(key)
            young = written_since(record, wall - self._node.options.tombstone_grace_nanos)
            if young is not None:
                (peers,) = place.replicas(key)
                sometimes("an earlier owner sent data back")
                group = Group(peers, len(peers) // 2 + 1)
                answers = yield Ask((group,), Store(self._node.next_rid(), place.epoch, key, young))
                if sum([isinstance(answer, Stored) for _, answer in answers]) < group.need:
                    return False
            if place is not self._node.placement or self._replica.record(key) != record:
                return False
            self._replica.drop(key)
        except DamagedRecord:
            self._replica.restore(key, None)
        return True
