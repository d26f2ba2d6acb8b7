"""The client of Redis Cluster. It asks its own node first, and follows the redirections from there."""

import json
import re
import time
from collections.abc import Callable, Sequence
from random import Random
from typing import Any, NamedTuple, TypeVar
from zlib import crc32

import redis
from redis.exceptions import AskError

from stormcellar.systems import Answer, Behaviour, Client, LargeValues, Namespace, Node, Refused, Unsupported
from stormcellar.systems.clients import redis_tagged
from stormcellar.systems.clients.redis_databases import reopen_if_closed
from stormcellar.systems.clients.redis_docs import NOT_CONNECTED, documented_by
from stormcellar.systems.clients.redis_tagged import TaggedKeys
from stormcellar.systems.commands.redis import cluster_status
from stormcellar.systems.commands.redis_documented import Documented, options_of

T = TypeVar("T")

HOPS_MAX = 4
RESPONSE_S = 0.6
SYNC_MS = 250
REPLICATION_S = 0.2
"""The time for which `is_caught_up` waits for a replica."""
DAY_S = 86_400
REDIRECTION = re.compile(r"(?:(ASK) |MOVED )?\d+ (\S*:\d+)")
"""Newer releases of the library turn the first word into the class of the exception."""
CAS = """if (redis.call('GET', KEYS[1]) or '') ~= ARGV[1] then return 0 end
redis.call('SET', KEYS[1], ARGV[2]) return 1"""
DELETE = "redis.call('SET', KEYS[1], 'null') return redis.call('UNLINK', KEYS[1])"
"""Deleting a missing key replicates nothing, so without the SET there would be nothing to wait for."""
READ = """local reads = {none={'GET'}, string={'GET'}, set={'SMEMBERS'}, hash={'HKEYS'},
  list={'LRANGE', 0, -1}, zset={'ZRANGE', 0, -1}}
local read = reads[redis.call('TYPE', KEYS[1]).ok]
return redis.call(read[1], KEYS[1], unpack(read, 2))"""


class Hop(NamedTuple):
    """The next node to ask. It `is_asking` if that node is only importing the slot."""

    address: str
    is_asking: bool = False


def redirection(response: object) -> Hop | None:
    found = REDIRECTION.fullmatch(str(response)) if isinstance(response, redis.ResponseError) else None
    return Hop(found[2], bool(found[1]) or type(response) is AskError) if found else None


