"""The bundled store as anybody's service: real `kv node` programs, used through the blocking client.

The workloads of the store talk to one node each. These operations also run the routing, retries and probes of
the cluster client, its thread, and the renewal of leases in the background:

    harness run --cluster sim --system tests.support.programs.store_users:Nodes \\
        --workload tests.support.programs.store_users:Users --faults kill,pause,partition
"""

from __future__ import annotations

import sys
import time
from pathlib import Path

from stormcellar import Refused, Scenario, invariant, operation
from stormcellar.store.client import BlockingCluster, LeaseLost, Locked, StoreError
from stormcellar.store.config import NodeConfig, to_toml
from stormcellar.store.net.address import Address
from stormcellar.store.net.secret import Secret
from stormcellar.store.persistence.files import founding_order
from stormcellar.systems import Client, Database

CLUSTER = "users"
SECRET = "0123456789abcdef" * 4
TTL_S = 0.5


class Nodes(Database):
    client, port = Client, 7000
    run = {"nodes": 3, "op-timeout": 5}  # noqa: RUF012

    def files(self, node, nodes):
        config = NodeConfig(
            name=node.name,
            cluster=CLUSTER,
            listen=Address(node.listen, node.port),
            advertise=Address(node.host, node.port),
            data=Path("data"),
            peers={peer.name: Address(peer.host, peer.port) for peer in nodes},
            secret_file=Path("secret"),
            allow_remote=True,  # the addresses of the simulated hosts
            reserve_mb=1,
        )
        return {"node.toml": to_toml(config), "secret": SECRET, str(founding_order(config.data)): ""}

    def commands(self, node, nodes):
        return {
            "kv": (sys.executable, "-m", "stormcellar.store", "node", "--config", f"{node.home}/node.toml")
        }


def store_of(client, node):
    if not hasattr(client, "store"):
        client.store = BlockingCluster(
            [Address(node.host, node.port)], CLUSTER, security=Secret(SECRET.encode())
        )
    return client.store


class Users(Scenario):
    @operation(weight=20)
    def count(self, client, node):
        try:
            return store_of(client, node).incr("count", timeout_s=2)
        except StoreError as error:
            raise Refused(str(error)) if error.definite else error from None

    @invariant
    def each_increment_counts_once(self, client, node, history):
        count = int(store_of(client, node).get("count", timeout_s=2) or 0)
        sums = [each.result for each in history.ok("count")]
        assert len(set(sums)) == len(sums) <= count <= len(sums) + len(history.unknown("count"))

    @operation
    def lead(self, client, node, id, random):
        """Stays the leader for longer than the TTL."""
        store, name = store_of(client, node), f"leader{random.randrange(3)}"
        election = store.election(name, id.encode(), TTL_S, wait_s=0.2, timeout_s=1)
        try:
            with election as token:
                time.sleep(1.5 * TTL_S)
                leader = store.leader(name, timeout_s=1)
                assert leader == (id.encode(), token) or not election.is_held
        except (Locked, LeaseLost) as error:
            raise Refused(str(error)) from None

    @operation
    def announce(self, client, node, id):
        """Its keys exist while it holds their lease."""
        store, keys = store_of(client, node), [f"worker/{id}/{part}" for part in "ab"]
        with store.lease(TTL_S, timeout_s=1) as lease:
            for key in keys:
                lease.put(key, b"here")
            time.sleep(1.5 * TTL_S)
            values = [store.get(key, timeout_s=1) for key in keys]
            assert all(values) or not lease.is_held
