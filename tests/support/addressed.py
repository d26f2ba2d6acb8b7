"""Nodes that find each other by their addresses, so that a cluster and copies of it can run side by side."""

from __future__ import annotations

import random
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from stormcellar.store.core.gossip.addresses import OWN_ADDRESS
from stormcellar.store.core.machine import Effect, FromPeer, Introduced, Meet, Persist, Send, SendTo, Started
from tests.support.random_driver import MemoryDisk, Sent
from tests.support.releases import GOSSIP
from tests.support.scripted_driver import BEGIN, ScriptedDriver


class Config(NamedTuple):
    """`advertise`: the address that the node announces, if that is not the one at which it listens."""

    name: str
    peers: Mapping[str, str]
    seeds: tuple[str, ...] = ()
    advertise: str = ""


class AddressedDriver(ScriptedDriver):
    """The driver's tables are by the address at which a node listens. At first, that is the node's name.
    `calls` has the pairs of addresses between which a message was sent, each with its type."""

    def __init__(self, nodes: int = 3) -> None:
        names = [f"n{number}" for number in range(1, nodes + 1)]
        self.configs = {name: Config(name, {peer: peer for peer in names}) for name in names}
        self.calls: set[tuple[str, str, type]] = set()
        self.wall_at_start = BEGIN
        self._links: dict[str, dict[str, str]] = {}
        super().__init__(nodes, GOSSIP)

    def start(self, address: str) -> None:
        name, peers, seeds, advertise = self.configs.setdefault(address, Config(address, {}, ("n1", "n2")))
        self._links[address] = {peer: at for peer, at in peers.items() if peer != name}
        options = replace(
            self.options, address=advertise or address, peers=dict(self._links[address]), seeds=seeds
        )
        self.boots[address] += 1
        self.clock_offsets[address], self.unsynced[address] = self.wall_at_start, []
        rng = random.Random(f"{address}/{self.boots[address]}")
        first = self.first if peers else None
        self.nodes[address] = self.make(name, first, self.boots[address], self.disks[address], rng, options)
        self.step(address, Started())

    def stop(self, address: str) -> None:
        self.stopped.add(address)
        super().stop(address)

    def copy(self, address: str, to: str, config: Config) -> None:
        """Puts a copy of the directory at the address `to`, where it waits for `restart`."""
        self.names = (*self.names, to)
        self.configs[to], self.unsynced[to] = config, []
        self.disks[to], self.boots[to] = MemoryDisk(self.disks[address]), self.boots[address]
        self.stopped.add(to)

    def as_of_release_0_8(self, addresses: Iterable[str]) -> None:
        """That release does not store a node's own address."""
        for address in addresses:
            self.disks[address].keep(Persist(0, OWN_ADDRESS, None))

    def carry_out(self, address: str, effect: Effect) -> None:
        if type(effect) is Meet:
            self._links[address][effect.peer] = effect.address
        elif type(effect) is Send or type(effect) is SendTo:
            target = effect.address if type(effect) is SendTo else self._links[address].get(effect.peer, "")
            if target and target != address:
                self.calls.add((address, target, type(effect.message)))
                super().carry_out(address, Send(target, effect.message))
        else:
            super().carry_out(address, effect)

    def _arrive(self, source: str, target: str, send: Sent) -> None:
        """As a real server, it introduces the sender, and takes no messages from one with its own name."""
        name = self.configs[source].name
        if send.sender is not None:
            self.step(target, Introduced(name, send.sender))
        if name != self.configs[target].name:
            self.step(target, FromPeer(name, send.message, sender=send.sender))
