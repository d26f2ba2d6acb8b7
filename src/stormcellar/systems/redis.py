"""Redis with Sentinel: replicas follow a primary, and the sentinels replace it when it does not answer.

It may also be a single server, and in containers a fixed primary with its replicas.

A search waits for all replicas, and syncs each write (`wait=-1`, `appendfsync=always`), because Redis only
promises to keep writes with these settings. Without a behaviour, the client reads and compares in Lua
scripts.

It leaves out keys that expire during a run, further modules, and damaged files, because the append-only file
has no checksums.
"""

import json
import re
import socket
import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import closing, suppress
from functools import cache, cached_property, partial
from itertools import chain
from random import Random
from typing import Any

import redis

from stormcellar.harness.core.plan.plan import KUBERNETES, Plan
from stormcellar.systems import (
    Answer,
    Behaviour,
    Example,
    LargeValues,
    Namespace,
    Node,
    NodeControl,
    OptimisticClient,
    Refused,
    Unsupported,
    WrongSetting,
    fault,
)
from stormcellar.systems.clients.redis_databases import Databases, reopen_if_closed
from stormcellar.systems.clients.redis_docs import NOT_CONNECTED, documented_by
from stormcellar.systems.commands import redis_documented
from stormcellar.systems.shell import redis as redis_shell
from stormcellar.systems.shell.scripted import ScriptedDatabase

READ = """local found = {} for i, key in ipairs(KEYS) do found[i] = redis.call('TYPE', key).ok == 'set' and
cjson.encode(redis.call('SMEMBERS', key)) or redis.call('GET', key) or 'null' end return found"""
WRITE = """for key, old in pairs(cjson.decode(ARGV[1])) do if (redis.call('GET', key) or 'null') ~= old then
return 0 end end for key, new in pairs(cjson.decode(ARGV[2])) do redis.call('SET', key, new) end return 1"""
OPTIONS: Any = {"socket_timeout": 2, "retry": None, "decode_responses": True}  # retries could write twice
ALL_REPLICAS = -1
_DECODER = json.JSONDecoder()
SENTINEL = 26379
DOWN_AFTER_MS = 2000
FAILOVER_TIMEOUT_MS = 5000
PRIMARY_KEPT_S = 0.1
"""The time for which a client goes by its sentinel's last response."""
SENTINEL_START_S = 10
"""The time that sentinels in containers get to start after their servers."""
COMPACT_LIMITS = (
    *("hash-max-ziplist-entries", "zset-max-ziplist-entries", "list-max-ziplist-size"),
    *("set-max-intset-entries", "stream-node-max-entries"),
)
REPLICATION_S = 0.2
"""The time for which `is_caught_up` waits for a replica that follows its primary."""
REWRITE_S = 30
SWITCHOVER_S = 15


