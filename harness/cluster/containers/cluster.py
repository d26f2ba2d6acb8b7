"""The cluster `containers`: nodes are the containers of a Compose project, or others that the user names.

A run changes or removes only what it has created itself, unless the user has asked for more. Normally it
starts a private copy of the project (`isolation.py`, `project.py`). Containers that the user has started are
tested as they are and left running (`target.py`). Wherever the database may have values already, the clients'
keys get a prefix of the run's own.

Health checks fail while a container is paused, so a program that restarts unhealthy containers ends that
fault early.
"""

from __future__ import annotations

import os
import shlex
import sys
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

import trio

from stormcellar.escape import one_line
from stormcellar.harness.cluster.attached.cluster import READY_S, AttachedCluster
from stormcellar.harness.cluster.attached.detours import WatchedCuts
from stormcellar.harness.cluster.attached.network import NetworkFaults
from stormcellar.harness.cluster.containers import routes, target
from stormcellar.harness.cluster.containers.clients import ClientRoutes, introduce
from stormcellar.harness.cluster.containers.clocks import ClockFaults
from stormcellar.harness.cluster.containers.container import Container
from stormcellar.harness.cluster.containers.disks import NO_SLOW_DISKS, DiskFaults, make_volumes_small
from stormcellar.harness.cluster.containers.engine import Engine, find_engine
from stormcellar.harness.cluster.containers.helper import FILE, NODES, Helper
from stormcellar.harness.cluster.containers.model import network_owner
from stormcellar.harness.cluster.containers.namespaces import ContainerNetworks
from stormcellar.harness.cluster.containers.nodes import ContainerNodes
from stormcellar.harness.cluster.containers.options import ComposeOptions
from stormcellar.harness.cluster.containers.project import PrivateProject
from stormcellar.harness.cluster.containers.recovery import Guard, undo
from stormcellar.harness.cluster.containers.stopping import STOP_LIMIT_S, HangsUp
from stormcellar.harness.cluster.containers.target import Private, Running
from stormcellar.harness.cluster.containers.undo_log import write_changes
from stormcellar.harness.core.interfaces.cluster import (
    THIS_MACHINE,
    ClusterError,
    TooSlow,
    Unavailable,
)
from stormcellar.harness.core.interfaces.fault import HostNeed
from stormcellar.harness.core.interfaces.servers import ServerSetup
from stormcellar.harness.definitions.database.database import Database
from stormcellar.harness.definitions.database.node import Node
from stormcellar.harness.hosts.agent.linux.proc import ticks_of
from stormcellar.old_names import keep_attributes, keep_members

keep_attributes(__name__)

UP_S: Final = 3.0
"""A node without clients counts as started once it listens on a port, or has stayed up this long."""
SECRET: Final = "STORMCELLAR_SECRET"
"""The environment variable with the password of the database, if it has one."""


class ContainerService(Database):
    """A service in containers, whose clients are functions."""

    name = "containers"
    every_node_serves = True

    def __init__(self, port: int) -> None:
        self.port = port


