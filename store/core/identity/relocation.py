"""Tells a node that has moved from a copy of its directory that runs beside the original.

Both call from a new address, with the right identity. If the cluster admitted a copy, it would send its
traffic there, and would later take the original for an older copy. So a peer at a new address is on
*probation*: its messages are dropped until there has been no sign of copies for a few seconds. The signs are:

- The peer still responds at its old address.
- A peer at a new address shows less of its history than this node has seen.
- A copy of this very node calls. For that, a node that has moved keeps calling its former address until all
  owners have admitted it.
- Several peers have moved, and the directory is from release 0.8.0, whose copy knows no former address.

A sign holds back all peers on probation, because a copy of one node seldom comes alone. A peer whose new
address is in the configuration needs no probation. A single copy whose original is down cannot be told from a
move, which is why `kv restore` gives the copies another cluster id.

A copy may also announce the address of its original. Other copies may call it, but all responses go to that
address, so it never gets one. A node is therefore *unheard* until one of its pings has had a response. Until
then it only gossips about itself, because it may know the addresses of other copies, and it records no new
run, with which it could outdate the original.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple

from stormcellar.marks import sometimes
from stormcellar.store.core.component import NodeContext
from stormcellar.store.core.gossip.swim import Swim
from stormcellar.store.core.messages import Identity, PeerMessage, Ping, Pong
from stormcellar.store.core.options import MS, SECOND

PROBATION_NANOS: Final = 3 * SECOND
"""A copy calls at least once a second, and may need another second to connect."""
SIGN_NANOS: Final = 10 * SECOND
"""How long a sign of copies counts, and how long a probation outlasts its peer's last message."""
PING_NANOS: Final = 250 * MS
REMEDY: Final = "stop the copies, and run 'kv restore' on them if they are to be a cluster of their own"


class Probation(NamedTuple):
    address: str
    since: int
    pinged_at: int


class Relocations:
    """`first_heard` is called when this node is no longer unheard."""

    def __init__(
        self, node: NodeContext, swim: Swim, period_nanos: int, first_heard: Callable[[], None]
    ) -> None:
        self._callers: set[str] = set()
        """The peers that have admitted this node since its start."""
        self._node = node
        self._swim = swim
        self._period_nanos = period_nanos
        self._first_heard = first_heard
        self._probations: dict[str, Probation] = {}
        self._sign = ""
        self._sign_until = 0

    # This node ---------------------------------------------------------------------------------------

    @property
    def is_unheard(self) -> bool:
        return self._swim.is_unheard

    def start(self, has_peers: bool) -> None:
        self._swim.is_unheard = has_peers
        if self._period_nanos:
            self._node.after(self._period_nanos, self._each_period)

    def heard_from(self, peer: str, message: PeerMessage) -> None:
        """An unheard node pings a new caller at once, because that peer may need its vote."""
        if self.is_unheard and type(message) is Pong:
            self._swim.is_unheard = False
            self._first_heard()
        elif self.is_unheard and peer not in self._callers:
            self._node.send(peer, Ping(0, self._node.epoch, ()))
        self._callers.add(peer)

    def has_responded(self, peer: str) -> bool:
        """Whether `peer` has admitted this node, and responses are known to reach it."""
        return peer in self._callers and not self.is_unheard

    def _each_period(self) -> None:
        node, addresses = self._node, self._swim.addresses
        missing = [
            name for name in node.placement.names if name != node.name and not self.has_responded(name)
        ]
        if addresses.former and not missing:
            addresses.complete_move()
        ping = Ping(0, node.epoch, (self._swim.me,))
        if addresses.former:
            node.send_to(addresses.former, Ping(0, node.epoch, ()))
        if self.is_unheard or addresses.former:
            for peer in missing:
                node.send(peer, ping)
            node.after(self._period_nanos, self._each_period)

    # Its peers ---------------------------------------------------------------------------------------

    def twin_called(self, sender: Identity) -> None:
        self._note_sign(f"a copy of {self._node.name} runs at {sender.address}")

    def is_on_probation(self, peer: str, sender: Identity, is_outdated: bool) -> bool:
        """Is called for each sender that the gate has not checked before."""
        node, member = self._node, self._swim.members.get(peer)
        if member is None or not member.incarnation:  # it has not announced any address
            return False
        if sender.address == member.address:
            probation = self._current(peer)
            if probation is not None and probation.address != member.address:
                self._note_sign(f"{peer} runs at both {member.address} and {probation.address}")
            return False
        is_configured = sender.address in ("", node.options.peers.get(peer), *node.options.seeds)
        if is_configured or not sender.instance_id or sender.instance_id != member.instance_id:
            return False
        since = self._continue_probation(peer, sender.address)
        if is_outdated:
            self._note_sign(f"an older copy of {peer} runs at {sender.address}")
        elif self._swim.addresses.cannot_tell_move and sum(map(self._is_away, self._probations)) > 1:
            self._note_sign("several nodes call from new addresses")
        return node.now < max(since + PROBATION_NANOS, self._sign_until)

    def refusal(self, peer: str) -> str | None:
        """Why a `peer` on probation is not admitted; None if it only has to wait."""
        if self._node.now >= self._sign_until:
            return None
        return (
            f"it may be a copy, as {self._sign}: {REMEDY}. If {peer} has only moved, add its new address to "
            f"the seeds of {self._node.name}"
        )

    def _current(self, peer: str) -> Probation | None:
        probation = self._probations.get(peer)
        return probation if probation and self._node.now < probation.pinged_at + SIGN_NANOS else None

    def _is_away(self, peer: str) -> bool:
        probation = self._current(peer)
        return probation is not None and probation.address != self._swim.address(peer)

    def _continue_probation(self, peer: str, address: str) -> int:
        """Pings the old address, and returns the time at which the probation began."""
        node, probation = self._node, self._current(peer)
        if probation is None or probation.address != address:
            sometimes("a peer called from a new address")
            node.happened("probation-begun", node=peer, address=address, was=self._swim.address(peer))
            probation = Probation(address, node.now, node.now - PING_NANOS)
        if node.now >= probation.pinged_at + PING_NANOS:
            node.send(peer, Ping(0, node.epoch, ()))
            probation = probation._replace(pinged_at=node.now)
        self._probations[peer] = probation
        return probation.since

    def _note_sign(self, sign: str) -> None:
        if self._node.now >= self._sign_until:
            self._sign = sign
        self._sign_until = self._node.now + SIGN_NANOS
