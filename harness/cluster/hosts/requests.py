"""Faults of single requests on hosts: resets, clients that leave, and operations that are cancelled."""

from __future__ import annotations

from stormcellar.harness.cluster.hosts.hosted_nodes import HostedNodes
from stormcellar.harness.cluster.interference import NO_REQUESTS
from stormcellar.harness.core.interfaces.cluster import Evidence, Side, listed
from stormcellar.harness.definitions.database.cancellation import Cancellations


class RequestFaults:
    """Implements `Resets`, `Disconnects` and `Cancellation`."""

    def __init__(self, hosts: HostedNodes) -> None:
        self._hosts = hosts

    async def reset_connections(self, nodes: tuple[str, ...], side: Side, fraction: float) -> Evidence:
        struck = self._hosts.named(nodes)
        await self._hosts.broadcast("stop-resetting", self._hosts.sites.keys() - set(struck))
        ports = self._hosts.ports()
        await self._hosts.broadcast("reset-connections", struck, ports=ports, side=side, fraction=fraction)
        return Evidence(False, "")

    async def stop_resetting(self) -> Evidence:
        answers = await self._hosts.broadcast("stop-resetting", self._hosts.sites)
        counts = [f"{answer['resets']} at {node}" for node, answer in answers.items() if answer["resets"]]
        detail = f"packets that were replaced by a reset: {listed(counts)}"
        return Evidence(bool(counts), detail, remedy="" if counts else NO_REQUESTS)

    async def disconnect_clients(self, nodes: tuple[str, ...], fraction: float) -> Evidence:
        struck, addresses = self._hosts.named(nodes), list(self._hosts.addresses().values())
        await self._hosts.broadcast("stop-disconnecting", self._hosts.sites.keys() - set(struck))
        rule = {"port": self._hosts.system.port, "nodes": addresses, "fraction": fraction}
        await self._hosts.each("disconnect-clients", dict.fromkeys(struck, rule))
        return Evidence(False, "")

    async def stop_disconnecting(self) -> Evidence:
        answers = await self._hosts.broadcast("stop-disconnecting", self._hosts.sites)
        counts = [
            f"{answer['left']} at {node} ({answer['cut']} cut short)"
            for node, answer in answers.items()
            if answer["left"]
        ]
        detail = f"requests that lost their client: {listed(counts)}"
        return Evidence(bool(counts), detail, remedy="" if counts else NO_REQUESTS)

    async def cancel_operations(self, nodes: tuple[str, ...], fraction: float, seed: int) -> Evidence:
        return self._cancellations.begin(self._hosts.named(nodes), fraction, seed)

    async def stop_cancelling(self) -> Evidence:
        return self._cancellations.end()

    @property
    def _cancellations(self) -> Cancellations:
        """A system without client functions has none, so the fault has no effect on it."""
        return getattr(self._hosts.system, "cancellations", None) or Cancellations()
