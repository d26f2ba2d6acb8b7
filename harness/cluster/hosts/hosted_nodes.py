"""What all parts of a cluster on hosts work with: its nodes, and a fault agent on each host."""

from __future__ import annotations

from collections.abc import Awaitable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from ipaddress import ip_address
from typing import Any

import trio

from stormcellar.harness.cluster.at_once import at_once
from stormcellar.harness.cluster.hosts.addresses import Interface
from stormcellar.harness.cluster.hosts.agent_client import AgentClient
from stormcellar.harness.cluster.hosts.outages import Outages
from stormcellar.harness.core.interfaces.cluster import ClusterError, check_nodes
from stormcellar.harness.core.interfaces.fault import HostNeed
from stormcellar.harness.definitions.database.base import Site, System
from stormcellar.harness.hosts.ssh.host import Host

Value = dict[str, Any]


async def knock(host: Host, address: str, port: int, within_s: float) -> None:
    """Connects as a client. Raises OSError unless the connection is accepted or refused."""
    dial = partial(host.dial, address, port, within_s)
    with suppress(ConnectionRefusedError):
        (await trio.to_thread.run_sync(dial)).close()


class HostedNodes:
    """`sites`, `interfaces` (all addresses of its host) and `agents` are by node, with the spares, and are
    filled by `Lifecycle`. `shared_kernel`: nodes that share their kernel, and so its clock, with another node
    or with the harness. `needs`: what the run's faults need of a node before it starts.

    Servers that somebody else has configured may also use the `further_addresses` and `further_ports` of
    their node."""

    def __init__(
        self, name: str, nodes: Sequence[str], system: System, needs: frozenset[HostNeed] = frozenset()
    ) -> None:
        self.name = name
        self.nodes = tuple(nodes)
        self.spares: tuple[str, ...] = ()
        self.system = system
        self.sites: dict[str, Site] = {}
        self.interfaces: dict[str, tuple[Interface, ...]] = {}
        self.further_addresses: dict[str, Sequence[str]] = {}
        self.further_ports: dict[str, Sequence[int]] = {}
        self.agents: dict[str, AgentClient] = {}
        self.shared_kernel: frozenset[str] = frozenset()
        self.needs = needs
        self.outages = Outages()

    def named(self, nodes: Iterable[str]) -> list[str]:
        """The nodes in the cluster's order; raises `ClusterError` for an unknown one."""
        wanted, known = set(nodes), (*self.nodes, *self.spares)
        check_nodes(sorted(wanted), known)
        return [node for node in known if node in wanted]

    def boot_of(self, node: str) -> str:
        """The id of the boot in which the node's agent was started."""
        return self.agents[node].hello.boot

    def data(self, node: str) -> str:
        """The node's data directory on its host."""
        return self.system.data(self.sites[node])

    def ports(self) -> list[int]:
        """All ports that the system declares."""
        return sorted({self.system.port, *getattr(self.system, "peer_ports", ())})

    def addresses(self) -> dict[str, str]:
        """Every node's address, in the kernel's notation."""
        return {node: str(ip_address(site.address)) for node, site in self.sites.items()}

    def peers(self, node: str, others: Iterable[str] | None = None) -> dict[str, str]:
        """The addresses of `others`, by default of all nodes, without `node` itself."""
        wanted = self.sites.keys() if others is None else set(others)
        return {other: at for other, at in self.addresses().items() if other in wanted and other != node}

    def owners(self) -> dict[str, str]:
        """The node of each address from which a node may send."""
        further = {at: node for node, own in self.further_addresses.items() for at in own}
        return {at: node for node, at in self.addresses().items()} | further

    def senders(self, node: str, others: Iterable[str]) -> dict[str, str]:
        """Like `peers`, but with the further addresses, each of which has a name of its own."""
        peers = self.peers(node, others)
        for other in list(peers):
            peers |= {f"{other} at {at}": at for at in self.further_addresses.get(other, ())}
        return peers

    async def try_clients(self, nodes: list[str], within_s: float) -> list[str]:
        """Connects to the nodes as a client; returns those that accept or refuse the connection."""

        async def connect(node: str) -> None:
            site = self.sites[node]
            await knock(site.host.host, site.address, self.system.port, within_s)

        return [*(await at_once(nodes, connect, OSError))[0]]

    async def ask(self, node: str, operation: str, args: Value) -> Value:
        """Sends a request to the agent of one node. Raises `ClusterError`, which names the node."""
        if node not in self.agents:
            raise ClusterError(f"{node}: no fault agent runs on its host")
        return await self.agents[node].do(operation, args)

    async def each(self, operation: str, args: Mapping[str, Value]) -> dict[str, Value]:
        """Sends requests to several agents at the same time, with the arguments of each node; returns their
        results in the cluster's order. Raises the first `ClusterError` after all have answered."""

        def ask(node: str) -> Awaitable[Value]:
            return self.ask(node, operation, args[node])

        answers, errors = await at_once(self.named(args), ask, ClusterError)
        for error in errors.values():
            raise error
        return answers

    async def broadcast(self, operation: str, nodes: Iterable[str], **args: Any) -> dict[str, Value]:
        """Like `each`, with the same arguments for all nodes, and each one's name as `node`."""
        return await self.each(operation, {node: {"node": node, **args} for node in nodes})
