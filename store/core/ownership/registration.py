"""Registration of instance ids: a node that has lost its data must not act as the acceptor that it was.

The first layout cannot name the instance ids of its owners, because it is written before they exist. So each
instance registers with other nodes before it serves: with so many that any two such sets share a node, which
then refuses a second instance of the same name. The node itself does not count, as it is its storage that may
be lost. Later layouts name the instance ids, and registration is no longer needed.

Empty nodes could register with each other, and so begin a cluster again that has lost its disks. So a node is
only a witness if it serves, or if it is a *founder*. An operator makes one node a founder (`founder.py`),
and until that node serves, so do those that register with it. Once any node serves, there are enough founders
for all others to register, and no further ones are made."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from stormcellar.marks import sometimes
from stormcellar.store.core.component import Component, NodeContext
from stormcellar.store.core.machine import DamagedRecord
from stormcellar.store.core.messages import (
    CurrentLayout,
    InstanceIds,
    InstanceRegistered,
    Layout,
    Member,
    Note,
    RegisterInstance,
    WantInstanceIds,
)
from stormcellar.store.core.options import MS
from stormcellar.store.core.ownership.layout import Placement

REGISTERED: Final = "m/enrolled"
"""Storage key: this instance is registered."""
INSTANCE_IDS: Final = "m/lives"
"""Storage key of the instance ids of other nodes."""
FOUNDER: Final = "m/founder"
"""Storage key: this instance may help to found its cluster. Before its first start, an empty directory gets
the record `NO_FOUNDER` there."""
NO_FOUNDER: Final = Note(False)
RETRY_NANOS: Final = 200 * MS


def witnesses(nodes: int) -> int:
    """The number of other nodes with which an instance must register, in a first layout of `nodes`."""
    return 0 if nodes == 1 else (nodes - 1) // 2 + 1


class Registration(Component):
    """`serves`: this instance of the node is the one in the first layout. `changed` is called when that
    becomes true, when it becomes a founder, and when another node has registered another instance."""

    def __init__(
        self,
        node: NodeContext,
        first: Layout | None,
        changed: Callable[[], None],
        kin_changed: Callable[[], None],
    ) -> None:
        self.handlers = {
            RegisterInstance: self._register,
            InstanceRegistered: self._confirmed,
            WantInstanceIds: self._want_instance_ids,
            InstanceIds: self._learn_instance_ids,
        }
        self._node = node
        self._changed = changed
        self.first = first
        self._kin_changed = kin_changed
        self._nodes = [] if first is None else [member.name for member in first.owners]
        self._others = [name for name in self._nodes if name != node.name]
        self.is_refused = False
        self._has_forgotten = False
        self._instance_ids: dict[str, int] = {}
        try:
            self._instance_ids = dict(node.journal.note(INSTANCE_IDS, {}))
        except DamagedRecord:
            self._has_forgotten = True
        self._witnesses: dict[str, None] = {}
        self._reported: dict[str, dict[str, int]] = {}
        """By peer, the instance ids that it has sent."""
        self.is_founder: bool = node.journal.note(FOUNDER, True)
        is_registered = node.journal.readable_note(REGISTERED) is True if self._others else self.is_founder
        self.serves = first is not None and is_registered

    def start(self) -> None:
        if self._others and not self.serves:
            self._node.journal.then(self._ask)  # the instance id must be durable first

    def become_founder(self) -> None:
        self.is_founder = True
        self._node.journal.put(FOUNDER, Note(True))
        self._node.journal.then(self._has_become_founder)

    def _has_become_founder(self) -> None:
        if not self._others and self._is_needed():
            self.serves = True
        self._changed()

    def kin(self) -> frozenset[int]:
        """The instances that this node knows from the first layout, once it serves. The sets of any two nodes
        overlap, because both include the witnesses."""
        return frozenset([self._node.instance_id, *self._instance_ids.values()] if self.serves else [])

    def has_registered(self, name: str, instance_id: int) -> bool:
        return self._instance_ids.get(name) == instance_id

    def registered(self, name: str) -> tuple[int, ...]:
        """The instance of `name` that has registered here, if any."""
        return (self._instance_ids[name],) if name in self._instance_ids else ()

    def missing_witnesses(self) -> list[str]:
        return [peer for peer in self._others if peer not in self._witnesses]

    def _is_needed(self) -> bool:
        return not self.serves and not self.is_refused and self._node.epoch == 1

    def _ask(self) -> None:
        if self._is_needed():
            request = RegisterInstance(self._node.name, self._node.instance_id, revisions=True, bulk=True)
            for peer in self.missing_witnesses():
                self._node.send(peer, request)
            self._node.after(RETRY_NANOS, self._ask)

    def _register(self, peer: str, message: RegisterInstance) -> None:
        place = self._node.placement
        if not place.epoch or self.is_refused or self._has_forgotten:
            return
        if place.epoch > 1:
            self._node.send(peer, CurrentLayout(place.layout, self._node.wall // MS))
            return
        if not (self.serves or self.is_founder):
            return
        if message.revisions:  # written first, so that it is durable before the sender serves
            self._node.features.registers(message.node, message.bulk)
        self._remember(message.node, message.instance_id)
        registered = self._instance_ids[message.node]
        answer = InstanceRegistered(message.node, registered, self._node.instance_id, founds=not self.serves)
        self._node.journal.send_when_all_durable(peer, answer)

    def _remember(self, name: str, instance_id: int) -> None:
        """Stores the instance id, unless the node has had another one."""
        if name not in self._instance_ids:
            self._instance_ids[name] = instance_id
            self._node.journal.put(INSTANCE_IDS, Note(dict(self._instance_ids)))
            self._kin_changed()

    def _confirmed(self, peer: str, message: InstanceRegistered) -> None:
        node = self._node
        if message.node != node.name or peer not in self._others or not self._is_needed():
            return
        if message.instance_id != node.instance_id:
            sometimes("a node without its data was refused")
            self.is_refused = True
            self._changed()
            return
        if message.founds and node.options.has_lost_data:
            return  # a new cluster must not take the place of the records that this node still has
        self._witnesses[peer] = None
        if message.founds and not self.is_founder:
            self.become_founder()
        if message.witness_id and not self._has_forgotten:
            self._remember(peer, message.witness_id)
        if len(self._witnesses) >= witnesses(len(self._nodes)):
            self.serves = True
            node.journal.put(REGISTERED, Note(True))
            self._changed()

    # The second layout names the instance ids of the first one's owners ---------------------------------

    def _want_instance_ids(self, peer: str, message: WantInstanceIds) -> None:
        known = dict(self._instance_ids)
        known.pop(self._node.name, None)
        if self.serves:
            known[self._node.name] = self._node.instance_id
        answer = InstanceIds(
            tuple([Member(name, instance_id) for name, instance_id in sorted(known.items())])
        )
        self._node.journal.when_durable(INSTANCE_IDS, peer, answer)

    def _learn_instance_ids(self, peer: str, message: InstanceIds) -> None:
        self._reported[peer] = {member.name: member.instance_id for member in message.members}

    def request_instance_ids(self) -> None:
        """Ask all nodes, this one included. `instance_id` uses their answers."""
        for peer in self._nodes:
            self._node.send(peer, WantInstanceIds())

    def instance_id(self, place: Placement, name: str) -> int:
        """The instance id with which `name` serves in the first layout, as reported by itself or by enough
        witnesses. 0: not known for certain."""
        own = self._reported.get(name, {}).get(name)
        if own is not None:
            return own
        reported = [known[name] for known in self._reported.values() if name in known]
        likely = max(reported, key=reported.count, default=0)
        enough = witnesses(len(place.layout.owners))
        return likely if reported.count(likely) >= enough > 0 else 0
