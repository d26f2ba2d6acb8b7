"""Makes the first data of the nodes, by running their `prepare` commands or by copying an earlier result."""

from __future__ import annotations

import os
import shutil
import time
from collections.abc import Callable
from copy import copy
from functools import partial
from hashlib import sha256
from pathlib import Path
from tempfile import gettempdir

from stormcellar.harness.core.interfaces.cluster import ClusterError, TooSlow
from stormcellar.harness.core.world.world import SECOND, World
from stormcellar.harness.definitions.database.node import Node
from stormcellar.harness.definitions.database.running_database import PREPARE_S, RunningDatabase
from stormcellar.harness.simulator.inside.program import words
from stormcellar.harness.simulator.programs import inputs, templates
from stormcellar.harness.simulator.programs.data_cache import DataCache
from stormcellar.harness.simulator.programs.host import STACKS_NS, ProgramHost, last_line
from stormcellar.harness.simulator.programs.process import until_ended
from stormcellar.harness.simulator.programs.starts import Starts
from stormcellar.version import version


def copy_prepared(starts: Starts, make: Callable[[Path], int]) -> templates.Prepared | None:
    """Fills the nodes' directories with prepared data. Returns None if each run has to prepare its own.
    `make` prepares the nodes in the directory that it gets, and returns the virtual time that this took."""
    if not (name := starts.running.database.preparation):
        return None
    key = name, tuple(node.name for node in starts.running.nodes)
    return templates.copy(key, partial(_cached_or_made, starts, make), starts.homes)


def _cached_or_made(
    starts: Starts, make: Callable[[Path], int], place: Path, result: Path
) -> templates.Prepared:
    cache = DataCache(_key(starts))
    if cache.is_on and (record := cache.load(result)):
        templates.shortcuts.update(record.shortcuts)
        return templates.Prepared(Path(record.place), record.duration_ns)
    began_ns = time.time_ns()
    duration_ns = make(place)
    others = starts.logs, starts.scratch
    is_known = cache.is_on and starts.journal.exists()
    if is_known and (used := inputs.of_journal(starts.journal.read_bytes(), place, others, began_ns)):
        cache.store(place, duration_ns, used, templates.shortcuts)
    place.rename(result)
    return templates.Prepared(place, duration_ns)


def _key(starts: Starts) -> str:
    """A digest of all that the harness tells the preparation, without what differs between runs. The shared
    modules count too, because they can change the order of a set."""
    database = copy(starts.running.database)
    database.__dict__["secret"] = ""
    running = RunningDatabase(
        database, [node._replace(home=f"/{node.name}") for node in starts.running.nodes]
    )
    methods = database.files, database.commands, database.environment, database.prepare
    told = [[running.describe(method, node) for method in methods] for node in running.nodes]
    commands = [
        command
        for node in running.nodes
        for command in (
            *running.describe(database.commands, node).values(),
            *running.describe(database.prepare, node),
        )
    ]
    order = [tuple(database.prepared_after(node, running.nodes)) for node in running.nodes]
    programs = [_identity(shutil.which(words(command)[0])) for command in commands]
    simulator = [version(), *map(_identity, sorted(Path(__file__).parents[1].rglob("*.[ch]")))]
    fakes = [(name, tuple(fake.hosts)) for name, fake in database.fakes.items()]
    places = starts.cwd, database.shared, gettempdir(), os.geteuid()
    parts = running.nodes, fakes, told, order, programs, simulator, places, starts.wanted
    return sha256(ascii(parts).encode()).hexdigest()[:32]


def _identity(file: str | Path | None) -> object:
    return file and (os.path.realpath(file), os.stat(file).st_ctime_ns)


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
        status, output = process.status, last_line(program.log)
        if status is None:
            host.ask_for_stacks()
            await world.sleep(STACKS_NS)
        host.kill()
        if status is None:
            raise TooSlow(f"{process.name} ran for {PREPARE_S:g} s: {output}")
        if status:
            raise ClusterError(f"{process.name} ended with status {status}: {output}")
    host.keep_files()
