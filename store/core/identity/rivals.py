"""Notices when a node of another cluster has taken the place of an owner.

Clients know a cluster by its addresses. If two clusters share those, a client may write to one and read from
the other, or get the same lock from both. No node can tell which of them its operator means, so both refuse
their clients until one has been stopped.

A *rival* is a stranger with the name and the address of an owner. It does not count while that owner still
responds, because a copy on another machine may announce the address of its original. A node that is the only
owner has no such places, so any stranger that keeps calling it is a rival. A single call is harmless, and
comes from a mistaken `kv join`.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from stormcellar.store.core.component import NodeContext
from stormcellar.store.core.gossip.swim import Swim
from stormcellar.store.core.messages import Identity, Ping
from stormcellar.store.core.options import SECOND

GONE_NANOS: Final = 5 * SECOND
"""A rival that has not called for so long has been stopped."""


@dataclass(slots=True)
class Rival:
    reason: str
    called_at: int
    counts: bool
    has_owner_responded: bool = False
    """Whether the real owner has responded since that call."""


class Rivals:
    def __init__(self, node: NodeContext, swim: Swim) -> None:
        self._node = node
        self._swim = swim
        self._rivals: dict[str, Rival] = {}

    def stranger_called(self, peer: str, sender: Identity, reason: str) -> None:
        """Call this about once a second for a member of another cluster."""
        node, owners = self._node, self._node.placement.names
        self._forget_gone()
        before = self._rivals.get(peer)
        if peer in owners and sender.address == self._swim.address(peer):
            self._rivals[peer] = Rival(reason, node.now, counts=not (before and before.has_owner_responded))
            node.send(peer, Ping(0, node.epoch, ()))
        elif owners == (node.name,):
            self._rivals[peer] = Rival(reason, node.now, counts=before is not None)

    def member_responded(self, peer: str) -> None:
        if (rival := self._rivals.get(peer)) is not None:
            rival.counts, rival.has_owner_responded = False, True

    def refusal(self) -> str:
        """Why this node refuses its clients; empty if it does not."""
        if not self._rivals:
            return ""
        self._forget_gone()
        for rival in self._rivals.values():
            if rival.counts:
                return f"two clusters share their addresses, because {rival.reason}"
        return ""

    def _forget_gone(self) -> None:
        since = self._node.now - GONE_NANOS
        self._rivals = {peer: rival for peer, rival in self._rivals.items() if rival.called_at >= since}
