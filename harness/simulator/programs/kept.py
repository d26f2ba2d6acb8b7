"""A simulation that can outlive its run, so that the next try finds the application already started."""

from __future__ import annotations

import os
import shutil
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from stormcellar.checkers.history import Op
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.definitions.database.node import Node
from stormcellar.harness.simulator.inside.durable import listing
from stormcellar.harness.simulator.programs.clients import NoAnswer
from stormcellar.harness.simulator.programs.cluster import CLIENTS, ProgramCluster
from stormcellar.harness.statements.datastores.errors import NotRestorable
from stormcellar.harness.statements.traces.recorder import TraceRecorder

QUIET_S: Final = 0.1
SETTLE_MAX_S: Final = 1.0
"""Jobs get this long to finish. They count as finished once they have found nothing for `QUIET_S`."""
LOGS: Final = (".log", ".pid", ".pyc")
"""The files that no program reads back as data."""


class KeptCluster(ProgramCluster):
    """Also implements `Rewinds`."""

    _is_kept = _is_started = _has_workload = _is_saved = False
    _traced_run = ""

    def keep(self) -> bool:
        """A service without a database keeps its state in memory or in files, so it needs a fresh start,
        unless a journey restores these files. Stops at random lines depend on the past of each process."""
        self._is_kept = bool(self.database.queried or self.with_restored_files) and self.is_calm
        self._files: dict[str, object] = {}
        """For each node that is no database, what its directory held when the state was saved."""
        return self._is_kept

    def trace(self, traces: TraceRecorder) -> None:
        """The traces only last for one run."""
        super().trace(traces)
        self._traced_run = traces.run
        if self._hosts:
            self._wires.traces = self._traces

    async def setup(self, run_dir: Path) -> None:
        if not self._is_started:
            self._is_started = self._is_kept
            await super().setup(run_dir)

    async def performer(self, workload: Workload) -> Callable[[int, Op, float], Awaitable[Op]]:
        if not self._is_kept:
            return await super().performer(workload)
        if not self._has_workload:
            await super().performer(workload)
            self._has_workload = True
            with suppress(NotRestorable, NoAnswer):
                await self._save()
        self.steps.take()
        self.steps.run = self._traced_run or self.steps.run
        return self._perform

    async def teardown(self) -> None:
        if not self._is_kept:
            await super().teardown()
        elif self._hosts:
            self._wires.traces, self._traced_run = None, ""

    def close(self) -> None:
        self.world.complete(super().teardown())

    def rewind(self) -> bool:
        """Returns False if the next run needs a new simulation."""
        try:
            if not (self._is_saved and self._is_whole()):
                return False
            self.world.complete(self._restore())
        except (NotRestorable, NoAnswer, ClusterError):
            return False
        for log in self._logs.glob("*.log"):
            os.truncate(log, 0)
        self._deaths.notes.clear()
        for host in self._hosts.values():
            host.held_up_s = 0.0
            host.stops.clear()
        return self._is_whole()

    def _is_whole(self) -> bool:
        return not self._deaths and set(self.states().values()) == {"up"}

    async def _save(self) -> None:
        await self._settle()
        self.steps.catalogs = await self._clients.ask("save")
        databases = self.database.states(self._running_database.nodes)
        for node in self._running_database.nodes:
            if node.name not in databases:
                self._files[node.name] = self._files_of(node)
                shutil.copytree(
                    node.home, self._scratch / "saved" / node.name, symlinks=True, ignore=_special
                )
        self._is_saved = True

    async def _restore(self) -> None:
        """A program may have its files open, so it is restarted if they have changed."""
        await self._settle()
        nodes = [node for node in self._running_database.nodes if node.name in self._files]
        changed = [node for node in nodes if self._files_of(node) != self._files[node.name]]
        for node in changed:
            self._hosts[node.name].kill()
            shutil.rmtree(node.home)
            shutil.copytree(self._scratch / "saved" / node.name, node.home, symlinks=True)
            self._hosts[node.name].keep_files()
        await self._clients.ask("restore")
        if changed:
            await self._start_first(tuple([node.name for node in changed]))
            self._files |= {node.name: self._files_of(node) for node in changed}

    def _files_of(self, node: Node) -> list[tuple[str, int]]:
        """Leaves out those that the workload restores without a restart."""
        is_restored = node.name in self.with_restored_files
        return [file for file in _files(node.home) if not (is_restored and file[0].startswith("data/"))]

    async def _settle(self) -> None:
        for _ in range(round(SETTLE_MAX_S / QUIET_S)):
            self.steps.take()
            await self.sleep(QUIET_S)
            of_nodes = [step for step in self.steps.recorded if step.sender != CLIENTS]
            if not any(step.answered_ns and not (step.is_empty or step.is_chatter) for step in of_nodes):
                return


def _files(home: str) -> list[tuple[str, int]]:
    """Each file with the time of its last change."""
    entries = [it for it in listing(home) if not it.path.endswith(LOGS)]
    return [(it.path, it.modified_ns) for it in entries if not os.path.isdir(f"{home}/{it.path}")]


def _special(folder: str, names: list[str]) -> list[str]:
    """Sockets and pipes, which cannot be copied, and which their program makes again."""
    return [it for it in names if (path := Path(folder, it)).is_socket() or path.is_fifo()]