class RedisClient(OptimisticClient):
    large_values = LargeValues(limit_kib=512 << 10)
    plain_commands = Behaviour(workloads=["register", "kv"])
    """The client reads with `MGET`, and writes with `MSET`."""
    watched_transactions = Behaviour(
        workloads=["register", "kv", "list-append", "rw-register", "bank", "counter", "queue"]
    )
    """The client compares and writes with `WATCH`, `MULTI` and `EXEC`."""

    _address: Any = None
    _address_until_s = 0.0
    _connection: Any = None

    def open(self) -> None:
        self.sentinel = None if self.database.primary else self.database.connect(self.node, SENTINEL)
        self.server: Any = cache(partial(redis.Redis, password=self.database.password_at(6379), **OPTIONS))

    def primary(self) -> Any:
        """Its host and port."""
        if self.sentinel is not None:
            return self.sentinel.sentinel_get_master_addr_by_name(self.database.master)
        (node,) = [node for node in self.nodes if node.name == self.database.primary]
        return node.host, node.port

    def read_all(self, keys: Sequence[str]) -> Sequence[Any]:
        command = ("MGET", *keys) if self.plain_commands else ("EVAL", READ, len(keys), *keys)
        return [self._value(text) for text in self.ask(*command)]

    def write_if(self, old: Mapping[str, Any], new: Mapping[str, Any]) -> bool:
        olds, news = ({key: self._text(value) for key, value in values.items()} for values in (old, new))
        if self.plain_commands and not old:
            return bool(self.ask("MSET", *chain.from_iterable(news.items())))
        if self.watched_transactions:
            return self._write_watched(olds, news)
        return bool(self.ask("EVAL", WRITE, 0, json.dumps(olds), json.dumps(news)))

    def _write_watched(self, old: Mapping[str, str], new: Mapping[str, str]) -> bool:
        """All requests use one connection, because a new one would not watch the keys."""
        connection = self._connected()
        if old:
            try:
                held = self._exchange(connection, ("UNWATCH",), ("WATCH", *old), ("MGET", *old))
            except (TimeoutError, redis.ConnectionError, redis.TimeoutError) as error:
                raise Refused(f"the keys could not be read: {error}") from None
            if [text or "null" for text in held] != list(old.values()):
                return False
        writes = [("SET", key, text) for key, text in new.items()]
        if (
            self._exchange(connection, *([] if old else [("UNWATCH",)]), ("MULTI",), *writes, ("EXEC",))
            is None
        ):
            raise Refused("conflict: a watched key has changed")
        return True

    def copies(self, key: str) -> dict[str, Any]:  # type: ignore[override]
        servers = {node.name: self.server(node.host, node.port) for node in self.nodes}
        return {name: self._value(server.eval(READ, 1, key)[0]) for name, server in servers.items()}

    def _text(self, value: Any) -> str:
        """The scripts take a missing key for `null`, so that has no padding."""
        return "null" if value is None else self.padded(json.dumps(value))

    def _value(self, text: str | None) -> Any:
        """A string is padded as a whole, and a set in each of its elements."""
        if text is None:
            return None
        value, end = _DECODER.raw_decode(text)
        if end < len(text):
            return json.loads(self.unpadded(text))
        if isinstance(value, list):
            return [self.unpadded(part) if isinstance(part, str) else part for part in value]
        return value

    def add(self, key: str, element: object) -> Answer:
        """Names the primary that acknowledged it, because `self.node` is only the sentinel that was asked."""
        self.ask("SADD", key, self.padded(str(element)))
        return Answer(None, via=self._node_at(*self._address))

    def _node_at(self, host: str, port: int) -> str | None:
        """On Kubernetes, Sentinel names a pod by its inner address, or by a name that begins with its own."""
        name, address = "", f"{host}:{port}"
        if self.database._on_kubernetes:
            name = host.partition(".")[0]
            address = ":".join(map(str, socket.getaddrinfo(host, port)[0][4]))
        return next((node.name for node in self.nodes if address == node.address or name == node.name), None)

    def script(self, random: Random) -> list[str]:
        return redis_documented.script(random, self._documented(), self.database.vector_sets)

    def documented_options(self) -> dict[str, list[str]] | Unsupported:
        return redis_documented.options_of(self._documented())

    def _documented(self) -> redis_documented.Documented | Unsupported:
        if not hasattr(self, "server"):
            return NOT_CONNECTED
        return documented_by(self.database, lambda: self._databases_at(self.node.host, self.node.port))

    def execute(self, space: Namespace, command: str) -> None:
        """It waits for no replica, so that one can fall behind."""
        self._databases_at(*self._primary_address()).execute(space, command)

    def dump(self, space: Namespace) -> dict[str, Any]:
        return self._databases_at(self.node.host, self.node.port).dump(space)

    def is_caught_up(self, space: Namespace) -> bool:
        """With `everysec`, a server delays its writes to the append-only file while a sync is slow."""
        own = self._databases_at(self.node.host, self.node.port)
        if len(self.nodes) > 1 and not self._has_all_changes(own):
            return False
        return own.info("persistence").get("aof_buffer_length", "0") == "0"

    def _has_all_changes(self, own: Databases) -> bool:
        primary = self._databases_at(*self._primary_address()).info("replication")
        if primary["role"] != "master":
            return False
        deadline_s = time.monotonic() + REPLICATION_S
        while True:
            state = own.info("replication")
            if state["role"] == "master" and state["connected_slaves"] == "0":
                return False  # a former primary, whose sentinel may not know that yet
            if state["master_replid"] != primary["master_replid"] or "down" in state.values():
                return False
            if int(state["master_repl_offset"]) >= int(primary["master_repl_offset"]):
                return True
            if time.monotonic() > deadline_s:
                return False
            time.sleep(0.005)

    @cached_property
    def _open_databases(self) -> dict[tuple[str, int], Databases]:
        return {}

    def _databases_at(self, host: str, port: int) -> Databases:
        if (host, port) not in self._open_databases:
            self._open_databases[host, port] = Databases(self.server(host, port))
        return self._open_databases[host, port]

    def ask(self, *command: object) -> Any:
        return self._exchange(self._connected(), command)

    def _exchange(self, connection: Any, *requests: Sequence[object]) -> Any:
        """Returns the response to the last request. Reads wait for as many replicas as writes, or a failover
        could discard what they returned. The message makes `WAIT` count those that still follow, so no former
        primary answers."""
        wait = len(self.nodes) - 1 if self.database.wait == ALL_REPLICAS else self.database.wait
        commands = [*requests, ("PUBLISH", "any", ""), ("WAIT", wait, 500)] if wait else requests
        connection.send_packed_command(connection.pack_commands(commands))
        responses = [_response(connection) for _ in commands]
        answer, replicas = responses[len(requests) - 1], responses[-1] if wait else 0
        if isinstance(answer, Exception):
            raise Refused(str(answer))
        if isinstance(replicas, Exception) or replicas < wait:
            raise TimeoutError(f"{replicas} of {wait} replicas answered")
        self._via_of_call = self._node_at(*self._address)
        return answer

    def _connected(self) -> Any:
        """The connection to the primary. It has no pool, which would take more CPU time than a request."""
        self._primary_address()
        reopen_if_closed(self._connection)
        return self._connection

    def _primary_address(self) -> Any:
        """It also replaces the connection if the primary has changed."""
        if time.monotonic() >= self._address_until_s:
            host, port = self.primary()
            if (host, port) != self._address:
                self._disconnect()
                self._connection = self.server(host, port).connection_pool.make_connection()
            self._address, self.asked = (host, port), f"{host}:{port}"
            self._address_until_s = time.monotonic() + PRIMARY_KEPT_S
        return self._address

    def close(self) -> None:
        self._disconnect()
        for databases in self._open_databases.values():
            databases.close()

    def _disconnect(self) -> None:
        if self._connection is not None:
            self._connection.disconnect()


