"""Valkey's cluster: Redis Cluster with several databases, and with the commands and settings of Valkey 9."""

from collections.abc import Sequence
from typing import Any

from stormcellar.systems import Behaviour, Node
from stormcellar.systems.clients.redis_cluster import DAY_S, ClusterClient
from stormcellar.systems.redis_cluster import RedisCluster


class ValkeyClusterClient(ClusterClient):
    native_cas = Behaviour(workloads=["register"])
    """The client compares with `SET IFEQ`."""
    distant_expiry = Behaviour(workloads=["register", "kv", "set", "set-full"])
    """The keys and the fields of hashes expire after a day."""

    def cas(self, key: str, old: Any, new: Any) -> bool:
        if not self.native_cas:
            return super().cas(key, old, new)
        condition = ("NX",) if old is None else ("IFEQ", self._text(old))
        return bool(self._change(key, "SET", key, self._text(new), *condition).value)

    def _to_hash(self, key: str, field: str) -> Sequence[object]:
        expiry = ("EX", DAY_S) if self.distant_expiry else ()
        return "HSETEX", key, *expiry, "FIELDS", 1, field, 1


class ValkeyCluster(RedisCluster):
    name = "valkey-cluster"
    client = ValkeyClusterClient
    packages, programs = (), ("valkey-server",)
    versions = {"valkey-server": "9.0"}
    conda_package = "valkey-server"
    search_settings = {**RedisCluster.search_settings, "full_sync": ("disk", "diskless", "dual-channel")}
    databases = 2

    def options(self, node: Node) -> dict[str, object]:
        return super().options(node) | {
            "cluster-databases": self.databases,
            "cluster-manual-failover-timeout": 2000,
        }

    def _in_shell(self, method: str, arguments: Sequence[Any], node: Node, nodes: Sequence[Node]) -> str:
        return super()._in_shell(method, arguments, node, nodes).replace("redis-cli", "valkey-cli")
