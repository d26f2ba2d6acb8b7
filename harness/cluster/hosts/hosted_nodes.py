"""The base class of all parts of a cluster on hosts: its nodes, and a fault agent on each host."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Awaitable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

import trio

from stormcellar.harness.cluster.at_once import at_once
from stormcellar.harness.cluster.hosts.addresses import Interface
from stormcellar.harness.cluster.hosts.agent_client import AgentClient
from stormcellar.harness.core.interfaces.cluster import ClusterError, NodeState, check_nodes
from stormcellar.harness.core.interfaces.fault import HostNeed
from stormcellar.harness.definitions.database.base import Site, System
from stormcellar.harness.hosts.ssh.host import Host

Value = dict[str, Any]


async def knock(host: Host, address: str, port: int, within_s: float) -> None:
    """Connects as a client. Raises OSError unless the connection is accepted or refused."""
    dial = partial(host.dial, address, port, within_s)
    with suppress(ConnectionRefusedError):
        (await trio.to_thread.run_sync(dial)).close()


class HostedNodes(ABC):
    """`sites`, `interfaces` (all addresses of its host) and `agents` are by node, with the spares, and are
    filled by `setup`. `shared_kernel`: nodes that share their kernel, and so its clock, with another node or
    with the harness. `needs`: what the run's faults need of a node before it starts."""

    name: str
    nodes: tuple[str, ...]
    spares: tuple[str, ...]
    system: System
    sites: dict[str, Site]
    interfaces: dict[str, tuple[Interface, ...]]
    agents: dict[str, AgentClient]
    shared_kernel: frozenset[str]
    needs: frozenset[HostNeed]

    @abstractmethod
    def states(self) -> dict[str, NodeState]: ...

    # Extended by the parts, each of which calls `super()` first -------------------------------------

    async def prepare(self) -> None:  # noqa: B027 -- optional
        """Called once in `setup`, when the agents answer and no daemon runs. Raises `ClusterError`."""

    async def before_start(self, nodes: Sequence[str]) -> None:  # noqa: B027 -- optional
        """Called before each start of these nodes' daemons. Raises `ClusterError`."""

    async def after_start(self) -> None:  # noqa: B027 -- optional
        """Called once at the end of `setup`, when the system is ready for clients. Raises `ClusterError`."""

    def environment(self, node: str) -> dict[str, str]:
        """Environment variables for the node's daemons, from their next start on."""
        return {}

    # Used by the parts -----------------------------------------------------------------------------

    def named(self, nodes: Iterable[str]) -> list[str]:
        """The nodes in the cluster's order; raises `ClusterError` for an unknown one."""
        wanted, known = set(nodes), (*self.nodes, *self.spares)
        check_nodes(sorted(wanted), known)
        return [node for node in known if node in wanted]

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
