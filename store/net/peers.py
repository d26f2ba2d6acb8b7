"""The links to all known peers, and their addresses.

Addresses come from the configuration first, and then from the node's gossip (`Meet`). Addresses under
`pinned` in the configuration never change: messages to the address that a pinned peer announces go to its
pinned address.
"""

from __future__ import annotations

import logging
import random
from collections.abc import Callable
from typing import Final

import trio

from stormcellar.store.config import NodeConfig
from stormcellar.store.core.messages import NODES_MAX, HelloPeer, Identity
from stormcellar.store.logs import event
from stormcellar.store.net.address import Address, parse_address
from stormcellar.store.net.handshake import Security
from stormcellar.store.net.link import BYTES_MAX, AddressLink, Dialer, Link

ADDRESS_LINKS_MAX: Final = 16

_log = logging.getLogger(__name__)


class Peers:
    """`address`: of this node; `layout` returns the epoch and digest of its layout. All links together queue
    at most `bytes_max`."""

    def __init__(
        self,
        config: NodeConfig,
        address: Address,
        security: Security,
        layout: Callable[[], tuple[int, str]],
        rng: random.Random,
        bytes_max: int = 2 * BYTES_MAX,
        identity: Callable[[], Identity | None] = lambda: None,
    ) -> None:
        def hello() -> HelloPeer:
            return HelloPeer(config.cluster, config.name, *layout(), str(address), True, identity())

        self._name = config.name
        self._address = address
        self._pinned = config.pinned
        self._dialer = Dialer(security, hello)
        self._rng = rng
        self._bytes_max = bytes_max
        self._nursery: trio.Nursery | None = None
        self._address_links: dict[Address, AddressLink] = {}
        self._announced: dict[str, str] = {}
        """The addresses that pinned peers announce."""
        self._dropped = 0
        self.traced: set[str] = set()
        """Peers that understand traced messages."""
        self.links: dict[str, Link] = {}
        for peer, at in config.peers.items():
            self._link(peer, config.pinned.get(peer, at))

    def start(self, nursery: trio.Nursery) -> None:
        self._nursery = nursery
        for link in self.links.values():
            nursery.start_soon(link.run)

    def knows(self, peer: str) -> bool:
        return peer in self.links

    def busy(self, peer: str) -> bool:
        """Whether the queue for `peer` is so long that large messages may be lost."""
        link = self.links.get(peer)
        return link is not None and link.outbox.bytes > BYTES_MAX * 3 // 4

    def hurry(self, peer: str) -> None:
        """`peer` has connected, so this node's link to it need not wait any longer."""
        if peer in self.links:
            self.links[peer].hurry()

    def announced(self, peer: str, text: str) -> None:
        """`peer` has connected and announced its address, `text`."""
        if peer in self._pinned:
            self._announced[peer] = text

    def meet(self, peer: str, text: str) -> None:
        """Sets the address of `peer`; empty: the peer has left for good."""
        if peer == self._name:
            return
        self.announced(peer, text)
        link = self.links.get(peer)
        if not text:
            if link is not None:
                del self.links[peer]
                self._dropped += link.outbox.dropped + len(link.outbox)
                link.end()
            return
        try:
            address = self._pinned.get(peer) or parse_address(text)
        except ValueError:
            event(_log, logging.WARNING, "address-refused", peer=peer, address=text)
            return
        if link is not None:
            link.redirect(address)
        elif len(self.links) < NODES_MAX:
            self._link(peer, address)

    def send_to(self, text: str, frame: bytes) -> AddressLink | None:
        """Sends `frame` to the node at the address `text`; returns the connection, if there is one."""
        pinned = [self._pinned[peer] for peer, heard in self._announced.items() if heard == text]
        try:
            address = pinned[0] if pinned else parse_address(text)
        except ValueError:
            return None
        if address == self._address or self._nursery is None or not frame:
            return None
        link = self._address_links.get(address)
        if link is None:
            if len(self._address_links) == ADDRESS_LINKS_MAX:
                self._dropped += 1
                return None
            link = self._address_links[address] = AddressLink(address, self._dialer)
            self._nursery.start_soon(self._run_address_link, link)
        link.push(frame)
        return link

    def limit_queues(self) -> None:
        """Drops the oldest messages of the longest queue until all queues fit `bytes_max`."""
        while sum([link.outbox.bytes for link in self.links.values()]) > self._bytes_max:
            max(self.links.values(), key=lambda link: link.outbox.bytes).outbox.drop_oldest()

    def count_lost(self) -> None:
        """Counts a message without a link or a valid encoding."""
        self._dropped += 1

    @property
    def up(self) -> list[str]:
        return [peer for peer, link in self.links.items() if link.channel is not None]

    @property
    def dropped(self) -> int:
        """Messages that were never sent."""
        return self._dropped + sum([link.outbox.dropped for link in self.links.values()])

    def _link(self, peer: str, address: Address) -> None:
        link = self.links[peer] = Link(peer, address, self._dialer, self._rng)
        if self._nursery is not None:
            self._nursery.start_soon(link.run)

    async def _run_address_link(self, link: AddressLink) -> None:
        try:
            await link.run()
        finally:
            del self._address_links[link.address]
            self._dropped += link.outbox.dropped + len(link.outbox)
