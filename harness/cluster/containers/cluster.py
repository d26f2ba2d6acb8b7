"""The cluster `containers`: nodes are the containers of a Compose project, or others that the user names.

A project that runs already is left running, and its keys get a prefix of the run's own, as they may have
values. Otherwise the harness starts it under a name of its own, and removes it with its data. Images and
Compose files stay as they are."""

from __future__ import annotations

import json
import os
from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path
from secrets import token_hex
from typing import Any, Final

import trio

from stormcellar.harness.calls import Caller
from stormcellar.harness.cluster.base import ClusterError, NotSent, listed
from stormcellar.harness.cluster.containers import project as projects
from stormcellar.harness.cluster.containers.clocks import ClockFaults
from stormcellar.harness.cluster.containers.container import Container
from stormcellar.harness.cluster.containers.disks import NO_SLOW_DISKS, DiskFaults
from stormcellar.harness.cluster.containers.engine import find_engine
from stormcellar.harness.cluster.containers.helper import RUN, Helper
from stormcellar.harness.cluster.containers.network import NetworkFaults
from stormcellar.harness.cluster.containers.options import ComposeOptions
from stormcellar.harness.cluster.containers.prefixed import Prefixed
from stormcellar.harness.cluster.containers.recovery import Guard, undo
from stormcellar.harness.cluster.deaths import Deaths
from stormcellar.harness.cluster.real_nodes import Background
from stormcellar.harness.fault import HostNeed
from stormcellar.harness.settings import PlanError
from stormcellar.harness.systems.database import Database

READY_S: Final = 60.0
SECRET: Final = "STORMCELLAR_SECRET"
"""The environment variable with the password of the database, if it has one."""


class ContainerService(Database):
    """A service in containers, whose clients are functions."""

    name = "containers"

    def __init__(self, port: int) -> None:
        self.port = port


