"""Starts a node on a directory on which it should not run, beside the nodes of a `RandomDriver`."""

from __future__ import annotations

import random
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from stormcellar.store.core.identity.cluster_id import CLUSTER_ID
from stormcellar.store.core.identity.history import RUNS, SEEN
from stormcellar.store.core.machine import Effect, FromPeer, Meet, Send, SendTo, Started
from stormcellar.store.core.messages import Done, Put
from stormcellar.store.core.ownership.founding import FOUNDING
from stormcellar.store.core.ownership.layout import Placement, first_layout
from tests.support.random_driver import EPOCH, VNODES, MemoryDisk, RandomDriver, Sent

VISITOR: Final = "visitor"
"""The visitor's entry in the driver's tables, whatever it calls itself."""


class Directory(NamedTuple):
    """The data directory of the node `name`."""

    name: str
    disk: MemoryDisk
    boot: int

    def as_of_earlier_release(self) -> Directory:
        notes = (CLUSTER_ID, RUNS, SEEN, FOUNDING)
        kept = {key: record for key, record in self.disk.items() if key not in notes}
        return self._replace(disk=MemoryDisk(kept))


def copy_of(cluster: RandomDriver, name: str) -> Directory:
    return Directory(name, MemoryDisk(cluster.disks[name]), cluster.boots[name])


def foreign_directory(name: str, first: tuple[str, ...], keys: list[str], epoch: int) -> Directory:
    """The directory of `name` in another cluster, which began with the nodes `first`. It has the value -1 in
    all `keys`, at both levels, and at least this `epoch`."""
    other = RandomDriver(1, 0, loss=0.0, duplicates=0.0, early_timers=0.0)
    other.first = first_layout(first, min(len(first), 3), VNODES)
    other._random_offset = lambda: EPOCH - 1  # its nodes get other instance ids
    for each in dict.fromkeys([*first, name]):
        other.add(each)
    other.run_until(lambda: other.serving() == list(other.names) and not other.newest().joint)
    for key in keys:
        for level in ("linearizable", "quorum"):
            assert isinstance(other.call(name, Put(key, b"-1", level), 5_000), Done)
    while other.newest().epoch < epoch:
        other.admin(name, "bucket", bucket=f"b{other.newest().epoch}", n="3", conflict="lww")
    other.run_for(3)
    return copy_of(other, name)


class HostDriver(RandomDriver):
    """Like a real driver, it sends a message to the address that its sender has for the peer's name."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        self._visitor_name = self._visitor_address = ""
        self._addresses: dict[str, dict[str, str]] = {}
        super().__init__(*arguments, **options)

    @contextmanager
    def visited_by(self, directory: Directory, address: str = VISITOR) -> Iterator[None]:
        """Runs a node on `directory`. If `address` is that of another node, that one must be stopped. Raises
        `WrongDirectory` if the visitor refuses to start."""
        name, disk, boot = directory
        first = self.first if name in [member.name for member in self.first.owners] else None
        options = replace(self.options, seeds=("n1", "n2", "n3"), address=address)
        rng = random.Random(self.rng.random())
        self.nodes[VISITOR] = self.make(name, first, boot + 1, disk, rng, options)
        self.disks[VISITOR], self.boots[VISITOR], self.unsynced[VISITOR] = disk, boot + 1, []
        self.clock_offsets[VISITOR], self._addresses[VISITOR] = self.clock_offsets["n1"], {}
        self._visitor_name, self._visitor_address = name, address
        self.names = (*self.names, VISITOR)
        self.step(VISITOR, Started())
        try:
            yield
        finally:
            for client in [client for client, (node, _) in self.waiting.items() if node == VISITOR]:
                self._respond(client, None)
            self.names = tuple([each for each in self.names if each != VISITOR])
            self.messages = [message for message in self.messages if VISITOR not in message[:2]]
            self.timers = [timer for timer in self.timers if timer[1] != VISITOR]
            self._visitor_address = ""
            del self.nodes[VISITOR], self.disks[VISITOR]

    def start(self, name: str) -> None:
        self._addresses[name] = {}
        super().start(name)

    def carry_out(self, name: str, effect: Effect) -> None:
        if type(effect) is Meet:
            self._addresses[name][effect.peer] = effect.address
        elif type(effect) is Send:
            self._send_to(name, self._addresses[name].get(effect.peer, effect.peer), effect)
        elif type(effect) is SendTo:
            self._send_to(name, effect.address, effect)
        else:
            super().carry_out(name, effect)

    def _send_to(self, name: str, address: str, effect: Send | SendTo) -> None:
        target = VISITOR if address == self._visitor_address else address
        if target != name:
            super().carry_out(name, Send(target, effect.message))

    def _arrive(self, source: str, peer: str, send: Sent) -> None:
        """A real server refuses a connection from a node with its own name."""
        sender = self._visitor_name if source == VISITOR else source
        if sender != self.nodes[peer].name and not self.is_lost(source, peer, send.message):
            self.step(peer, FromPeer(sender, send.message, sender=send.sender))

    def newest(self) -> Placement:
        places = [node.placement for name, node in self.nodes.items() if name != VISITOR]
        return max(places, key=lambda place: place.epoch)

    def serving(self) -> list[str]:
        return [name for name in super().serving() if name != VISITOR]
