"""Stress on hosts: processors or memory in use by other processes.

Hosts that share a kernel share its processors and memory, too. Then the stress affects all nodes, which the
evidence mentions, and the amount of memory is limited.
"""

from __future__ import annotations

from stormcellar.harness.cluster.hosts.hosted_nodes import HostedNodes
from stormcellar.harness.cluster.stress import (
    SHARED_BYTES_MAX,
    cpu_evidence,
    healing_evidence,
    memory_evidence,
)
from stormcellar.harness.core.interfaces.cluster import Evidence


class StressFaults:
    """Implements `Stress`."""

    def __init__(self, hosts: HostedNodes) -> None:
        self._hosts = hosts

    async def burn_cpu(self, nodes: tuple[str, ...]) -> Evidence:
        return cpu_evidence(await self._hosts.broadcast("stress-cpu", nodes), self._others(nodes))

    async def hog_memory(self, nodes: tuple[str, ...], fraction: float) -> Evidence:
        args = {
            node: {"fraction": fraction}
            | ({"bytes_max": SHARED_BYTES_MAX // len(nodes)} if node in self._hosts.shared_kernel else {})
            for node in nodes
        }
        return memory_evidence(await self._hosts.each("stress-memory", args), self._others(nodes))

    async def relax(self) -> Evidence:
        return healing_evidence(await self._hosts.broadcast("stress-end", self._hosts.agents))

    def _others(self, nodes: tuple[str, ...]) -> list[str]:
        """Other nodes that are affected."""
        if not self._hosts.shared_kernel.intersection(nodes):
            return []
        return [
            node for node in self._hosts.agents if node in self._hosts.shared_kernel and node not in nodes
        ]
