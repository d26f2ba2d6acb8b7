"""Decides which messages of other nodes reach this node's protocols.

Every message comes with the `Identity` that its sender had when it sent it. The messages of a stranger are
dropped, and so are those of a node that shows less of its history than this one has seen. So neither gets a
vote, a layout or a place in the membership table, and the sender is told the reason. A node that calls from a
new address is on probation first.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, NamedTuple, get_args

from stormcellar.marks import sometimes
from stormcellar.old_names import keep_attributes
from stormcellar.store.core.component import Component, NodeContext, RequestContext
from stormcellar.store.core.gossip.swim import Swim
from stormcellar.store.core.identity.cluster_id import ClusterId
from stormcellar.store.core.identity.history import History, includes
from stormcellar.store.core.identity.relocation import REMEDY, Relocations
from stormcellar.store.core.identity.rivals import Rivals
from stormcellar.store.core.identity.vouching import Vouching
from stormcellar.store.core.machine import Effect, Send, SendTo
from stormcellar.store.core.messages import (
    KIN_MAX,
    NODES_MAX,
    CurrentLayout,
    Failed,
    Gossip,
    Identity,
    LastSeen,
    OwnershipRefused,
    PeerMessage,
    Ping,
    Pong,
    Response,
)
from stormcellar.store.core.options import MS, SECOND
from stormcellar.store.core.other_cluster import id_text
from stormcellar.store.core.ownership.layout_state import MEMBERSHIP_STATUSES, LayoutState
from stormcellar.store.core.procedure import Procedure, Sleep

keep_attributes(__name__)

TELL_NANOS: Final = 1 * SECOND
"""The shortest time between two refusals that are sent to one stranger."""
ACCUSE_NANOS: Final = 50 * MS
REMEMBER_NANOS: Final = 60 * SECOND
"""How long the status shows a stranger after its last message."""
STRANGERS_MAX: Final = 64
POLL_NANOS: Final = 5 * MS
WHILE_ACCUSED: Final = (Ping, Pong, LastSeen)
"""The only messages that an accused node sends and receives."""
WHILE_UNHEARD: Final = (*get_args(Gossip), LastSeen, OwnershipRefused)
"""The only messages that a node sends if it has waited in vain for its first response."""
TO_THE_REFUSED: Final = (LastSeen, OwnershipRefused)
"""These messages do not show that their sender has admitted this node."""


class Stranger(NamedTuple):
    instance_id: int
    reason: str
    told_at: int


class Gate(Component):
    """Sets the node's `identity`. `known` has the senders whose further messages need no check. `opened` is
    called when the node's work need not wait any longer. Unless `may_send` is None, the node sends no other
    kinds of messages."""

    def __init__(
        self, node: NodeContext, layout_state: LayoutState, swim: Swim, opened: Callable[[], None]
    ) -> None:
        self.handlers = {LastSeen: self._last_seen_by_known}
        self.known: dict[str, Identity] = {}
        self.may_send: tuple[type, ...] | None = None
        self._node = node
        self._swim = swim
        self._layout_state = layout_state
        self._opened = opened
        self._cluster_id = ClusterId(node, layout_state, self._reconsider)
        self._history = History(node, self._show)
        self.vouching = Vouching(node, self._history.period_nanos, self._vouching_changed)
        self._relocations = Relocations(node, swim, self._history.period_nanos, self._vouching_changed)
        self.rivals = Rivals(node, swim)
        self.callers: dict[str, Identity] = {}
        """The latest identity of each node that has called while this one belonged to no cluster."""
        self._identified: set[str] = set()
        """The owners that have shown an identity since this node's start."""
        self._strangers: dict[tuple[str, str], Stranger] = {}
        """By name and address."""
        self._accused_at: dict[str, int] = {}
        """By name."""
        layout_state.kin_watcher = self.layout_changed
        self._show()

    def start(self) -> None:
        if self.vouching.is_accused or not self._cluster_id.is_blank():
            self.vouching.start()
        self._relocations.start(has_peers=self.vouching.is_waiting)
        self._vouching_changed()
        self.layout_changed()

    def layout_changed(self) -> None:
        self._cluster_id.create_if_due()
        self._reconsider()

    def status(self) -> dict[str, Any]:
        since = self._node.now - REMEMBER_NANOS
        refused = [
            {"node": name, "address": address, "reason": stranger.reason}
            for (name, address), stranger in self._strangers.items()
            if stranger.told_at >= since
        ]
        cluster_id = self._cluster_id.value
        waiting: dict[str, Any] = {"awaits_peers": True} if self.vouching.is_waiting else {}
        if rivalry := self.rivals.refusal():
            waiting["rivalry"] = rivalry
        if self._relocations.is_unheard and self._swim.addresses.has_moved:
            waiting["awaits_admission"] = True
        return {"cluster_id": id_text(cluster_id) if cluster_id else None, "strangers": refused, **waiting}

    # This node's identity ----------------------------------------------------------------------------

    def _reconsider(self) -> None:
        self.known.clear()
        self._show()

    def _show(self) -> None:
        node = self._node
        kin = sorted(self._cluster_id.kin(), key=lambda instance: (instance != node.instance_id, instance))
        identity = Identity(
            node.instance_id,
            node.options.address,
            node.epoch,
            self._cluster_id.value,
            tuple(kin[:KIN_MAX]),
            self._history.runs,
            node.options.has_lost_data and self._cluster_id.is_blank(),
        )
        if identity != node.identity:
            node.identity = identity

    def _vouching_changed(self) -> None:
        self.known.clear()
        self._layout_state.set_rolled_back(self.vouching.is_accused)
        if self.vouching.is_accused:
            self.may_send = WHILE_ACCUSED
        elif self.vouching.is_waiting:
            self.may_send = None
        elif self._relocations.is_unheard:
            self.may_send = WHILE_UNHEARD
        else:
            self.may_send = None
            self._history.begin_run()  # no earlier, or an older copy would outdate the right directory
        self._opened()

    # Incoming messages -------------------------------------------------------------------------------

    def admits(self, peer: str, sender: Identity, message: PeerMessage | None) -> bool:
        """`message` is None if the sender has only introduced itself."""
        reason = self.refusal(peer, sender)
        if self._cluster_id.is_blank() and (peer in self.callers or len(self.callers) < NODES_MAX):
            self.callers[peer] = sender
        if peer == self._node.name:
            if reason is not None:
                self._relocations.twin_called(sender)
                self._note_stranger(peer, sender, reason)
            return False
        if reason is None and type(message) is CurrentLayout:
            reason = self._cluster_id.layout_refusal(peer, sender, message.layout)
        if reason is not None:
            self._refuse(peer, sender, reason)
            return False
        seen = self._history.ahead_of(sender)
        if seen is not None:
            self._accuse(peer, sender, LastSeen(sender.instance_id, seen))
        if self._relocations.is_on_probation(peer, sender, is_outdated=seen is not None):
            self.known.pop(peer, None)  # so that a response from its old address is noticed
            if reason := self._relocations.refusal(peer):
                self._note_stranger(peer, sender, reason)
            return False
        if type(message) is LastSeen:  # also from a sender that is rolled back itself
            self._last_seen(peer, sender, message)
        if seen is not None:
            return False
        if message is not None and type(message) not in TO_THE_REFUSED:
            self._swim.called_from(peer, sender.address)
            self._relocations.heard_from(peer, message)
        if type(message) is Pong:
            self.vouching.ponged(peer, sender, message.seq, self._cluster_id.is_owner(peer, sender))
        if self.vouching.is_accused:
            return type(message) in WHILE_ACCUSED
        if type(message) is CurrentLayout:
            self._cluster_id.follows(sender, message.layout)
        self._admitted(peer, sender)
        return True

    def received_unchecked(self, peer: str, message: PeerMessage) -> None:
        """Is for the messages of a driver that passes no identities."""
        self._relocations.heard_from(peer, message)

    def refusal(self, peer: str, sender: Identity) -> str | None:
        """Why `peer` is a stranger; None if it is not."""
        if peer == self._node.name:
            return self._twin_refusal(sender)
        if sender.instance_id in self.vouching.overruled:
            return (
                f"{peer} is from before the cluster of {self._node.name} was restored from copies of its "
                f"directories: stop {peer}, and move its data directory away if it is to join as a new node"
            )
        reason = self._cluster_id.refusal(peer, sender)
        if reason is None and not sender.instance_id and self._has_shown_identity(peer):
            sometimes("a peer went back to a release without identities")
            return (
                f"{peer} has run a later release before, and now runs an earlier one, probably on an older "
                "copy of its directory: start the later release, on its latest directory or an empty one"
            )
        return reason

    def _twin_refusal(self, sender: Identity) -> str | None:
        """Is only for a copy of this directory. The driver refuses any other node with this one's name."""
        node = self._node
        if sender.instance_id != node.instance_id or sender.address == node.options.address:
            return None
        return f"{node.name} runs at {node.options.address}, and on a copy at {sender.address}: {REMEDY}"

    def _has_shown_identity(self, peer: str) -> bool:
        """After a restart, the runs that this node has seen of the peer's instance prove it."""
        member = self._swim.members.get(peer)
        instances = self._cluster_id.instances_of(peer) or ([member.instance_id] if member else [])
        return peer in self._identified or any(map(self._history.has_seen, instances))

    def recent_refusal(self, peer: str, instance_id: int) -> str | None:
        """Why this instance has been refused lately. Earlier releases do not show their instance ids."""
        since = self._node.now - 2 * TELL_NANOS
        for (name, _), stranger in self._strangers.items():
            if name == peer and stranger.instance_id in (0, instance_id) and stranger.told_at >= since:
                return stranger.reason
        return None

    def _admitted(self, peer: str, sender: Identity) -> None:
        stranger = self._strangers.get((peer, sender.address))
        if stranger is not None and stranger.instance_id != sender.instance_id:
            del self._strangers[peer, sender.address]
        self._cluster_id.admitted(peer, sender)
        if sender.instance_id and self._cluster_id.is_owner(peer, sender):
            self._identified.add(peer)
        if not self.vouching.is_waiting and self._relocations.has_responded(peer):
            self._history.admitted(sender)
            if sender.instance_id and (self._node.identity.cluster_id or self._node.identity.kin):
                self.known[peer] = sender

    def _refuse(self, peer: str, sender: Identity, reason: str) -> None:
        if self._note_stranger(peer, sender, reason):
            self._node.send_to(sender.address, OwnershipRefused(reason))
            if sender.instance_id and self._cluster_id.refusal(peer, sender):
                self.rivals.stranger_called(peer, sender, reason)

    def _note_stranger(self, peer: str, sender: Identity, reason: str) -> bool:
        """Returns whether it is time to tell the stranger."""
        node, before = self._node, self._strangers.get((peer, sender.address))
        if before is None or before.reason != reason:
            sometimes("a node of another cluster was refused")
            node.happened("stranger-refused", node=peer, address=sender.address, reason=reason)
        elif node.now < before.told_at + TELL_NANOS:
            return False
        self._strangers[peer, sender.address] = Stranger(sender.instance_id, reason, node.now)
        if len(self._strangers) > STRANGERS_MAX:
            del self._strangers[next(iter(self._strangers))]
        return True

    def _accuse(self, peer: str, sender: Identity, message: LastSeen) -> None:
        if self._node.now >= self._accused_at.get(peer, -ACCUSE_NANOS) + ACCUSE_NANOS:
            self._accused_at[peer] = self._node.now
            self._node.send_to(sender.address, message)

    def _last_seen_by_known(self, peer: str, message: LastSeen) -> None:
        """The messages of known senders do not pass through `admits`."""
        if peer in self.known:
            self._last_seen(peer, self.known[peer], message)

    def _last_seen(self, peer: str, sender: Identity, message: LastSeen) -> None:
        """Only this node knows for sure, because the peer may have judged by a message that was late."""
        if message.instance_id == self._node.instance_id and not includes(self._history.runs, message.run):
            self.vouching.accused(peer, sender)

    # The node's own work -----------------------------------------------------------------------------

    def when_vouched_for(self, c: RequestContext, procedure: Procedure[Response]) -> Procedure[Response]:
        """The result of `procedure`, which begins when the node has stopped waiting."""
        while self.vouching.is_waiting and not c.late():
            yield Sleep(POLL_NANOS)
        if self.vouching.is_accused:
            return Failed(c.request_id, "unavailable", f"{c.node.name}: {MEMBERSHIP_STATUSES['rolled-back']}")
        if self.vouching.is_waiting:
            return Failed(c.request_id, "unavailable", "this node has just started, and waits for its peers")
        return (yield from procedure)


def only_sending(kinds: tuple[type, ...], effects: list[Effect]) -> list[Effect]:
    """The `effects` without the messages of other kinds."""
    return [
        effect for effect in effects if not isinstance(effect, Send | SendTo) or type(effect.message) in kinds
    ]
