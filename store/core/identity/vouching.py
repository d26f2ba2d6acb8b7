"""Keeps a node from voting if its directory is an older copy, because it has forgotten its later promises.

After its start, a node pings the other owners. A peer that has seen more of its history than it shows
*accuses* it instead of responding, so a response *vouches* for it. The node's work waits until all have
vouched, or for one period if some are away. An accusation also counts if it comes later.

An accused node stores that fact, and does nothing but ping. It only serves again if all owners vouch for it
after all. Then the whole cluster has been restored from copies, and the accuser is the one that does not
belong, such as a node that had joined after the backup. The node refuses that accuser from then on.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from stormcellar.marks import sometimes
from stormcellar.store.core.component import NodeContext
from stormcellar.store.core.messages import Identity, Note, Ping

ACCUSERS: Final = "m/accusers"
"""Storage key of the instances that accuse this node, and of those that the owners have overruled."""
PINGS_PER_PERIOD: Final = 4


class Vouching:
    """`changed` is called after a change of `is_waiting` or `is_accused`."""

    def __init__(self, node: NodeContext, period_nanos: int, changed: Callable[[], None]) -> None:
        accusers, overruled = node.journal.note(ACCUSERS, ((), ()))
        self.is_waiting = False
        self.is_accused = bool(accusers)
        self.overruled: set[int] = set(overruled)
        self._accusers: set[int] = set(accusers)
        self._node = node
        self._period_nanos = period_nanos
        self._changed = changed
        self._seq = 0
        """The number of the pings of the present round."""
        self._missing: set[str] = set()
        self._vouchers: set[int] = set()

    def start(self) -> None:
        if self.is_accused:
            self._begin_round()
        elif self._period_nanos and self._others():
            self.is_waiting = True
            self._node.after(self._period_nanos, self._stop_waiting)
            self._begin_round()

    def accused(self, peer: str, sender: Identity) -> None:
        if sender.instance_id not in self._accusers:
            sometimes("a node on an older copy of its directory was noticed")
            self._accusers.add(sender.instance_id)
            self.is_waiting = False
            self._node.happened("directory-refused", by=peer, address=sender.address)
            self._store()
            self._begin_round()

    def ponged(self, peer: str, sender: Identity, seq: int, is_owner: bool) -> None:
        """To overrule an accuser, a peer must be the owner itself, and must not have a later layout. In that
        layout, this node may have voted without any of the owners that it remembers."""
        if seq != self._seq or peer not in self._missing:
            return
        if self.is_waiting or (is_owner and sender.epoch <= self._node.epoch):
            self._missing.remove(peer)
            self._vouchers.add(sender.instance_id)
            self._end_if_complete()

    def _others(self) -> list[str]:
        return [name for name in self._node.placement.names if name != self._node.name]

    def _begin_round(self) -> None:
        self._seq = self._node.rng.getrandbits(62)  # an older copy would repeat its request numbers
        self._missing, self._vouchers = set(self._others()), set()
        self._ping(self._seq)
        self._end_if_complete()

    def _ping(self, seq: int) -> None:
        if seq == self._seq and self._missing and (self.is_waiting or self.is_accused):
            for peer in sorted(self._missing):
                self._node.send(peer, Ping(seq, self._node.epoch, ()))
            if self._period_nanos:
                pause = self._period_nanos // PINGS_PER_PERIOD if self.is_waiting else self._period_nanos
                self._node.after(pause, lambda: self._ping(seq))

    def _end_if_complete(self) -> None:
        if self._missing:
            return
        if self.is_accused:
            self.overruled |= self._accusers - self._vouchers
            self._accusers.clear()
            self._store()
        self._stop_waiting()

    def _stop_waiting(self) -> None:
        if self.is_waiting:
            self.is_waiting = False
            self._changed()

    def _store(self) -> None:
        self.is_accused = bool(self._accusers)
        self._node.journal.put(ACCUSERS, Note((sorted(self._accusers), sorted(self.overruled))))
        self._changed()
