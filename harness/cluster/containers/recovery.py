"""Undoes all faults of a run: at its end, after it was killed, and for `harness heal --compose`.

All that is needed is in the engine: the labels of the run's helper name its Compose file, its project, and
the user's containers that are its nodes. Its undo log says which of those we have ended or paused."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import trio

from stormcellar.harness.cluster.attached.rules import REMOVE, SHOW
from stormcellar.harness.cluster.containers import project as projects
from stormcellar.harness.cluster.containers.container import PROJECT, Container
from stormcellar.harness.cluster.containers.engine import Engine, Event, end_group, find_engine
from stormcellar.harness.cluster.containers.helper import FILE, NODES, RUN, Command, Helper
from stormcellar.harness.cluster.containers.nodes import start_containers
from stormcellar.harness.cluster.containers.options import ComposeOptions
from stormcellar.harness.cluster.containers.running_project import of_file
from stormcellar.harness.cluster.containers.stopping import await_exits, stop_gracefully
from stormcellar.harness.cluster.containers.undo_log import Changes, read_changes
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.hosts.agent.faults import netem

DONE: Final = b"done\n"
TRIES: Final = 5
"""The engine may still carry out the last commands of the harness."""
TRY_AGAIN_S: Final = 1.0
LAST_WAIT_S: Final = 30.0
"""The further time for a stop that was too slow, because the server may have waited for the run's clients."""


async def undo(engine: Engine, run: str) -> list[str]:
    """Returns a sentence for each thing that was undone. `run`: the name of the project, or of a run without
    one. Raises `ClusterError`."""
    done: list[str] = []
    helpers = await engine.containers(f"{RUN}={run}")
    if projects.is_own(run):
        # The helper that names the file goes last, so that `heal` can still find what an error leaves behind.
        if others := [helper.id for helper in helpers if FILE not in helper.labels]:
            await engine.run("rm", "--force", *others)
        helpers = [helper for helper in helpers if FILE in helper.labels]
        await projects.remove(engine, run)
        done.append(f"{run} was removed")
    for helper in helpers:
        if helper.labels.get(NODES) and helper.status not in (
            "created",
            "configured",
        ):  # else it never started
            if not helper.pid:
                await engine.run("start", helper.id)
            nodes = helper.labels[NODES].split(",")
            done += await _start_again(engine, run, await read_changes(Helper(engine, helper.id)))
            done += await _open_networks(Helper(engine, helper.id), await engine.inspect(nodes))
        await engine.run("rm", "--force", helper.id)
    return done


async def heal(file: Path) -> list[str]:
    """Undoes the faults of all runs with this Compose file or directory. Returns the same as `undo`."""
    engine = await find_engine()
    file = (ComposeOptions((file,)).files()[0] if file.is_dir() else file).resolve()  # noqa: ASYNC240
    runs = {found.project for found in await of_file(engine, file)}
    runs |= {helper.labels[RUN] for helper in await engine.containers(f"{FILE}={file}")}
    return [sentence for run in sorted(runs) for sentence in await undo(engine, run)]


async def _start_again(engine: Engine, run: str, changes: Changes) -> list[str]:
    found = await engine.inspect(changes.paused)
    paused = [node for node in found if node.status == "paused" and changes.has_paused(node)]
    if paused:
        await engine.run("unpause", *[node.id for node in paused])
    if changes.stop_deadline_s:
        ended = [node for node in await engine.inspect(changes.ended) if changes.has_ended(node)]
        await await_exits(engine, ended, max(changes.stop_deadline_s, time.time() + LAST_WAIT_S))
    if down := [
        node for node in await engine.inspect(changes.ended) if not node.pid and changes.has_ended(node)
    ]:
        project = await engine.containers(f"{PROJECT}={run}")
        await start_containers(engine, down, project, partial(stop_gracefully, engine))
    return [*[f"{_name(node)} was paused" for node in paused], *[f"{_name(node)} was down" for node in down]]


async def _open_networks(helper: Helper, nodes: Sequence[Container]) -> list[str]:
    """Removes our rules and queues."""
    done, removing = [], []
    tables = await helper.enter([Command(node, "nft -f -", SHOW) for node in nodes])
    queues = await helper.enter([Command(node, "tc qdisc") for node in nodes])
    for node, rules, disciplines in zip(nodes, tables, queues, strict=True):
        removing.append(Command(node, "nft -f -", REMOVE))
        ours = [queue for queue in netem.qdiscs(disciplines) if queue.root and queue.handle == netem.ROOT]
        removing += [Command(node, f"tc qdisc del dev {queue.device} root") for queue in ours]
        if ours or "chain" in rules:
            done.append(f"{_name(node)} had faults of its network")
    await helper.enter(removing)
    return done


def _name(node: Container) -> str:
    return node.service or node.id[:12]


class Guard:
    """A process in a session of its own, which calls `undo` if its standard input ends without `DONE`,
    because the harness was killed then. It is told of each command for the engine, and first lets those end
    that are still under way."""

    def __init__(self, engine: Engine, run: str, log: Path) -> None:
        with log.open("ab") as output:
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-m", __name__, engine.program, run],
                bufsize=0,
                stdin=subprocess.PIPE,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )
        engine.on_command = self._tell

    def _tell(self, event: Event, group: int) -> None:
        assert self._process.stdin is not None
        with suppress(OSError, ValueError):  # it was killed or dismissed
            self._process.stdin.write(f"{event} {group}\n".encode())

    def dismiss(self, is_done: bool = True) -> None:
        """Waits until it has exited. Unless all is undone, it tries that once more."""
        self._process.communicate(DONE if is_done else b"")


async def _undo_all(engine: Engine, run: str, commands: dict[int, bool]) -> None:
    for group, is_long in commands.items():
        await end_group(group, is_long=is_long)
    if commands:
        await trio.sleep(TRY_AGAIN_S)  # the engine itself may still work on their last request
    for _ in range(TRIES):
        try:
            print("; ".join(await undo(engine, run)) or "nothing was left", flush=True)
            return
        except ClusterError as error:
            print(error, flush=True)
            await trio.sleep(TRY_AGAIN_S)


def main() -> None:
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    os.chdir("/")
    commands: dict[int, bool] = {}
    for line in sys.stdin.buffer:
        if line == DONE:
            return
        event, group = line.split()
        commands[int(group)] = event == b"long"
        if event == b"ended":
            del commands[int(group)]
    trio.run(_undo_all, Engine(sys.argv[1]), sys.argv[2], commands)


if __name__ == "__main__":
    main()
