"""The complete cluster on hosts, for the clusters `netns`, `vagrant` and `ssh`."""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path

from stormcellar.harness.cluster.at_once import at_once
from stormcellar.harness.cluster.doctor.examine import preflight
from stormcellar.harness.cluster.hosts.access import AccessRules
from stormcellar.harness.cluster.hosts.clocks import ClockFaults
from stormcellar.harness.cluster.hosts.host_providers import HostProvider, OwnLab, listed_hosts, standing_lab
from stormcellar.harness.cluster.hosts.lifecycle import Lifecycle, log_name
from stormcellar.harness.cluster.hosts.processes import START_LIMIT_S
from stormcellar.harness.cluster.hosts.requests import RequestFaults
from stormcellar.harness.cluster.hosts.stalls import DiskStalls
from stormcellar.harness.cluster.hosts.stress import StressFaults
from stormcellar.harness.cluster.membership import StoreMembership
from stormcellar.harness.cluster.node_changes import NodeChanges
from stormcellar.harness.cluster.own_control import OwnControl
from stormcellar.harness.core.interfaces.cluster import ClusterError, Evidence, NodeState
from stormcellar.harness.core.interfaces.fault import HostNeed, OwnFault
from stormcellar.harness.core.interfaces.servers import ServerSetup
from stormcellar.harness.core.interfaces.store_rules import StoreRules
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.definitions.database.base import Site, System
from stormcellar.harness.definitions.database.database_system import HostedDatabase
from stormcellar.harness.definitions.database.node import Node
from stormcellar.harness.definitions.database.running_database import RunningDatabase


class HostCluster(
    Lifecycle, AccessRules, ClockFaults, DiskStalls, RequestFaults, StressFaults, StoreMembership
):
    """Implements the capabilities of `harness/core/interfaces/cluster.py` other than `Rot`, `Slowness` and
    `Disconnects`; `Membership` for systems that offer it."""

    _own_control: OwnControl | None = None
    _node_changes: NodeChanges | None = None

    def notes(self) -> list[str]:
        return [*self.open_nodes, *super().notes()]

    @property
    def role_names(self) -> tuple[str, ...]:
        return self.system.role_names

    async def own_fault(
        self, own: OwnFault, nodes: Sequence[str] | None, workload: Workload | None
    ) -> Evidence:
        call = partial(self._database.own_fault, own, nodes, workload)
        return await self.own_control().around(own, nodes is None, call)

    def own_control(self) -> OwnControl:
        self._own_control = self._own_control or OwnControl(self, self)
        return self._own_control

    def node_changes(self) -> NodeChanges:
        self._node_changes = self._node_changes or NodeChanges(self, self)
        return self._node_changes

    @property
    def _database(self) -> HostedDatabase:
        assert isinstance(self.system, HostedDatabase)  # only a `Database` has such faults
        return self.system

    async def roles(self) -> Mapping[str, tuple[str, ...]]:
        running = [node for node in self.sites if self.running(node)]
        return await self.system.roles(tuple(self.sites.values()), running)

    async def server_setups(self) -> dict[str, ServerSetup]:
        system = self.system
        assert isinstance(system, HostedDatabase)
        setups, _ = await at_once(
            self.nodes, lambda node: system.server_setup(self.sites[node]), ClusterError
        )
        return setups

    def releases(self) -> dict[str, str]:
        return self.running_database.running_releases()

    def log_sizes(self) -> dict[str, int]:
        return {
            log_name(node, path, self.system.logs(self.sites[node])): size
            for node, sizes in self._log_sizes.items()
            for path, size in sizes.items()
        }

    # `NodeFiles` -----------------------------------------------------------------------------------

    @property
    def running_database(self) -> RunningDatabase:
        if not isinstance(self.system, HostedDatabase):
            raise ClusterError("it is for a system that is described as a Database")
        return self.system.running

    def own_node(self, node: str) -> Node:
        return self.running_database.node(node)

    async def empty_data(self, node: str) -> int:
        answer = await self.ask(node, "wipe", {"node": node, "directory": self._data(node)})
        await self._sync_disk(node)
        return int(answer["removed"])

    async def prepare_again(self, node: str) -> None:
        await self._database.prepare(self._site_with_disk(node))
        await self._sync_disk(node)

    async def write_files(self, node: str, files: Mapping[str, str]) -> None:
        await self._database.write_files(self._site_with_disk(node), files)
        if files:
            await self._sync_disk(node)

    async def has_program(self, node: str, program: str) -> bool:
        return await self._database.has_program(self.sites[node], program)

    def _site_with_disk(self, node: str) -> Site:
        """Only the agent and the daemons see a node's own disk. Others would write beneath its mount."""
        if HostNeed.OWN_DISK not in self.needs:
            return self.sites[node]
        return dataclasses.replace(self.sites[node], mounts_of=self.agents[node].hello.pid)

    async def _sync_disk(self, node: str) -> None:
        """A power failure must not undo what the harness has done to the node's files."""
        if HostNeed.OWN_DISK in self.needs:
            await self.broadcast("disk-sync", [node])

    # Used by `StoreMembership`, which checks the names ----------------------------------------

    @property
    def store_rules(self) -> StoreRules | None:
        return self.system.database.traits.rules if isinstance(self.system, HostedDatabase) else None

    async def begin(self, node: str, afresh: bool) -> None:
        if afresh:
            await self.end(node)
            await self.ask(node, "wipe", {"node": node, "directory": self._data(node)})
        if self._states[node] == "down":  # a paused node runs, though it does not answer
            await self.bring_up((node,), START_LIMIT_S)

    def _state(self, name: str) -> NodeState:
        return self._states[name]

    def address(self, node: str) -> str:
        return f"{self.sites[node].address}:{self.system.port}"


def on_hosts(plan: Plan, system: System, spares: int, needs: frozenset[HostNeed]) -> HostCluster:
    """The cluster for a plan; does not access any host yet. Raises `PlanError`."""
    provider: HostProvider = standing_lab(plan.lab, plan.cluster) if plan.lab else OwnLab(plan.cluster)
    if plan.cluster == "ssh":
        provider = listed_hosts(Path(plan.nodes_file))
    return HostCluster(
        provider,
        plan.nodes,
        spares,
        system,
        silence_s=plan.heal_after_s,
        needs=needs,
        preflight=partial(preflight, needs),
    )
