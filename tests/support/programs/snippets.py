"""Runs a few lines of Python in a simulated process."""

from __future__ import annotations

import os
import sys
from pathlib import Path

from stormcellar.harness.simulator.programs.cluster import DELAYS, preload_library
from stormcellar.harness.simulator.programs.fork_server import ForkServer
from stormcellar.harness.simulator.programs.host import Program, ProgramHost
from stormcellar.harness.simulator.programs.wires import Station, Wires
from stormcellar.harness.simulator.world.network import Network
from stormcellar.harness.simulator.world.world import MS, SECOND, World

ADDRESS = "10.0.0.1"


def output_of(code: str, folder: Path, seconds: float = 60) -> str:
    """What the lines write until they end, or until the virtual time is over. Errors are a part of it."""
    world, station = World(1), Station("n1", ADDRESS)
    wires = Wires(world, Network(world, DELAYS, {}), {ADDRESS: station})
    hosts, home = {"n1": ADDRESS}, str(folder)
    host = ProgramHost(world, wires, hosts, lambda name, why: None, station, lambda: (), home)
    library, log, file = folder / "preload.so", folder / "log", folder / "snippet.py"
    library.write_bytes(preload_library())
    server = ForkServer(sys.executable, {"LD_PRELOAD": str(library)})
    file.write_text(code)
    try:
        process = host.begin(Program("", server, [str(file)], dict(os.environ), home, log))
        while process.is_running and world.now < seconds * SECOND:
            world.run_until(world.now + MS)
        process.kill()
    finally:
        server.close()
    return log.read_text()
