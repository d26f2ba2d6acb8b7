"""A `Database` on hosts."""

from __future__ import annotations

import socket
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final

import trio

from stormcellar.dialing import plain_reason
from stormcellar.harness.core.interfaces.calls import Caller
from stormcellar.harness.core.interfaces.cluster import ClusterError, Evidence, Session
from stormcellar.harness.core.interfaces.fault import OwnFault
from stormcellar.harness.core.interfaces.servers import ServerSetup
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.definitions.database.base import Daemon, Site
from stormcellar.harness.definitions.database.cancellation import Cancellations
from stormcellar.harness.definitions.database.database import Database
from stormcellar.harness.definitions.database.hidden_programs import why_hidden
from stormcellar.harness.definitions.database.install import install
from stormcellar.harness.definitions.database.node import Node
from stormcellar.harness.definitions.database.node_control import NodeControl
from stormcellar.harness.definitions.database.running_database import (
    CONNECT_S,
    PREPARE_S,
    VERSION_S,
    RunningDatabase,
    command_as,
    name_of,
)
from stormcellar.harness.hosts.ssh.host import Dial

DIALS_MAX: Final = 200
"""Connections that are being opened at the same time, each in a thread."""


class HostedDatabase:
    """Implements `System`. `path` is the `PATH` of the programs, if it is not the hosts' usual one."""

    def __init__(self, database: Database, path: str = "") -> None:
        self.database = database
        self._env = {"PATH": path} if path else {}
        self.name = name_of(database)
        self.port = database.port
        self.peer_ports = database.peer_ports
        self.begins_anew = database.traits.begins_anew
        self.authenticates = database.traits.authenticates
        self._running = RunningDatabase(database, ())
        self.role_names = self._running.role_names
        self._pythons: dict[str, tuple[str, ...]] = {}
        self._dials = trio.CapacityLimiter(DIALS_MAX)

    @property
    def running(self) -> RunningDatabase:
        return self._running

    @property
    def cancellations(self) -> Cancellations:
        return self._running.cancellations

    async def setup(self, site: Site, sites: Sequence[Site]) -> None:
        names = [peer.node for peer in sites]
        if self._env and site.node == names[0] and (reason := why_hidden(self.database, names)):
            raise ClusterError(reason)
        if (package := self.database.traits.package) is not None:
            self._pythons[site.node] = await install(site.host, package)
        nodes, here = [self._node_at(peer) for peer in sites], site.host.host
        self._running = RunningDatabase(self.database, nodes, here.enter, partial(self._dialed, here.dial))
        await self.prepare(site)

    async def prepare(self, site: Site) -> None:
        """Makes the node's files and its first data."""
        node, user = self._node(site), self.database.user
        await site.run(["install", "-d", "-o", user, "-m", "750", node.home, node.data])
        await self.write_files(site, self._running.describe(self.database.files, node))
        for command in self._running.describe(self.database.prepare, node):
            await self.run(site, command)

    async def run(self, site: Site, command: str | Sequence[str]) -> None:
        variables = [f"{name}={value}" for name, value in self._env.items()]
        as_user = command_as(self.database.user, command)
        await site.run(["timeout", str(PREPARE_S), "env", *variables, *as_user])

    async def write_files(self, site: Site, files: Mapping[str, str]) -> None:
        for path, text in files.items():
            words = [
                "install",
                "-D",
                "-m",
                "600",
                "-o",
                self.database.user,
                "/dev/stdin",
                f"{site.home}/{path}",
            ]
            await site.run(words, text.encode())

    async def has_program(self, site: Site, program: str) -> bool:
        env = {**self._env, **self._running.describe(self.database.environment, self._node(site))}
        path = [f"PATH={env['PATH']}"] if "PATH" in env else []
        script = 'found=$(command -v -- "$1") && test -x "$found" && echo yes || echo no'
        done = await site.run(["env", "-C", site.home, *path, "/bin/sh", "-c", script, "sh", program])
        return done.stdout.strip() == b"yes"

    def daemons(self, site: Site) -> tuple[Daemon, ...]:
        node, describe = self._node(site), self._running.describe
        env = {**self._env, **describe(self.database.environment, node)}
        return tuple(
            Daemon(name, command_as(self.database.user, command), f"{node.home}/{name}.log", env)
            for name, command in describe(self.database.commands, node).items()
        )

    def data(self, site: Site) -> str:
        return f"{site.home}/data"

    def logs(self, site: Site) -> tuple[str, ...]:
        """None before the setup, which may have been cancelled."""
        return tuple(daemon.log for daemon in self.daemons(site)) if self._running.nodes else ()

    async def started(self) -> None:
        """Called once, when all nodes serve."""
        await self._running.once()

    async def server_setup(self, site: Site) -> ServerSetup:
        async def output(words: Sequence[str]) -> str:
            variables = [f"{name}={value}" for name, value in self._env.items()]
            limited = ["timeout", "-k", "1", str(VERSION_S), "env", "-C", site.home, *variables, *words]
            done = await site.run(limited)
            return (done.stdout or done.stderr).decode(errors="replace")

        return await self._running.server_setup(self._node(site), self._node(site), output)

    async def connect(self, site: Site) -> Caller | Session:
        return await self._running.connect(self._node(site))

    async def serves(self, site: Site) -> bool:
        return await self._running.serves(self._node(site))

    def late(self, nodes: Sequence[str], limit_s: float) -> Exception:
        return self._running.late(nodes, limit_s)

    async def time(self, site: Site) -> float | None:
        return await self._running.time(self._node(site))

    async def own_fault(
        self,
        own: OwnFault,
        nodes: Sequence[str] | None,
        workload: Workload | None,
        control: NodeControl | None = None,
    ) -> Evidence:
        return await self._running.own_fault(own, nodes, workload, control=control)

    async def roles(self, sites: Sequence[Site], running: Sequence[str]) -> Mapping[str, tuple[str, ...]]:
        return await self._running.roles(running)

    async def teardown(self, site: Site) -> None:
        """All files are below `home`."""

    async def _dialed(self, dial: Dial, host: str, port: int) -> socket.socket:
        try:
            return await trio.to_thread.run_sync(
                dial, host, port, CONNECT_S, abandon_on_cancel=True, limiter=self._dials
            )
        except OSError as error:
            raise OSError(plain_reason(error)) from None

    def _node_at(self, site: Site) -> Node:
        node = Node(site.node, site.address, self.port, site.home, site.address)
        return node._replace(python=self._pythons[site.node]) if site.node in self._pythons else node

    def _node(self, site: Site) -> Node:
        return self._running.node(site.node)
