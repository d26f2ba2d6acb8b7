"""Redis Cluster: three shards with their replicas, between which slots move.

It is never strongly consistent, so both levels only promise that replicas converge on written values. The
level `synced` also keeps acknowledged writes, because it waits until every member of the shard has synced
them.

It needs Redis 7 or newer, and six or nine nodes. The commands and dumps are those of Redis, without
`FLUSHDB`, functions, the second database and vector sets. A namespace is a hash tag, so the key `k1` is sent
as `{ns17}k1`. The members of its shard dump their own replicas, and the other nodes must redirect to the same
data. After `wipe`, a survivor of the shard takes over if necessary, and the node joins again as a replica.

It leaves out failovers during a move of slots, adding and removing shards, migrating replicas,
publish/subscribe, jumps of the clock, damaged files, backups, the sweep and containers.
"""

from collections.abc import Mapping, Sequence
from typing import Any, Literal

import redis

from stormcellar.systems import MayDiffer, Node, Refused, WrongSetting, fault
from stormcellar.systems.clients.redis_cluster import ClusterClient
from stormcellar.systems.clients.redis_slots import SlotMove, busiest_slots, cluster, wait_until
from stormcellar.systems.shell import redis_cluster as cluster_shell
from stormcellar.systems.shell.scripted import ScriptedDatabase

SHARDS, SLOTS, BUS = 3, 16384, 16379
YES_OR_NO = {True: "yes", False: "no"}


