from __future__ import annotations

import asyncio
import socket
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from types import MappingProxyType
from typing import Any

import pytest
import trio

from stormcellar.harness.core.interfaces.calls import Call
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.interfaces.readers import own_node_first
from stormcellar.harness.definitions.database import running_database
from stormcellar.harness.definitions.database.clients import Client
from stormcellar.harness.definitions.database.database import Database
from stormcellar.harness.definitions.database.node import Node
from stormcellar.harness.definitions.database.running_database import RunningDatabase


class Elected(Database):
    """Its node n2 leads. It fails if it is asked for a silent node."""

    def __init__(self, *silent: str) -> None:
        self.silent = silent

    def primaries(self, nodes: Sequence[Node]) -> list[str]:
        if any(node.name in self.silent for node in nodes):
            raise TimeoutError("no answer")
        return [node.name for node in nodes if node.name == "n2"]

    def commands(self, node: Node, nodes: Sequence[Node]) -> dict[str, str]:
        return {}


def roles(database: Database, *closed: str) -> object:
    with ExitStack() as stack:
        nodes = []
        for name in ("n1", "n2", "n3"):
            server = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
            nodes.append(Node(name, *server.getsockname()))
            if name in closed:
                server.close()
        return trio.run(RunningDatabase(database, nodes).roles, ["n1", "n2", "n3"])


@pytest.mark.parametrize("silent", [(), ("n1",), ("n1", "n3")])
def test_roles_without_unreachable_nodes(silent: tuple[str, ...]) -> None:
    assert roles(Elected(*silent), *silent) == {"primary": ("n2",), "replica": ("n1", "n3")}


def test_roles_when_none_is_reachable() -> None:
    assert roles(Elected(), "n1", "n2", "n3") == {"primary": (), "replica": ("n1", "n2", "n3")}


def test_roles_that_cannot_be_asked() -> None:
    with pytest.raises(ClusterError, match=r"^elected: primaries: TimeoutError"):
        roles(Elected("n1"))


NODE = Node("n1", "127.0.0.1", 1)


@pytest.mark.parametrize(
    ("method", "result"),
    [
        ("commands", "server --port 1"),
        ("commands", {"server": ["server", "--port", 1]}),
        ("commands", None),
        ("environment", {"PORT": 1}),
        ("files", {"server.conf": b"port 1"}),
        ("prepare", "initdb"),
    ],
)
def test_description_of_wrong_type(method: str, result: object) -> None:
    database = type("Shop", (Database,), {method: lambda *_: result})()
    getattr(type(database), method).__name__ = method
    with pytest.raises(ClusterError, match=f"^shop: {method}: .*; allowed: "):
        RunningDatabase(database, [NODE]).describe(getattr(database, method), NODE)


def test_description_of_texts_and_paths() -> None:
    class Shop(Database):
        def commands(self, node: Node, nodes: Sequence[Node]) -> Any:
            return MappingProxyType({"server": (Path("/bin/server"), "--fast")})

        def prepare(self, node: Node, nodes: Sequence[Node]) -> Any:
            yield "initdb"

    database = Shop()
    describe = RunningDatabase(database, [NODE]).describe
    assert describe(database.commands, NODE) == {"server": ["/bin/server", "--fast"]}
    assert describe(database.prepare, NODE) == ["initdb"]


@pytest.mark.parametrize("found", ["n1", [NODE]])
def test_primaries_are_names(found: object) -> None:
    database = type("Shop", (Database,), {"primaries": lambda *_: found})()
    with pytest.raises(ClusterError, match=r"primaries has returned .*; return a list of names"):
        roles(database)


def test_cluster_that_never_forms(monkeypatch: pytest.MonkeyPatch) -> None:
    class Shop(Database):
        peer_ports = (7001,)

        async def form_cluster(self, nodes: Sequence[Node]) -> None:
            await asyncio.Event().wait()

    monkeypatch.setattr(running_database, "PREPARE_S", 0.01)
    with pytest.raises(ClusterError, match=r"^shop: form_cluster: still running after 0.01 s.* 7001"):
        trio.run(RunningDatabase(Shop(), [NODE]).once)


def test_reason_why_nodes_do_not_serve() -> None:
    class Shop(Database):
        def healthy(self, node: Node) -> bool:
            return node.name == "n1" and bool(self.pool)  # type: ignore[attr-defined]

    with socket.create_server(("127.0.0.1", 0)) as server:
        address = server.getsockname()
        nodes = [Node("n1", *address), Node("n2", *address), Node("n3", "127.0.0.1", 1)]
        running = RunningDatabase(Shop(), nodes)
        assert not any(trio.run(running.serves, node) for node in nodes)
    assert "AttributeError" in running.not_serving(["n1"])
    assert running.not_serving(["n2", "n3"]).startswith("n2 (healthy: False), n3 (")
    assert "127.0.0.1:1" in running.not_serving(["n3"])


class Listing(Client):
    def read(self, key: str) -> list[str]:
        return [node.name for node in self.nodes]


@pytest.mark.parametrize(
    ("shards", "is_direct", "order"),
    [(1, False, "n1 n2 n3 n4"), (1, True, "n4 n2 n3 n1"), (2, True, "n1 n4 n3 n2")],
)
async def test_direct_reader_finds_own_node_first(shards: int, is_direct: bool, order: str) -> None:
    database = type("Listed", (Elected,), {"client": Listing, "interleaved_shards": shards})()
    nodes = [Node(f"n{number}", "127.0.0.1", 1) for number in range(1, 5)]
    own_node_first.set(is_direct)
    session: Any = await RunningDatabase(database, nodes).connect(nodes[-1])
    assert await session.call(Call("read", "k", ()), 60) == order.split()
    await session.close()
