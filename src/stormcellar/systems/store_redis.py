"""The bundled store, as an application sees it through redis-py."""

import json
from collections.abc import Iterable, Mapping, Sequence
from itertools import chain
from typing import Any

import redis

from stormcellar.harness.bundled_store.node_config import founding_files, of_real_node
from stormcellar.harness.bundled_store.session import PACKAGE
from stormcellar.harness.definitions.database.traits import Traits
from stormcellar.loopback import is_loopback
from stormcellar.store.net.address import parse_address
from stormcellar.store.net.secret import Secret
from stormcellar.systems import (
    Behaviour,
    LargeValues,
    Namespace,
    Node,
    OptimisticClient,
    Refused,
    Templates,
)
from stormcellar.systems.clients.redis_databases import reopen_if_closed
from stormcellar.systems.clients.redis_tagged import TaggedKeys, requests_of
from stormcellar.systems.commands.redis import VALUES
from stormcellar.systems.shell import redis as redis_shell
from stormcellar.systems.shell.scripted import ScriptedDatabase

PEER_PORT = 7000
CHANGES = """
SET <key> <value> <NX|XX|IFEQ <value>|IFNE <value>||> <GET||> <EX <seconds>|PX <ms>|KEEPTTL|>
<SETNX|GETSET|APPEND|DELIFEQ> <key> <value>
<SETEX <key> <seconds>|PSETEX <key> <ms>> <value>
<MSET|MSETNX> <key> <value> <key> <value>
<GETEX <key> <EX <seconds>|PERSIST>|GETDEL <key>|DELEX <key> <IFEQ|IFNE> <value>>
<INCR <key>|DECRBY <key> <integer>|INCRBYFLOAT <key> <float>>
<DEL <key> <key?>|PERSIST <key>|RENAME <key> <key>|RENAMENX <key> <key>>
<EXPIRE <key> <seconds>|PEXPIRE <key> <ms>> <condition?>
"""


class StoreRedisClient(OptimisticClient):
    large_values = LargeValues(limit_kib=512)
    native_cas = Behaviour(workloads=["register"])
    """A compare-and-swap is one conditional `SET`."""
    script = Templates(
        CHANGES + "MULTI ; <change> ; <change> ; <EXEC|EXEC|EXEC|DISCARD>",
        key="s1 s1 s2 s3",
        change=CHANGES.strip().splitlines(),
        **{
            name: VALUES[name] for name in ("value", "long", "integer", "float", "seconds", "ms", "condition")
        },
    )

    def open(self) -> None:
        server = self.database.connect(self.node)
        self._connection, self._keys = server.connection_pool.make_connection(), TaggedKeys(server)

    def close(self) -> None:
        self._connection.disconnect()
        self._keys.close()

    def read_all(self, keys: Sequence[str]) -> Sequence[Any]:
        self._connect()
        return [*map(self._value, self._ask(("MGET", *keys)))]

    def write_if(self, old: Mapping[str, Any], new: Mapping[str, Any]) -> bool:
        self._connect()  # only here, because a new connection would not watch the keys
        write = ("MSET", *chain.from_iterable((key, self._text(value)) for key, value in new.items()))
        if not old:
            return bool(self._ask(write))
        held = self._ask(("UNWATCH",), ("WATCH", *old), ("MGET", *old))
        if [*map(self._value, held)] != [*old.values()]:
            return False
        if self._ask(("MULTI",), write, ("EXEC",)) is None:
            raise Refused("conflict: a watched key has changed")
        return True

    def cas(self, key: str, old: Any, new: Any) -> bool:
        if not self.native_cas:
            return super().cas(key, old, new)
        self._connect()
        condition = ("NX",) if old is None else ("IFEQ", self._text(old))
        return bool(self._ask(("SET", key, self._text(new), *condition)))

    def delete(self, key: str) -> None:
        self._connect()
        self._ask(("DEL", key))

    def execute(self, space: Namespace, command: str) -> None:
        self._connect()
        self._ask(("UNWATCH",), *requests_of(space, command))

    def dump(self, space: Namespace) -> dict[str, Any]:
        return self._keys.dump(space)

    def _text(self, value: Any) -> str:
        return self.padded(json.dumps(value))

    def _value(self, text: bytes | None) -> Any:
        return None if text is None else json.loads(self.unpadded(text.decode()))

    def _connect(self) -> None:
        try:
            reopen_if_closed(self._connection)
            self._connection.connect()
        except (redis.ConnectionError, redis.TimeoutError) as error:
            raise Refused(str(error)) from None

    def _ask(self, *requests: Sequence[object]) -> Any:
        """Returns the last response. The checkers hold the store to its word that any error but UNCERTAIN has
        changed nothing."""
        self._connection.send_packed_command(self._connection.pack_commands(requests))
        for _ in requests:
            try:
                response = self._connection.read_response()
            except redis.ResponseError as error:
                response = error
        if isinstance(response, Exception):
            kind = TimeoutError if str(response).startswith("UNCERTAIN") else Refused
            raise kind(str(response))
        return response


class StoreRedis(ScriptedDatabase):
    name = "store-redis"
    client = StoreRedisClient
    every_node_serves = True
    has_failover = False
    port, peer_ports, libraries = 6379, (PEER_PORT,), ("redis",)
    run = {"nodes": 3, "faults": "partition,kill,pause", "op-timeout": 3}
    namespaces_per_round = 120
    traits = Traits(package=PACKAGE, authenticates=True)

    def files(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        address = parse_address(node.bind(self.port))
        config = of_real_node(node, nodes, PEER_PORT, min(3, len(nodes)), redis=address)
        return {"node.toml": config, "secret": self.secret, **founding_files(node, nodes)}

    def commands(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, Sequence[str]]:
        return {"store": (*node.python, "-m", PACKAGE.name, "node", "--config", f"{node.home}/node.toml")}

    def healthy(self, node: Node) -> bool:
        with self.connect(node) as server:
            return server.get("health") is None

    def primaries(self, nodes: Sequence[Node]) -> Iterable[str]:
        """Every node takes writes, so the first stands in for a fault that aims at Redis' primary."""
        return [nodes[0].name]

    def connect(self, node: Node) -> Any:
        password = None if is_loopback(node.host) else Secret(self.secret.encode()).token
        options: Any = {"socket_timeout": 3, "retry": None}  # retries could write twice
        return redis.Redis(node.host, node.port, password=password, **options)

    def _in_shell(self, method: str, arguments: Sequence[Any], node: Node, nodes: Sequence[Node]) -> str:
        return redis_shell.of_compatible(False, method, arguments, node)
