"""Relays in front of the nodes of a database, so that partitions need no root.

All nodes and clients reach a node at one address, where its relay forwards their connections to the node's
programs. The relay finds out who has opened a connection, and so in which directions it may forward.

If the direction from one node to another is cut, its data are held back on the connections of both. Open
connections remain open. New ones are accepted but not forwarded, as TCP's handshake needs both directions.
When the partition ends, all data are delivered in order and once, as if TCP had retransmitted them.
A direction can also be late, slow or lossy, which keeps the order, as TCP does. Single requests and
responses can meet the faults of `harness/cluster/interference.py`.
"""

from __future__ import annotations

import math
import random
import socket
import struct
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import Final, NamedTuple, Protocol

import trio

from stormcellar.harness.cluster.interference import CLIENTS, Conversation, Interference
from stormcellar.harness.cluster.local.socket_owner import Address, Connection
from stormcellar.harness.cluster.real_nodes import Background
from stormcellar.harness.core.interfaces.cluster import LateMs, PacketConditions, Side
from stormcellar.harness.hosts.agent.faults.disconnect import CUT_SHARE, cut_length

LATELY_S: Final = 5.0
_CHUNK_BYTES: Final = 1 << 16
RETRANSMIT_S: Final = 0.2
"""The time until TCP sends lost data again, doubled for each further loss."""
LOSSES_MAX: Final = 5
_LATE_CHUNKS_MAX: Final = 1024
"""Of a connection, beyond which its source is blocked."""
_FORWARD_S: Final = 0.0005
"""The time for forwarding the first data of a client that leaves at once."""
_CUT_S: Final = 0.05
"""The client of a request that was cut is reset after this time, unless the server reacts sooner."""
_BACKLOG: Final = 128
_BROKEN: Final = (OSError, trio.BrokenResourceError, trio.ClosedResourceError)

UNCHANGED: Final = PacketConditions()

Pair = tuple[str, str]
"""The source and the target."""


class Route(NamedTuple):
    """The relay listens at `front`, and the node's program at `behind`."""

    front: Address
    behind: Address


class HeldBack(NamedTuple):
    """The data and new connections held back since the last cut."""

    bytes: int
    connections: int

    @property
    def any(self) -> bool:
        return self.bytes + self.connections > 0

    def __str__(self) -> str:
        return f"held back {self.bytes:,} bytes and {self.connections} new connections"


class _Way:
    """One direction between two ends, on all their connections."""

    def __init__(self) -> None:
        self.bytes = 0
        self.connections = 0
        self.carried_at = -math.inf
        self.late_s = 0.0
        """The delay."""
        self.late_since = 0.0
        self.took_s: float | None = None
        """The measured delay of the last data since `delay`."""
        self.conditions = UNCHANGED
        self.met = 0
        """Pieces of data that the conditions have delayed."""
        self._free_at = 0.0
        """When a limited rate has room again."""
        self.open = trio.Event()
        self.open.set()

    def cut(self) -> None:
        self.bytes = self.connections = 0
        if self.open.is_set():
            self.open = trio.Event()

    def delay(self, late_s: float) -> None:
        self.late_s, self.late_since, self.took_s = late_s, trio.current_time(), None

    def shape(self, conditions: PacketConditions) -> None:
        self.conditions, self.met = conditions, 0

    def due_at(self, arrived: float, size_bytes: int) -> float:
        """When data that arrived at this time may go on."""
        wanted, due = self.conditions, arrived
        due += max(0.0, random.gauss(wanted.delay_ms, wanted.jitter_ms)) / 1000
        for losses in range(LOSSES_MAX):
            if random.random() >= max(wanted.loss, wanted.corrupt):
                break
            due += RETRANSMIT_S * 2**losses
        if wanted.rate_kbit:
            self._free_at = max(arrived, self._free_at) + size_bytes * 8 / 1000 / wanted.rate_kbit
            due = max(due, self._free_at)
        self.met += due > arrived
        return due + self.late_s

    async def passable(self) -> None:
        while not self.open.is_set():
            await self.open.wait()