def _response(connection: Any) -> Any:
    """Returns an error of the server instead of raising it, so that the later responses are read, too."""
    try:
        return connection.read_response()
    except redis.ResponseError as error:
        return error


def _await_rewrite(server: Any) -> None:
    deadline_s = time.monotonic() + REWRITE_S
    while any(map(server.info("persistence").get, ("aof_rewrite_in_progress", "aof_rewrite_scheduled"))):
        if time.monotonic() > deadline_s:
            raise Refused(f"the rewrite has not ended within {REWRITE_S} s")
        time.sleep(0.02)


class Redis(ScriptedDatabase):
    client = RedisClient
    every_node_serves = True
    port, peer_ports, libraries = 6379, (6379, 26379), ("redis",)
    packages = programs = ("redis-server", "redis-sentinel")
    run = {"nodes": 3, "workload": "set", "faults": "partition,kill,pause"}
    search_nodes = (1, 3, 3)
    search_deployments = ("redis-cluster",)
    search_settings = {
        # With other values, it loses writes in a failover or a power failure, as its manual says.
        "wait": (ALL_REPLICAS,),
        "appendfsync": ("always",),
        "backlog_kib": (16, 0),
        "rewrite_kib": (16, 0),
        "diskless": (True, False),
        "aof_preamble": (True, False),
        "compact_entries": (2, 0),
        "vector_sets": (False, False, True),
    }
    search_timeouts = {"down_after_ms": 1000}
    switchover_fault = "switch-over"
    vendor_timeouts = {"down_after_ms": 30_000, "failover_timeout_ms": 180_000}
    server_settings = (
        "backlog_kib",
        "rewrite_kib",
        "diskless",
        "down_after_ms",
        "failover_timeout_ms",
        "aof_preamble",
        "compact_entries",
    )
    namespaces_per_round = 400
    _on_kubernetes = False
    backlog_kib = rewrite_kib = compact_entries = 0
    aof_preamble = vector_sets = True
    diskless, down_after_ms, failover_timeout_ms = True, DOWN_AFTER_MS, FAILOVER_TIMEOUT_MS
    _watched: Sequence[Node] = ()
    """The nodes among which the sentinels choose."""
    examples = {
        "failover": Example(
            invalid={"set": "wait=0"},
            valid={"set": "wait=2"},
            run={"faults": "partition:isolate@primary", "time-limit": 25, "fault-interval": 12},
            about="Cut off from its replicas, a primary still acknowledges writes, but the failover discards "
            "them. WAIT 1 is not enough, as one replica may follow it longer than the other.",
        ),
        "versus-store": Example(
            invalid={"system": "redis"},
            valid={"system": "store-redis"},
            run={
                "workload": "set",
                "faults": "partition:isolate@primary",
                "time-limit": 25,
                "fault-interval": 12,
            },
            about="Both get their writes through redis-py. When it is cut off, Redis' primary acknowledges "
            "writes that the failover discards. The store only acknowledges what a majority has stored.",
        ),
        "power": Example(
            invalid={"set": "appendfsync=everysec"},
            valid={"set": "appendfsync=always"},
            run={"nodes": 1, "faults": "power:all", "time-limit": 15, "fault-interval": 7},
            about="Redis acknowledges writes at once, but syncs once a second. With `always` it syncs first.",
        ),
    }

    def __init__(
        self,
        wait: int = 0,
        appendfsync: str = "everysec",
        master: str = "main",
        password: str = "",
        port: int = 0,
        backlog_kib: int = 0,
        rewrite_kib: int = 0,
        diskless: bool = True,
        down_after_ms: int = DOWN_AFTER_MS,
        aof_preamble: bool = True,
        compact_entries: int = 0,
        vector_sets: bool = True,
        failover_timeout_ms: int = FAILOVER_TIMEOUT_MS,
    ) -> None:
        """`wait`: the number of replicas that must have a write before it is acknowledged, or -1 for all of
        them. `master`: the name of the primary in Sentinel. `password` and `port` are for containers, where
        they replace what the container says. `appendfsync` says when the append-only file is synced.

        A replica that is more than `backlog_kib` behind gets a whole snapshot, which goes through a file
        unless it is `diskless`. The append-only file is rewritten from a size of `rewrite_kib`. With 0, these
        sizes have the defaults of Redis. Sentinels suspect a server after `down_after_ms`, and give up a
        failover after `failover_timeout_ms`.

        Without `aof_preamble`, a rewrite stores commands instead of a snapshot. A value with more than
        `compact_entries` gets the encoding for large values, unless that setting is 0. Without `vector_sets`,
        the workload `dumps` leaves out the commands of that module."""
        self.vector_sets, self.failover_timeout_ms = vector_sets, failover_timeout_ms
        self.aof_preamble, self.compact_entries = aof_preamble, compact_entries
        self.backlog_kib, self.rewrite_kib = backlog_kib, rewrite_kib
        self.diskless, self.down_after_ms = diskless, down_after_ms
        self.wait, self.fsync, self.master = wait, appendfsync, master
        # Otherwise it also acknowledges writes that a full or slow disk has not taken yet.
        self.survives = {**dict.fromkeys(("power", "disk"), appendfsync == "always"), **self.survives}
        self.given = password, port
        self.in_containers = False
        self.has_sentinels = True
        """In containers this is False until `once` has found them."""
        self.open_ports: set[int] = set()
        """In containers, the ports that ask for no password."""
        self.primary = ""
        """The name of the fixed primary, if there are no sentinels."""

    def adapt(self, plan: Plan) -> None:
        self._plan, self._on_kubernetes = plan, plan.cluster == KUBERNETES

    def protect_data(self, nodes: Sequence[Node]) -> None:
        """Refuses a run that would harm the data of servers which were running before it."""
        from stormcellar.systems.urls.hazards.guard import Guard  # few runs need these
        from stormcellar.systems.urls.redis import RedisConnection

        Guard(self._plan, lambda node, _: RedisConnection(self.connect(node), "")).protect(nodes)

    def clean_up(self, nodes: Sequence[Node], prefix: str) -> None:
        """Removes the run's keys from the primaries of a cluster on Kubernetes."""
        if not self._on_kubernetes:
            return
        servers = [self.connect(node) for node in nodes]
        primaries = [server for server in servers if server.info("replication")["role"] == "master"]
        if not primaries:
            raise ConnectionError(f"there is no primary, so the keys that begin with {prefix} are left")
        for server in primaries:
            for key in server.scan_iter(match=f"{prefix}*", count=10_000):
                server.delete(key)

    def read_container(self, environment: Mapping[str, str], command: Sequence[str]) -> None:
        words = [*command, environment.get("REDIS_ARGS", "")]

        def option(name: str) -> str:
            if name in words[:-2]:
                return words[words.index(name) + 1]
            found = re.search(rf"""{name} +["']?([^\s"']+)""", " ".join(words))  # in a script for a shell
            return (
                re.sub(r"\$\{?(\w+)}?", lambda used: environment.get(used[1], ""), found[1]) if found else ""
            )

        password, port = self.given
        in_environment = environment.get("REDIS_PASSWORD") or environment.get("VALKEY_PASSWORD", "")
        self.secret = password or self.secret or option("--requirepass") or in_environment
        self.port = port or int(option("--port") or environment.get("REDIS_PORT_NUMBER") or type(self).port)
        self.in_containers, self.has_sentinels, self.open_ports, self.primary = True, False, set(), ""

    def files(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        if any(self.given):
            raise WrongSetting("password and port are settings for containers only")
        common = f"bind {node.listen}\nrequirepass {self.secret}\nport"
        server = f"{common} {node.port}\ndir {node.data}\nappendonly yes\nappendfsync {self.fsync}\n"
        server += f"masterauth {self.secret}\nrepl-diskless-sync-delay 0\nreplica-announce-ip {node.host}\n"
        server += f"repl-backlog-size {self.backlog_kib}kb\n" if self.backlog_kib else ""
        server += f"auto-aof-rewrite-min-size {self.rewrite_kib}kb\n" if self.rewrite_kib else ""
        server += "" if self.diskless else "repl-diskless-sync no\n"
        server += "repl-timeout 15\n"  # or a replica waits 60 s for the snapshot of a primary without power
        server += "databases 4096\n"
        server += "" if self.aof_preamble else "aof-use-rdb-preamble no\n"
        if self.compact_entries:
            server += "".join(f"{limit} {self.compact_entries}\n" for limit in COMPACT_LIMITS)
        server += f"replicaof {nodes[0].host} {nodes[0].port}\n" if node != nodes[0] else ""
        sentinel = f"{common} {node.port_for(SENTINEL)}\nsentinel announce-ip {node.host}\n"
        return {"server.conf": server, "sentinel.conf": sentinel}

    def commands(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        """A single server needs no sentinel. A subclass still gets one, because its methods may use it."""
        if not self.in_containers:
            self.has_sentinels = len(nodes) > 1 or type(self) is not Redis
            self.primary = "" if self.has_sentinels else node.name
        names = ("server", "sentinel") if self.has_sentinels else ("server",)
        return {name: f"redis-{name} {node.home}/{name}.conf" for name in names}

    def form_cluster(self, nodes: Sequence[Node]) -> None:
        """Sentinels look for replicas when they begin, then every 10 s. So they begin when all follow."""
        if not self.has_sentinels:
            return
        options = (
            f"down-after-milliseconds {self.down_after_ms} failover-timeout {self.failover_timeout_ms} "
            f"auth-pass {self.secret}"
        )
        for sentinel in [self.connect(node, SENTINEL) for node in nodes]:
            sentinel.sentinel_monitor(self.master, nodes[0].host, nodes[0].port, len(nodes) // 2 + 1)
            sentinel.execute_command("SENTINEL", "SET", self.master, *options.split())

    def once(self, nodes: Sequence[Node]) -> None:
        """Waits until the sentinels know each other and all replicas, as they cannot replace a primary
        before."""
        is_asked = self.in_containers and self.fsync != "everysec"
        if is_asked and self.connect(nodes[0]).config_get("appendfsync") != {"appendfsync": self.fsync}:
            raise WrongSetting(f"--set does not change containers: give them --appendfsync {self.fsync}")
        self.has_sentinels = self.has_sentinels or (self.in_containers and self.find_sentinels(nodes))
        if not self.has_sentinels:
            self.find_primary(nodes)
            return
        self._watched = nodes
        for sentinel in [self.connect(node, SENTINEL) for node in nodes]:
            for count in ("num-other-sentinels", "num-slaves"):
                while sentinel.sentinel_master(self.master)[count] < len(nodes) - 1:
                    time.sleep(0.1)

    def find_sentinels(self, nodes: Sequence[Node]) -> bool:
        deadline = time.monotonic() + SENTINEL_START_S * (len(nodes) > 1)
        while True:
            with suppress(redis.ConnectionError, redis.TimeoutError, ValueError):  # or it is not published
                names = [*self.log_in(nodes[0], SENTINEL).sentinel_masters()]
                if self.master not in names and (self.master != "main" or len(names) != 1):
                    raise WrongSetting(
                        f"Sentinel knows the primaries {names}: choose one with --set master=NAME"
                    )
                self.master = self.master if self.master in names else names[0]
                return True
            if time.monotonic() >= deadline:
                return False
            time.sleep(0.2)

    def find_primary(self, nodes: Sequence[Node]) -> None:
        found = {node.name: self.connect(node).info() for node in nodes}
        if any(info.get("cluster_enabled") for info in found.values()):
            raise WrongSetting(
                "this client does not know Redis Cluster: write your own, as in docs/how-to/systems.md"
            )
        primaries = [name for name, info in found.items() if info["role"] == "master"]
        if len(primaries) != 1:
            raise WrongSetting(
                f"no Sentinel answers at port {SENTINEL}, and {len(primaries)} of the nodes are primaries: "
                "name one primary and its replicas in --clients"
            )
        self.primary = primaries[0]

    def log_in(self, node: Node, port: int) -> Any:
        """Finds out whether a server in a container wants the password, because it refuses a needless one."""
        with suppress(redis.AuthenticationError):
            redis.Redis(node.host, self.port_of(node, port), **OPTIONS).ping()
            self.open_ports.add(port)
        try:
            (server := self.connect(node, port)).ping()
        except redis.AuthenticationError as error:
            raise WrongSetting(f"{error} Put the password into STORMCELLAR_SECRET") from None
        return server

    def _in_shell(self, method: str, arguments: Sequence[Any], node: Node, nodes: Sequence[Node]) -> str:
        return redis_shell.request(self, method, arguments, node, nodes)

    def healthy(self, node: Node) -> bool:
        """A deposed primary takes writes for some more seconds, until a sentinel turns it into a replica."""
        replication = (self.log_in if self.in_containers else self.connect)(node, 6379).info("replication")
        is_watched = not self.has_sentinels or self.connect(node, SENTINEL).ping()
        has_rival = replication["role"] == "master" and any(map(self._is_primary, self._others(node)))
        return bool(is_watched and "down" not in replication.values() and not has_rival)

    def _others(self, node: Node) -> list[Node]:
        return [other for other in self._watched if other.name != node.name]

    def _is_primary(self, node: Node) -> bool:
        with suppress(redis.RedisError):
            return bool(self.connect(node).info("replication")["role"] == "master")
        return False

    def why_no_rejoin(self, node: Node, nodes: Sequence[Node]) -> str:
        return "its new sentinel would know no primary"

    def primaries(self, nodes: Sequence[Node]) -> Iterable[str]:
        if self.primary:
            return [self.primary]
        return [node.name for node in nodes if self.connect(node).info("replication")["connected_slaves"]]

    @fault(only_if_asked=True, needs_peers=True)
    def switch_over(self, node: Node) -> str:
        """The node's sentinel promotes a replica, as after `SENTINEL FAILOVER`. The old primary takes writes
        until it learns of that, and those are lost, so a search leaves this fault out."""
        if not self.has_sentinels:
            raise Refused("there are no sentinels")
        sentinel = self.connect(node, SENTINEL)
        before = sentinel.sentinel_get_master_addr_by_name(self.master)
        try:
            sentinel.execute_command("SENTINEL", "FAILOVER", self.master)
        except redis.ResponseError as error:
            raise Refused(str(error)) from None
        deadline_s = time.monotonic() + SWITCHOVER_S
        while (after := sentinel.sentinel_get_master_addr_by_name(self.master)) == before:
            if time.monotonic() > deadline_s:
                return f"its sentinel has begun a failover, and has not finished within {SWITCHOVER_S} s"
            time.sleep(0.1)
        return f"its sentinel has promoted {after[0]}:{after[1]}"

    @fault
    def rewrite_log(self, node: Node) -> str:
        """The node rewrites its append-only file in the background, where the next fault may meet it."""
        server = self.connect(node)
        if not server.info("persistence")["aof_enabled"]:
            raise Refused("it has no append-only file")
        try:
            server.bgrewriteaof()
        except redis.ResponseError as error:
            raise Refused(str(error)) from None
        return "it has begun or scheduled a rewrite of its append-only file"

    @fault
    def save(self, node: Node) -> str:
        """The node writes a snapshot in the background, where the next fault may meet it."""
        try:
            self.connect(node).bgsave()
        except redis.ResponseError as error:
            raise Refused(str(error)) from None
        return "it has begun or scheduled a snapshot"

    @fault(at_rest=True)
    def rewrite_and_reload(self, node: Node, node_control: NodeControl) -> str:
        """The node finishes a rewrite of its append-only file, and is killed and started again, because only
        a restart shows what a rewrite has stored."""
        server = self.connect(node)
        _await_rewrite(server)
        Redis.rewrite_log(self, node)  # a subclass may have removed that fault
        _await_rewrite(server)
        if server.info("persistence")["aof_last_bgrewrite_status"] != "ok":
            raise Refused("the rewrite has failed; see the node's log")
        node_control.kill(node)
        node_control.start(node)
        return "it has rewritten its append-only file, and has loaded it after a kill"

    @fault(at_rest=True)
    def dump_and_restore(self, nodes: Sequence[Node], namespaces: Sequence[Namespace]) -> str:
        """Saves each key of `DB0` and each library with `DUMP`, deletes it, and loads it with `RESTORE`. It
        needs Redis 7."""
        for server in map(self.connect, nodes):
            if server.info("replication")["role"] == "master":
                with closing(Databases(server)) as databases:
                    count = sum(map(databases.dump_and_restore, namespaces))
                    databases.dump_and_restore_libraries()
                return (
                    f"{count} keys and all libraries were saved with DUMP, deleted, and loaded with RESTORE"
                )
        raise Refused("there is no primary")

    def connect(self, node: Node, port: int = 6379) -> Any:
        return redis.Redis(node.host, self.port_of(node, port), password=self.password_at(port), **OPTIONS)

    def port_of(self, node: Node, port: int) -> int:
        return node.port if port == 6379 else node.port_for(port)

    def password_at(self, port: int) -> str:
        return "" if port in self.open_ports else self.secret