class ClusterClient(Client):
    """The name of a key decides its database, and the type that holds its set."""

    large_values = LargeValues(workloads=["register", "kv"])
    replica_reads = Behaviour(workloads=["set-full"])
    """The client reads from its own node if that is a replica of the key."""
    multi_exec = Behaviour()
    """Each change is sent in a transaction."""
    distant_expiry = Behaviour(workloads=["register", "kv"])
    """The keys expire after a day."""

    def open(self) -> None:
        self._connections: dict[tuple[str, int, bool], Any] = {}
        self._tagged: dict[tuple[str, bool], TaggedKeys] = {}

    def close(self) -> None:
        for connection in self._connections.values():
            connection.disconnect()
        for keys in self._tagged.values():
            keys.close()

    def read(self, key: str) -> Any:
        return self._route(lambda hop: self._value_at(hop, key, self.replica_reads))

    def write(self, key: str, value: Any) -> Answer:
        expiry = ("EX", DAY_S) if self.distant_expiry else ()
        return Answer(None, via=self._change(key, "SET", key, self._text(value), *expiry).via)

    def cas(self, key: str, old: Any, new: Any) -> bool:
        return bool(self._change(key, "EVAL", CAS, 1, key, self._text(old), self._text(new)).value)

    def delete(self, key: str) -> None:
        self._change(key, "EVAL", DELETE, 1, key)

    def increment(self, key: str, amount: int) -> int:
        return int(self._change(key, "INCRBY", key, amount).value)

    def add(self, key: str, element: Any) -> Answer:
        text = json.dumps(element)
        ways = [("SADD", key, text), ("RPUSH", key, text), ("ZADD", key, 0, text), self._to_hash(key, text)]
        return Answer(None, via=self._change(key, *ways[crc32(key.encode()) % len(ways)]).via)

    def copies(self, key: str) -> dict[str, Any]:  # type: ignore[override]
        """Reads every member of the key's shard, and any other node that claims to serve the key."""
        values = {}
        for node in self.nodes:
            try:
                values[node.name] = self._value_at(Hop(node.address), key, is_replica_enough=True)
            except redis.ResponseError as error:
                if not redirection(error):
                    raise Refused(str(error)) from None
        if len(values) <= self._replicas:
            raise Refused(f"only {len(values)} of the nodes serve the key")
        return values

    def script(self, random: Random) -> list[str]:
        commands = redis_tagged.script(random, vector_sets=False, documented=self._documented())
        return [*commands, *cluster_status(random)]

    def documented_options(self) -> dict[str, list[str]] | Unsupported:
        return options_of(self._documented())

    def _documented(self) -> Documented | Unsupported:
        if not hasattr(self, "_tagged"):
            return NOT_CONNECTED
        return documented_by(self.database, lambda: self._keys_at(self.node.address))

    def execute(self, space: Namespace, command: str) -> None:
        """It waits for no replica, so that one can fall behind. A script that does not name its keys is never
        redirected, so each command begins at the owner of its slot."""
        requests = redis_tagged.requests_of(space, command)

        def send(hop: Hop) -> None:
            responses = self._keys_at(hop.address).send(
                [[b"ASKING"], *requests] if hop.is_asking else requests
            )
            if isinstance(responses[-1], Exception):  # a transaction is redirected before its EXEC fails
                raise next(filter(redirection, responses), responses[-1])

        self._route(send, self._owner(space, self.node))

    def dump(self, space: Namespace) -> dict[str, Any]:
        """A member of the namespace's shard reads its own replica. Any other node redirects to the
        primary. Each deadline also comes as a day, which not even a move of slots may change."""

        def dump_at(hop: Hop) -> dict[str, Any]:
            keys = self._keys_at(hop.address, is_replica_enough=True)
            if isinstance(response := _probe(keys, space), Exception):
                raise response
            return keys.dump(space)

        found = self._route(dump_at)
        for of_type in found.values():
            for entry in of_type.values():
                deadline_ms = entry.pop("expiry")
                entry |= {"expiry-ms": deadline_ms, "expiry-day": deadline_ms // (1000 * DAY_S)}
        return found

    def is_caught_up(self, space: Namespace) -> bool:
        if self._owner(space, self.node) != self._owner(space, self.nodes[0]):
            return False
        own = self._keys_at(self.node.address)
        state = own.info("replication")
        if state["role"] == "master":
            return int(state["connected_slaves"]) >= self._replicas
        primary = self._keys_at(f"{state['master_host']}:{state['master_port']}").info("replication")
        deadline_s = time.monotonic() + REPLICATION_S
        while not has_all_changes(own.info("replication"), primary):
            if time.monotonic() > deadline_s:
                return False
            time.sleep(0.005)
        return True

    @property
    def _replicas(self) -> int:
        """Of each primary."""
        return max(len(self.nodes) // int(self.database.interleaved_shards) - 1, 0)

    def _to_hash(self, key: str, field: str) -> Sequence[object]:
        return "HSET", key, field, 1

    def _route(self, request: Callable[[Hop], T], address: str = "") -> T:
        """An error of the server means that the request has changed nothing."""
        hop: Hop | None = Hop(address or self.node.address)
        for _ in range(HOPS_MAX):
            assert hop is not None
            try:
                return request(hop)
            except redis.ResponseError as error:
                if (hop := redirection(error)) is None:
                    raise Refused(str(error)) from None
        raise Refused("the redirections lead to no owner of the slot")

    def _change(self, key: str, *command: object) -> Answer:
        def change_at(hop: Hop) -> Answer:
            connection = self._connection(hop, key)
            result = _in_transaction(connection, command) if self.multi_exec else _send(connection, *command)
            if self.level == "synced":
                self._await_syncs(connection)
            return Answer(result, via=self._node_at(hop.address).name)

        return self._route(change_at)

    def _await_syncs(self, connection: Any) -> None:
        """Before Redis 7.2, there is only `WAIT`. But a replica that syncs always does so before it
        responds."""
        try:
            if self.database.knows_waitaof:
                local, replicas = _send(connection, "WAITAOF", 1, self._replicas, SYNC_MS)
            else:
                local, replicas = 1, _send(connection, "WAIT", self._replicas, SYNC_MS)
        except redis.ResponseError as error:
            raise TimeoutError(f"the wait for the replicas has ended: {error}") from None
        if not local or replicas < self._replicas:
            raise TimeoutError("not every member of the shard has synced the write")

    def _value_at(self, hop: Hop, key: str, is_replica_enough: bool) -> Any:
        stored = _send(self._connection(hop, key, is_replica_enough), "EVAL_RO", READ, 1, key)
        if isinstance(stored, list):
            return sorted(map(json.loads, stored))
        return json.loads(self.unpadded(stored)) if stored else None

    def _text(self, value: Any) -> str:
        return "" if value is None else self.padded(json.dumps(value))

    def _connection(self, hop: Hop, key: str, is_replica_enough: bool = False) -> Any:
        """It is ready for one request about the key."""
        database = crc32(key[::-1].encode()) % self.database.databases
        name = hop.address, database, is_replica_enough
        try:
            if name not in self._connections:
                server = self._server(hop.address, is_replica_enough, db=database, socket_timeout=RESPONSE_S)
                self._connections[name] = server.connection_pool.make_connection()
            reopen_if_closed(self._connections[name])
            if hop.is_asking:
                _send(self._connections[name], "ASKING")
        except (redis.ConnectionError, redis.TimeoutError) as error:
            raise Refused(f"{hop.address} cannot be reached: {error}") from None
        return self._connections[name]

    def _keys_at(self, address: str, is_replica_enough: bool = False) -> TaggedKeys:
        if (address, is_replica_enough) not in self._tagged:
            self._tagged[address, is_replica_enough] = TaggedKeys(self._server(address, is_replica_enough))
        return self._tagged[address, is_replica_enough]

    def _server(self, address: str, is_replica_enough: bool, **options: Any) -> Any:
        if is_replica_enough:
            options["redis_connect_func"] = _connect_read_only
        return self.database.connect(self._node_at(address), **options)

    def _owner(self, space: Namespace, asked: Node) -> str:
        """The address of the namespace's primary, as far as this node knows."""
        try:
            response = _probe(self._keys_at(asked.address), space)
        except (redis.ConnectionError, redis.TimeoutError) as error:
            raise ConnectionRefusedError(f"{asked.name} cannot be asked for the slot: {error}") from None
        hop = redirection(response)
        return hop.address if hop and not hop.is_asking else asked.address

    def _node_at(self, address: str) -> Node:
        for node in self.nodes:
            if node.address == address:
                return node
        raise Refused(f"the redirection leads to {address}, which is no node of the cluster")


def has_all_changes(replica: dict[str, Any], primary: dict[str, Any]) -> bool:
    """Both are the section `replication` of `INFO`, and that of the primary is the older one."""
    is_following = replica.get("master_link_status") == "up" and primary["role"] == "master"
    has_same_history = replica["master_replid"] == primary["master_replid"]
    has_offset = int(replica["master_repl_offset"]) >= int(primary["master_repl_offset"])
    return is_following and has_same_history and has_offset


def _probe(keys: TaggedKeys, space: Namespace) -> object:
    """The response to a read in the namespace's slot, which may be a redirection."""
    return keys.send([[b"EXISTS", redis_tagged.tag_of(space)]])[0]


def _connect_read_only(connection: Any) -> None:
    connection.on_connect()
    _send(connection, "READONLY")


def _send(connection: Any, *command: object) -> Any:
    connection.send_command(*command)
    return connection.read_response()


def _in_transaction(connection: Any, command: Sequence[object]) -> Any:
    _send(connection, "MULTI")
    try:
        _send(connection, *command)
    except redis.ResponseError:
        _send(connection, "DISCARD")
        raise
    (result,) = _send(connection, "EXEC")
    if isinstance(result, Exception):
        raise result
    return result
