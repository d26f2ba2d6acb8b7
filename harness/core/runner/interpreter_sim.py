"""Carries out the scheduler's operations on a simulated cluster, in virtual time.

Client thread i uses node i mod n. All completions of an instant are passed to the scheduler before it is
polled, so that the history depends on the plan alone. Sessions, pauses and errors are as on a real cluster
(`interpreter.py`, `connection.py`), but no operation can hang.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Final

from msgspec.structs import replace

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.core.generators.context import Thread
from stormcellar.harness.core.generators.generator import Generator
from stormcellar.harness.core.interfaces.calls import Call, Caller, Refused, Undecided
from stormcellar.harness.core.interfaces.cluster import NotSent
from stormcellar.harness.core.interfaces.store_rules import as_caller
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.interleaving.gate import Gate
from stormcellar.harness.core.runner.operation import UNREACHABLE_PAUSE_S, perform
from stormcellar.harness.core.runner.scheduler import Dispatch, Finished, Scheduler
from stormcellar.harness.core.runner.virtual import FollowsScripts, HasClients, VirtualCluster
from stormcellar.harness.core.world.world import SECOND

EVENTS_PER_CHECK: Final = 500
"""The approximate number of simulated events between two calls of `on_progress` and `should_stop`."""


def simulate(
    scheduler: Scheduler,
    cluster: VirtualCluster,
    workload: Workload,
    nemesis: Callable[[Op], Awaitable[Op]],
    *,
    op_timeout_s: float,
    should_stop: Callable[[], bool],
    early_end: Callable[[], Generator],
    on_progress: Callable[[int], None] | None = None,
    gate: Gate | None = None,
    own_clients: Callable[[int, Op, float], Awaitable[Op]] | None = None,
) -> None:
    """Runs until the scheduler has finished, on a cluster that is set up.

    Once `should_stop` is true, `early_end()` replaces the generator. `on_progress` gets the time since the
    start in ns. `gate` has the run's script. `own_clients` is the cluster's performer, if the workload's
    set-up has run already.
    """
    world = cluster.world
    if own_clients is None and isinstance(cluster, HasClients):
        own_clients = world.complete(cluster.performer(workload))
    start = world.now
    connections: dict[Thread, _Connection] = {}
    finished: list[tuple[Thread, Op] | None] = []
    """None only wakes the loop."""
    if gate is not None and isinstance(cluster, FollowsScripts):
        gate.on_cue = lambda: finished.append(None)
        cluster.follow(gate)
    stopping = False
    check_at = 0

    async def work(thread: Thread, op: Op) -> tuple[Thread, Op]:
        try:
            if thread == NEMESIS:
                return thread, await nemesis(op)
            timeout_s = workload.simulated_timeout_s(op, op_timeout_s)
            if own_clients is not None:
                return thread, await own_clients(int(thread), op, timeout_s)
            connection = connections.get(thread)
            if connection is None:
                connection = connections[thread] = _Connection(
                    cluster, cluster.nodes[int(thread) % len(cluster.nodes)]
                )
            completion = await perform(workload, connection, op, timeout_s)
            if completion.type == "info":
                await connection.close()
        except Exception as error:
            completion = replace(op, type="info", error=f"indeterminate: {type(error).__name__}: {error}")
        return thread, completion

    while True:
        for thread, op in filter(None, finished):
            scheduler.complete(thread, op, world.now - start)
        finished.clear()
        if world.events >= check_at:
            check_at = world.events + EVENTS_PER_CHECK
            if on_progress is not None:
                on_progress(world.now - start)
            if not stopping and should_stop():
                stopping = True
                scheduler.replace(early_end())
        step = scheduler.poll(world.now - start)
        if isinstance(step, Finished):
            return
        if isinstance(step, Dispatch):
            world.spawn(work(step.thread, step.op), finished.append)
        else:
            until = None if step.until is None else start + step.until
            world.run_until(until, finished, EVENTS_PER_CHECK)


class _Connection:
    """A client thread's connection to its node, opened when needed, and again after an error."""

    def __init__(self, cluster: VirtualCluster, node: str) -> None:
        self._cluster = cluster
        self._node = node
        self._session: Caller | None = None

    async def call(self, call: Call, timeout_s: float) -> Any:
        """As `Caller.call`; `timeout_s` includes the time to connect."""
        world = self._cluster.world
        began = world.now
        try:
            if self._session is not None:
                try:
                    return await self._session.call(call, timeout_s)
                except NotSent:  # the node has closed it since it was last used
                    await self.close()
            self._session = as_caller(await self._cluster.connect(self._node))
            return await self._session.call(call, timeout_s - (world.now - began) / SECOND)
        except (Refused, Undecided):
            raise
        except Exception as error:
            await self.close()
            if isinstance(error, NotSent):
                await world.sleep(began + int(UNREACHABLE_PAUSE_S * SECOND) - world.now)
            raise

    async def close(self) -> None:
        session, self._session = self._session, None
        if session is not None:
            await session.close()