class Ways(dict[Pair, _Way]):
    """Directions that are cut and healed together."""

    def __init__(self, pairs: Iterable[Pair]) -> None:
        super().__init__({pair: _Way() for pair in pairs})

    def cut(self, pairs: Collection[Pair]) -> None:
        """Cuts exactly these, and resets their counters."""
        for pair, way in self.items():
            if pair in pairs:
                way.cut()
            else:
                way.open.set()

    def heal(self) -> HeldBack:
        held = self.held()
        self.cut(())
        return held

    def held(self) -> HeldBack:
        cut = [way for way in self.values() if not way.open.is_set()]
        return HeldBack(sum(way.bytes for way in cut), sum(way.connections for way in cut))

    def delay(self, late_ms: LateMs) -> bool:
        """Sets the delays by source and target, and removes all others. Whether earlier ones delayed data."""
        were_late = any(way.late_s and way.took_s is not None for way in self.values())
        for (source, target), way in self.items():
            way.delay(late_ms.get(source, {}).get(target, 0.0) / 1000)
        return were_late

    def shape(self, sources: Collection[str], conditions: PacketConditions) -> int:
        """Sets the conditions for data from these nodes, and removes all others. Returns how many pieces of
        data the earlier ones have delayed."""
        met = self.met()
        for (source, _), way in self.items():
            way.shape(conditions if source in sources else UNCHANGED)
        return met

    def met(self) -> int:
        return sum(way.met for way in self.values())

    def took_ms(self) -> dict[Pair, float]:
        """The measured delay of the last data in each delayed direction."""
        return {pair: way.took_s * 1000 for pair, way in self.items() if way.took_s is not None}

    def talking(self) -> set[Pair]:
        """Those with data in the last `LATELY_S`."""
        since = trio.current_time() - LATELY_S
        return {pair for pair, way in self.items() if way.carried_at >= since}


class Watcher(Protocol):
    """Reads the data of one connection."""

    async def meet(self, side: Side, data: bytes) -> None:
        """Returns when the data may be forwarded. Empty `data` mean that this side has closed."""

    def close(self) -> None: ...


class Relay:
    """`whose(source, target)` is the node that has opened a connection, or `CLIENTS`; None if its end is
    closed already. `watch` gets that result and the receiving node. Runs from `open` to `close`. A node is
    reached from `accept` to `refuse`."""

    def __init__(
        self,
        routes: Mapping[str, Sequence[Route]],
        whose: Callable[[Address, Address], str | None],
        watch: Callable[[str, str], Watcher | None] = lambda source, target: None,
    ) -> None:
        self.between_nodes = Ways((a, b) for a in routes for b in routes if a != b)
        self.with_clients = Ways(pair for name in routes for pair in ((CLIENTS, name), (name, CLIENTS)))
        self._within = Ways((name, name) for name in routes)
        self._ways = {**self.with_clients, **self.between_nodes, **self._within}
        self.interference = Interference(random.Random(), CUT_SHARE)
        self.forwarded: set[Connection] = set()
        """Its own open connections to the nodes. Each new one is also passed to all of `on_forward`."""
        self.on_forward: list[Callable[[Connection], None]] = []
        self.connecting = Counter[Address]()
        """How many more it is just opening to each address."""
        self.routes_of_peers: set[int] = set()
        """The positions of the routes through which one node has connected to another."""
        self._routes = routes
        self._whose = whose
        self._watch = watch
        self._accepting: dict[str, tuple[trio.CancelScope, list[trio.SocketListener]]] = {}
        self._incoming: dict[str, set[trio.SocketStream]] = {name: set() for name in routes}
        self._running = Background()
        self._nursery: trio.Nursery

    async def open(self) -> None:
        opened = trio.Event()
        self._running.start(partial(self._run, opened))
        await opened.wait()

    async def close(self) -> None:
        for node in self._routes:
            self.refuse(node)
        await self._running.stop()

    def accept(self, node: str) -> None:
        """Raises OSError."""
        self.refuse(node)
        listeners: list[trio.SocketListener] = []
        scope, _ = self._accepting[node] = trio.CancelScope(), listeners
        for front, _ in self._routes[node]:
            listeners.append(_listener(front))
        self._nursery.start_soon(_serve_until, scope, partial(self._serve, node), listeners)

    def accepts(self, node: str) -> bool:
        return node in self._accepting

    def refuse(self, node: str) -> None:
        """Also closes its connections."""
        scope, listeners = self._accepting.pop(node, (trio.CancelScope(), []))
        scope.cancel()
        for sock in [end.socket for end in listeners] + [end.socket for end in self._incoming[node]]:
            sock.close()  # at once, not after the cancelled tasks have run

    async def _run(self, opened: trio.Event) -> None:
        async with trio.open_nursery() as self._nursery:
            opened.set()
            await trio.sleep_forever()

    @asynccontextmanager
    async def _connected(self, behind: Address, own: str | None) -> AsyncIterator[trio.SocketStream]:
        self.connecting[behind] += 1
        try:
            outgoing = await trio.open_tcp_stream(*behind, local_address=own)
        finally:
            self.connecting[behind] -= 1
        async with outgoing:
            connection = frozenset((outgoing.socket.getsockname()[:2], behind))
            self.forwarded.add(connection)
            for notify in self.on_forward:
                notify(connection)
            try:
                yield outgoing
            finally:
                self.forwarded.discard(connection)

    async def _serve(self, node: str, incoming: trio.SocketStream) -> None:
        async with incoming:
            self._incoming[node].add(incoming)
            watcher = None
            try:
                here = incoming.socket.getsockname()
                behind = dict(self._routes[node])[here]
                source = self._whose(incoming.socket.getpeername(), here)
                # A message from an unknown source may have crossed any cut.
                pairs = [pair for pair in self._ways if node in pair and source in (None, *pair)]
                if source == node:
                    pairs = [(node, node)]
                elif source not in (None, CLIENTS):
                    self.routes_of_peers.add([front for front, _ in self._routes[node]].index(here))
                for way in [self._ways[pair] for pair in pairs]:
                    way.connections += not way.open.is_set()
                    await way.passable()
                there, back = self._ways[source or CLIENTS, node], self._ways[node, source or CLIENTS]
                # The node sees its peer's address, as on hosts.
                own = self._routes[source][0].front[0] if source and ":" not in behind[0] else None
                async with (
                    self._connected(behind, own) as outgoing,
                    trio.open_nursery() as nursery,
                ):
                    talk = Conversation(source or CLIENTS, node)
                    watcher, scope = self._watch(talk.client, node), nursery.cancel_scope
                    both = _Connection(talk, self.interference, incoming, outgoing, scope, watcher)
                    nursery.start_soon(
                        _Stream(incoming, outgoing, there, partial(both.meet, "request")).carry
                    )
                    nursery.start_soon(
                        _Stream(outgoing, incoming, back, partial(both.meet, "response")).carry
                    )
            except* _BROKEN:
                pass
            finally:
                self._incoming[node].discard(incoming)
                if watcher is not None:
                    watcher.close()


