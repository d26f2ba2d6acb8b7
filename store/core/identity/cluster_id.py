"""The cluster's id, and whether another node belongs to the same cluster.

Two nodes with ids compare them. But a cluster has no id at its very beginning, or while an owner runs an
earlier release, and each node only learns it a moment after it has joined. Until then, the instance ids stand
in for it, which are random too. A node's *kin* are the instances that its layout names or, in the first
layout, those that have registered with it. Two nodes belong together if their kin overlap. A node with
neither an id nor kin is *blank*: it has nothing to lose, and can do no harm.

The first owner of the layout gives the cluster its own instance id, once all owners have reported in the
present epoch that they have no id. There is never a second id, because an owner only takes an id from another
owner in its layout, and so none can get one after they all have reported. Earlier releases never report, so a
cluster with an id has none of them among its owners, and refuses them from then on.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from stormcellar.marks import sometimes
from stormcellar.store.core.component import NodeContext
from stormcellar.store.core.messages import Identity, Layout, Note
from stormcellar.store.core.other_cluster import id_text
from stormcellar.store.core.ownership.layout_state import LayoutState

CLUSTER_ID: Final = "m/cluster"
"""Storage key."""
REMEDY: Final = (
    "stop the node that does not belong here, and move its data directory away if it is to join as a new node"
)


def instances_in(layout: Layout) -> frozenset[int]:
    members = (*layout.owners, *(layout.next or ()))
    return frozenset([member.instance_id for member in members if member.instance_id])


class ClusterId:
    """`value` is 0 until the node knows the id, and `changed` is called then."""

    def __init__(self, node: NodeContext, layout_state: LayoutState, changed: Callable[[], None]) -> None:
        self.value: int = node.journal.note(CLUSTER_ID, 0)
        self._node = node
        self._layout_state = layout_state
        self._registration = layout_state.registration
        self._changed = changed
        self._without_id: dict[str, Identity] = {}
        """The latest reports, which only the first owner collects."""

    def kin(self) -> frozenset[int]:
        """A layout counts before it is durable, or a blank node could follow two clusters at once."""
        return instances_in(self._layout_state.newest) or self._registration.kin()

    def is_blank(self) -> bool:
        return not self.value and not self.kin()

    def is_owner(self, peer: str, sender: Identity) -> bool:
        """Whether the layout names this very instance."""
        named = self._node.placement.instance_ids(peer)
        if self._node.epoch > 1:
            return sender.instance_id in named
        has_served = sender.instance_id in sender.kin
        return bool(named) and (has_served or self._registration.has_registered(peer, sender.instance_id))

    def instances_of(self, peer: str) -> tuple[int, ...]:
        """The instances that this node knows as the owner `peer`."""
        if self._node.epoch > 1:
            return self._node.placement.instance_ids(peer)
        return self._registration.registered(peer)

    # Strangers ---------------------------------------------------------------------------------------

    def refusal(self, peer: str, sender: Identity) -> str | None:
        """Why `peer` does not belong to this node's cluster; None if it does, or may."""
        if not sender.instance_id and self.value:
            return (
                f"{peer} runs an earlier release, which cannot show that it belongs to the cluster of "
                f"{self._node.name}: upgrade it"
            )
        if self.value and sender.cluster_id:
            return None if self.value == sender.cluster_id else self._other_id(peer, sender)
        is_blank = not sender.cluster_id and not sender.kin
        if is_blank or self.is_blank() or not self.kin().isdisjoint(sender.kin):
            return None
        return self._stranger(peer, sender.cluster_id)

    def layout_refusal(self, peer: str, sender: Identity, layout: Layout) -> str | None:
        """Why this node must not follow a layout of `peer`, whose identity has not proved anything."""
        first = self._registration.first
        if layout.epoch <= self._node.epoch:
            return None
        if not self.is_blank():
            is_foreign = not sender.instance_id and self.kin().isdisjoint(instances_in(layout))
            return self._stranger(peer, 0) if is_foreign else None
        if first is not None and (first.replication, first.vnodes) != (layout.replication, layout.vnodes):
            return (
                f"{peer} belongs to a cluster with replication {layout.replication} and {layout.vnodes} "
                f"vnodes, but {self._node.name} is configured for {first.replication} and {first.vnodes}: "
                f"set join = true to join that cluster, or else stop {peer} and move its data directory away"
            )
        return None

    def _other_id(self, peer: str, sender: Identity) -> str:
        """Only `kv restore` gives different ids to directories with common kin."""
        reason = self._stranger(peer, sender.cluster_id)
        if self.kin().isdisjoint(sender.kin):
            return reason
        return (
            f"{reason}. But if both are copies from one backup, give all copies the same id with 'kv restore'"
        )

    def _stranger(self, peer: str, its_id: int) -> str:
        both = f"the data directories of {peer} and {self._node.name}"
        if its_id and self.value:
            ids = f"{id_text(its_id)} and {id_text(self.value)}"
            return f"{both} belong to different clusters, {ids}: {REMEDY}"
        return f"{both} have no member of a cluster in common: {REMEDY}"

    # Agreeing on the id ------------------------------------------------------------------------------

    def admitted(self, peer: str, sender: Identity) -> None:
        """Takes the id of `peer`, or notes that it has none."""
        if self.value or not sender.instance_id:
            return
        if not sender.cluster_id:
            if self._is_first_owner() and peer in self._node.placement.names:
                self._without_id[peer] = sender
                self.create_if_due()
        elif not self.is_blank() and self.is_owner(peer, sender):
            self._take(sender.cluster_id)

    def follows(self, sender: Identity, layout: Layout) -> None:
        """A blank node takes the id together with its first kin, who may all have left the cluster since."""
        if sender.cluster_id and instances_in(layout) and self.is_blank():
            self._take(sender.cluster_id)

    def create_if_due(self) -> None:
        node = self._node
        if self.value or not self._is_first_owner() or node.instance_id not in self.kin():
            return
        if all(self._has_reported(peer) for peer in node.placement.names if peer != node.name):
            sometimes("a cluster got its id")
            self._take(node.instance_id)

    def _is_first_owner(self) -> bool:
        owners = self._node.placement.layout.owners
        return bool(owners) and owners[0].name == self._node.name

    def _has_reported(self, peer: str) -> bool:
        report = self._without_id.get(peer)
        return report is not None and report.epoch == self._node.epoch and self.is_owner(peer, report)

    def _take(self, cluster_id: int) -> None:
        """Nothing waits for the disk. After a crash, the node gets the same id again."""
        self.value = cluster_id
        self._without_id.clear()
        self._node.journal.put(CLUSTER_ID, Note(cluster_id))
        self._node.happened("cluster-identified", cluster_id=id_text(cluster_id))
        self._changed()
