"""The clients' side of containers: where they reach each node, and what the database learns from them."""

from __future__ import annotations

import io
import re
import tarfile
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from stormcellar.harness.cluster.containers import routes
from stormcellar.harness.cluster.containers.container import Container
from stormcellar.harness.cluster.containers.engine import Engine
from stormcellar.harness.cluster.containers.helper import Helper
from stormcellar.harness.cluster.containers.nodes import ContainerNodes
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.runner.client_exceptions import recorded
from stormcellar.harness.definitions.database.database import Database, WrongSetting
from stormcellar.harness.definitions.database.node import Node
from stormcellar.harness.definitions.database.running_database import name_of
from stormcellar.harness.hosts.agent.node_ports import NodePorts

_IN_FILE: Final = re.compile(r"(\w+_(?:PASSWORD|USER|USERNAME|DB|DATABASE))_FILE")
NOWHERE: Final = "node.invalid"
"""The host of a node that has never had an address. An empty one would mean this machine to many clients."""


class ClientRoutes:
    """The addresses of the nodes that clients use. All methods raise `ClusterError`."""

    def __init__(
        self,
        helper: Helper,
        nodes: ContainerNodes,
        names: Sequence[str],
        database: Database,
        remote_host: str,
    ) -> None:
        self._helper = helper
        self._nodes = nodes
        self._names = names
        self._database = database
        self._remote_host = remote_host
        self._known: dict[str, Node] = {}
        self._sources: dict[str, tuple[str, ...]] = {}
        self._reserved: dict[str, NodePorts] = {}

    def node(self, name: str) -> Node:
        """A node that is down keeps its last address."""
        return self._known.get(name) or Node(name, NOWHERE, self._database.port)

    def sources(self, name: str) -> tuple[str, ...]:
        """The addresses from which the node sees its clients come, if they are known."""
        return self._sources.get(name, ())

    def update(self) -> None:
        """Takes over the addresses of the containers as they were last seen."""
        for name in self._names:
            owner = self._owner(name)
            if owner.pid and (owner.attachments or owner.ports or name not in self._known):
                route = routes.route_to(name, owner, self._database.port, self._remote_host)
                self._known[name] = route.node
                self._sources[name] = route.sources or self.sources(name)

    def reserve(self) -> None:
        """Reserves the published ports of the nodes that a fault has taken down. The engine gives them up,
        but clients and faults would still reach whoever took them."""
        for name in self._names if not self._remote_host else ():
            if name in self._nodes.ended and not self._owner(name).pid:
                node = self.node(name)
                addresses = [(node.host, port) for _, port in node.published]
                self._reserved.setdefault(name, NodePorts(addresses, "")).reserve()

    def release(self) -> None:
        """Frees all reserved ports, because the start of one container may publish those of another."""
        while self._reserved:
            self._reserved.popitem()[1].release()

    async def is_confirmed(self, name: str) -> bool:
        """Whether the node's address is known to lead to its container."""
        if name in self._known and not self.sources(name):
            owner = self._owner(name)
            peers = {address for one in self._nodes.containers.values() for address in one.addresses}
            port, node = self._database.port, self._known[name]
            self._sources[name] = await routes.confirm(
                self._helper, owner, port, node, peers - {*owner.addresses}
            )
        return bool(self.sources(name))

    async def lack(self, name: str) -> str:
        """Why the address of a node is not confirmed."""
        port = self._database.port
        listeners = [
            one for one in await routes.sockets(self._helper, self._owner(name)) if one.state == routes.LISTEN
        ]
        if any(one.port == port and one.serves_others for one in listeners):
            return f"does not accept connections at {self.node(name).address}"
        if any(one.port == port for one in listeners):
            return (
                f"listens at port {port} only on the container's loopback address: let it listen on 0.0.0.0"
            )
        return f"does not listen at port {port}"

    def _owner(self, name: str) -> Container:
        return self._nodes.network_of(self._nodes.members(name)[0])


async def introduce(engine: Engine, database: Database, container: Container) -> None:
    """Lets the database take its settings from a container. A variable such as `POSTGRES_PASSWORD_FILE` is
    passed on as `POSTGRES_PASSWORD` with the file's content, as the official images do. Raises
    `ClusterError`."""
    if type(database).read_container is Database.read_container:
        return
    environment = dict(container.environment)
    for variable, path in container.environment.items():
        if (match := _IN_FILE.fullmatch(variable)) and path.startswith("/") and not environment.get(match[1]):
            copied = await engine.completed([engine.program, "cp", f"{container.id}:{path}", "-"])
            with (
                suppress(tarfile.TarError, KeyError),
                tarfile.open(fileobj=io.BytesIO(copied.stdout)) as archive,
            ):
                if (member := archive.next()) and (file := archive.extractfile(member)):
                    environment[match[1]] = file.read().decode(errors="replace").rstrip("\r\n")
    try:
        database.read_container(environment, container.command)
    except WrongSetting as error:
        raise ClusterError(f"{name_of(database)}: {error}") from None
    except Exception as error:  # user code
        raise ClusterError(f"{name_of(database)}: read_container: {recorded(error)}") from None
