"""Runs a few lines of Python in a simulated process."""

from __future__ import annotations

import os
import sys
from copy import copy
from pathlib import Path

from stormcellar.harness.cluster.c_libraries import PYTHON_LIBRARY, preloading
from stormcellar.harness.core.world.network import Network
from stormcellar.harness.core.world.world import MS, SECOND, World
from stormcellar.harness.simulator.programs.cluster import DELAYS
from stormcellar.harness.simulator.programs.fork_server import ForkServer
from stormcellar.harness.simulator.programs.host import Program, ProgramHost
from stormcellar.harness.simulator.programs.isolation import Isolation
from stormcellar.harness.simulator.programs.process import Process
from stormcellar.harness.simulator.programs.wires import Station, Wires

HOSTS = {"n1": "10.0.0.1", "n2": "10.0.0.2"}


class Machine:
    """One simulated host, whose directory is `home`. Its programs write to `folder / "log"`. They run in
    `home`, or in `project`, whose files they change only in private copies."""

    def __init__(
        self, folder: Path, seed: int = 1, python: str = sys.executable, project: Path | None = None
    ) -> None:
        self.project = project
        self.world = World(seed)
        self._stations = {address: Station(name, address) for name, address in HOSTS.items()}
        network = Network(
            self.world,
            DELAYS,
            dict.fromkeys(HOSTS, lambda _, packet: packet.arrive()),
            lambda packet: packet.size,
        )
        self._wires = Wires(self.world, network, self._stations)
        self._hosts: list[ProgramHost] = []
        self.server = ForkServer(python, preloading(PYTHON_LIBRARY, folder))
        self._become("n1", folder)

    def _become(self, name: str, folder: Path) -> None:
        self.folder, self.home = folder, folder / "home"
        self.home.mkdir(parents=True, exist_ok=True)
        station, places = self._stations[HOSTS[name]], (str(self.home), str(folder / "kept"))
        self.host = ProgramHost(self.world, self._wires, HOSTS, lambda *_: None, station, tuple, *places)
        self.host.isolation = Isolation(["home"], folder, folder, folder, self.project).of_node("home")
        self.host.keep_files()
        self._hosts.append(self.host)

    def neighbour(self) -> Machine:
        """Adds the host n2 to the same world. It ends with this machine."""
        other = copy(self)
        other._become("n2", self.folder / "n2")
        return other

    def __enter__(self) -> Machine:
        return self

    def __exit__(self, *error: object) -> None:
        for host in self._hosts:
            host.kill()
        self.server.close()

    def start(self, code: str, **env: str) -> Process:
        file = self.folder / "snippet.py"
        file.write_text(code)
        self.host.start()
        cwd, log = str(self.project or self.home), self.folder / "log"
        return self.host.begin(Program("", self.server, [str(file)], os.environ | env, cwd, log))

    def run(self, code: str, seconds: float = 60, **env: str) -> str:
        """What the lines write until they end, or until the virtual time is over. Errors are a part of it."""
        before, until = len(self.output()), self.world.now + seconds * SECOND
        process = self.start(code, **env)
        while process.is_running and self.world.now < until:
            self.world.run_until(self.world.now + MS)
        self.host.kill()
        return self.output()[before:]

    def output(self) -> str:
        log = self.folder / "log"
        return log.read_text() if log.exists() else ""

    def lose_power(self) -> None:
        self.host.lose_power(lambda length: 0)


def output_of(code: str, folder: Path, seconds: float = 60) -> str:
    """Runs the lines on a new machine, and returns the whole log in `folder`."""
    with Machine(folder) as machine:
        machine.run(code, seconds)
        return machine.output()