@keep_members
class ContainerCluster(AttachedCluster):
    """Also implements `Confirming` and `HasSlowFaults`, and its parts `Partition`, `ClientPartition`,
    `Packets`, `Resets`, `Clock`, `Strobe`, `Drift` and `Disk`."""

    name = "containers"
    needs: Collection[HostNeed] = ()
    """Those of the run's faults."""
    slow_fault_s = 0.0

    _engine: Engine
    _helper: Helper
    _containers: ContainerNodes
    _routes: ClientRoutes

    def __init__(
        self,
        database: Database,
        nodes: Mapping[str, str],
        place: ComposeOptions | Path | None,
        clients: tuple[str, ...] = (),
        ready_s: float = READY_S,
    ) -> None:
        """`nodes`: by name, the services of a Compose project (`place`), or without one the ids of
        containers, joined by `+`. Raises `PlanError`."""
        super().__init__(database, tuple(nodes), clients, ready_s)
        if "secret" not in vars(database):
            database.secret = os.environ.get(SECRET, "")
        self._wanted = nodes
        self._options = ComposeOptions((place,)) if isinstance(place, Path) else place
        self._labels = {FILE: str(self._options.files()[0].resolve())} if self._options else {}
        self._target: Running | Private | ClusterError | None = None
        """What `confirm` has found out for the next `setup`."""
        self._run = ""
        self._warning = ""
        """The last one that was printed."""
        self._guard: Guard | None = None
        self._network = NetworkFaults()
        self._client_cuts = WatchedCuts(self._network)
        self._clocks = ClockFaults(Path(), self.states)
        self._disks = DiskFaults(self)

    def parts(self) -> Sequence[object]:
        return self._client_cuts, self._network, self._clocks, self._disks

    # The beginning and the end of a run ------------------------------------------------------------

    def confirm(self) -> None:
        if self._options is None or self._options.project == "private":
            return
        try:
            self._target = trio.run(self._find_target)
        except ClusterError as error:
            self._target = error
        if isinstance(self._target, Running):
            self._warn(self._target)
            if self._options.project == "auto":
                choice = "running" if target.agrees(self._target) else "private"
                self._options = replace(self._options, project=choice)
                self._target = self._target if choice == "running" else None

    def _warn(self, running: Running) -> None:
        if running.warning not in ("", self._warning):
            self._warning = running.warning
            print(f"harness: {one_line(running.warning)}", file=sys.stderr)

    async def _attach(self, run_dir: Path) -> None:
        if HostNeed.TRACER in self.needs:
            raise Unavailable(NO_SLOW_DISKS, {HostNeed.TRACER: NO_SLOW_DISKS})
        found, self._target = self._target or await self._find_target(), None
        if isinstance(found, ClusterError):
            raise found
        self._deaths.notes += found.notes
        remote_host = await self._engine.remote_host()
        if isinstance(found, Running):
            await self._use(found, run_dir)
        else:
            await self._start_copy(found, run_dir, remote_host)
        nodes = self._containers
        nodes.on_slow_stop = self._hang_up
        nodes.may_start_any = self._nodes.are_exits_ours
        await introduce(self._engine, self.database, self.members(self.client_nodes[0])[0])
        self._routes = ClientRoutes(self._helper, nodes, self.client_nodes, self.database, remote_host)
        networks = ContainerNetworks(self._engine, self._helper, nodes, self._routes.sources)
        self._network.attach(networks)
        nodes.on_change, nodes.before_start = self._readdress, self._routes.release
        await self._nodes.look()
        await self._readdress()
        await networks.check()
        await self._network.check(self.needs)

    async def _find_target(self) -> Running | Private:
        self._engine = await find_engine()
        if self._options is None:
            return await target.by_ids(self._engine, self._wanted, self.needs)
        return await target.of_project(self._engine, self._options, self._wanted, self.needs)

    async def _use(self, running: Running, run_dir: Path) -> None:
        """Begins a run on the user's containers."""
        self._warn(running)
        self._deaths.notes += [running.warning] * bool(running.warning)
        self.slow_fault_s = STOP_LIMIT_S
        nodes = self._choose(running.containers, is_private=False)
        owners = {name: [nodes.network_of(one) for one in nodes.members(name)] for name in self.nodes}
        modes = {name: [(one.id, one.network_mode) for one in own] for name, own in owners.items()}
        target.check_networks(modes, self.needs)
        self._run = running.name
        self._guard = Guard(self._engine, self._run, run_dir / "guard.log")
        ids = ",".join([container.id for name in self.nodes for container in nodes.members(name)])
        self._helper = await Helper.for_networks(self._engine, self._run, {**self._labels, NODES: ids})
        nodes.set_clock(await self._helper.started_s(), self._helper.running_since_s)
        nodes.log_changes = partial(write_changes, self._helper)
        await self._follow(nodes, shares_data=True)

    async def _start_copy(self, private: Private, run_dir: Path, remote_host: str) -> None:
        """Everything that can be refused is refused before the build, which may take minutes."""
        assert self._options is not None
        model, share = private.model, self._options.share
        owners = {
            name: [network_owner(model, part) for part in own.split("+")]
            for name, own in self._wanted.items()
        }
        target.check_networks(owners, self.needs)
        log = run_dir.absolute() / "compose.log"  # noqa: ASYNC240 -- reads no disk
        project = await PrivateProject.plan(private.compose, model, share, bool(remote_host), log)
        if HostNeed.OWN_DISK in self.needs:
            make_volumes_small(project.model, [name for own in private.services.values() for name in own])
        if HostNeed.OWN_CLOCK in self.needs and remote_host:
            raise ClusterError(
                f"clock faults need an engine on this machine, and this one is on {remote_host}"
            )
        self._run = private.compose.name
        self._guard = Guard(self._engine, self._run, run_dir / "guard.log")
        self._helper = await Helper.for_networks(self._engine, self._run, self._labels)
        try:
            await project.copy_files()
        finally:
            self._deaths.notes += project.notes
        if HostNeed.OWN_CLOCK in self.needs:
            self._clocks = ClockFaults(run_dir / "clocks", self.states)
            self._clocks.install(project.model, private.services)
        nodes = self._choose(await project.create(), is_private=True)
        nodes.set_clock(await self._helper.started_s(), self._helper.running_since_s)
        if HostNeed.OWN_DISK in self.needs:
            await self._disks.attach(self._engine, self._run, nodes)
        await self._follow(nodes, shares_data=bool(project.has_data or share), are_new=True)
        await project.start()

    def _choose(self, found: Sequence[Container], is_private: bool) -> ContainerNodes:
        self._containers = ContainerNodes(self._engine, target.choose(self._wanted, found), found, is_private)
        return self._containers

    async def _why_late(self, waiting: Sequence[str]) -> ClusterError:
        for name in waiting:
            if name in self.client_nodes and not self._routes.sources(name):
                lack = await self._routes.lack(name)
                return TooSlow(f"nodes do not serve after {self._ready_s:g} s: {name} ({lack})")
        return await super()._why_late(waiting)

    async def _hang_up(self) -> None:
        if isinstance(self.database, HangsUp):
            await trio.to_thread.run_sync(self.database.hang_up)

    async def _undo_faults(self) -> None:
        if hasattr(self, "_routes"):  # the setup may have failed before
            self._routes.release()
        guard, self._guard = self._guard, None
        if guard is None:
            return
        await self._hang_up()  # a stop may still be under way
        try:
            await undo(self._engine, self._run)
        except ClusterError:
            guard.dismiss(is_done=False)
            await undo(self._engine, self._run)  # raises unless the guard has succeeded
        else:
            guard.dismiss()

    # Nodes and clients -----------------------------------------------------------------------------

    def node_ticks(self) -> dict[str, int]:
        nodes = self.nodes if self._attached else ()
        members = [container for name in nodes for container in self.members(name)]
        return {THIS_MACHINE: ticks_of([container.pid for container in members if container.runs_here()])}

    def members(self, name: str) -> list[Container]:
        return self._containers.members(name)

    def node(self, name: str) -> Node:
        return self._routes.node(name)

    async def server_setups(self) -> dict[str, ServerSetup]:
        """The configuration of a container is in its image and its volumes, so it has no files here."""
        setups = {}
        for name in self.nodes:
            members = self.members(name)
            version = (
                await self.running_database.version(self.node(name)) if name in self.client_nodes else ""
            )
            commands = {one.service or one.name: shlex.join(one.command) for one in members}
            image = f"image {members[0].image}"
            setups[name] = ServerSetup(
                f"{version}, {image}" if version else image, commands, dict(members[0].environment)
            )
        return setups

    async def _readdress(self) -> None:
        self._routes.update()
        self._routes.reserve()
        self.running_database.nodes = tuple(map(self.node, self.client_nodes))
        await self._network.readdress()

    async def _is_ready(self, node: str) -> bool:
        if node in self.client_nodes and not await self._routes.is_confirmed(node):
            return False
        return await super()._is_ready(node)

    async def _has_started(self, name: str) -> bool:
        if not await super()._has_started(name):
            return False
        if self._nodes.uptime_s(name) >= UP_S:
            return True
        first = self.members(name)[0]
        is_alone = [one.network_owner for one in self._containers.containers.values()].count(first.id) == 1
        return is_alone and any(one.serves_others for one in await routes.sockets(self._helper, first))
