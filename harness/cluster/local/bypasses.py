"""Notices TCP connections that cross a cut without passing a relay.

A server that announces the address at which it listens leads its peers around its relay. We cannot cut such a
connection without root, but Linux lets anyone list it. An open connection shows which processes hold its
ends. A short one is usually closed before we look, but stays in the list for a minute (TIME_WAIT). It then
only shows which node it reached, so it may have crossed any cut of that node. But a manager also checks its
own server like that. Peers know a port by one address, so if they use its relay, the connection is the node's
own.
"""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Final

import trio

from stormcellar.harness.cluster.interference import CLIENTS
from stormcellar.harness.cluster.local.child_process import NodePrograms
from stormcellar.harness.cluster.local.loopback import Place
from stormcellar.harness.cluster.local.relay import Pair, Relay
from stormcellar.harness.cluster.local.socket_owner import (
    CLOSING,
    ESTABLISHED,
    LISTENING,
    Address,
    Connection,
    sockets_of,
    tcp_sockets,
)
from stormcellar.harness.cluster.real_nodes import Background
from stormcellar.harness.core.interfaces.cluster import AROUND_RELAY, Evidence

LOOK_S: Final = 0.25
PERHAPS_AROUND_RELAY: Final = f"{AROUND_RELAY}; if a node has only connected to itself, let it use node.host"


@dataclass
class _Cut:
    """`harmless` are the connections that are known not to cross it. `leak` describes one that does, and
    `doubt` one that may."""

    pairs: Collection[Pair]
    harmless: set[Connection] = field(default_factory=set)
    leak: str = ""
    doubt: str = ""


class BypassWatch:
    """Watches one cut at a time, from `begin` to `end`. `launched` has the nodes' present programs."""

    def __init__(
        self, relay: Relay, places: Mapping[str, Place], launched: Mapping[str, NodePrograms]
    ) -> None:
        self._relay = relay
        self._launched = launched
        self._fronts = {route.front for place in places.values() for route in place.routes}
        self._servers = {route.behind: name for name, place in places.items() for route in place.routes}
        """The node that listens at each address."""
        self._positions = {
            route.behind: position for place in places.values() for position, route in enumerate(place.routes)
        }
        hosts = Counter(place.own.listen for place in places.values())
        self._hosts = {
            place.own.listen: name for name, place in places.items() if hosts[place.own.listen] == 1
        }
        self._probed = Counter[str]()
        self._cut: _Cut | None = None
        self._watching = Background()
        relay.on_forward.append(self._note_forwarded)

    def begin(self, pairs: Collection[Pair]) -> None:
        """If a cut is still in force, this one replaces it, and inherits the evidence against it."""
        self._look(is_thorough=True)
        if self._cut is None:
            self._cut = _Cut(pairs)
            self._watching.start(self._watch)
        self._cut.pairs = pairs
        self._cut.harmless = {each.connection for each in tcp_sockets(CLOSING)} | self._relay.forwarded
        self._look(is_thorough=False)

    async def end(self) -> Evidence | None:
        """The evidence against the cut, if there is any."""
        self._look(is_thorough=True)
        cut, self._cut = self._cut, None
        await self._watching.stop()
        if cut is not None and cut.leak:
            return Evidence(False, cut.leak, remedy=AROUND_RELAY)
        if cut is not None and cut.doubt:
            return Evidence(False, cut.doubt, remedy=PERHAPS_AROUND_RELAY)
        return None

    @contextmanager
    def probing(self, nodes: Collection[str]) -> Iterator[None]:
        """Meanwhile, the harness itself may connect to these nodes behind their relays."""
        self._look(is_thorough=True)
        self._probed.update(nodes)
        try:
            yield
        finally:
            self._look(is_thorough=True)
            self._probed.subtract(nodes)

    def _note_forwarded(self, connection: Connection) -> None:
        if self._cut is not None:
            self._cut.harmless.add(connection)

    async def _watch(self) -> None:
        while True:
            await trio.sleep(LOOK_S)
            self._look(is_thorough=False)

    def _look(self, is_thorough: bool) -> None:
        """Only a thorough look finds closed connections and new processes, because that takes longer."""
        cut = self._cut
        if cut is None or cut.leak:
            return
        for listener in tcp_sockets(LISTENING) if is_thorough else ():
            if node := self._hosts.get(listener.local[0]):
                self._servers[listener.local] = node
        inodes: dict[Connection, dict[Address, int]] = {}
        for each in tcp_sockets(ESTABLISHED | CLOSING if is_thorough else ESTABLISHED):
            connection = each.connection
            if connection not in cut.harmless and self._fronts.isdisjoint(connection):
                inodes.setdefault(connection, {each.remote: 0})[each.local] = each.inode
        owners = self._owners(is_thorough) if inodes else {}
        for connection, ends in inodes.items():
            by_role = sorted(ends, key=self._servers.__contains__)
            client, server = by_role[0], by_role[-1]
            source, target = owners.get(ends[client]), self._servers.get(server) or owners.get(ends[server])
            if target is None or (source == CLIENTS and self._relay.connecting[server]):
                continue
            if source == target or (source in (None, CLIENTS) and self._probed[target]):
                cut.harmless.add(connection)
            elif source is not None:
                self._judge(cut, connection, (source, target), server)
            elif self._is_known_by_relay(server):
                continue
            elif is_thorough and server in self._servers and any(target in pair for pair in cut.pairs):
                cut.doubt = (
                    f"a connection reached {target} at {server[0]}:{server[1]}, behind its relay, "
                    "and may have crossed the cut"
                )

    def _is_known_by_relay(self, address: Address) -> bool:
        """Whether the peers reach this port through the relays. They may have no use for the port for
        clients, which is the first, so any other one stands in for that."""
        position, used = self._positions.get(address), self._relay.routes_of_peers
        return position in used or (position == 0 and bool(used))

    def _judge(self, cut: _Cut, connection: Connection, pair: Pair, address: Address) -> None:
        if pair in cut.pairs or pair[::-1] in cut.pairs:
            source, target = ("a client" if name == CLIENTS else name for name in pair)
            cut.leak = f"{source} was connected to {target} at {address[0]}:{address[1]}, around the relay"
        else:
            cut.harmless.add(connection)

    def _owners(self, is_thorough: bool) -> dict[int, str]:
        """The node that holds each socket, or `CLIENTS`, by the socket's inode."""
        owners = dict.fromkeys(sockets_of(os.getpid()), CLIENTS)
        for name, programs in self._launched.items():
            for pid in set(programs.all_pids() if is_thorough else programs.known_pids()):
                owners |= dict.fromkeys(sockets_of(pid), name)
        return owners
