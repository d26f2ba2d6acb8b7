"""SWIM's messages. Tags 100 to 105."""

from __future__ import annotations

from typing import Annotated, Final, Literal

from msgspec import Meta

from stormcellar.store.core.messages.base import Message, Natural, NodeName, Where
from stormcellar.store.core.messages.hello import Identity
from stormcellar.store.core.messages.layout import NODES_MAX

UPDATES_MAX: Final = 16
"""The most membership updates in one message."""
INCARNATIONS: Final = 1 << 62
"""Incarnations are below this, so that there is always one more for a refutation."""

Incarnation = Annotated[int, Meta(ge=0, lt=1 << 62)]
State = Literal["alive", "suspect", "dead", "left"]


class MembershipUpdate(Message, frozen=True):
    """The state of `node` in one incarnation, with its address and instance id. Of two updates the higher
    incarnation wins, then left over dead over suspect over alive. `left`: the node has left on purpose."""

    node: NodeName
    state: State
    incarnation: Incarnation
    address: Where
    instance_id: Natural
    by: NodeName
    """The origin of the update; for a suspicion, the accuser (Lifeguard counts independent ones)."""


Updates = Annotated[tuple[MembershipUpdate, ...], Meta(max_length=UPDATES_MAX)]


class Ping(Message, frozen=True, tag=100):
    seq: Natural
    epoch: Natural
    updates: Updates


class Pong(Message, frozen=True, tag=101):
    """Answers Ping; also PingFor, on behalf of its target."""

    seq: Natural
    epoch: Natural
    updates: Updates
    wall_ms: Natural = 0
    """The sender's wall clock."""
    instance_id: Natural = 0
    """The sender's; earlier releases do not send it."""
    streams: bool = False
    revisions: bool = False
    """Both are as in `Compared`, which a node cannot send before it is an owner."""
    bounds_ms: tuple[Natural, Natural] | None = None
    """The earliest and the latest that the cluster's time can be, if the sender knows that."""
    bulk: bool = False
    """As in `Compared`."""


class PingFor(Message, frozen=True, tag=102):
    """Asks for a ping of `target` on the sender's behalf."""

    seq: Natural
    target: NodeName
    updates: Updates


class Nack(Message, frozen=True, tag=103):
    """The ping on behalf of the receiver has no answer so far; its sender is itself alive."""

    seq: Natural


class Sync(Message, frozen=True, tag=104):
    """The sender's whole membership table; `wants_back`: it asks for the receiver's."""

    members: Annotated[tuple[MembershipUpdate, ...], Meta(max_length=2 * NODES_MAX)]
    wants_back: bool


class PushUpdates(Message, frozen=True, tag=105):
    """Updates that do not wait for a ping. With an `identity`, it replaces that of the connection's hello.
    Earlier releases ignore a further field, whereas a new kind of message would end the connection."""

    updates: Updates
    identity: Identity | None = None


Gossip = Ping | Pong | PingFor | Nack | Sync | PushUpdates
