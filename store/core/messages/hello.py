"""The first messages of every connection. Tags 70 to 73, 150 and 159."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Meta

from stormcellar.store.core.messages.base import Message, Natural, NodeName, Where

KIN_MAX: Final = 64
RUNS_MAX: Final = 32


class Run(Message, frozen=True):
    """The life of a data directory from one start to the next. `token` is random, and `mark` grows while the
    node writes."""

    number: Natural
    token: Natural
    mark: Natural


class Identity(Message, frozen=True):
    """What a node says about its data directory: see store/core/identity/. `instance_id` is 0 for a node of
    an earlier release, and `cluster_id` until the node knows it. `runs` are the latest ones, oldest first.
    `has_lost_data`: it belongs to no cluster yet, but has damaged records of one."""

    instance_id: Natural = 0
    address: Where = ""
    epoch: Natural = 0
    cluster_id: Natural = 0
    kin: Annotated[tuple[Natural, ...], Meta(max_length=KIN_MAX)] = ()
    runs: Annotated[tuple[Run, ...], Meta(max_length=RUNS_MAX)] = ()
    has_lost_data: bool = False


class LastSeen(Message, frozen=True, tag=150):
    """The sender has seen the instance at `run`, which the receiver's messages do not show."""

    instance_id: Natural
    run: Run


class HelloPeer(Message, frozen=True, tag=70):
    """`epoch` and `digest` identify the sender's layout (0 and empty: none): nodes that have different
    layouts of one epoch must not communicate. `address`: where the sender listens. `traced`: it understands
    `Traced` messages. Earlier releases send no `identity`."""

    cluster: NodeName
    node: NodeName
    epoch: Natural
    digest: Annotated[str, Meta(max_length=64)]
    address: Where
    traced: bool = False
    identity: Identity | None = None


class HelloClient(Message, frozen=True, tag=71):
    cluster: NodeName


class Identified(Message, frozen=True, tag=159):
    """Tells a client the id of the node's cluster, before the response to the request that has asked for it.
    It is 0 while the cluster has none."""

    cluster_id: Natural


class Challenge(Message, frozen=True, tag=72):
    """Sent before the hello, if both sides share a secret: the receiver must answer with a `Proof` for
    `nonce`."""

    nonce: Annotated[bytes, Meta(min_length=32, max_length=32)]


class Proof(Message, frozen=True, tag=73):
    """Proves that the sender knows the secret. `nonce` is its own challenge, `node` its name if it
    listens."""

    nonce: Annotated[bytes, Meta(min_length=32, max_length=32)]
    node: Annotated[str, Meta(max_length=64)]
    mac: Annotated[bytes, Meta(min_length=32, max_length=32)]


Hello = HelloPeer | HelloClient
Opening = Hello | Challenge | Proof
"""All messages that come before requests and messages of peers."""
