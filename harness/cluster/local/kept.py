"""Real processes that can outlive their run, so that the next try finds the application already started."""

from __future__ import annotations

import os
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from contextlib import suppress
from pathlib import Path
from typing import Final, TypeVar

import trio

from stormcellar.harness.cluster.local.child_process import comes_true
from stormcellar.harness.cluster.local.scripted import AttributedClients, ScriptedCluster
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.runner.client_threads import ClientThreads
from stormcellar.harness.statements.datastores.base import Saved
from stormcellar.harness.statements.datastores.errors import NotRestorable

QUIET_NS: Final = 30_000_000
SETTLE_MAX_S: Final = 1.0
"""Jobs get this long to finish. They count as finished once they have found nothing for `QUIET_NS`."""

T = TypeVar("T")


class KeptProcesses(ScriptedCluster):
    """Implements `Rewinds` and `HasLoop`. The relay must keep forwarding between runs, so one trio loop lives
    in a thread until `close`. That thread also starts the nodes, so Linux kills them if the harness dies."""

    _is_kept = _is_started = False

    def keep(self) -> bool:
        self._is_kept = True
        self._saved: Saved | None = None
        started: Future[trio.lowlevel.TrioToken] = Future()
        self._closed = trio.Event()

        async def live() -> None:
            started.set_result(trio.lowlevel.current_trio_token())
            await self._closed.wait()
            await ScriptedCluster.teardown(self)

        self._thread = threading.Thread(target=trio.run, args=(live,), name="kept cluster", daemon=True)
        self._thread.start()
        self._token = started.result()
        return True

    def complete(self, work: Callable[[], Awaitable[T]]) -> T:
        if not self._is_kept:
            return trio.run(work)
        return trio.from_thread.run(work, trio_token=self._token)

    async def setup(self, run_dir: Path) -> None:
        if not self._is_started:
            self._is_started = self._is_kept
            await super().setup(run_dir)

    async def clients(self, workload: Workload) -> ClientThreads:
        """The workload of the first run performs all operations, because only it has been set up."""
        if not self._is_kept:
            return await super().clients(workload)
        if self._workload is None:
            await super().clients(workload)
            self._workload = workload
            await self._settle()
            workload.save()
            with suppress(NotRestorable):
                states = self.database.states([place.own for place in self._places.values()])
                self._saved = await trio.to_thread.run_sync(Saved, states, workload.held_locks)
                self._tap.steps.catalogs = self._saved.catalogs
        self._tap.begin_run()
        return AttributedClients(self, self._workload, self._tap)

    async def teardown(self) -> None:
        if self._is_kept:
            self._tap.end_run()
        else:
            await super().teardown()

    def close(self) -> None:
        if self._saved is not None:
            self._saved.close()
        with suppress(trio.RunFinishedError):
            self._token.run_sync_soon(self._closed.set)
        self._thread.join()

    def rewind(self) -> bool:
        return self.complete(self._restore)

    async def _restore(self) -> bool:
        if self._workload is None or self._saved is None or not self._is_whole():
            return False
        await self._settle()
        self._workload.restore()
        try:
            await trio.to_thread.run_sync(self._saved.restore)
        except NotRestorable:
            return False
        for log in self._logs.glob("*.log"):
            os.truncate(log, 0)
        for node in self._processes.values():
            for program in node.programs:
                program.log_start = 0
        self._deaths.notes.clear()
        return self._is_whole()

    def _is_whole(self) -> bool:
        return set(self.states().values()) == {"up"} and not self._deaths

    async def _settle(self) -> None:
        await comes_true(lambda: self._tap.now - self._tap.worked_ns >= QUIET_NS, SETTLE_MAX_S)
