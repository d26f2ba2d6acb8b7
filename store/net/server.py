"""Incoming connections of nodes and clients: authentication, requests in, answers out.

A connection that violates the protocol is closed and logged; others are not affected. The memory for a remote
side is bounded: connections, incomplete requests, and answers that it does not read.

Watches and slow clients have budgets of their own, so that they cannot keep out a write: see budgets.py.
"""

from __future__ import annotations

import logging
import math
import socket
import time
from collections import deque
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final

import trio
from msgspec.structs import replace

from stormcellar.store.core.machine import ClientGone, FromClient, FromPeer, Input, Introduced
from stormcellar.store.core.messages import (
    OTHER_CLUSTER,
    Admin,
    Created,
    Done,
    Failed,
    FoundCount,
    HelloPeer,
    Identified,
    Identity,
    PushUpdates,
    Report,
    Request,
    Response,
    Transacted,
    Watch,
)
from stormcellar.store.core.other_cluster import refusal_of
from stormcellar.store.core.revisions import is_ordinary_raise
from stormcellar.store.logs import event
from stormcellar.store.net.address import parse_name
from stormcellar.store.net.budgets import listeners_max, slowest
from stormcellar.store.net.channel import Channel
from stormcellar.store.net.handshake import Arrival, AuthenticationError, Security, refused
from stormcellar.store.net.inbound import Inbound
from stormcellar.store.net.peer_wire import decode_message
from stormcellar.store.net.peers import Peers
from stormcellar.store.net.wire import (
    FRAME_BYTES_MAX,
    FrameDecoder,
    WireError,
    begun_id,
    decode_request,
    frame,
)

CONNECTIONS_MAX: Final = 1024
"""A further connection replaces a slow one, or else the one that has been idle longest."""
REFUSALS_MAX: Final = 64
"""Connections above the limit, while none is idle, that get a message with the refusal. Further ones are
closed at once."""
UNKNOWN_PEERS_MAX: Final = 64
"""Connections of unknown nodes, which want to join."""
PEER_CONNECTIONS_MAX: Final = 4
"""Connections of one node. A further one replaces the oldest, which is probably dead."""
OUTSTANDING_MAX: Final = 256
"""Concurrent requests of one connection, apart from watches. Further ones are refused as overloaded."""
UNTAKEN_BYTES_MAX: Final = 32 << 20
"""Unread answers of one connection. Further values are replaced by `overloaded`."""
SHARE_BYTES: Final = 32 << 10
"""Unfinished requests and unread answers of each connection that are always accepted, whatever the others
use."""
TURN_FRAMES: Final = 64
"""Requests of one connection that are handled before other connections get their turn."""
PEER_TURN_FRAMES: Final = 16
"""Messages of a node that are handled before its queue is looked at again. Each may be answered by a large
value."""
RECENT_MAX: Final = 8
"""Connections of which a busy node takes messages without their tasks."""
HELLO_TIMEOUT_S: Final = 5.0

Feed = Callable[[Sequence[Input]], None]

_log = logging.getLogger(__name__)


@dataclass(eq=False, slots=True)
class Client:
    """A client's connection, the ids of its `watches` and its other requests in progress, and the time of its
    last message. `operates`: it may change the cluster. `told` is the cluster's id as it was last reported to
    the client. Those of earlier releases know nothing of that, and are not `aware_of_ids`."""

    channel: Channel
    decoder: FrameDecoder
    operates: bool
    outstanding: set[int] = field(default_factory=set)
    watches: set[int] = field(default_factory=set)
    told: int | None = None
    aware_of_ids: bool = False
    last_message_at: float = field(default_factory=trio.current_time)

    @property
    def idle(self) -> bool:
        return not (self.outstanding or self.watches or self.is_awaited or self.channel.broken)

    @property
    def is_awaited(self) -> bool:
        """Whether the node waits for the client to read a response, or to send the rest of a request."""
        return bool(self.decoder.buffered_bytes or self.channel.unsent_bytes) and not self.channel.broken


