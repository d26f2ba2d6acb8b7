"""The layout that this node uses, the spreading of layouts, and whether the node serves in its own.

A layout is durable here before it is used. So a node that has refused an epoch once refuses it for ever,
which guarantees that no write is acknowledged unseen by the nodes that move data (docs/design/ownership.md).
Instance ids are in registration.py, decisions in leader.py, operators' requests in requests.py and
changes.py."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, Literal

from stormcellar.marks import sometimes
from stormcellar.store.core.component import Component, NodeContext
from stormcellar.store.core.machine import DamagedRecord
from stormcellar.store.core.messages import (
    CurrentLayout,
    Layout,
    Note,
    OwnershipRefused,
    WantLayout,
    WantOwnership,
)
from stormcellar.store.core.options import MS
from stormcellar.store.core.ownership.changes import described
from stormcellar.store.core.ownership.founding import check_founding
from stormcellar.store.core.ownership.layout import NO_LAYOUT, Placement
from stormcellar.store.core.ownership.leader import LayoutLeader, decode, encode
from stormcellar.store.core.ownership.registration import Registration
from stormcellar.store.core.ownership.requests import LayoutRequests

LAYOUT: Final = "m/layout"
"""Storage key."""
REBUILD_ASKED: Final = "m/rebuild"
"""Storage key: the cluster may be removing this instance, because its records seemed to be damaged."""
SETTLED_NANOS: Final = 10_000 * MS
"""A node that has served among its peers for so long would have learned of its removal."""
POLL_NANOS: Final = 500 * MS
"""The interval at which a node asks others for a layout or for ownership."""
RESEND_NANOS: Final = 50 * MS
"""The minimum interval at which a peer is sent the same layout."""
PAST_MAX: Final = 1_000

MembershipStatus = Literal[
    "serves",
    "empty",
    "lost",
    "enrolling",
    "forgotten",
    "amnesia",
    "newcomer",
    "left",
    "damaged",
    "rolled-back",
]
MEMBERSHIP_STATUSES: Final[dict[MembershipStatus, str]] = {
    "serves": "",
    "empty": "has no data, and waits for its cluster to rebuild it; if that cluster is new, run 'kv found'",
    "lost": "has lost its data, and waits for its cluster to rebuild it; if that cluster is gone, save the "
    "damaged records with 'kv salvage', and then empty the data directory",
    "enrolling": "waits until enough other nodes have registered its instance id",
    "forgotten": "has no layout yet",
    "amnesia": "its data are not those of the instance in the layout; asks to be removed and joined again",
    "newcomer": "owns nothing yet, and asks to join",
    "left": "is no longer an owner",
    "damaged": "its record of the layout is damaged: empty its data directory, and it will be joined again",
    "rolled-back": "its data directory is an older copy, because a peer has seen later writes: stop the node "
    "and move the directory away, and it will be joined again",
}
"""The reason why a node does not serve."""


class LayoutState(Component):
    """Sets the node's `placement`. `serves`: this node answers as a replica of it."""

    def __init__(self, node: NodeContext, first: Layout | None) -> None:
        self.adopted_ms = 0
        """The time at which this node adopted its placement, by the cluster's clock; 0: not known."""
        self._node = node
        self._adopting = NO_LAYOUT.layout
        self.kin_watcher: Callable[[], None] = lambda: None
        """Called when the node has learned of other instances, by a layout or a registration."""
        self._resend_at: dict[str, int] = {}
        """For each peer that was sent this layout, the time from which on it may be sent again."""
        self._polls = False
        self._was_owner = False
        self._is_rolled_back = False
        self._past: frozenset[str] = frozenset()
        """The nodes that are known from earlier layouts."""
        self._advice = ""
        self.registration = Registration(node, first, self._standing_changed, lambda: self.kin_watcher())
        self._leader = LayoutLeader(node, self.adopt)
        self.requests = LayoutRequests(node, self._leader, self.registration, lambda: self._past)
        self.handlers = {
            CurrentLayout: self._current_layout,
            WantLayout: lambda peer, message: self.observe_epoch(peer, message.epoch),
            OwnershipRefused: self._ownership_refused,
            **self.registration.handlers,
            **self._leader.handlers,
            **self.requests.handlers,
        }
        self.membership_status = self._load(first)
        self.serves = self.membership_status == "serves"

    def _load(self, first: Layout | None) -> MembershipStatus:
        try:
            stored = self._node.journal.note(LAYOUT)
        except DamagedRecord:
            return "damaged"
        if stored is not None:
            self._past = frozenset(stored["past"])
            self.adopted_ms = stored.get("adopted_ms", 0)
            self._node.placement = place = Placement(decode(stored["layout"]))
            self._was_owner = stored["part"] and not self._is_replaced(place)
        else:
            if self._node.boot:
                check_founding(self._node.journal, first)
            if first is not None:
                self._node.placement = Placement(first)
        return self._current_status()

    def start(self) -> None:
        if self.membership_status == "damaged":
            self._node.happened("record-damaged", key=LAYOUT)
            return
        if self.membership_status in ("empty", "lost"):
            self._node.happened(self.membership_status, why=MEMBERSHIP_STATUSES[self.membership_status])
        if self._node.journal.note(REBUILD_ASKED, False):
            self._node.after(SETTLED_NANOS, self._forget_rebuild_if_settled)
        self.registration.start()
        self._leader.layout_changed()
        self._poll_if_needed()

    # Spreading layouts -----------------------------------------------------------------------------------

    def observe_epoch(self, peer: str, epoch: int) -> None:
        """The layout of `peer` is of `epoch`: ask for it if it is newer, or send this node's if it is
        older."""
        place = self._node.placement
        if epoch > place.epoch:
            self._node.send(peer, WantLayout(place.epoch))
        elif epoch < place.epoch and self._node.now >= self._resend_at.get(peer, 0):
            self._resend_at[peer] = self._node.now + RESEND_NANOS
            self._node.send(peer, CurrentLayout(place.layout, self._node.wall // MS))

    def _current_layout(self, peer: str, message: CurrentLayout) -> None:
        self._node.clocks.observe(peer, message.wall_ms)
        place, layout = self._node.placement, message.layout
        if layout.epoch == place.epoch and layout != place.layout:
            theirs = Placement(layout).digest
            self._node.happened("layouts-differ", epoch=place.epoch, mine=place.digest, of=peer, its=theirs)
            return
        self.adopt(layout)

    def adopt(self, layout: Layout) -> None:
        """Use `layout`, which has been chosen, as soon as it is durable here; unless a newer one is known."""
        if layout.epoch <= self.newest.epoch or self.membership_status == "damaged":
            return
        self._adopting = layout
        place = Placement(layout)
        was_owner = self._was_owner or self.serves or self._is_named(place)
        was_owner = was_owner and not self._is_replaced(place) and not self._is_removed_for_rebuild(place)
        past = self._past.union(place.names, self._node.placement.names)
        adopted_ms = self._node.clocks.wall(place) // MS
        content = {
            "layout": encode(layout),
            "part": was_owner,
            "past": sorted(past)[:PAST_MAX],
            "adopted_ms": adopted_ms,
        }
        self._node.journal.put(LAYOUT, Note(content))
        self._node.journal.then(lambda: self._switch_to(place, adopted_ms, was_owner, past))
        self.kin_watcher()

    @property
    def newest(self) -> Layout:
        """The layout that this node uses, or will use as soon as it is durable."""
        return self._adopting if self._adopting.epoch > self._node.epoch else self._node.placement.layout

    def _switch_to(self, place: Placement, adopted_ms: int, was_owner: bool, past: frozenset[str]) -> None:
        if self._node.epoch >= place.epoch:
            return
        self._node.placement, self.adopted_ms = place, adopted_ms
        self._was_owner, self._past = was_owner, past
        self._resend_at.clear()
        moving = described(place.layout)
        self._node.happened("layout-adopted", epoch=place.epoch, nodes=list(place.names), moving=moving)
        self._update_status()
        self._leader.layout_changed()
        self._node.layout_changed()
        if self.membership_status == "amnesia":
            sometimes("a node without its data asked to join again")
            self._ask()  # at once, or an operator's request that is repeated could always come first
        self._poll_if_needed()

    def has_left(self, name: str) -> bool:
        """Whether an earlier layout has named this node, and the present one does not."""
        return name in self._past and name not in self._node.placement.names

    def _is_named(self, place: Placement) -> bool:
        return set(place.instance_ids(self._node.name)) == {self._node.instance_id}

    def _is_replaced(self, place: Placement) -> bool:
        """Whether another instance of this node is the owner: a copy of its configuration was started.
        Unlike a node that has left, this one returns by itself when the other no longer runs. Without
        gossip that is not known, and they would replace each other for ever."""
        named = place.instance_ids(self._node.name)
        return self._node.options.probe_nanos > 0 and any(named) and self._node.instance_id not in named

    def _is_removed_for_rebuild(self, place: Placement) -> bool:
        """Such a node has not been asked to leave, so it joins again."""
        return not place.instance_ids(self._node.name) and self._node.journal.note(REBUILD_ASKED, False)

    def _forget_rebuild_if_settled(self) -> None:
        node = self._node
        if self.serves and not node.placement.joint and node.now - node.heard_at < SETTLED_NANOS // 2:
            node.journal.put(REBUILD_ASKED, None)
        else:
            node.after(SETTLED_NANOS, self._forget_rebuild_if_settled)

    # Whether the node serves -----------------------------------------------------------------------------

    def _current_status(self) -> MembershipStatus:
        place = self._node.placement
        if self._is_rolled_back:
            return "rolled-back"
        if not place.epoch:
            return "forgotten"
        if not place.instance_ids(self._node.name):
            return "left" if self._was_owner else "newcomer"
        if place.epoch == 1:
            if self.registration.serves:
                return "serves"
            if self.registration.is_refused:
                return "amnesia"
            if self.registration.is_founder:
                return "enrolling"
            return "lost" if self._node.options.has_lost_data else "empty"
        if self._is_named(place):
            return "serves"
        return "left" if self._was_owner else "amnesia"

    def _update_status(self) -> None:
        before, self.membership_status = self.membership_status, self._current_status()
        self.serves = self.membership_status == "serves"
        if self.membership_status != before:
            self._node.happened(self.membership_status, why=MEMBERSHIP_STATUSES[self.membership_status])

    def set_rolled_back(self, is_rolled_back: bool) -> None:
        if is_rolled_back != self._is_rolled_back:
            self._is_rolled_back = is_rolled_back
            self._standing_changed()

    def _standing_changed(self) -> None:
        self._update_status()
        if self.serves:
            self._node.layout_changed()
        self._poll_if_needed()

    # Asking for a layout or for ownership ----------------------------------------------------------------

    def _waits(self) -> bool:
        return self._node.placement.joint or self.membership_status in ("forgotten", "newcomer", "amnesia")

    def _poll_if_needed(self) -> None:
        if self._waits() and not self._polls:
            self._polls = True
            self._poll()

    def _poll(self) -> None:
        if not self._waits():
            self._polls = False
            return
        self._ask()
        self._node.after(POLL_NANOS, self._poll)

    def _ask(self) -> None:
        node, place, options = self._node, self._node.placement, self._node.options
        questions: list[WantLayout | WantOwnership] = [WantLayout(node.epoch)]
        if self.membership_status in ("newcomer", "amnesia"):
            questions.append(WantOwnership(place.epoch, node.instance_id, options.address))
        known = dict.fromkeys([*options.peers, *place.names])
        known.pop(node.name, None)
        for question in questions:
            if known:
                node.send(node.rng.choice(list(known)), question)
            if self.membership_status in ("forgotten", "newcomer", "amnesia"):
                for seed in options.seeds:
                    node.send_to(seed, question)

    def _ownership_refused(self, peer: str, message: OwnershipRefused) -> None:
        if not self.serves and not self._advice.endswith(message.text):
            self._advice = f"{peer}: {message.text}"
            self._node.happened("advised", text=self._advice)

    def status(self) -> dict[str, Any]:
        own: dict[str, Any] = {
            "serves": self.serves,
            "standing": self.membership_status,
            "birth": self._node.instance_id,
        }
        if not self.serves:
            own["why_not"] = MEMBERSHIP_STATUSES[self.membership_status]
            if self._advice:
                own["advice"] = self._advice
        place = self._node.placement
        if not place.epoch:
            return own
        own |= {
            "epoch": place.epoch,
            "nodes": list(place.names),
            "owners": [member.name for member in place.layout.owners],
            "replication": place.layout.replication,
            "layout": place.digest,
            "council": list(place.layout.voters),
        }
        if place.awaits_load:
            own["awaits_load"] = True
        if place.joint:
            own["next"] = [member.name for member in place.layout.next or ()]
            own["moving"] = described(place.layout)
            if self._node.name in place.layout.voters:
                own["waits_for"] = self._leader.unmoved()
        return own
