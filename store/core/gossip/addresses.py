"""The peers' addresses, kept over restarts, and whether they or the configuration count at a start.

Stored addresses usually win, because nodes may move without any edit of the others' files. But once `peers`
or `seeds` have been edited, the configuration wins. If the node has moved as well, its directory may be a
copy, and the stored addresses those of the original cluster. So it then also sets aside the addresses that
the configuration does not mention, and learns them again from gossip.

To notice both, a second note has the node's own address and a digest of its configuration. Directories of
format 6 lack it, so their configuration counts as edited if it disagrees with the stored addresses.

An edited configuration may still have outdated entries. So while nobody responds, a node that has not moved
also pings the addresses that it has set aside, and one that cannot tell does that after a while. Those pings
carry no updates, so the response goes to the address that the peer knows, and a copy never gets it.
"""

from __future__ import annotations

from collections.abc import Iterable
from hashlib import blake2b
from typing import Final

from msgspec.structs import replace

from stormcellar.marks import sometimes
from stormcellar.store.core.component import NodeContext
from stormcellar.store.core.machine import DamagedRecord
from stormcellar.store.core.messages import MembershipUpdate, Note
from stormcellar.store.core.options import Options

ADDRESSES: Final = "m/members"
"""Storage key of the peers' addresses."""
OWN_ADDRESS: Final = "m/address"
"""Storage key of the address and the digest of the configuration with which the node has stored them."""
FALLBACK_PERIODS: Final = 30


class Addresses:
    """Passes each new address to the driver, so that it connects there."""

    def __init__(self, node: NodeContext) -> None:
        self.has_moved = False
        """Whether the directory shows that the node had another address before this start."""
        self.former = ""
        """Where this node was before it moved, if it still calls any of the addresses that it knew there."""
        self.cannot_tell_move = False
        """Whether the directory gives no sign of its former address, so that a copy would not know either."""
        self._node = node
        self._digest = _digest(node.options)
        self._known: dict[str, str] = {}
        self._set_aside: dict[str, str] = {}
        self._fallback_at: int | None = None
        self._changed = True

    def load(self) -> list[MembershipUpdate]:
        """The peers that were known before the restart, assumed to be alive."""
        node, stored = self._node, self._read()
        own = node.journal.readable_note(OWN_ADDRESS)
        if own is None:
            disagrees = self._disagrees_with(stored)
            self.cannot_tell_move = bool(stored) and not disagrees
            self._fallback_at = node.now + FALLBACK_PERIODS * node.options.probe_nanos
            return [self._chosen(member, is_edited=disagrees, has_moved=disagrees) for member in stored]
        address, digest = own
        self.has_moved = address != node.options.address
        members = [self._chosen(member, digest != self._digest, self.has_moved) for member in stored]
        if self.has_moved:
            node.happened("node-moved", address=node.options.address, was=address)
            if len(self._set_aside) < len(stored):
                self.former = address
        else:
            self._fallback_at = node.now
        return members

    def _read(self) -> list[MembershipUpdate]:
        try:
            stored = self._node.journal.note(ADDRESSES, ())
        except DamagedRecord:
            self._node.happened("record-damaged", key=ADDRESSES)
            return []
        return [
            MembershipUpdate(peer, "alive", incarnation, address, instance_id, self._node.name)
            for peer, incarnation, address, instance_id in stored
        ]

    def _disagrees_with(self, stored: Iterable[MembershipUpdate]) -> bool:
        options = self._node.options
        addresses = {member.node: member.address for member in stored}
        if any(addresses.get(peer, address) != address for peer, address in options.peers.items()):
            return True
        others = {*options.seeds, *options.peers.values()} - {options.address}
        return bool(others) and others.isdisjoint(addresses.values())

    def _chosen(self, member: MembershipUpdate, is_edited: bool, has_moved: bool) -> MembershipUpdate:
        """The `member` with the address that counts. Any gossip outranks one from the configuration."""
        node, peer = self._node, member.node
        configured = node.options.peers.get(peer, "")
        if member.address == configured or not (configured or (is_edited and has_moved)):
            return member
        if not is_edited:
            node.happened("address-remembered", node=peer, address=member.address, configured=configured)
            return member
        sometimes("an edited configuration replaced a stored address")
        node.happened("address-set-aside", node=peer, address=member.address, configured=configured)
        self._set_aside[peer] = member.address
        return replace(member, incarnation=0, address=configured)

    def fallbacks(self) -> list[str]:
        """The addresses to ping, for a node to which nobody has responded."""
        is_due = self._fallback_at is not None and self._node.now >= self._fallback_at
        return list(self._set_aside.values()) if is_due else []

    def take_back(self, peer: str, address: str) -> bool:
        """Whether `peer`, which calls from `address`, has stayed at the address that was set aside."""
        return self._set_aside.pop(peer, None) == address

    def complete_move(self) -> None:
        self.former = ""
        self._changed = True

    def learn(self, peer: str, address: str) -> None:
        before = self._known.get(peer, "")
        if address and address != before:
            self._known[peer] = address
            self._changed = True
            self._node.meet(peer, address)
            if before:
                self._node.happened("address-changed", node=peer, address=address, was=before)

    def announced(self) -> None:
        """A peer has confirmed the address that this node only had from its configuration."""
        self._changed = True

    def forget(self, peer: str) -> None:
        if self._known.pop(peer, ""):
            self._changed = True
            self._node.meet(peer, "")

    def save(self, members: Iterable[MembershipUpdate]) -> None:
        """Stores the addresses of `members`, if any has changed. Only call this once a peer has responded,
        because until then the next start must face the same choice as this one."""
        if self._changed:
            node = self._node
            self._changed = self.cannot_tell_move = False
            content = [
                [member.node, member.incarnation, member.address, member.instance_id]
                for member in members
                if member.address and member.state != "left"
            ]
            node.journal.put(ADDRESSES, Note(content))
            node.journal.put(OWN_ADDRESS, Note((self.former or node.options.address, self._digest)))


def _digest(options: Options) -> int:
    configured = repr((sorted(options.peers.items()), sorted(options.seeds)))
    return int.from_bytes(blake2b(configured.encode(), digest_size=7).digest())
