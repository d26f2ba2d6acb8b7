"""The networks of containers, which the privileged helper enters."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from stormcellar.harness.cluster.attached.namespaces import NetworkCommand, NetworkNamespace
from stormcellar.harness.cluster.containers.engine import Engine
from stormcellar.harness.cluster.containers.helper import Command, Helper
from stormcellar.harness.cluster.containers.nodes import ContainerNodes
from stormcellar.harness.core.interfaces.cluster import ClusterError


class ContainerNetworks:
    """Implements `NodeNetworks`."""

    def __init__(
        self, engine: Engine, helper: Helper, nodes: ContainerNodes, sources: Callable[[str], Sequence[str]]
    ) -> None:
        self.names, self.changing = nodes.names, nodes.changing
        self._engine = engine
        self._helper = helper
        self._nodes = nodes
        self._sources = sources

    async def check(self) -> None:
        """Raises `ClusterError` if the networks cannot be entered."""
        running = [each for name in self.names for each in self.namespaces(name) if each.is_running]
        if running and not any(await self.run([NetworkCommand(each, "ip link") for each in running])):
            raise ClusterError(
                "the processes of the containers cannot be found, so their networks cannot be entered. "
                "STORMCELLAR_ENTER=root works only on the engine's own machine, outside of containers"
            )

    def namespaces(self, node: str) -> Sequence[NetworkNamespace]:
        owners = map(self._nodes.network_of, self._nodes.members(node))
        found = [NetworkNamespace(one.id, one.started, one.attachments, bool(one.pid)) for one in owners]
        return list(dict.fromkeys(found))

    def client_addresses(self, node: str) -> Sequence[str]:
        return self._sources(node)

    async def known_addresses(self) -> Sequence[str]:
        """Podman does not list a paused container among those that run."""
        paused = [one for one in self._nodes.containers.values() if one.status == "paused"]
        return [address for one in (*await self._engine.running(), *paused) for address in one.addresses]

    async def run(self, commands: Sequence[NetworkCommand]) -> list[str]:
        containers = self._nodes.containers
        return await self._helper.enter(
            [Command(containers[namespace.id], words, stdin) for namespace, words, stdin in commands]
        )