class Server:
    """Accepts connections on `listener`, and passes messages to `feed`, in one batch if they arrived
    together. `layout` returns the epoch and digest of the layout of this node, `name`. `operators`: the names
    in the certificates of the clients that may change the cluster; none: all clients may. `greet` is
    called with the name and identity of each node that connects, and returns a reason to refuse it, or None.
    `identity` returns this node's.

    Unfinished requests of all clients take up `bytes_max` at most. Above twice as much of unread answers,
    values are replaced by `overloaded`; above four times as much, the connection with the most is closed.
    """

    def __init__(
        self,
        listener: socket.socket,
        cluster: str,
        name: str,
        security: Security,
        layout: Callable[[], tuple[int, str]],
        others: Peers,
        feed: Feed,
        bytes_max: int = 32 << 20,
        operators: Collection[str] = (),
        greet: Callable[[str, Identity], str | None] = lambda peer, sender: None,
        identity: Callable[[], Identity] = Identity,
    ) -> None:
        self._listener = listener
        self._cluster = cluster
        self._name = name
        self._security = security
        self._layout = layout
        self._others = others
        self._feed = feed
        self._bytes_max = bytes_max
        self._operators = operators
        self._greet = greet
        self._identity = identity
        self._clients: dict[int, Client] = {}
        self._watching: set[Client] = set()
        """The clients with a watch in progress."""
        self._peers: dict[str, dict[Channel, str]] = {}
        """For each node its connections, oldest first, each with the address that the node announced."""
        self._last_client = 0
        self._unauthenticated: dict[trio.CancelScope, float] = {}
        """The scopes of connections before their hello, with the time of their arrival, oldest first."""
        self.connections = 0
        self._recent: deque[Inbound] = deque(maxlen=RECENT_MAX)

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            while True:
                sock = await accept(self._listener)
                is_full = self.connections >= CONNECTIONS_MAX and not (
                    self._close_slow() or self._close_idle()
                )
                if is_full and self.connections >= CONNECTIONS_MAX + REFUSALS_MAX:
                    sock.close()
                else:
                    self.connections += 1
                    nursery.start_soon(self._serve, sock)

    def _close_slow(self) -> bool:
        """Closes the slowest connection if such ones exceed their budget."""
        awaited = {
            client: client.last_message_at
            for client in self._clients.values()
            if client.is_awaited and not client.outstanding
        }
        client = slowest(awaited, CONNECTIONS_MAX)
        if client is not None:
            client.channel.outbox.drop_all()
            client.channel.close()
        return client is not None

    def _close_idle(self) -> bool:
        """Closes the connection that has been idle longest; false if none is idle."""
        unauthenticated, since = next(iter(self._unauthenticated.items()), (None, math.inf))
        clients = [client for client in self._clients.values() if client.idle]
        client = min(clients, key=lambda client: client.last_message_at, default=None)
        if client is not None and client.last_message_at < since:
            client.channel.close()
        elif unauthenticated is not None:
            del self._unauthenticated[unauthenticated]
            unauthenticated.cancel()
        return bool(client or unauthenticated)

    def next_client(self) -> int:
        self._last_client += 1
        return self._last_client

    def answer(self, number: int, response: Response) -> Channel | None:
        """Queues `response` for client `number`; returns the channel to flush, if the client is still
        connected."""
        client = self._clients.get(number)
        if client is None:
            return None
        client.outstanding.discard(response.id)
        if client.watches:
            client.watches.discard(response.id)
            if not client.watches:
                self._watching.discard(client)
        if not client.aware_of_ids and type(response) is Failed and response.code == OTHER_CLUSTER:
            response = replace(response, code="bad-request")  # it would retry an unknown code for ever
        if client.channel.unsent_bytes > SHARE_BYTES and self._withheld(client, response):
            text = f"{client.channel.unsent_bytes} bytes of answers on this connection are unread"
            response = Failed(response.id, "overloaded", text)
        try:
            answer = frame(response)
        except WireError as error:
            answer = frame(Failed(response.id, "bad-request", f"the answer cannot be sent: {error}"))
        client.channel.outbox.push(answer)
        if len(answer) > SHARE_BYTES and self._untaken_bytes() > 4 * self._bytes_max:
            most = max(self._clients.values(), key=lambda client: client.channel.unsent_bytes)
            most.channel.outbox.drop_all()
            most.channel.close()
        return client.channel

    def _withheld(self, client: Client, response: Response) -> bool:
        """Whether to replace the response, because the client reads too slowly. The outcome of a change is
        never replaced, because `overloaded` says that nothing has happened."""
        if isinstance(response, Done | Transacted | Created | FoundCount | Failed | Report):
            return False
        return client.channel.unsent_bytes > UNTAKEN_BYTES_MAX or self._untaken_bytes() > 2 * self._bytes_max

    def _untaken_bytes(self) -> int:
        return sum([client.channel.unsent_bytes for client in self._clients.values()])

    def take_arrived(self) -> bool:
        """Handles what has arrived on the connections that were used last; whether there was anything."""
        taken = [inbound.take_arrived() for inbound in tuple(self._recent)]
        return any(taken)

    async def _serve(self, sock: socket.socket) -> None:
        arrival: Arrival | None = None
        try:
            with trio.move_on_after(HELLO_TIMEOUT_S) as waiting:
                self._unauthenticated[waiting] = trio.current_time()
                try:
                    arrival = await self._security.arrival(sock)
                finally:
                    self._unauthenticated.pop(waiting, None)
            if arrival is not None:
                await self._converse(arrival)
        except (WireError, AuthenticationError) as error:
            event(_log, logging.WARNING, "connection-refused", reason=str(error))
        finally:
            self.connections -= 1
            if arrival is not None:
                arrival.channel.close()

    async def _converse(self, arrival: Arrival) -> None:
        channel, decoder, hello, name = arrival
        decoder.frame_bytes_max = FRAME_BYTES_MAX
        if isinstance(hello, HelloPeer):
            sender = hello.identity or Identity(address=hello.address)
            self._check_peer(hello, sender, channel)
            await self._serve_peer(hello, sender, channel, decoder)
        elif hello.cluster != self._cluster:
            refused(channel, f"this node is of cluster {self._cluster!r}, not {hello.cluster!r}")
        elif self.connections > CONNECTIONS_MAX:
            refused(channel, f"this node has {CONNECTIONS_MAX} connections", "overloaded")
        else:
            operates = not self._operators or name in self._operators
            await self._serve_client(Client(channel, decoder, operates))

    # Nodes -------------------------------------------------------------------------------------------

    def _check_peer(self, hello: HelloPeer, sender: Identity, channel: Channel) -> None:
        if hello.cluster != self._cluster:
            raise WireError(f"node {hello.node!r} is of cluster {hello.cluster!r}, not {self._cluster!r}")
        try:
            parse_name(hello.node)
        except ValueError as error:
            raise WireError(f"a node's name: {error}") from None
        if reason := self._greet(hello.node, sender):  # first, because a node must learn of a copy of itself
            raise refused(channel, reason)
        if hello.node == self._name:
            raise WireError(f"another node says that it is {hello.node!r}, which is this one")
        epoch, digest = self._layout()
        if hello.epoch == epoch and hello.digest != digest:
            raise WireError(
                f"node {hello.node!r} places keys differently (layout {hello.digest!r}, here {digest!r}): "
                "nodes, replication, vnodes, buckets and await_load must be the same on all first nodes"
            )
        if not self._others.knows(hello.node):
            unknown = sum([len(held) for name, held in self._peers.items() if not self._others.knows(name)])
            if unknown >= UNKNOWN_PEERS_MAX:
                raise WireError(
                    f"node {hello.node!r} exceeds the limit of unknown nodes ({UNKNOWN_PEERS_MAX})"
                )
        self._others.announced(hello.node, hello.address)
        self._others.hurry(hello.node)
        (self._others.traced.add if hello.traced else self._others.traced.discard)(hello.node)

    def refuse(self, peer: str, address: str, text: str) -> None:
        """Closes the connections of the node that calls itself `peer` and listens at `address`."""
        for channel, announced in list(self._peers.get(peer, {}).items()):
            if announced == address:
                refused(channel, text)
                channel.close()

    async def _serve_peer(
        self, hello: HelloPeer, sender: Identity, channel: Channel, decoder: FrameDecoder
    ) -> None:
        peer = hello.node
        held = self._peers.setdefault(peer, {})
        held[channel] = hello.address
        if len(held) > PEER_CONNECTIONS_MAX:
            next(iter(held)).close()

        def as_input(payload: bytes, busy: bool) -> Input:
            nonlocal sender
            message = decode_message(payload)
            if type(message) is PushUpdates and message.identity is not None:
                sender = message.identity
                return Introduced(peer, sender)
            return FromPeer(peer, message, busy, sender)

        def handle(frames: list[bytes]) -> list[bytes]:
            for at in range(0, len(frames), PEER_TURN_FRAMES):
                some, busy = frames[at : at + PEER_TURN_FRAMES], self._others.busy(peer)
                self._feed([as_input(payload, busy) for payload in some])
            return []

        try:
            await Inbound(channel, decoder, self._recent, handle).run()
        finally:
            del held[channel]
            if not held:
                self._peers.pop(peer, None)

    # Clients -----------------------------------------------------------------------------------------

    async def _serve_client(self, client: Client) -> None:
        number, channel, decoder = self.next_client(), client.channel, client.decoder
        self._clients[number] = client

        def handle(frames: list[bytes]) -> list[bytes]:
            waited_ms = int((trio.current_time() - client.last_message_at) * 1000)
            self._feed(self._admitted(number, client, frames[:TURN_FRAMES], waited_ms))
            return frames[TURN_FRAMES:]

        try:
            await Inbound(channel, decoder, self._recent, handle, partial(self._arrived, client)).run()
        finally:
            del self._clients[number]
            self._watching.discard(client)
            self._feed([ClientGone(number)])

    def _arrived(self, client: Client, is_complete: bool) -> None:
        """Refuses the request that has stalled longest if `client`'s next one does not fit into memory."""
        client.last_message_at = trio.current_time()
        if is_complete or client.decoder.buffered_bytes <= SHARE_BYTES:
            return
        partial = {
            number: other
            for number, other in self._clients.items()
            if other.decoder.buffered_bytes > SHARE_BYTES
        }
        if sum([other.decoder.buffered_bytes for other in partial.values()]) > self._bytes_max:
            number, stalled = min(partial.items(), key=lambda half: half[1].last_message_at)
            text = "unfinished requests use too much memory"
            self.answer(number, Failed(begun_id(stalled.decoder.skip()), "overloaded", text))
            stalled.channel.flush()

    def _admitted(self, number: int, client: Client, frames: list[bytes], waited_ms: int) -> list[Input]:
        """The requests in `frames` as inputs. Those that are refused are answered at once."""
        admitted: list[Input] = []
        own = self._identity()
        for payload in frames:
            request = decode_request(payload)
            if request.id in client.outstanding or request.id in client.watches:
                raise WireError(f"request {request.id} is in progress, and its id was used again")
            client.aware_of_ids |= request.cluster_id is not None
            refusal = None
            if not own.cluster_id or request.cluster_id != own.cluster_id:
                refusal = _identify(client, request, own)
            refusal = refusal or self._refusal(client, request, waited_ms)
            if refusal is not None:
                self.answer(number, refusal)
                client.channel.flush()
                continue
            if type(request.body) is Watch:
                client.watches.add(request.id)
                self._watching.add(client)
            else:
                client.outstanding.add(request.id)
            if waited_ms:
                request = replace(request, timeout_ms=request.timeout_ms - waited_ms)
            admitted.append(FromClient(number, request, len(payload)))
        return admitted

    def _refusal(self, client: Client, request: Request, waited_ms: int) -> Failed | None:
        """Refuses a request that is only for operators, above its budget, or past its deadline."""
        if not client.operates and _needs_operator(request.body):
            return Failed(
                request.id, "forbidden", f"only {', '.join(self._operators)} may change the cluster"
            )
        is_watch = type(request.body) is Watch
        if is_watch and not client.watches and len(self._watching) >= listeners_max(CONNECTIONS_MAX):
            text = f"{len(self._watching)} connections have watches at this node"
        elif not is_watch and len(client.outstanding) >= OUTSTANDING_MAX:
            text = f"{OUTSTANDING_MAX} requests of this connection are in progress"
        elif waited_ms >= request.timeout_ms:
            text = f"it waited {waited_ms} ms, longer than its timeout of {request.timeout_ms}"
        else:
            return None
        return Failed(request.id, "overloaded", text)


async def accept(listener: socket.socket) -> socket.socket:
    """The next connection. Errors, such as too many open files, are logged and outlasted."""
    while True:
        await trio.lowlevel.wait_readable(listener)
        try:
            return listener.accept()[0]
        except BlockingIOError:
            pass
        except OSError as error:
            event(_log, logging.ERROR, "accept-failed", reason=error.strerror)
            await trio.sleep(0.1)


def _identify(client: Client, request: Request, own: Identity) -> Failed | None:
    """Tells a client the cluster's id if it has none, and refuses it if it has another."""
    if request.cluster_id == 0 and client.told != own.cluster_id:
        client.told = own.cluster_id
        client.channel.outbox.push(frame(Identified(own.cluster_id)))  # the response flushes it
    remedy = "open a new client, or restart its program"
    return refusal_of(request.id, "this client", request.cluster_id or 0, own, remedy)


def _needs_operator(body: object) -> bool:
    return isinstance(body, Admin) and not is_ordinary_raise(body, time.time_ns() // 1_000)
