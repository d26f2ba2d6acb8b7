"""Decides how the programs of a run are started: by which server, in which environment, and with which rules
for files."""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping, Sequence
from functools import cached_property
from pathlib import Path
from typing import Final

from stormcellar.harness.cluster.c_libraries import PYTHON_LIBRARY, preloading
from stormcellar.harness.cluster.workers import needs_runtime_directory
from stormcellar.harness.core.interfaces.cluster import ClusterError, antithesis_output
from stormcellar.harness.core.world.clock import EPOCH_NS, WallClock
from stormcellar.harness.core.world.world import SECOND
from stormcellar.harness.definitions.database.inherited import inherited_by
from stormcellar.harness.definitions.database.node import Node
from stormcellar.harness.definitions.database.running_database import RunningDatabase
from stormcellar.harness.simulator.inside import program as programs
from stormcellar.harness.simulator.inside.clients import PORT as CLIENTS_PORT
from stormcellar.harness.simulator.native.launcher import Launcher
from stormcellar.harness.simulator.programs.host import Program, ProgramHost
from stormcellar.harness.simulator.programs.isolation import Isolation
from stormcellar.harness.simulator.programs.libraries import Libraries
from stormcellar.harness.simulator.programs.templates import Prepared
from stormcellar.harness.simulator.programs.warm_starts import RunServers, Wanted
from stormcellar.harness.simulator.protocol import Port, journal
from stormcellar.harness.simulator.protocol.order import CLIENTS

CLIENTS_MODULE: Final = "stormcellar.harness.simulator.inside.clients"
WORKLOAD_MODULES: Final = (
    "stormcellar.harness.one_run.assembly.client_functions",
    "stormcellar.harness.definitions.scenario.workload",
)
CALL_GETENV: Final = frozenset({"chown", "initdb", "mariadbd", "postgres", "redis-server", "valkey-server"})
"""Programs that ask for each variable by its name. Others, such as shells, may read any without a trace."""


