"""Carries out the scheduler's operations on a real cluster (after jepsen.generator.interpreter).

Client thread i uses node i mod n. Unlike in Jepsen no operation can hang the run. One that misses its
deadline, even in a client that ignores cancellation, is completed as `info`, and its thread continues with a
new connection. At the deadline of the whole run all remaining operations are completed as `info`.

For that reason operations run in trio's system tasks, as a nursery would wait for those that do not end. All
of them are cancelled before `interpret` returns.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from math import inf
from typing import Final

import trio
from msgspec.structs import replace

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.harness.core.generators.context import Thread
from stormcellar.harness.core.generators.generator import Generator
from stormcellar.harness.core.interfaces.cluster import Cluster, DumpTooLarge
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.interleaving.alarms import Alarms
from stormcellar.harness.core.interleaving.gate import Gate
from stormcellar.harness.core.runner.client_threads import ClientThreads
from stormcellar.harness.core.runner.connection import CLOSE_S
from stormcellar.harness.core.runner.scheduler import UNRECORDED, Dispatch, Finished, Scheduler
from stormcellar.harness.core.runner.virtual import FollowsScripts

GRACE_S: Final = 1.0
"""The time after its timeout in which an operation may still complete by itself."""

CHECK_S: Final = 0.1
"""The interval at which `should_stop` and the deadlines of operations are checked."""


async def interpret(
    scheduler: Scheduler,
    cluster: Cluster,
    workload: Workload,
    nemesis: Callable[[Op], Awaitable[Op]],
    *,
    op_timeout_s: float,
    nemesis_timeout_s: float,
    hard_deadline_s: float,
    should_stop: Callable[[], bool],
    early_end: Callable[[], Generator],
    tick: Callable[[], None],
    clients: ClientThreads | None = None,
    gate: Gate | None = None,
    start_s: float | None = None,
    extended_s: Callable[[], float] = float,
) -> bool:
    """Runs on a cluster that is set up, and returns whether the scheduler has finished in time. That time is
    `hard_deadline_s`, or what `extended_s` returns then if that is later.

    `nemesis` carries out one fault operation and returns its completion. `tick` and `should_stop` are called
    every `CHECK_S`; once `should_stop` is true, `early_end()` replaces the generator. Raises the errors of
    the generator and the recorder, and `CompletionError`. `clients` are those that have run the set-up steps.
    `gate` has the run's script. The times of the history count from `start_s` on trio's clock, or from now.
    """
    clients = clients or ClientThreads(cluster, workload)
    start_s = trio.current_time() if start_s is None else start_s
    run = _Run(
        scheduler,
        clients,
        nemesis,
        lambda op: workload.real_timeout_s(op, op_timeout_s),
        nemesis_timeout_s,
        start_s,
    )
    alarms = Alarms()
    if gate is not None:
        gate.on_cue = run.wake
        if isinstance(cluster, FollowsScripts):
            cluster.follow(gate)
        else:  # the script only orders whole operations and faults
            gate.begin(alarms)
    hard_deadline = run.start + hard_deadline_s
    check_at = run.start
    stopping = False
    try:
        while True:
            run.drain()
            alarms.ring()
            now = trio.current_time()
            if now >= check_at:
                check_at = now + CHECK_S
                tick()
                run.expire(now)
                if not stopping and should_stop():
                    stopping = True
                    scheduler.replace(early_end())
            if now >= hard_deadline:
                hard_deadline = max(hard_deadline, run.start + extended_s())
            if now >= hard_deadline:
                run.give_up_all(f"the run's time of {hard_deadline - run.start:g} s is over")
                return False
            step = scheduler.poll(run.now())
            if isinstance(step, Finished):
                return True
            if isinstance(step, Dispatch):
                run.begin(step)
            else:
                alarm_at = trio.current_time() + alarms.wait_s(CHECK_S)
                await run.wait(step.until, min(check_at, alarm_at, hard_deadline))
    finally:
        await run.end()


class _Job:
    """An operation in progress."""

    def __init__(self, thread: Thread, op: Op, timeout_s: float) -> None:
        self.thread = thread
        self.op = op
        self.timeout_s = timeout_s
        self.deadline = trio.current_time() + timeout_s + GRACE_S
        self.scope = trio.CancelScope()
        self.ended = trio.Event()


@dataclass
class _Run:
    _scheduler: Scheduler
    _clients: ClientThreads
    _nemesis: Callable[[Op], Awaitable[Op]]
    _op_timeout_s: Callable[[Op], float]
    _nemesis_timeout_s: float
    start: float
    _running: dict[Thread, _Job] = field(default_factory=dict)
    _given_up: list[_Job] = field(default_factory=list)
    _refusal: DumpTooLarge | None = None

    def __post_init__(self) -> None:
        self._send, self._receive = trio.open_memory_channel[tuple[_Job, Op] | None](inf)

    def now(self) -> int:
        return round((trio.current_time() - self.start) * 1_000_000_000)

    def begin(self, step: Dispatch) -> None:
        timeout_s = self._nemesis_timeout_s if step.thread == NEMESIS else self._op_timeout_s(step.op)
        if step.op.final == UNRECORDED:  # its time grows with the data, and its requests have timeouts
            timeout_s = inf
        job = self._running[step.thread] = _Job(step.thread, step.op, timeout_s)
        trio.lowlevel.spawn_system_task(self._work, job, name=f"{step.op.f} by {step.op.process}")

    def wake(self) -> None:
        """Ends the present or the next `wait`."""
        self._send.send_nowait(None)

    async def wait(self, until: int | None, check_at: float) -> None:
        """Waits for a completion, until the next operation or check is due."""
        due = check_at if until is None else min(check_at, self.start + until / 1_000_000_000)
        with trio.move_on_at(due):
            if (done := await self._receive.receive()) is not None:
                self._complete(*done)

    def drain(self) -> None:
        if self._refusal is not None:
            raise self._refusal
        while True:
            try:
                done = self._receive.receive_nowait()
            except trio.WouldBlock:
                return
            if done is not None:
                self._complete(*done)

    def expire(self, now: float) -> None:
        for job in [job for job in self._running.values() if job.deadline <= now]:
            self._give_up(job, f"no answer within {job.timeout_s + GRACE_S:g} s")

    def give_up_all(self, reason: str) -> None:
        self.drain()
        for job in list(self._running.values()):
            self._give_up(job, reason)

    async def end(self) -> None:
        """Cancels the remaining operations and closes all connections, each within `CLOSE_S`."""
        jobs = [*self._running.values(), *self._given_up]
        for job in jobs:
            job.scope.cancel()
        with trio.CancelScope(deadline=trio.current_time() + CLOSE_S, shield=True):
            for job in jobs:
                await job.ended.wait()
        with trio.CancelScope(shield=True):
            await self._clients.close()

    def _complete(self, job: _Job, completion: Op) -> None:
        if self._running.get(job.thread) is job:  # otherwise it is completed as `info` already
            del self._running[job.thread]
            self._scheduler.complete(job.thread, completion, self.now())

    def _give_up(self, job: _Job, reason: str) -> None:
        job.scope.cancel()
        self._given_up = [before for before in self._given_up if not before.ended.is_set()]
        self._given_up.append(job)
        if isinstance(job.thread, int):
            self._clients.abandon(job.thread)
        self._complete(job, _indeterminate(job.op, reason))

    async def _work(self, job: _Job) -> None:
        try:
            with job.scope:
                if isinstance(job.thread, int):
                    completion = await self._clients.perform(job.thread, job.op, job.timeout_s)
                else:
                    completion = await self._nemesis(job.op)
                self._send.send_nowait((job, completion))
        except DumpTooLarge as error:
            self._refusal = error
            self.wake()
        except Exception as error:
            self._send.send_nowait((job, _indeterminate(job.op, f"{type(error).__name__}: {error}")))
        finally:
            job.ended.set()


def _indeterminate(op: Op, reason: str) -> Op:
    return replace(op, type="info", error=f"indeterminate: {reason}")
