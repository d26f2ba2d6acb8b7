"""The layout: the owners of all data, on which the nodes agree. `store/core/ownership/layout.py` interprets
it. Tag 80; the messages about layouts and instance ids have the tags 110 to 119."""

from __future__ import annotations

from typing import Annotated, Final, Literal

from msgspec import Meta

from stormcellar.store.core.messages.base import Message, Natural, NodeName, Where

REPLICATION_MAX: Final = 99
NODES_MAX: Final = 1_000
BUCKETS_MAX: Final = 100

Conflict = Literal["lww", "siblings", "counter", "set", "map", "stream"]


class Bucket(Message, frozen=True):
    """Keys that begin with "`name`/" have `n` replicas each (but no more than there are nodes). `conflict` is
    the resolution of concurrent writes at levels other than `linearizable`; streams have no other level."""

    name: NodeName
    n: Annotated[int, Meta(ge=1, le=REPLICATION_MAX)]
    conflict: Conflict


class Member(Message, frozen=True):
    """`instance_id` identifies one lifetime of the node's data directory: a node that has lost its data is
    another member. 0 in the first layout: the first instance that registers; in later ones: none, so no node
    serves as this member."""

    name: NodeName
    instance_id: Natural = 0


Members = Annotated[tuple[Member, ...], Meta(min_length=1, max_length=NODES_MAX)]


class Layout(Message, frozen=True, tag=80):
    """`owners` keep the data; while ownership moves, `next` will. `epoch` numbers the layouts; each epoch has
    one layout, chosen by a majority of the `voters` of the one before."""

    epoch: Annotated[int, Meta(ge=1, le=1 << 62)]
    owners: Members
    replication: Annotated[int, Meta(ge=1, le=REPLICATION_MAX)]
    vnodes: Annotated[int, Meta(ge=1, le=4096)]
    voters: Annotated[tuple[NodeName, ...], Meta(min_length=1, max_length=7)]
    next: Members | None = None
    buckets: Annotated[tuple[Bucket, ...], Meta(max_length=BUCKETS_MAX)] = ()
    next_buckets: Annotated[tuple[Bucket, ...], Meta(max_length=BUCKETS_MAX)] | None = None
    """While ownership moves because of a new bucket: the buckets after the move."""


class CurrentLayout(Message, frozen=True, tag=110):
    """Sent to a node with an older layout."""

    layout: Layout
    wall_ms: Natural = 0
    """The sender's wall clock."""


class WantLayout(Message, frozen=True, tag=111):
    """Asks for a layout newer than `epoch`, which the sender has (0: none)."""

    epoch: Natural


class RegisterInstance(Message, frozen=True, tag=112):
    """Asks the receiver to store `instance_id` as the first one of `node`, unless it has stored another.
    `revisions` and `bulk` are as in `Compared`."""

    node: NodeName
    instance_id: Natural
    revisions: bool = False
    bulk: bool = False


class InstanceRegistered(Message, frozen=True, tag=113):
    """The instance id of `node` that the sender has stored durably. `witness_id` is the sender's own.
    `founds`: the sender is founding the cluster, and the registered instance may help with that."""

    node: NodeName
    instance_id: Natural
    witness_id: Natural = 0
    founds: bool = False


class TransferDone(Message, frozen=True, tag=114):
    """The sender has, durably, all data that it gains by the layout of `epoch`."""

    epoch: Natural


class WantInstanceIds(Message, frozen=True, tag=115):
    """Asks for the registered instance ids, while the layout does not name them."""


class InstanceIds(Message, frozen=True, tag=116):
    """The instance ids that the sender has stored durably for others; and its own, if it serves."""

    members: Annotated[tuple[Member, ...], Meta(max_length=NODES_MAX)]


class WantOwnership(Message, frozen=True, tag=117):
    """The sender is no member of the layout of `epoch`, and asks a member to make its instance an owner. If
    the layout names another instance of it, that one is to be removed first: its data are lost."""

    epoch: Natural
    instance_id: Natural
    address: Where


class OwnershipRefused(Message, frozen=True, tag=118):
    """The reason why `WantOwnership` was refused, for a person."""

    text: Annotated[str, Meta(max_length=1024)]


LayoutMessage = CurrentLayout | WantLayout | TransferDone | WantOwnership | OwnershipRefused
InstanceMessage = RegisterInstance | InstanceRegistered | WantInstanceIds | InstanceIds
EpochMessage = LayoutMessage | InstanceMessage