class Starts:
    """`homes` has a directory for each node, and `logs` gets the output of the programs. `scratch` is the
    run's temporary directory. Without `cwd`, programs run in their node's directory. `objects` are the user's
    classes and functions that clients and nodes will use. `is_preparing` marks the simulation that only makes
    the nodes' first data."""

    def __init__(
        self,
        running: RunningDatabase,
        homes: Path,
        logs: Path,
        scratch: Path,
        cwd: Path | None,
        objects: Sequence[object],
        is_preparing: bool = False,
    ) -> None:
        self.running = running
        self.homes = homes
        self.logs = logs
        self.scratch = scratch
        self.cwd = cwd
        self.launcher = Launcher(scratch)
        self.journal = scratch / "journal"
        """What the preparation has used (`protocol/journal.py`)."""
        self._objects = objects
        self._libraries = Libraries()
        self._accepting: set[Port] = set()
        """The ports at which the process of the clients has accepted connections."""
        self._is_preparing = is_preparing
        self._servers = RunServers(Wanted(), self.preload)
        self._isolation: Isolation | None = None

    def preload(self) -> dict[str, str]:
        """The environment that loads the C libraries. Raises `ClusterError` if they cannot be built."""
        return preloading(PYTHON_LIBRARY, self.scratch)

    def isolate(
        self, hosts: Mapping[str, ProgramHost], clients: ProgramHost, prepared: Prepared | None = None
    ) -> None:
        """Gives the hosts their rules for files. With prepared data, their clocks continue from the first
        full second after the preparation."""
        own = self.homes, self.logs, self.scratch, self.cwd, self.running.database.shared
        noted = self.journal if self._is_preparing else None
        self._isolation = Isolation(list(hosts), *own, prepared.place if prepared else None, noted)
        self._accepting = clients.station.accepting
        self._note(b"")
        clients.isolation = self._isolation.of_clients()
        for name, host in hosts.items():
            host.isolation = self._isolation.of_node(name)
        if prepared:
            for host in (*hosts.values(), clients):
                host.clock = WallClock(EPOCH_NS + (prepared.duration_ns // SECOND + 1) * SECOND)

    def begin(self) -> Program:
        """Writes the nodes' configuration files, and returns the program of the clients, which starts first.
        Raises `ClusterError`."""
        nodes = self.running.nodes
        try:
            for node in nodes:
                self.running.write_files(node)
        except OSError as error:
            raise ClusterError(f"the simulated nodes cannot be prepared: {error}") from None
        own = self.running.describe(self.running.database.client_environment, nodes[0])
        env = {**os.environ, **own, "PYTHONPATH": os.pathsep.join(sys.path)}
        self._servers = RunServers(self.wanted, self.preload)
        server = self._servers.server(sys.executable)
        return Program("", server, CLIENTS, env, os.getcwd(), self.logs / f"{CLIENTS}.log")

    def programs(self, node: Node) -> list[Program]:
        """The programs for the next start of a node."""
        commands = self.running.describe(self.running.database.commands, node)
        return [
            self.program(node, "" if len(commands) == 1 else name, words) for name, words in commands.items()
        ]

    def program(self, node: Node, name: str, command: str | Sequence[str]) -> Program:
        """Raises `ClusterError` for a program that cannot be simulated."""
        words, cwd = programs.words(command), str(self.cwd or node.home)
        log = self.logs / (f"{node.name}-{name}.log" if name else f"{node.name}.log")
        own = {"XDG_RUNTIME_DIR": node.home} if needs_runtime_directory(words) else {}
        env = antithesis_output(log) | self._environment(node, own)
        if (found := programs.split(words)) is None:
            self.launcher.check(words[0], env.get("PATH"), cwd)
            if CALL_GETENV.isdisjoint(os.path.basename(word) for word in words):
                self._note(f"{journal.VARIABLE}{journal.ALL_VARIABLES}\0".encode())
            return Program(name, self.launcher, words, env, cwd, log)
        server = self._servers.bare_server if self._libraries.may_use_gevent else self._servers.server
        return Program(name, server(found[0]), found[1], env, cwd, log)

    def notes(self, has_power_failures: bool, compares_files: bool = False) -> list[str]:
        """The notes for the report, including the features that this machine does not allow."""
        lacks = []
        if not all(server.has_fixed_addresses for server in self._servers.used.values()):
            lacks.append("personality(2) is forbidden here, so an order that depends on `id()` may differ")
        of_files = self._isolation.notes(has_power_failures, compares_files) if self._isolation else []
        return [*lacks, *of_files]

    def close(self) -> None:
        """Call it after all processes have been killed."""
        for server in self._servers.used.values() if self._is_preparing else ():
            self._note(server.journal())
        if self._is_preparing and self._accepting - {CLIENTS_PORT}:
            self.journal.unlink()  # a fake has answered, and no journal shows what its code has used
        self._servers.close()

    def _note(self, entries: bytes) -> None:
        if self._is_preparing:
            with self.journal.open("ab") as file:
                file.write(entries)
            self.journal.chmod(0o622)  # a server may become another user

    def _environment(self, node: Node, own: Mapping[str, str] = {}) -> dict[str, str]:
        database = self.running.database
        return {**inherited_by(database), **own, **self.running.describe(database.environment, node)}

    @cached_property
    def wanted(self) -> Wanted:
        """What the fork servers import before the first start."""
        database, libraries = self.running.database, self._libraries
        libraries.of_objects([database, *(database.traits.functions or {}).values(), *self._objects])
        of_clients = libraries.names
        variables = {*antithesis_output(self.logs), "XDG_RUNTIME_DIR", "PYTHONPATH"}
        for node in self.running.nodes:
            for method in (database.environment, database.client_environment):
                variables.update(self.running.describe(method, node))
            path = self._environment(node).get("PYTHONPATH", "").split(os.pathsep)
            for command in self.running.describe(database.commands, node).values():
                if found := programs.split(programs.words(command)):
                    libraries.of_command(found[1], self.cwd or Path(node.home), path)
        groups = (CLIENTS_MODULE, *WORKLOAD_MODULES, *of_clients), tuple(libraries.names)
        return Wanted(
            groups, tuple(sorted(libraries.services)), tuple(sorted(variables | libraries.variables))
        )
