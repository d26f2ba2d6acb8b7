"""Reaches the database's server among the processes of a host's units."""

from __future__ import annotations

from collections.abc import Sequence

from stormcellar.harness.cluster.hosts.hosted_nodes import HostedNodes


class UnitServers:
    """Implements `ServerProcesses`."""

    def __init__(self, hosts: HostedNodes) -> None:
        self._hosts = hosts

    async def freeze(self, nodes: Sequence[str], spares_server: bool) -> dict[str, int]:
        return await self._count("freeze-units", nodes, spares_server)

    async def thaw(self, nodes: Sequence[str]) -> None:
        await self._hosts.broadcast("thaw-units", nodes)

    async def kill(self, nodes: Sequence[str]) -> dict[str, int]:
        return await self._count("kill-units", nodes, spares_server=False)

    async def _count(self, operation: str, nodes: Sequence[str], spares_server: bool) -> dict[str, int]:
        port = self._hosts.system.port
        answers = await self._hosts.broadcast(operation, nodes, port=port, spares_server=spares_server)
        return {node: answer["count"] for node, answer in answers.items()}
