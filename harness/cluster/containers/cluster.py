"""The cluster `containers`: nodes are the containers of a Compose project, or others that the user names.

A run changes or removes only what it has created itself, unless the user has asked for more. Normally it
starts a private copy of the project (`isolation.py`, `project.py`). Containers that the user has started are
tested as they are and left running (`target.py`). Wherever the database may have values already, the clients'
keys get a prefix of the run's own.

A restart policy does not hide a crash loop, because at the end of a run, a node that has restarted by itself
must serve or stay up. Health checks fail while a container is paused, so a program that restarts unhealthy
containers ends that fault early.
"""

from __future__ import annotations

import os
import shlex
import sys
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from secrets import token_hex
from typing import Any, Final

import trio

from stormcellar.escape import one_line
from stormcellar.harness.cluster.attached.prefixed import Prefixed
from stormcellar.harness.cluster.containers import routes, target
from stormcellar.harness.cluster.containers.clients import ClientRoutes, introduce
from stormcellar.harness.cluster.containers.clocks import ClockFaults
from stormcellar.harness.cluster.containers.container import Container
from stormcellar.harness.cluster.containers.disks import NO_SLOW_DISKS, DiskFaults, make_volumes_small
from stormcellar.harness.cluster.containers.engine import Engine, find_engine
from stormcellar.harness.cluster.containers.helper import FILE, NODES, Helper
from stormcellar.harness.cluster.containers.model import network_owner
from stormcellar.harness.cluster.containers.network import NetworkFaults
from stormcellar.harness.cluster.containers.nodes import ContainerNodes
from stormcellar.harness.cluster.containers.options import ComposeOptions
from stormcellar.harness.cluster.containers.project import PrivateProject
from stormcellar.harness.cluster.containers.recovery import Guard, undo
from stormcellar.harness.cluster.containers.target import Private, Running
from stormcellar.harness.cluster.own_control import OwnControl
from stormcellar.harness.cluster.real_nodes import Background, RealNodes, late_nodes
from stormcellar.harness.core.interfaces.calls import Caller
from stormcellar.harness.core.interfaces.cluster import (
    THIS_MACHINE,
    ClusterError,
    Evidence,
    Grudge,
    NodeState,
    NotSent,
    PacketConditions,
    Side,
    TooSlow,
    Unavailable,
    check_nodes,
    listed,
)
from stormcellar.harness.core.interfaces.fault import HostNeed, OwnFault
from stormcellar.harness.core.interfaces.servers import ServerSetup
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.runner.deaths import Deaths
from stormcellar.harness.definitions.database.database import Database
from stormcellar.harness.definitions.database.node import Node
from stormcellar.harness.definitions.database.running_database import RunningDatabase
from stormcellar.harness.hosts.agent.linux.proc import ticks_of

READY_S: Final = 60.0
SERVE_LIMIT_S: Final = 6.0
"""The time in which a node should serve after a later start. It may not, because it may be cut off."""
UP_S: Final = 3.0
"""A node without clients counts as started once it listens on a port, or has stayed up this long."""
STABLE_S: Final = 5.0
SETTLE_LIMIT_S: Final = 20.0
"""At the end of a run, a node that may be crashing must stay up for `STABLE_S` within this time."""
SECRET: Final = "STORMCELLAR_SECRET"
"""The environment variable with the password of the database, if it has one."""


class ContainerService(Database):
    """A service in containers, whose clients are functions."""

    name = "containers"
    every_node_serves = True

    def __init__(self, port: int) -> None:
        self.port = port


