"""Runs a few lines of Python in a simulated process."""

from __future__ import annotations

import os
import sys
from pathlib import Path

from stormcellar.harness.simulator.programs.cluster import DELAYS, preload_library
from stormcellar.harness.simulator.programs.fork_server import ForkServer
from stormcellar.harness.simulator.programs.host import Program, ProgramHost
from stormcellar.harness.simulator.programs.process import Process
from stormcellar.harness.simulator.programs.wires import Station, Wires
from stormcellar.harness.simulator.world.network import Network
from stormcellar.harness.simulator.world.world import MS, SECOND, World

ADDRESS = "10.0.0.1"


class Machine:
    """One simulated host, whose directory is `home`. Its programs write to `folder / "log"`."""

    def __init__(self, folder: Path, seed: int = 1, python: str = sys.executable) -> None:
        self.folder, self.home, self.world = folder, folder / "home", World(seed)
        self.home.mkdir(exist_ok=True)
        station = Station("n1", ADDRESS)
        wires = Wires(self.world, Network(self.world, DELAYS, {}), {ADDRESS: station})
        places = str(self.home), str(folder / "kept")
        self.host = ProgramHost(self.world, wires, {"n1": ADDRESS}, lambda *_: None, station, tuple, *places)
        self.host.keep_files()
        library = folder / "preload.so"
        library.write_bytes(preload_library())
        self.server = ForkServer(python, {"LD_PRELOAD": str(library)})

    def __enter__(self) -> Machine:
        return self

    def __exit__(self, *error: object) -> None:
        self.host.kill()
        self.server.close()

    def start(self, code: str, **env: str) -> Process:
        file = self.folder / "snippet.py"
        file.write_text(code)
        self.host.start()
        log = self.folder / "log"
        return self.host.begin(Program("", self.server, [str(file)], os.environ | env, str(self.home), log))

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
