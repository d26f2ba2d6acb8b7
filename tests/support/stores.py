"""The bundled store, as a run describes it to a cluster."""

from __future__ import annotations

from stormcellar.harness.bundled_store.calls import operations_at
from stormcellar.harness.cluster.local.cluster import LocalCluster
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.definitions.database.database_system import HostedDatabase
from stormcellar.systems.store import Store
from stormcellar.workloads import by_name

THREE = ("n1", "n2", "n3")


def store(nodes: tuple[str, ...] = THREE, replication: int = 3, gossip: bool = True) -> Store:
    made = Store(gossip=gossip)
    made.adapt(Plan(nodes=nodes, replication=replication))
    return made


def on_loopback(nodes: tuple[str, ...] = THREE, replication: int = 3, spares: int = 0) -> LocalCluster:
    return LocalCluster(store(nodes, replication), nodes, spares)


def on_hosts(nodes: tuple[str, ...] = THREE, replication: int = 3, gossip: bool = True) -> HostedDatabase:
    return HostedDatabase(store(nodes, replication, gossip))


WORKLOADS = tuple(
    name
    for name, kind in by_name.WORKLOADS.items()
    if any(set(way) <= set(operations_at("linearizable")) for way in kind.ways) and "txn-" not in name
)
"""Those that run on it."""