class _Connection(NamedTuple):
    """Both directions of a connection. Its sockets are closed when `scope` ends."""

    talk: Conversation
    interference: Interference
    client: trio.SocketStream
    server: trio.SocketStream
    scope: trio.CancelScope
    watcher: Watcher | None

    async def meet(self, side: Side, data: bytes) -> int | None:
        """Returns when data may be forwarded, with a length if the stream ends after so many of their bytes.
        Raises `trio.BrokenResourceError` to end the connection."""
        if self.watcher is not None:
            await self.watcher.meet(side, data)
        if not data:
            return None
        if side == "response" and self.talk.is_leaving:
            raise trio.BrokenResourceError
        match self.interference.meet(self.talk, side, trio.current_time()):
            case ("slow", delay_s):
                await trio.sleep(delay_s)
            case ("reset", _):
                _reset_on_close(self.client)
                _reset_on_close(self.server)
                raise trio.BrokenResourceError
            case ("disconnect", 0):
                _reset_on_close(self.client)
                self.scope.deadline = trio.current_time() + _CUT_S
                return cut_length(len(data), random.Random())
            case ("disconnect", stays_s):
                _reset_on_close(self.client)
                self.scope.deadline = trio.current_time() + max(stays_s, _FORWARD_S)
        return None


def _reset_on_close(stream: trio.SocketStream) -> None:
    stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


class _Stream:
    """One direction of a connection. Late data wait in a queue, and all that follow them. `meet` is awaited
    for all data that arrive, and with no data at the end."""

    def __init__(
        self,
        source: trio.SocketStream,
        target: trio.SocketStream,
        way: _Way,
        meet: Callable[[bytes], Awaitable[int | None]],
    ) -> None:
        self._meet = meet
        self._source = source
        self._target = target
        self._way = way
        self._waiting = 0

    async def carry(self) -> None:
        enter, leave = trio.open_memory_channel[tuple[float, bytes | bytearray]](_LATE_CHUNKS_MAX)
        async with trio.open_nursery() as nursery, enter:
            nursery.start_soon(self._deliver, leave)
            while data := await self._source.receive_some(_CHUNK_BYTES):
                length = await self._meet(bytes(data))
                data = data[:length]
                if self._waiting or self._way.late_s or self._way.conditions != UNCHANGED:
                    self._waiting += 1
                    await enter.send((trio.current_time(), data))
                else:
                    await self._send(data)
                if length is not None:
                    break
        await self._meet(b"")
        await self._way.passable()
        await self._target.send_eof()

    async def _deliver(self, late: trio.MemoryReceiveChannel[tuple[float, bytes | bytearray]]) -> None:
        way = self._way
        async for arrived, data in late:
            await trio.sleep_until(way.due_at(arrived, len(data)))
            await self._send(data)
            if arrived >= way.late_since:
                way.took_s = trio.current_time() - arrived
            self._waiting -= 1

    async def _send(self, data: bytes | bytearray) -> None:
        way = self._way
        if not way.open.is_set():
            way.bytes += len(data)
            await way.passable()
        way.carried_at = trio.current_time()
        await self._target.send_all(data)


async def _serve_until(
    scope: trio.CancelScope,
    handler: Callable[[trio.SocketStream], Awaitable[None]],
    listeners: list[trio.SocketListener],
) -> None:
    try:
        with scope:
            await trio.serve_listeners(handler, listeners)
    except* trio.ClosedResourceError:  # by `refuse`
        pass


def _listener(address: Address) -> trio.SocketListener:
    sock = socket.create_server(address, backlog=_BACKLOG)
    sock.setblocking(False)
    return trio.SocketListener(trio.socket.from_stdlib_socket(sock))