class ContainerCluster(NetworkFaults, ClockFaults, DiskFaults):
    """Implements `Cluster`, `Kill`, `Stop`, `Pause`, `Partition`, `ClientPartition`, `Packets`, `Clock`,
    `Strobe`, `Drift`, `Disk` and `Roles`."""

    name = "containers"
    needs: Collection[HostNeed] = ()
    """Those of the run's faults."""

    def __init__(
        self,
        database: Database,
        nodes: Mapping[str, str],
        place: ComposeOptions | Path | None,
        clients: tuple[str, ...] = (),
        ready_s: float = READY_S,
    ) -> None:
        """`nodes`: by name, the services of a Compose file (`place`), or without one the ids of containers,
        joined by `+`. Raises `PlanError`."""
        paths = place.paths if isinstance(place, ComposeOptions) else (place,) if place else ()
        if missing := [path for path in paths if not path.is_file()]:
            raise PlanError(f"--compose: there is no file {missing[0]}")
        super().__init__(database, tuple(nodes), clients)
        self.database = database
        if "secret" not in vars(database):
            database.secret = os.environ.get(SECRET, "")
        self.role_names = self._running_database.role_names
        self._wanted = nodes
        self._files = [path.absolute() for path in paths]
        self._ready_s = ready_s
        self._run = ""
        self._prefix = ""
        self._logs = Path()
        self._guard: Guard | None = None
        self._watching = Background()

    async def setup(self, run_dir: Path) -> None:
        self._logs = run_dir / "nodes"
        self._ids, self._ended, self._deaths = {}, set(), Deaths()
        if HostNeed.STRACE in self.needs:
            raise ClusterError(NO_SLOW_DISKS)
        self._engine = await find_engine(bool(self._files))
        found = await self._find()
        if found or not self._files:
            await self._use(found, run_dir)
        else:
            await self._start_project(run_dir)
        await self._look()
        await self.check_queues(self.needs)
        self._watching.start(self.watch)
        if waiting := await self.until_serving(self.nodes, self._ready_s):
            lacks = self._running_database.not_serving(waiting)
            raise ClusterError(f"nodes do not serve after {self._ready_s:g} s: {lacks}")
        await self._running_database.once(is_configured=True)

    async def _use(self, found: list[Container], run_dir: Path) -> None:
        """Begins a run on containers that run already. Raises `ClusterError`."""
        if not {HostNeed.OWN_CLOCK, HostNeed.OWN_DISK}.isdisjoint(self.needs):
            raise ClusterError("clock and disk faults need a project that the run starts: stop yours before")
        token = token_hex(4)
        self._run = next((container.project for container in found), "") or f"containers-{token}"
        self._prefix = f"{token}-"
        if await self._engine.containers(f"{RUN}={self._run}"):
            remedy = "if it was killed, run harness heal --compose FILE"
            raise ClusterError(f"another run uses {self._run}; {remedy}")
        self._guard = Guard(self._engine, self._run, run_dir / "guard.log")
        await self._open_helper(found)

    async def _start_project(self, run_dir: Path) -> None:
        """Raises `ClusterError`."""
        self._run, self._prefix = projects.OWN + token_hex(4), ""
        self._guard = Guard(self._engine, self._run, run_dir / "guard.log")
        found = await projects.create(self._engine, self._files, self._run)
        files = await self._override(run_dir, found)
        if files != self._files:
            found = await projects.create(self._engine, files, self._run)
        await self._open_helper(found)
        await projects.start(self._engine, files, self._run)

    async def _open_helper(self, found: list[Container]) -> None:
        """Chooses the containers of the nodes. Raises `ClusterError`."""
        self._ids = self._choose(found)
        ids = [id for own in self._ids.values() for id in own]
        filled = ids if HostNeed.OWN_DISK in self.needs else []
        volumes = {name for one in found if one.id in filled for name in one.volumes.values()}
        self._helper = await Helper.start(self._engine, self._run, ids, sorted(volumes))

    async def connect(self, node: str) -> Caller:
        if self._state(node) == "down":
            raise NotSent(f"{node} is down")
        session = await self.open_session(node)
        return Prefixed(session, self._prefix) if self._prefix else session

    async def open_session(self, node: str) -> Any:
        """A `Caller`. Raises `NotSent`."""
        return await self._running_database.connect(self.node(node))

    async def roles(self) -> Mapping[str, tuple[str, ...]]:
        return await self._running_database.roles(self._in_state(self.client_nodes, "up"))

    async def teardown(self) -> None:
        with trio.CancelScope(shield=True):
            await self._watching.stop()
            if self._guard is None:
                return
            await self._save_logs()
            await undo(self._engine, self._run)
            self._guard.dismiss()
            self._guard = None

    async def _override(self, run_dir: Path, found: list[Container]) -> list[Path]:
        """The Compose files, with one that gives nodes clocks and disks of their own if faults need them.
        Raises `ClusterError`."""
        nodes = {id: name for name, ids in self._choose(found).items() for id in ids}
        of_nodes = [container for container in found if container.id in nodes]
        override: dict[str, Any] = {}
        if HostNeed.OWN_CLOCK in self.needs:
            settings = self.override_clocks(run_dir / "clocks")
            override["services"] = {one.service: settings[nodes[one.id]] for one in of_nodes}
            if len(override["services"]) < len(of_nodes):
                raise ClusterError("replicas of a service share its clock, so they cannot have clock faults")
        if HostNeed.OWN_DISK in self.needs:
            override["volumes"] = self.override_volumes(self._run, of_nodes)
        if not override:
            return self._files
        await projects.remove(self._engine, self._run)
        path = run_dir.absolute() / "override.yaml"  # noqa: ASYNC240 -- reads no disk
        path.write_text(json.dumps(override))  # which is YAML, too
        return [*self._files, path]

    async def _find(self) -> list[Container]:
        """The running containers; none if the harness must start the project."""
        if self._files:
            return await projects.running_project(self._engine, self._files[0])
        ids = [id for joined in self._wanted.values() for id in joined.split("+")]
        return await self._engine.inspect(ids)

    def _choose(self, found: list[Container]) -> dict[str, tuple[str, ...]]:
        """The ids of each node's containers. Raises `ClusterError` for a name that no container has."""
        by_name: dict[str, list[str]] = {}
        for container in found:
            for name in {container.id, container.id[:12], container.service, container.replica}:
                by_name.setdefault(name, []).append(container.id)

        def choose(name: str) -> str:
            if len(ids := by_name.get(name, [])) == 1:
                return ids[0]
            services = listed(sorted({container.service for container in found}))
            if ids:
                raise ClusterError(f"{name} has {len(ids)} containers: choose {name}.1, {name}.2, ...")
            raise ClusterError(f"there is no container of {name!r}; there are {services}")

        return {node: tuple(map(choose, names.split("+"))) for node, names in self._wanted.items()}

    async def _save_logs(self) -> None:
        for name, ids in self._ids.items():
            with suppress(ClusterError, OSError):
                logs = [await self._engine.logs(id) for id in ids]
                (self._logs / f"{name}.log").write_text("".join(logs))
