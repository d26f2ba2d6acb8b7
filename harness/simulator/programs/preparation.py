"""Makes the first data of the nodes, by running their `prepare` commands or by copying an earlier result."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from stormcellar.harness.cluster.base import ClusterError
from stormcellar.harness.simulator.programs import templates
from stormcellar.harness.simulator.programs.host import ProgramHost, last_line
from stormcellar.harness.simulator.programs.process import until_ended
from stormcellar.harness.simulator.programs.starts import Starts
from stormcellar.harness.simulator.world.world import SECOND, World
from stormcellar.harness.systems.node import Node
from stormcellar.harness.systems.running_database import PREPARE_S


def copy_prepared(starts: Starts, make: Callable[[Path], int]) -> templates.Prepared | None:
    """Fills the nodes' directories with prepared data. Returns None if each run has to prepare its own.
    `make` prepares the nodes in the directory that it gets, and returns the virtual time that this took."""
    if not (name := starts.running.database.preparation):
        return None
    return templates.copy((name, tuple(node.name for node in starts.running.nodes)), make, starts.homes)


async def prepare_node(world: World, starts: Starts, host: ProgramHost, node: Node) -> None:
    """Runs the commands that make the node's first data, one after the other."""
    commands = starts.running.describe(starts.running.database.prepare, node)
    if commands:
        host.keep_files()  # so that their syncs have a place
    for number, command in enumerate(commands):
        program = starts.program(node, f"prepare-{number}", command)
        process = host.begin(program)
        process.is_stopping = True
        await until_ended(world, [process], int(PREPARE_S * SECOND))
        host.kill()
        if process.status != 0:
            ended = f"ended with status {process.status}" if process.status else f"ran for {PREPARE_S:g} s"
            raise ClusterError(f"{process.name} {ended}: {last_line(program.log)}")
    host.keep_files()
