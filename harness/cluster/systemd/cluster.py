"""The cluster `systemd`: each node is a host, with some units that were running before the run.

It installs, configures and wipes nothing, and has no faults of clocks, disks or members. Unlike on our own
hosts, no firewall rule protects the database, because the application must still reach it.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import Final

import trio

from stormcellar.harness.cluster.agent_bundle import STATE_DIR
from stormcellar.harness.cluster.at_once import at_once
from stormcellar.harness.cluster.attached.cluster import AttachedCluster
from stormcellar.harness.cluster.attached.detours import WatchedCuts
from stormcellar.harness.cluster.attached.server import SERVER, ServerFaults
from stormcellar.harness.cluster.hosts.host_providers import HostProvider, hosts_of_lab, listed_hosts
from stormcellar.harness.cluster.hosts.network import Partitions
from stormcellar.harness.cluster.systemd.adopted_hosts import REBOOT_LIMIT_S, AdoptedHosts
from stormcellar.harness.cluster.systemd.examination import HostFacts, examine
from stormcellar.harness.cluster.systemd.manager import Systemd
from stormcellar.harness.cluster.systemd.server import UnitServers
from stormcellar.harness.core.interfaces.cluster import ClusterError, listed
from stormcellar.harness.core.interfaces.servers import ServerSetup
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.plan.units import database_hosts, units_by_host
from stormcellar.harness.definitions.database.base import Site
from stormcellar.harness.definitions.database.database import Database
from stormcellar.harness.definitions.database.database_system import HostedDatabase
from stormcellar.harness.definitions.database.node import Node
from stormcellar.harness.definitions.database.running_database import RunningDatabase
from stormcellar.harness.hosts.ssh.connection import Connection

READY_S: Final = 10.0
"""The servers have been running for long, so they should serve at once."""


class SystemdCluster(AttachedCluster):
    """Also implements `NeedsConsent` and `HasSlowFaults`, and its parts `Partition`, `PortPartition`,
    `ClientPartition` and `Programs`. The hosts undo all faults if they hear nothing from the harness for
    `silence_s`."""

    name = "systemd"
    programs: tuple[str, ...] = (SERVER,)
    slow_fault_s = REBOOT_LIMIT_S

    def __init__(
        self,
        provider: HostProvider,
        units: Mapping[str, Sequence[str]],
        database: Database,
        clients: Sequence[str],
        silence_s: float,
    ) -> None:
        super().__init__(database, tuple(units), clients, READY_S)
        self._provider = provider
        self._units = units
        self._silence_s = silence_s
        self._has_consent = False
        self._connections: dict[str, Connection] = {}
        self._facts: dict[str, HostFacts] = {}
        self._hosts = AdoptedHosts(self.name, self.nodes, HostedDatabase(database), silence_s)
        self._partitions = Partitions(self._hosts)
        self._client_cuts = WatchedCuts(self._partitions)
        self._server = ServerFaults(UnitServers(self._hosts), lambda: self._nodes, self.start)

    def parts(self) -> Sequence[object]:
        return self._client_cuts, self._partitions, self._server

    def consent(self, nodes: Collection[str]) -> None:
        self._has_consent = set(nodes) == set(self.nodes)

    async def examine(self) -> dict[str, HostFacts]:
        """Checks the hosts, their units and the health of their servers, and changes nothing. Afterwards,
        `running_database` knows the nodes. Raises `ClusterError`."""
        try:
            await self._examine()
        finally:
            await self._detach()
        serving, _ = await at_once(self.client_nodes, self._is_ready, ClusterError)
        if sick := [node for node in self.client_nodes if not serving.get(node)]:
            raise ClusterError(f"nodes do not serve: {self.running_database.not_serving(sick)}")
        return self._facts

    async def _examine(self) -> None:
        machines = await trio.to_thread.run_sync(self._provider.hosts, self.nodes, 0)
        # Half of it, so that the agent still waits when the loss of its connection is noticed.
        self._connections = {host.name: Connection(host, self._silence_s / 2) for host in machines}
        ports = dict.fromkeys(self.client_nodes, self.database.port)
        self._facts = await examine(self._connections, self._units, ports, self.database)
        nodes = [self.node(name) for name in self.client_nodes]
        self.running_database = RunningDatabase(self.database, nodes, machines[0].enter)

    async def _attach(self, run_dir: Path) -> None:
        if not self._has_consent:
            raise ClusterError(
                f"faults would interrupt the servers on {listed(self.nodes)}, which nobody has confirmed; "
                "use harness drill, which asks for that"
            )
        await self._examine()
        hosts = self._hosts
        for node, facts in self._facts.items():
            hosts.sites[node] = Site(node, self._connections[node], facts.address, "", begins=True)
            hosts.further_addresses[node] = [at for at in facts.addresses if at != facts.address]
            hosts.further_ports[node] = facts.ports
        self._leftovers.append(f"the fault agent's folder {STATE_DIR} on each host")
        await hosts.adopt({node: [unit.name for unit in facts.units] for node, facts in self._facts.items()})
        await self._follow(Systemd(hosts), shares_data=True)

    async def settle(self) -> None:
        await self._hosts.broadcast("monotonic", self.nodes)  # which waits for a host that is rebooting
        await super().settle()

    async def teardown(self) -> None:
        with trio.CancelScope(shield=True):
            await self._hosts.stop_waiting()
            await super().teardown()

    async def _undo_faults(self) -> None:
        await self._hosts.release()

    async def _detach(self) -> None:
        connections, self._connections = self._connections, {}
        for connection in connections.values():
            await connection.aclose()

    def node(self, name: str) -> Node:
        return Node(name, self._facts[name].address, self.database.port)

    async def server_setups(self) -> dict[str, ServerSetup]:
        """Only the programs are named, because their arguments may hold passwords that we could not mask."""
        setups = {}
        for name, facts in self._facts.items():
            node = self.node(name)
            version = await self.running_database.version(node) if name in self.client_nodes else ""
            commands = {unit.name: unit.command for unit in facts.units}
            setups[name] = ServerSetup(version, commands, address=node.address)
        return setups


def under_systemd(plan: Plan, database: Database) -> SystemdCluster:
    """The cluster for a plan; does not access any host yet. Raises `PlanError`."""
    provider = hosts_of_lab(plan.lab, plan.cluster) if plan.lab else listed_hosts(Path(plan.nodes_file))
    clients = plan.clients or database_hosts(plan.units, plan.nodes)
    units = units_by_host(plan.units, plan.nodes)
    return SystemdCluster(provider, units, database, clients, plan.heal_after_s)
