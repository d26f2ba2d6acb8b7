"""The tracers of nodes on hosts, which their fault agents own."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Any

from stormcellar.harness.cluster.hosts.disks import Disks
from stormcellar.harness.cluster.hosts.hosted_nodes import HostedNodes, Value
from stormcellar.harness.cluster.hosts.network import Partitions
from stormcellar.harness.cluster.hosts.ports import HostPorts
from stormcellar.harness.cluster.step_faults import Crashed
from stormcellar.harness.core.interfaces.cluster import ClusterError, Unavailable
from stormcellar.harness.core.interfaces.fault import HostNeed


class HostTracers:
    """Implements `TracedNodes`."""

    def __init__(self, hosts: HostedNodes, disks: Disks, partitions: Partitions, ports: HostPorts) -> None:
        self._hosts = hosts
        self._disks = disks
        self._partitions = partitions
        self._ports = ports
        self._traced: Sequence[str] = ()

    async def prepare(self) -> None:
        """Called before any daemon runs. Raises `Unavailable`."""
        if HostNeed.TRACER not in self._hosts.needs:
            return
        nodes = list(self._hosts.sites)
        orders = {node: {"node": node, "data": self._hosts.data(node), "nodes": nodes} for node in nodes}
        try:
            await self._hosts.each("trace", orders)
        except ClusterError as error:
            raise Unavailable(str(error), {HostNeed.TRACER: str(error)}) from None
        self._traced = nodes
        if HostNeed.ALL_CALLS in self._hosts.needs:
            for node in nodes:
                await self.ask_tracer(node, "watch_all")

    def traced(self) -> Sequence[str]:
        return [node for node in self._traced if node in self._hosts.agents]

    async def ask_tracer(self, node: str, order: str, **arguments: Any) -> Value:
        return await self._hosts.ask(node, "tracer", {"node": node, "order": order, "arguments": arguments})

    async def crash_at_step(self, node: str, loses_power: bool) -> Crashed | None:
        seed = self._hosts.outages.next_tear_seed([node]) if loses_power else None
        order = {"node": node, "loses_power": loses_power, "tear_seed": seed}
        answer = await self._hosts.ask(node, "step-crash", order)
        self._hosts.outages.note_result(node, answer)
        if answer["restarted"]:
            self._ports.unconfirmed.add(node)
        return Crashed(answer["restarted"]) if answer["crashed"] else None

    async def serves_again(self, node: str) -> bool:
        if serves := await self._hosts.system.serves(self._hosts.sites[node]):
            await self._disks.keep_slow([node])
        return serves

    async def isolate(self, nodes: Collection[str]) -> None:
        await self._partitions.isolate(nodes)
