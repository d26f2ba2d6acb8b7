"""Cleanup of records that this node no longer owns: sent back to the owners, then dropped, slowly.

Registers are only dropped: their new owners have the chosen state. Data are sent back first, because a write
at a low level may have reached this node alone, and it may have been unreachable when the new owners pulled.
Data so old that a tombstone against them may have been dropped are not sent back, as they would reappear."""

from __future__ import annotations

from typing import Any, Final

from stormcellar.marks import sometimes
from stormcellar.store.core.component import Component, NodeContext
from stormcellar.store.core.data.record import written_since
from stormcellar.store.core.machine import DamagedRecord
from stormcellar.store.core.messages import RESERVED, Note, Store, Stored
from stormcellar.store.core.options import MS, SECOND
from stormcellar.store.core.ownership.layout import Placement
from stormcellar.store.core.procedure import Ask, Group, Procedure, Sleep, run_all
from stormcellar.store.core.replica import ACCEPTOR, DATA, Replica

CLEANED: Final = "m/swept"
"""Storage key of the latest epoch for which the cleanup is complete."""
PAGE: Final = 64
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
        """Drop all foreign records, in pages of both families, until there is a newer layout."""
        yield Sleep(DELAY_NANOS)
        after, is_clean = "", True
        while place is self._node.placement:
            acceptors, data = (
                [
                    key.removeprefix(family)
                    for key in self._node.journal.scan(family, family + after, self._node.page(PAGE))
                ]
                for family in (ACCEPTOR, DATA)
            )
            through = min(
                [keys[-1] for keys in (acceptors, data) if len(keys) == self._node.page(PAGE)], default=None
            )
            for key in self._foreign(place, acceptors, through):
                self._node.journal.put(ACCEPTOR + key, None)
                self._dropped += 1
            foreign = self._foreign(place, data, through)
            dropped = yield from run_all([self._send_back(place, key) for key in foreign], ATTEMPT_NANOS)
            self._dropped += sum(dropped)
            is_clean = is_clean and all(dropped)
            if through is not None:
                after = through
                yield Sleep(len(foreign) * SECOND // self._node.options.transfer_per_second)
            elif not is_clean:
                after, is_clean = "", True
                yield Sleep(RETRY_NANOS)
            elif place is self._node.placement:
                self._is_running = False
                self._node.journal.put(CLEANED, Note(place.epoch))
                if self._dropped:
                    self._node.happened("swept", epoch=place.epoch, dropped=self._dropped)
                return

    def _foreign(self, place: Placement, keys: list[str], through: str | None) -> list[str]:
        """Those of `keys`, up to `through`, that this node does not own."""
        name = self._node.name
        is_owner = place.instance_ids(name) == (self._node.instance_id,)
        return [
            key
            for key in keys
            if (through is None or key <= through)
            and not key.startswith(RESERVED)
            and not (is_owner and name in place.replicas(key)[0])
        ]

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
