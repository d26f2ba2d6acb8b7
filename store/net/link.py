"""Outgoing connections to other nodes. A node sends all its messages to a peer, questions and answers, on its
own link, and only receives on the peer's link. So each direction can fail, and be cut, alone.

Messages may be lost, as the protocols allow: a link queues at most `BYTES_MAX`, and drops its queue when an
attempt to connect fails.
"""

from __future__ import annotations

import logging
import random
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import Final, get_args

import trio

from stormcellar.dialing import dial
from stormcellar.store.core.messages import Failed, Gossip, HelloPeer, Identity
from stormcellar.store.logs import event
from stormcellar.store.net.address import Address
from stormcellar.store.net.channel import Channel, Outbox
from stormcellar.store.net.handshake import AuthenticationError, Security
from stormcellar.store.net.wire import FrameDecoder, WireError, decode_response

BYTES_MAX: Final = 64 << 20
"""Room for 64 of the largest values. A peer that accepts no data costs this much memory until TCP closes the
connection."""
URGENT: Final = frozenset(get_args(Gossip))
"""The messages that overtake queued data. Otherwise a node with a long queue would seem to be dead."""
BACKOFF_MIN_S: Final = 0.05
BACKOFF_MAX_S: Final = 1.0
CONNECT_TIMEOUT_S: Final = 1.0
STEADY_S: Final = 1.0
"""A connection that lives this long resets the backoff. A node that refuses the link closes it sooner."""
UNACKED_MAX_MS: Final = 3_000
"""TCP closes a connection after this time without acknowledgement. Its default backoff grows, and would keep
the link down long after a partition."""
ADDRESS_LINK_BYTES_MAX: Final = 4 << 20
ADDRESS_LINK_IDLE_S: Final = 3.0

_log = logging.getLogger(__name__)


class Dialer:
    """Connects this node to others. `hello` returns the first message of each connection."""

    def __init__(self, security: Security, hello: Callable[[], HelloPeer]) -> None:
        self._security = security
        self._hello = hello

    async def connect(self, address: Address, outbox: Outbox, peer: str = "") -> Channel | str:
        """Connects to `peer`, or to any node if it is empty. Returns the reason if that fails."""
        try:
            with trio.fail_after(CONNECT_TIMEOUT_S):
                sock = await dial(*address)
                if hasattr(socket, "TCP_USER_TIMEOUT"):
                    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, UNACKED_MAX_MS)
                return await self._security.connect(sock, outbox, self._hello(), peer)
        except trio.TooSlowError:
            return f"no connection within {CONNECT_TIMEOUT_S:g} s"
        except (OSError, AuthenticationError) as error:
            return str(error)


class Link:
    """A permanent connection to one peer. `rng` spreads the attempts to connect.

    Messages go to `outbox`. `channel` is set while the link is connected, and needs a flush after each
    batch. `identity` is the latest one that was put there.
    """

    def __init__(self, peer: str, address: Address, dialer: Dialer, rng: random.Random) -> None:
        self.peer = peer
        self.address = address
        self.outbox = Outbox(BYTES_MAX)
        self.identity: Identity | None = None
        self.channel: Channel | None = None
        self._dialer = dialer
        self._rng = rng
        self._failures = 0
        self._life = trio.CancelScope()
        self._trying = trio.CancelScope()
        self._pausing = trio.CancelScope()

    def hurry(self) -> None:
        """Ends the pause before the next attempt to connect, because the peer is up."""
        self._pausing.cancel()

    async def run(self) -> None:
        """Keeps the link connected until `end`."""
        with self._life:
            while True:
                with trio.CancelScope() as self._trying:
                    await self._try()

    def redirect(self, address: Address) -> None:
        """Connects to the peer's new address. Nothing more is sent to the old one, where a copy may run."""
        if address != self.address:
            self.address = address
            self._failures = 0
            self._trying.cancel()
            if self.channel is not None:
                self.channel.close()

    def end(self) -> None:
        """The peer has left the cluster."""
        self._life.cancel()
        self.outbox.drop_all()

    async def _try(self) -> None:
        channel = await self._dialer.connect(self.address, self.outbox, self.peer)
        reason = channel if isinstance(channel, str) else await self._stay(channel)
        self.outbox.drop_all()
        if self._failures == 0:
            event(_log, logging.WARNING, "link-down", peer=self.peer, at=str(self.address), reason=reason)
        backoff_s = min(BACKOFF_MIN_S * 2**self._failures, BACKOFF_MAX_S)
        self._failures = min(self._failures + 1, 10)
        with trio.CancelScope() as self._pausing:
            await trio.sleep(backoff_s * self._rng.uniform(0.5, 1.0))

    async def _stay(self, channel: Channel) -> str:
        """Returns the reason when the connection ends."""
        self.channel = channel
        try:
            await channel.drain()
            with trio.move_on_after(STEADY_S):
                return _reason(channel, await channel.receive())
            self._failures = 0
            event(_log, logging.INFO, "link-up", peer=self.peer, at=str(self.address))
            return _reason(channel, await channel.receive())
        finally:
            self.channel = None
            channel.close()


class AddressLink:
    """A short-lived connection to a node of which only the address is known."""

    def __init__(self, address: Address, dialer: Dialer) -> None:
        self.address = address
        self.outbox = Outbox(ADDRESS_LINK_BYTES_MAX)
        self.channel: Channel | None = None
        self._dialer = dialer
        self._used_at = trio.current_time()

    def push(self, frame: bytes) -> None:
        self.outbox.push(frame)
        self._used_at = trio.current_time()

    async def run(self) -> None:
        """Runs until the connection ends or nothing was sent for `ADDRESS_LINK_IDLE_S`."""
        channel = await self._dialer.connect(self.address, self.outbox)
        if reason := channel if isinstance(channel, str) else await self._stay(channel):
            event(_log, logging.INFO, "knocked-in-vain", at=str(self.address), reason=reason)

    async def _stay(self, channel: Channel) -> str:
        """Returns the reason of an early end; empty after a normal one."""
        self.channel = channel
        try:
            await channel.drain()
            while trio.current_time() < self._used_at + ADDRESS_LINK_IDLE_S:
                with trio.move_on_at(self._used_at + ADDRESS_LINK_IDLE_S):
                    return _reason(channel, await channel.receive())
            return ""
        finally:
            self.channel = None
            channel.close()


def _reason(channel: Channel, received: bytes) -> str:
    """The reason for the end of a link: it was closed, or the peer sent data, which only this node may do."""
    if not received:
        return channel.broken or "closed"
    decoder = FrameDecoder()
    decoder.feed(received)
    with suppress(WireError):
        if (payload := decoder.next()) and isinstance(said := decode_response(payload), Failed):
            return said.text
    return "it sent something on a link that only this node may use"
