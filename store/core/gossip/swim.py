"""Membership by gossip: SWIM (Das, Gupta and Motivala 2002) with Lifeguard (Dadgar, Phillips and Currey 2018,
arXiv:1707.00788).

This module receives the messages and applies membership updates. The failure detector is in probing.py, the
ranking of updates in membership.py, the timeout of suspicions in suspicion.py, the piggybacking of updates in
dissemination.py. The death of a node does not change the ownership of data.

It differs from the papers in these ways:

- A report that a node is dead only begins or shortens a suspicion, so that the node can still refute it.
  Otherwise, each side of a healed partition would declare the other side dead.
- Local health counts silence instead of missing nacks, and suspected nodes are not asked to help with probes.
  This detects crashes much sooner when many nodes fail at once.
- A timer that fires a whole period late cancels the probe and prolongs the suspicions, because it shows that
  the node itself was stalled.
- The nodes together ping each dead node about once per period, so that separated halves of a cluster find
  each other again.

Connections are authenticated, but a peer can still send false updates. The lengths of names and lists are
therefore limited, as are the numbers of members and of relayed pings. Incarnations end at 2^62, and only a
node itself may raise its own by more than 2^36. If someone has falsified a node's address, the node is told
so at the address that it announces.

A lying peer can still cause suspicions and traffic. It can also fill the table, so that new nodes remain
unknown for a while, unless they are owners.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from msgspec.structs import replace

from stormcellar.marks import sometimes
from stormcellar.store.core.component import Component, NodeContext
from stormcellar.store.core.gossip.addresses import Addresses
from stormcellar.store.core.gossip.copies import Copies
from stormcellar.store.core.gossip.dissemination import Dissemination
from stormcellar.store.core.gossip.membership import BOOT_SHIFT, RISE_MAX, Members, rank
from stormcellar.store.core.gossip.probing import LocalHealth, Probing
from stormcellar.store.core.gossip.suspicion import Bounds, Suspicion, bounds
from stormcellar.store.core.messages import (
    INCARNATIONS,
    UPDATES_MAX,
    MembershipUpdate,
    Nack,
    Ping,
    PingFor,
    Pong,
    PushUpdates,
    Sync,
)
from stormcellar.store.core.options import MS
from stormcellar.store.core.ownership.layout import NO_LAYOUT

PUSHES_PER_PERIOD: Final = 5
PUSH_PEERS: Final = 3
"""While there are updates to spread, they are sent this often to this many members, besides those on
pings."""
SYNC_PERIODS: Final = 30
"""The interval between exchanges of the whole membership table with another node."""
FORGET_PERIODS: Final = 3_600
"""How long a node that is gone and owns nothing is remembered: longer than old updates about it can
circulate."""


class Swim(Component):
    """`observe_epoch` is called with each node that has another layout epoch than this one. While the options
    set no protocol period, there is no gossip, and all nodes count as alive."""

    def __init__(
        self, node: NodeContext, observe_epoch: Callable[[str, int], None] = lambda peer, epoch: None
    ) -> None:
        self.handlers = {
            Ping: self._ping,
            Pong: self._pong,
            PingFor: self._ping_for,
            Nack: lambda peer, message: self._probing.nacked(peer, message.seq),
            Sync: self._sync,
            PushUpdates: lambda peer, message: self._consider_all(peer, message.updates),
        }
        self._options = options = node.options
        self.members = Members(lambda: node.placement.names, self._forgotten)
        self.health = LocalHealth(options.probe_nanos)
        self.me = MembershipUpdate(
            node.name, "alive", node.boot << BOOT_SHIFT, options.address, node.instance_id, node.name
        )
        """This node's own state, as it announces it."""
        self._node = node
        self._observe_epoch = observe_epoch
        self._quiet = options.probe_nanos == 0
        self._up = self.members.up
        self._updates = Dissemination()
        self._copies = Copies(node, options.probe_nanos)
        self._suspicions: dict[str, Suspicion] = {}
        self._probing = Probing(
            node,
            self.health,
            self._up,
            self._suspicions,
            self._updates_for,
            self._suspect,
            self._each_period,
        )
        self.addresses = Addresses(node)
        self.is_unheard = False
        """Whether this node may be a copy, and so passes no updates on: see identity/relocation.py."""
        self._push_timer = 0
        self._periods_to_sync = 0
        self._has_been_answered = False
        self._is_newcomer = True
        self._place = NO_LAYOUT

    # The membership table, for other components ---------------------------------------------------------

    def alive(self, peer: str) -> bool:
        """Whether `peer` is alive or suspected."""
        return peer in self._up or self._quiet

    def address(self, peer: str) -> str:
        """The address of `peer`, empty if it is not known."""
        if peer == self._node.name:
            return self.me.address
        known = self.members.get(peer)
        return (known.address if known else "") or self._options.peers.get(peer, "")

    def member(self, peer: str) -> MembershipUpdate | None:
        """The state of `peer`; None: it is dead or not known."""
        return self.members.get(peer) if peer in self._up else None

    def called_from(self, peer: str, address: str) -> None:
        """A peer whose stored address was set aside can be answered at once, if it has not moved."""
        held = self.members.get(peer)
        if self.addresses.take_back(peer, address) and held is not None and not held.incarnation:
            self._set_member(replace(held, address=address), spread=False)

    def leave(self) -> None:
        """Announce that this node leaves on purpose. It should run for some more periods, so that the update
        can spread; it does not come back before its next start."""
        self.me = replace(self.me, state="left")
        self._node.happened("leaving", incarnation=self.me.incarnation)
        self._spread(self.me)

    def status(self) -> dict[str, Any]:
        if self._quiet:
            return {}
        return {"incarnation": self.me.incarnation, "local_health": self.health.score}

    # Start ----------------------------------------------------------------------------------------------

    def start(self) -> None:
        if self._quiet:
            return
        self._copies.start()
        for member in self.addresses.load():
            self._add_member(member)
        for peer, address in self._options.peers.items():
            self._add_member(MembershipUpdate(peer, "alive", 0, address, 0, self._node.name))
        self._add_owners()
        self._spread(self.me)
        self._periods_to_sync = 1 + self._node.rng.randrange(SYNC_PERIODS)
        self._request_sync()
        self._probing.start()

    def _add_member(self, member: MembershipUpdate) -> None:
        """Add a node that is known otherwise than by gossip."""
        if member.node != self._node.name and member.node not in self.members:
            self._set_member(member)

    def _add_owners(self) -> None:
        """Owners are members, even before an update about them has arrived."""
        place = self._node.placement
        if place is not self._place:
            self._place = place
            for node in place.names:
                address = self._options.peers.get(node, "")
                self._add_member(MembershipUpdate(node, "alive", 0, address, 0, self._node.name))

    # Each protocol period -------------------------------------------------------------------------------

    def _each_period(self) -> None:
        self._add_owners()
        if not (self._has_been_answered and self._up and all(map(self.address, self._up))):
            self._request_sync()
        self._periods_to_sync -= 1
        if self._periods_to_sync <= 0 and self._up:
            self._periods_to_sync = SYNC_PERIODS
            self._node.send(self._node.rng.choice(list(self._up)), self._whole_table(wants_back=True))
        if len(self.members) > len(self._up):
            self._ping_a_dead_member()
            for node in self.members.gone_since(self._node.now - FORGET_PERIODS * self._options.probe_nanos):
                self.members.forget(node)
        if self._has_been_answered:
            self.addresses.save(self.members.all())

    def _request_sync(self) -> None:
        """Ask the seeds and a random member for their tables: none has answered yet, none is left, or an
        owner's address is still unknown."""
        request = self._whole_table(wants_back=True)
        if not self._has_been_answered:
            for address in self.addresses.fallbacks():
                self._node.send_to(address, Ping(0, self._node.epoch, ()))
        for seed in self._options.seeds:
            if seed != self.me.address:
                self._node.send_to(seed, request)
        if self._up:
            self._node.send(self._node.rng.choice(list(self._up)), request)

    def _ping_a_dead_member(self) -> None:
        """All nodes together ping each dead member about once per period, as they do with the living ones. So
        two halves that have declared each other dead find each other again."""
        dead = self.members.having("dead")
        if dead and self._node.rng.random() * max(1, len(self._up)) < len(dead):
            self._probing.ping(self._node.rng.choice(dead))

    # Messages -------------------------------------------------------------------------------------------

    def _ping(self, peer: str, message: Ping) -> None:
        self._consider_all(peer, message.updates, message.epoch)
        self._probing.pinged(peer, message.seq)

    def _pong(self, peer: str, message: Pong) -> None:
        self._node.clocks.ponged(peer, message)
        if not self._quiet:
            held = self.members.get(peer)
            if held is not None:
                self._copies.answered(peer, message.instance_id)
                if message.instance_id not in (0, held.instance_id):
                    self._set_member(replace(held, instance_id=message.instance_id), spread=False)
            self._consider_all(peer, message.updates, message.epoch)
            self._probing.ponged(peer, message.seq)

    def _ping_for(self, peer: str, message: PingFor) -> None:
        if not self._quiet:
            self._consider_all(peer, message.updates)
            self._probing.ping_for(peer, message.seq, message.target)

    def _sync(self, peer: str, message: Sync) -> None:
        if self._quiet:
            return
        # A newcomer need not spread the table that it has just received from the others.
        is_old = self._is_newcomer and not message.wants_back
        self._consider_all(peer, message.members, spread=not is_old)
        if message.wants_back:
            self._node.send(peer, self._whole_table(wants_back=False))
        else:
            self._is_newcomer = False

    # Applying updates -----------------------------------------------------------------------------------

    def _consider_all(
        self,
        peer: str,
        updates: tuple[MembershipUpdate, ...],
        epoch: int | None = None,
        spread: bool = True,
    ) -> None:
        if self._quiet:
            return
        self._has_been_answered = True
        known = self.members.get
        for update in updates:
            if update.node == self._node.name:
                self._refute(peer, update)
            elif update != known(update.node):
                self._consider(update, peer, spread)
        if epoch is not None and epoch != self._node.epoch:
            self._observe_epoch(peer, epoch)

    def _refute(self, peer: str, update: MembershipUpdate) -> None:
        """Answer an update about this node: if it is wrong, or left from an earlier start, with a higher
        incarnation."""
        if self.me.state == "left":
            return
        rise = update.incarnation - self.me.incarnation
        is_refuted = rank(update) <= rank(self.me)
        if is_refuted and update.state == "alive":
            return
        if is_refuted or rise > RISE_MAX or update.incarnation + 1 >= INCARNATIONS:
            self._node.send(peer, PushUpdates((self.me,)))
            return
        if update.state == "suspect":
            self.health.worse()
        self.me = replace(self.me, incarnation=update.incarnation + 1)
        sometimes("a node refuted a suspicion")
        self._node.happened("refuted", said=update.state, by=update.by, incarnation=self.me.incarnation)
        self._spread(self.me)

    def _consider(self, update: MembershipUpdate, peer: str, spread: bool = True) -> None:
        if self._copies.refuses(update, peer):
            self._probing.ping(update.node)  # shows soon if another instance answers there now
            return
        held = self.members.get(update.node)
        if held is not None and held.address and not update.incarnation and update.node != peer:
            update = replace(update, address=held.address)  # the sender only has it from a configuration
        applied = self.members.resolve(update, from_itself=update.node == peer)
        if held is not None and update.node == peer and rank(update) < rank(held):
            self._correct(update, held)
        if applied is not None:
            self._set_member(applied, spread)
            if held is not None and held.state == "dead" and update.node == peer:
                self._node.send(peer, self._whole_table(wants_back=True))
        elif held is None or held.state != "suspect" or held.incarnation != update.incarnation:
            return
        suspicion = self._suspicions.get(update.node)
        if suspicion is None:
            return
        if update.state == "dead" and suspicion.make_certain():
            self._set_timer(update.node, suspicion)
        elif update.state == "suspect" and suspicion.confirm(update.by):
            self._spread(update)
            self._set_timer(update.node, suspicion)

    def _correct(self, update: MembershipUpdate, held: MembershipUpdate) -> None:
        """A node has announced a state of itself that others have replaced. If they have spread a false
        address, it can learn of that only at the address that it announces."""
        if update.address and update.address != held.address:
            self._node.send_to(update.address, PushUpdates((held,)))

    def _set_member(self, update: MembershipUpdate, spread: bool = True) -> None:
        """Make `update` the state of its node, with all consequences."""
        node = update.node
        held = self.members.get(node)
        before = self.members.put(update, self._node.now, self._node.wall // MS)
        if spread and (update.incarnation or update.state != "alive"):
            self._spread(update)
        self.addresses.learn(node, self.address(node))
        if update.incarnation and held is not None and not held.incarnation:
            self.addresses.announced()
        if before not in ("alive", "suspect") and node in self._up:
            self._probing.joined(node)
        if held is None or held.incarnation != update.incarnation or update.state != "suspect":
            self._end_suspicion(node)
        if update.state == "suspect" and node not in self._suspicions:
            self._suspicions[node] = suspicion = Suspicion(update.by, self._node.now, self._bounds())
            self._set_timer(node, suspicion)
        if before != update.state:
            self._node.happened(
                f"member-{update.state}", node=node, incarnation=update.incarnation, by=update.by, was=before
            )
            self._node.member_changed(node, update.state)

    def _forgotten(self, node: str) -> None:
        self._end_suspicion(node)
        self._copies.forget(node)
        self._updates.drop(node)
        self.addresses.forget(node)
        self._node.happened("member-forgotten", node=node)
        self._node.member_changed(node, "")

    # Suspicion ------------------------------------------------------------------------------------------

    def _suspect(self, node: str) -> None:
        """The probe of `node` has failed."""
        held = self.members.get(node)
        if held is not None and node in self._up:
            accusation = replace(held, state="suspect", by=self._node.name)
            self._consider(accusation, self._node.name)
            self._node.send(node, PushUpdates((accusation,)))  # so that it can refute at once

    def _bounds(self) -> Bounds:
        return bounds(len(self._up) + 1, self._options.probe_nanos)

    def _set_timer(self, node: str, suspicion: Suspicion) -> None:
        if suspicion.timer:
            self._node.cancel(suspicion.timer)
        suspicion.due = max(suspicion.due, self._node.now)
        wait = suspicion.due - self._node.now
        suspicion.timer = self._node.after(wait, lambda: self._suspicion_expired(node, suspicion))

    def _suspicion_expired(self, node: str, suspicion: Suspicion) -> None:
        if self.health.overslept(suspicion.due, self._node.now):
            sometimes("a stalled node gave others more time")
            suspicion.due = self._node.now + self._bounds().least
            self._set_timer(node, suspicion)
            return
        held = self.members.get(node)
        if held is not None:
            sometimes("a suspicion expired")
            self._set_member(replace(held, state="dead", by=self._node.name))

    def _end_suspicion(self, node: str) -> None:
        suspicion = self._suspicions.pop(node, None)
        if suspicion is not None:
            self._node.cancel(suspicion.timer)

    # Dissemination --------------------------------------------------------------------------------------

    def _whole_table(self, wants_back: bool) -> Sync:
        others = () if self.is_unheard else self.members.all()
        return Sync((self.me, *others), wants_back)

    def _spread(self, update: MembershipUpdate) -> None:
        self._updates.add(update)
        if not self._push_timer:
            self._push_later()

    def _push_later(self) -> None:
        self._push_timer = self._node.after(self._options.probe_nanos // PUSHES_PER_PERIOD, self._push)

    def _push(self) -> None:
        self._push_timer = 0
        others = list(self._up)
        for peer in self._node.rng.sample(others, min(PUSH_PEERS, len(others))):
            updates = self._updates_for(peer)
            if updates:
                self._node.send(peer, PushUpdates(updates))
        if self._updates and others:
            self._push_later()

    def _updates_for(self, peer: str) -> tuple[MembershipUpdate, ...]:
        """The updates for a message to `peer`. If it does not count as alive, the first one reports that, so
        that it can refute it (Lifeguard's buddy system), and the second is this node's own."""
        if self.is_unheard:
            return ()
        held = self.members.get(peer)
        members = len(self._up) + 1
        if held is None or held.state == "alive":
            return self._updates.take(UPDATES_MAX, members)
        rest = self._updates.take(UPDATES_MAX - 2, members)
        return (held, self.me, *[update for update in rest if update.node not in (peer, self.me.node)])
