"""The cluster `local` for scripts: the relay records every step, and holds it if the script says so."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Final

import trio

from stormcellar.checkers.history import Op
from stormcellar.harness.cluster.local.child_process import NodePrograms, is_working
from stormcellar.harness.cluster.local.cluster import ACCEPT_SHARE, LocalCluster
from stormcellar.harness.cluster.local.relay import Watcher
from stormcellar.harness.cluster.local.tap import Tap
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.interleaving.gate import Gate
from stormcellar.harness.core.runner.client_threads import ClientThreads
from stormcellar.harness.core.runner.crash_loops import exits_in
from stormcellar.harness.statements.recording import Recording

ASLEEP_S: Final = 1.0
"""A worker that sends nothing has started once it has needed no processor for this long."""
LOOK_S: Final = 0.1


class ScriptedCluster(LocalCluster):
    """Also implements `FollowsScripts`, `RecordsSteps` and `SetsUpClients`. Each operation must send at most
    one request (`attribution.py`)."""

    _workload: Workload | None = None

    async def setup(self, run_dir: Path) -> None:
        self._tap = Tap(self.database.queried, self._cwd)
        await super().setup(run_dir)
        self._serve_limit_s = self._ready_s  # no script cuts a node off, so only a busy machine delays it

    async def clients(self, workload: Workload) -> ClientThreads:
        self._workload = workload
        clients = AttributedClients(self, workload, self._tap)
        await clients.set_up()
        self._tap.begin_run()
        return clients

    async def teardown(self) -> None:
        await super().teardown()
        if self._workload is not None:
            self._workload.close()

    def has_walked(self) -> bool:
        return self._tap.traffic.has_walked

    def follow(self, gate: Gate) -> None:
        self._tap.gate = gate
        gate.begin(self._tap)

    def recording(self, start_ns: int) -> Recording:
        steps = [it for it in self._tap.steps.recorded if (it.answered_ns or it.sent_ns) >= start_ns]
        return Recording(steps, (), start_ns, epoch_ns=time.time_ns() - self._tap.now)

    @property
    def _is_relayed(self) -> bool:
        return True

    def _watch(self, source: str, target: str) -> Watcher | None:
        return self._tap.watch(source, target)

    def _forget(self, name: str) -> None:
        self._tap.forget(name)
        super()._forget(name)

    async def _until_ready(self, process: NodePrograms) -> None:
        """Also waits for a worker, because the time that its jobs get must not be spent on its start. One
        that its supervisor keeps restarting may never get that far, so it is left to the run to judge."""
        await super()._until_ready(process)
        if self.database.listens(self._places[process.node].node):
            return
        log = self._logs / f"{process.node}.log"
        earlier_exits = len(exits_in(log))
        asleep_s, deadline = 0.0, trio.current_time() + ACCEPT_SHARE * self._ready_s
        while (
            process.node not in self._tap.senders and asleep_s < ASLEEP_S and trio.current_time() < deadline
        ):
            if process.status() is not None:
                raise ClusterError(process.exit_reason())
            if len(exits_in(log)) > earlier_exits + 1:
                return
            await trio.sleep(LOOK_S)
            asleep_s = 0.0 if any(map(is_working, process.all_pids())) else asleep_s + LOOK_S


class AttributedClients(ClientThreads):
    """Tells the tap which operations are about to send a request."""

    def __init__(self, cluster: ScriptedCluster, workload: Workload, tap: Tap) -> None:
        super().__init__(cluster, workload)
        workload.steer = tap.steering()
        self._tap = tap

    async def perform(self, thread: int, op: Op, timeout_s: float) -> Op:
        attribution = self._tap.attribution
        if not op.final:
            attribution.began(op.index)
        try:
            return await super().perform(thread, op, timeout_s)
        finally:
            attribution.ended(op.index)