class ContainerCluster(RealNodes):
    """Implements `Cluster`, `Confirming`, `Settling`, `Roles`, `Kill`, `Stop` and `Pause`. It hands the
    faults of `Partition`, `ClientPartition`, `Packets`, `Clock`, `Strobe`, `Drift` and `Disk` to its parts,
    which `setup` makes anew for each run."""

    name = "containers"
    needs: Collection[HostNeed] = ()
    """Those of the run's faults."""

    _engine: Engine
    _helper: Helper
    _routes: ClientRoutes
    _network: NetworkFaults
    _clocks: ClockFaults
    _disks: DiskFaults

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
        self.nodes = tuple(nodes)
        self.client_nodes = clients or self.nodes
        check_nodes(clients, self.nodes)
        self.database = database
        if "secret" not in vars(database):
            database.secret = os.environ.get(SECRET, "")
        self._running_database = RunningDatabase(database, ())
        self.role_names = self._running_database.role_names
        self._wanted = nodes
        self._options = ComposeOptions((place,)) if isinstance(place, Path) else place
        self._labels = {FILE: str(self._options.files()[0].resolve())} if self._options else {}
        self._ready_s = ready_s
        self._target: Running | Private | ClusterError | None = None
        """What `confirm` has found out for the next `setup`."""
        self._containers: ContainerNodes | None = None
        self._deaths = Deaths()
        self._run = ""
        self._prefix = ""
        self._warning = ""
        """The last one that was printed."""
        self._logs = Path()
        self._guard: Guard | None = None
        self._watching = Background()
        self._own_control = OwnControl(self)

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

    async def setup(self, run_dir: Path) -> None:
        self._logs, self._deaths, self._containers = run_dir / "nodes", Deaths(), None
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
        await introduce(self._engine, self.database, self._nodes.members(self.client_nodes[0])[0])
        self._routes = ClientRoutes(self._helper, self._nodes, self.client_nodes, self.database, remote_host)
        self._network = NetworkFaults(self._engine, self._helper, self._nodes, self._routes.sources)
        self._nodes.on_change = self._readdress
        await self._nodes.look()
        await self._readdress()
        await self._network.check(self.needs)
        self._watching.start(self._nodes.watch)
        await self._until_all_serve()
        await self._running_database.once(is_configured=True)

    async def _find_target(self) -> Running | Private:
        self._engine = await find_engine()
        if self._options is None:
            return await target.by_ids(self._engine, self._wanted, self.needs)
        return await target.of_project(self._engine, self._options, self._wanted, self.needs)

    async def _use(self, running: Running, run_dir: Path) -> None:
        """Begins a run on the user's containers."""
        self._warn(running)
        self._deaths.notes += [running.warning] * bool(running.warning)
        nodes = self._choose(running.containers)
        owners = {name: [nodes.network_of(one) for one in nodes.members(name)] for name in self.nodes}
        modes = {name: [(one.id, one.network_mode) for one in own] for name, own in owners.items()}
        target.check_networks(modes, self.needs)
        self._run, self._prefix = running.name, f"{token_hex(4)}-"
        self._guard = Guard(self._engine, self._run, run_dir / "guard.log")
        ids = ",".join([container.id for name in self.nodes for container in nodes.members(name)])
        self._helper = await Helper.for_networks(self._engine, self._run, {**self._labels, NODES: ids})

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
        self._prefix = f"{token_hex(4)}-" if project.has_data or share else ""
        if HostNeed.OWN_CLOCK in self.needs:
            self._clocks = ClockFaults(run_dir / "clocks", self.states)
            self._clocks.install(project.model, private.services)
        nodes = self._choose(await project.create())
        if HostNeed.OWN_DISK in self.needs:
            self._disks = await DiskFaults.start(self._engine, self._run, nodes)
        await project.start()

    def _choose(self, found: Sequence[Container]) -> ContainerNodes:
        self._containers = ContainerNodes(
            self._engine, target.choose(self._wanted, found), found, self._deaths
        )
        return self._containers

    async def _until_all_serve(self) -> None:
        """Raises `ClusterError` as soon as it is clear that a node will not serve."""

        async def wait_for(name: str) -> None:
            while not await self._is_ready(name):
                self._running_database.check_settings(name)
                if deaths := self._deaths.unexpected():
                    raise ClusterError(deaths[0])
                await trio.sleep(self.poll_s * 10)

        try:
            waiting = await late_nodes(self.nodes, wait_for, self._ready_s)
        except ExceptionGroup as errors:  # several nodes may fail at once, and one reason is enough
            raise errors.exceptions[0] from None
        for name in waiting:
            if name in self._nodes.restarted:
                raise ClusterError(
                    f"{name} keeps crashing at its start: {await self._nodes.last_words(name)}"
                )
            if name in self.client_nodes and not self._routes.sources(name):
                lack = await self._routes.lack(name)
                raise TooSlow(f"nodes do not serve after {self._ready_s:g} s: {name} ({lack})")
        if waiting:
            raise self._running_database.late(waiting, self._ready_s)

    async def settle(self) -> None:
        """A restart policy hides a crash loop, because the container is "running" again and again. Such a
        node is dead, just as it would be without the policy."""
        nodes = self._nodes
        doubtful = (nodes.restarted | nodes.struck - {*self.client_nodes}) - nodes.ended - self._deaths.keys()

        async def wait_for(name: str) -> None:
            await nodes.look()
            if any(container.status == "restarting" for container in nodes.members(name)):
                await nodes.start([name])  # do not wait for the engine's delay
            while nodes.uptime_s(name) < STABLE_S and name not in self._deaths:
                if name in self.client_nodes and await self._is_ready(name):
                    return
                await trio.sleep(0.5)
                await nodes.look()

        self._deaths.strike(doubtful & nodes.struck)
        for name in await late_nodes(sorted(doubtful), wait_for, SETTLE_LIMIT_S):
            self._deaths.add(name, f"the container of {name} keeps crashing: {await nodes.last_words(name)}")

    async def teardown(self) -> None:
        with trio.CancelScope(shield=True):
            await self._watching.stop()
            if hasattr(self, "_routes"):  # the setup may have failed before
                self._routes.release()
            guard, self._guard = self._guard, None
            if guard is None:
                return
            await self.fetch_logs()
            try:
                await undo(self._engine, self._run)
            except ClusterError:
                guard.dismiss(is_done=False)
                await undo(self._engine, self._run)  # raises unless the guard has succeeded
            else:
                guard.dismiss()

    async def fetch_logs(self) -> None:
        for name in self.nodes if self._containers else ():
            with suppress(ClusterError, OSError):
                log = self._logs / f"{name}.log"
                log.write_bytes(b"")
                for container in self._nodes.members(name):
                    await self._engine.append_logs(container.id, log)

    # Nodes and clients -----------------------------------------------------------------------------

    @property
    def _nodes(self) -> ContainerNodes:
        assert self._containers is not None
        return self._containers

    def node_ticks(self) -> dict[str, int]:
        nodes = self.nodes if self._containers else ()
        members = [container for name in nodes for container in self.members(name)]
        return {THIS_MACHINE: ticks_of([container.pid for container in members if container.runs_here()])}

    def states(self) -> dict[str, NodeState]:
        return {name: self._containers.state(name) if self._containers else "down" for name in self.nodes}

    def members(self, name: str) -> list[Container]:
        return self._nodes.members(name)

    def node(self, name: str) -> Node:
        """The node as clients reach it."""
        return self._routes.node(name)

    async def connect(self, node: str) -> Caller:
        if self.states()[node] == "down" and not self._running_database.has_free_clients:
            raise NotSent(f"{node} is down")
        session = await self.open_session(node)
        return Prefixed(session, self._prefix) if self._prefix else session

    async def open_session(self, node: str) -> Any:
        """A `Caller`. Raises `NotSent`."""
        return await self._running_database.connect(self.node(node))

    async def own_fault(
        self, own: OwnFault, nodes: Sequence[str] | None, workload: Workload | None
    ) -> Evidence:
        call = partial(self._running_database.own_fault, own, nodes, workload, self.node)
        return await self._own_control.around(own, nodes is None, call)

    def own_control(self) -> OwnControl:
        return self._own_control

    async def roles(self) -> Mapping[str, tuple[str, ...]]:
        return await self._running_database.roles(self._nodes.in_state(self.client_nodes, "up"))

    async def server_setups(self) -> dict[str, ServerSetup]:
        """The configuration of a container is in its image and its volumes, so it has no files here."""
        setups = {}
        for name in self.nodes:
            members = self.members(name)
            version = (
                await self._running_database.version(self.node(name)) if name in self.client_nodes else ""
            )
            commands = {one.service or one.name: shlex.join(one.command) for one in members}
            image = f"image {members[0].image}"
            setups[name] = ServerSetup(
                f"{version}, {image}" if version else image, commands, dict(members[0].environment)
            )
        return setups

    def releases(self) -> dict[str, str]:
        """The images decide what containers run."""
        return {}

    def log_sizes(self) -> dict[str, int]:
        """The logs are only fetched at the end."""
        return {}

    async def _readdress(self) -> None:
        self._routes.update()
        self._running_database.nodes = tuple(map(self.node, self.client_nodes))
        await self._network.readdress()

    async def _is_ready(self, node: str) -> bool:
        if node in self.client_nodes:
            return await self._routes.is_confirmed(node) and await self._running_database.serves(
                self.node(node)
            )
        await self._nodes.look()
        if self._nodes.state(node) == "down":
            return False
        if self._nodes.uptime_s(node) >= UP_S:
            return True
        first = self.members(node)[0]
        is_alone = [one.network_owner for one in self._nodes.containers.values()].count(first.id) == 1
        return is_alone and any(one.serves_others for one in await routes.sockets(self._helper, first))

    # Faults ----------------------------------------------------------------------------------------

    async def kill(self, nodes: tuple[str, ...]) -> Evidence:
        evidence = await self._nodes.kill(nodes)
        self._routes.reserve()
        return evidence

    async def stop(self, nodes: tuple[str, ...]) -> Evidence:
        evidence = await self._nodes.stop(nodes)
        self._routes.reserve()
        return evidence

    async def start(self, nodes: tuple[str, ...]) -> Evidence:
        began_s = trio.current_time()
        awaited = [name for name in self.still_starting() if name in nodes]
        self._routes.release()
        try:
            awaited += await self._nodes.start([name for name in nodes if name not in self.held])
        finally:
            self._routes.reserve()
        self.starting.difference_update(awaited)
        return await self._serving_again(awaited, began_s, SERVE_LIMIT_S)

    async def pause(self, nodes: tuple[str, ...]) -> Evidence:
        return await self._nodes.pause(nodes)

    async def resume(self, nodes: tuple[str, ...]) -> Evidence:
        return await self._nodes.resume(nodes)

    async def cut(self, grudge: Grudge) -> Evidence:
        return await self._network.cut(grudge)

    async def heal(self) -> Evidence:
        return await self._network.heal()

    async def cut_clients(self, nodes: tuple[str, ...]) -> Evidence:
        return await self._network.cut_clients(nodes)

    async def heal_clients(self) -> Evidence:
        return await self._network.heal_clients()

    async def shape(self, nodes: tuple[str, ...], behaviour: PacketConditions) -> Evidence:
        return await self._network.shape(nodes, behaviour)

    async def unshape(self) -> Evidence:
        return await self._network.unshape()

    async def reset_connections(self, nodes: tuple[str, ...], side: Side, fraction: float) -> Evidence:
        return await self._network.reset_connections(nodes, side, fraction)

    async def stop_resetting(self) -> Evidence:
        return await self._network.stop_resetting()

    async def cancel_operations(self, nodes: tuple[str, ...], fraction: float, seed: int) -> Evidence:
        return self._running_database.cancellations.begin(nodes, fraction, seed)

    async def stop_cancelling(self) -> Evidence:
        return self._running_database.cancellations.end()

    async def bump(self, offsets_ms: Mapping[str, int]) -> Evidence:
        return await self._clocks.bump(offsets_ms)

    async def strobe(self, deltas_ms: Mapping[str, int], period_ms: int) -> Evidence:
        return await self._clocks.strobe(deltas_ms, period_ms)

    async def drift(self, rates_ppm: Mapping[str, int]) -> Evidence:
        return await self._clocks.drift(rates_ppm)

    async def reset(self) -> Evidence:
        return await self._clocks.reset()

    async def fill(self, nodes: tuple[str, ...]) -> Evidence:
        self._deaths.strike(nodes)  # they may exit now
        return await self._disks.fill(nodes)

    async def slow(self, nodes: tuple[str, ...], delay_ms: int | None = None) -> Evidence:
        raise ClusterError(NO_SLOW_DISKS)

    async def mend_disks(self) -> Evidence:
        """Also starts the nodes that have exited in the meantime."""
        nodes = await self._disks.empty()
        ended = tuple(self._nodes.in_state(nodes, "down"))
        started = (await self.start(ended)).detail if ended else "all went on"
        return Evidence(bool(nodes), f"have space again: {listed(nodes)}; {started}")
