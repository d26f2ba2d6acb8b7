"""The commands and dumps of Redis, for a single server that speaks its protocol."""

from collections.abc import Sequence
from random import Random
from typing import Any

import redis

from stormcellar.systems import Namespace, Node, Unsupported
from stormcellar.systems.clients import redis_tagged
from stormcellar.systems.clients.redis_docs import NOT_CONNECTED, documented_by
from stormcellar.systems.commands.redis_documented import Documented, options_of
from stormcellar.systems.compatible.sets import ClientWithSets
from stormcellar.systems.shell import redis as redis_shell
from stormcellar.systems.shell.scripted import ScriptedDatabase


class RedisCompatibleClient(ClientWithSets):
    def open(self) -> None:
        self._keys = redis_tagged.ForeignKeys(self.database.connect(self.node))

    def close(self) -> None:
        self._keys.close()

    def script(self, random: Random) -> list[str]:
        return redis_tagged.script(random, documented=self._documented())

    def documented_options(self) -> dict[str, list[str]] | Unsupported:
        return options_of(self._documented())

    def _documented(self) -> Documented | Unsupported:
        if not hasattr(self, "_keys"):
            return NOT_CONNECTED
        return documented_by(self.database, lambda: self._keys)

    def execute(self, space: Namespace, command: str) -> None:
        self._keys.execute(space, command)

    def dump(self, space: Namespace) -> dict[str, Any]:
        return self._keys.dump(space)

    def add(self, key: str, element: int) -> None:
        """Each element is a key of its own, because not every server has sets."""
        [response] = self._keys.send([[b"SET", f"{key}:{element}".encode(), b"1"]])
        if isinstance(response, Exception):
            raise response

    def read(self, key: str) -> set[bytes]:
        prefix = f"{key}:".encode()
        return {found.removeprefix(prefix) for found in self._keys.keys_with(prefix)}


class RedisCompatible(ScriptedDatabase):
    """Subclass it, and define `commands`. The server must keep its data in `node.data`, and must have stored
    a change before it responds. It needs only one database, because a namespace is a prefix of the keys."""

    client, port, libraries = RedisCompatibleClient, 6379, ("redis",)
    run = {"nodes": 1}
    password = ""
    """The one that the server asks for, if any."""

    def healthy(self, node: Node) -> bool:
        with self.connect(node) as server:
            return bool(server.ping())

    def connect(self, node: Node) -> Any:
        options: Any = {"socket_timeout": 2, "retry": None, "protocol": 2}
        return redis.Redis(node.host, node.port, password=self.password or None, **options)

    def _in_shell(self, method: str, arguments: Sequence[Any], node: Node, nodes: Sequence[Node]) -> str:
        return redis_shell.of_compatible(bool(self.password), method, arguments, node)