class RedisCluster(ScriptedDatabase):
    name = "redis-cluster"
    client = ClusterClient
    port, peer_ports, libraries = 6379, (6379, BUS), ("redis",)
    packages: Sequence[str] = ("redis-server",)
    programs = ("redis-server",)
    versions = {"redis-server": "7.0"}
    conda_package = "redis-server"
    levels = {"synced": "eventual", "async": "eventual"}
    may_lose = ("async",)
    every_node_serves = True
    interleaved_shards = SHARDS
    run = {"nodes": 6, "workload": "set-full", "concurrency": 12, "faults": "partition,kill,pause"}
    survives = {"wipe": True, "clock": False, "strobe": False}  # it promises nothing if a clock jumps
    search_nodes = (6, 6, 9)
    search_timeouts = {"node_timeout_ms": 700, "op-timeout": 1}
    switchover_fault = "failover"
    vendor_timeouts = {"node_timeout_ms": 15_000}
    search_settings = {
        "backlog_kib": (16, 10240),
        "rewrite_kib": (16, 65536),
        "full_sync": ("disk", "diskless"),
        "diskless_load": ("disabled", "swapdb"),
        "rdb_preamble": (True, False),
        "atomic_moves": (True, False),
    }
    may_differ = {"*/expiry-ms": MayDiffer("MIGRATE sends the time that is left", after=["move-slots"])}
    namespaces_per_round = 400
    databases = 1
    knows_waitaof = False

    def __init__(
        self,
        node_timeout_ms: int = 3000,
        backlog_kib: int = 10240,
        rewrite_kib: int = 65536,
        full_sync: Literal["disk", "diskless", "dual-channel"] = "diskless",
        diskless_load: Literal["disabled", "swapdb"] = "disabled",
        rdb_preamble: bool = True,
        atomic_moves: bool = True,
    ) -> None:
        """Nodes suspect each other after `node_timeout_ms`. A replica that is more than `backlog_kib` behind
        gets a whole snapshot, in the way of `full_sync`, and loads it as in `diskless_load`. Only Valkey has
        `dual-channel`. The append-only file is rewritten from a size of `rewrite_kib`, as a snapshot if it
        has an `rdb_preamble`. Slots move key by key, unless the server can make `atomic_moves` and this is
        set."""
        self.node_timeout_ms, self.atomic_moves = node_timeout_ms, atomic_moves
        self.backlog_kib, self.rewrite_kib, self.rdb_preamble = backlog_kib, rewrite_kib, rdb_preamble
        self.full_sync, self.diskless_load = full_sync, diskless_load
        self._shard_by_name: dict[str, int] = {}
        self._move: SlotMove | None = None

    def read_container(self, environment: Mapping[str, str], command: Sequence[str]) -> None:
        raise WrongSetting("this description forms its own cluster, so use --cluster netns or local")

    def files(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        if len(nodes) > 1 and len(nodes) % SHARDS:
            raise WrongSetting(f"{len(nodes)} nodes make no {SHARDS} equal shards; use --nodes 3, 6 or 9")
        options = self.options(node)
        return {"server.conf": "".join(f"{name} {value}\n" for name, value in options.items())}

    def options(self, node: Node) -> dict[str, object]:
        options: dict[str, object] = {
            "bind": node.listen,
            "port": node.port,
            "requirepass": self.secret,
            "masterauth": self.secret,
            "dir": node.data,
            "save": '""',
            "shutdown-timeout": 1,
            "appendonly": "yes",
            "appendfsync": "always",
            "aof-use-rdb-preamble": YES_OR_NO[self.rdb_preamble],
            "auto-aof-rewrite-min-size": f"{self.rewrite_kib}kb",
            "cluster-enabled": "yes",
            "cluster-port": node.port_for(BUS),
            "cluster-announce-ip": node.host,
            "cluster-node-timeout": self.node_timeout_ms,
            "cluster-allow-replica-migration": "no",
            "cluster-require-full-coverage": "no",
            "repl-backlog-size": f"{self.backlog_kib}kb",
            "repl-timeout": 5,
            "repl-ping-replica-period": 1,
            "repl-diskless-sync-delay": 0,
            "repl-diskless-sync": YES_OR_NO[self.full_sync != "disk"],
            "repl-diskless-load": self.diskless_load,
        }
        if self.full_sync == "dual-channel":
            options["dual-channel-replication-enabled"] = "yes"
        return options

    def commands(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        return {"server": f"{self.programs[0]} {node.home}/server.conf"}

    def form_cluster(self, nodes: Sequence[Node]) -> None:
        self._shard_by_name = {node.name: index % SHARDS for index, node in enumerate(nodes)}
        self.knows_waitaof = bool(self.connect(nodes[0]).command_list(pattern="waitaof"))
        primaries = nodes[:SHARDS]
        for shard, server in enumerate(map(self.connect, primaries)):
            if not cluster(server, "SLOTS"):
                first, end = shard * SLOTS // len(primaries), (shard + 1) * SLOTS // len(primaries)
                cluster(server, "SET-CONFIG-EPOCH", shard + 1)
                cluster(server, "ADDSLOTSRANGE", first, end - 1)
        for index, node in enumerate(nodes):
            self._meet(node, nodes[:index])
        for node in nodes[SHARDS:]:
            self._follow(node, nodes[self._shard_by_name[node.name]])
        wait_until(lambda: all(map(self.has_caught_up, nodes[SHARDS:])), "the first synchronization", 15)
        wait_until(lambda: all(self._knows_all(node, nodes) for node in nodes), "the cluster to serve", 15)
        for node in nodes:
            cluster(self.connect(node), "SAVECONFIG")

    def _in_shell(self, method: str, arguments: Sequence[Any], node: Node, nodes: Sequence[Node]) -> str:
        return cluster_shell.request(SHARDS, method, arguments, node, nodes)

    def healthy(self, node: Node) -> bool:
        """A node that knows no slots is still waiting for `form_cluster` or `rejoin`."""
        with self.connect(node) as server:
            state = cluster(server, "INFO").split()
            return bool(server.ping()) and (
                "cluster_state:ok" in state or "cluster_slots_assigned:0" in state
            )

    def has_caught_up(self, node: Node) -> bool:
        info = self.connect(node).info()
        if info["aof_rewrite_in_progress"] or info["aof_rewrite_scheduled"]:
            return False
        return _replicates(info)

    def primaries(self, nodes: Sequence[Node]) -> list[str]:
        return [node.name for node in nodes if self._role(node) == "master"]

    def why_no_rejoin(self, node: Node, nodes: Sequence[Node]) -> str:
        return "its shard has no replica" if len(nodes) <= SHARDS else ""

    def admit(self, node: Node, others: Sequence[Node]) -> None:
        """Makes sure that a survivor leads the shard, and removes the old identity of the wiped node.

        That identity must stay for as long as it has a replica, because nobody votes for the replica of a
        primary that it does not know. A deposed primary may meanwhile still claim to lead the shard."""
        survivors = self._shard(node, others)
        if not self.primaries(survivors):
            heir = self._with_role("slave", survivors)[0]
            cluster(self.connect(heir), "FAILOVER", "FORCE")
            wait_until(lambda: self._role(heir) == "master", "the forced failover")
        for survivor in survivors:
            server = self.connect(survivor)
            if _primary_id(server) in _ids_at(server, node):
                raise Refused(f"{survivor.name} is still a replica of the wiped {node.name}")
        for server in map(self.connect, others):
            for old_id in _ids_at(server, node):
                cluster(server, "FORGET", old_id)

    def rejoin(self, node: Node, others: Sequence[Node]) -> None:
        self._meet(node, others)
        self._follow(node, self._primary(self._shard(node, others)))

    @fault(needs_peers=True)
    def failover(self, node: Node, nodes: Sequence[Node]) -> str:
        """A replica of the node's shard takes over, once it has all changes of its primary."""
        heir = self._with_role("slave", [node, *self._shard(node, nodes)])[0]
        try:
            cluster(self.connect(heir), "FAILOVER")
            wait_until(lambda: self._role(heir) == "master", "the failover", 6)
        except (redis.ResponseError, TimeoutError) as error:
            raise Refused(str(error)) from None
        return f"{heir.name} has become the primary of its shard"

    @fault(undo="finish_move", needs_peers=True)
    def move_slots(self, node: Node, nodes: Sequence[Node]) -> str:
        """The node's shard hands its busiest slots to the next one, while the clients write."""
        try:
            wait_until(
                lambda: all(self._is_in_sync(each, nodes) for each in nodes), "all nodes to be in sync"
            )
        except TimeoutError as error:
            raise Refused(str(error)) from None
        heir = nodes[(nodes.index(node) + 1) % len(nodes)]
        shards = [self._shard(member, nodes) for member in (node, heir)]
        source, target = primaries = [self._primary(shard) for shard in shards]
        replicas = {
            member: primary
            for shard, primary in zip(shards, primaries, strict=True)
            for member in shard
            if member != primary
        }
        if not (slots := busiest_slots(self.connect, source, self.databases)):
            raise Refused(f"{source.name} has no keys")
        move = SlotMove(self.connect, nodes, source, target, replicas, slots, self.databases, self.secret)
        self._move, interruption = move, ""
        try:
            move.begin(self.atomic_moves)
            self.finish_move()
        except Refused:
            self._move = None
            raise
        except (redis.RedisError, TimeoutError) as error:
            interruption = f", which was interrupted ({error})"
        way = "in an atomic migration" if move.is_atomic else "key by key"
        return f"{source.name} was asked to hand the slots {slots} to {target.name} {way}{interruption}"

    def finish_move(self) -> None:
        if self._move is not None:
            self._move.finish()
            self._move = None

    @fault
    def rewrite_log(self, node: Node) -> str:
        """The node rewrites its append-only file in the background, where the next fault may meet it."""
        try:
            self.connect(node).bgrewriteaof()
        except redis.ResponseError as error:
            raise Refused(str(error)) from None
        return "it has begun or scheduled a rewrite of its append-only file"

    def connect(self, node: Node, **more: Any) -> Any:
        options: Any = {"socket_timeout": 2, "retry": None, "decode_responses": True, "protocol": 2, **more}
        return redis.Redis(node.host, node.port, password=self.secret, **options)

    def _role(self, node: Node) -> str:
        """Empty if the node does not respond."""
        try:
            with self.connect(node, socket_timeout=0.5) as server:
                return str(server.role()[0])
        except redis.RedisError:
            return ""

    def _with_role(self, role: str, shard: Sequence[Node]) -> list[Node]:
        if members := [node for node in shard if self._role(node) == role]:
            return members
        raise Refused(f"no member of the shard that responds has the role {role}")

    def _primary(self, shard: Sequence[Node]) -> Node:
        """A deposed primary may still claim to lead the shard, but its successor has the later epoch."""
        return max(self._with_role("master", shard), key=lambda node: _epoch(self.connect(node)))

    def _shard(self, node: Node, nodes: Sequence[Node]) -> list[Node]:
        return [other for other in nodes if self._shard_by_name[other.name] == self._shard_by_name[node.name]]

    def _is_in_sync(self, node: Node, nodes: Sequence[Node]) -> bool:
        """Whether it responds, suspects no other node, and has or is a replica that follows."""
        try:
            with self.connect(node, socket_timeout=0.5) as server:
                has_suspects = "fail" in cluster(server, "NODES").replace("nofailover", "")
                return not has_suspects and (len(nodes) <= SHARDS or _replicates(server.info("replication")))
        except redis.RedisError:
            return False

    def _knows_all(self, node: Node, nodes: Sequence[Node]) -> bool:
        """Whether it serves, and knows the primary of each replica, without which it would not vote."""
        server = self.connect(node)
        replicas = cluster(server, "NODES").count("slave ")
        return "cluster_state:ok" in cluster(server, "INFO") and replicas == len(nodes[SHARDS:])

    def _meet(self, node: Node, others: Sequence[Node]) -> None:
        for other in others:
            cluster(self.connect(node), "MEET", other.host, other.port, other.port_for(BUS))

    def _follow(self, node: Node, primary: Node) -> None:
        server, primary_id = self.connect(node), cluster(self.connect(primary), "MYID")
        wait_until(lambda: primary_id in cluster(server, "NODES"), "the handshake")
        cluster(server, "REPLICATE", primary_id)


def _members(server: Any) -> list[list[str]]:
    """The nodes that a server knows. Each begins with its id, its address, its flags and its primary's id."""
    return [line.split() for line in cluster(server, "NODES").splitlines()]


def _ids_at(server: Any, node: Node) -> list[str]:
    return [member[0] for member in _members(server) if member[1].startswith(f"{node.address}@")]


def _primary_id(server: Any) -> str:
    """It is a dash if the server is a primary itself."""
    return next(member[3] for member in _members(server) if "myself" in member[2])


def _epoch(server: Any) -> int:
    return int(cluster(server, "INFO").partition("cluster_my_epoch:")[2].split()[0])


def _replicates(info: dict[str, Any]) -> bool:
    return bool(info.get("master_link_status") == "up" or info["connected_slaves"])
