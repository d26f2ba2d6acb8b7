"""The configuration of the store's nodes in a run.

Background protocols do all their work within a minute. There is a bucket for each way of settling conflicts
that is not the default, named after it. A workload chooses one by its keys: `siblings/cart1`.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from stormcellar.harness.definitions.database.node import Node
from stormcellar.loopback import is_loopback
from stormcellar.store.config import BucketConfig, NodeConfig, Timing, to_toml
from stormcellar.store.core.messages import Bucket, Conflict
from stormcellar.store.net.address import Address, parse_address
from stormcellar.store.persistence.files import FOUNDING_ORDER, founding_order

CLUSTER: Final = "stormcellar"
DATA: Final = Path("data")
TIMING: Final = Timing(probe_ms=200, compare_s=1, scrub_s=20, tombstone_grace_s=20, hint_life_s=15)
PACE: Final = TIMING.options()
CONFLICTS: Final[tuple[Conflict, ...]] = ("siblings", "counter", "set", "map", "stream")


def buckets(replication: int) -> tuple[Bucket, ...]:
    """They keep as many copies as all other keys."""
    return tuple([Bucket(conflict, replication, conflict) for conflict in CONFLICTS])


def node_config(is_first: bool, replication: int, timing: Timing = TIMING, **keys: Any) -> str:
    """The file of a node that is there when the cluster starts (`is_first`), or joins it later."""
    role: dict[str, Any] = {"join": True}
    if is_first:
        buckets = {conflict: BucketConfig(conflict=conflict) for conflict in CONFLICTS}
        role = {"replication": replication, "buckets": buckets}
    return to_toml(NodeConfig(timing=timing, **role, **keys))


def of_real_node(node: Node, first: Sequence[Node], port: int, replication: int, **keys: Any) -> str:
    """The file of a process in a cluster that began with the nodes `first`, which reach each other at
    `port`."""
    listen, reached = parse_address(node.bind(port)), Address(node.host, node.port_for(port))
    return node_config(
        any(peer.name == node.name for peer in first),
        replication,
        name=node.name,
        cluster=CLUSTER,
        listen=listen,
        advertise=None if listen == reached else reached,
        allow_remote=not is_loopback(node.host),
        secret_file=None if is_loopback(node.host) else Path("secret"),
        data=DATA,
        peers={peer.name: Address(peer.host, peer.port_for(port)) for peer in first},
        **keys,
    )


def founding_files(node: Node, first: Sequence[Node]) -> dict[str, str]:
    """The file with which the first of the nodes `first` founds their cluster."""
    return {str(founding_order(DATA)): FOUNDING_ORDER} if node.name == first[0].name else {}
