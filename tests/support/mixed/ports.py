"""The Redis port of each node, without its sockets, in the virtual time of a `MixedCluster`.

The port is written for trio, so trio runs as a guest of the cluster's loop, on the cluster's clock. Scripts
run in the real sandbox, but inside this process.
"""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import cache, partial
from io import BytesIO
from itertools import count
from math import ceil, inf
from typing import Any, Final
from unittest.mock import patch

import trio

from stormcellar.store.core.component import RequestContext
from stormcellar.store.core.data.expiry import time_at_arrival
from stormcellar.store.core.machine import TimerFired
from stormcellar.store.core.messages import Body, Failed, Response, coordinators_ms
from stormcellar.store.core.options import MS, SECOND
from stormcellar.store.core.procedure import Procedure
from stormcellar.store.resp import combining, draft
from stormcellar.store.resp.connection import Port
from stormcellar.store.resp.forwarded_jobs import ForwardedJobs
from stormcellar.store.resp.memory import Memory
from stormcellar.store.resp.scripts import worker
from stormcellar.store.resp.scripts.interpreter import NeedsLongRun, Run
from stormcellar.store.resp.wire import Reply, decode, encode
from tests.support.mixed.cluster import MixedCluster

_runs: Final = count(1)
_sandbox: Final = cache(worker._sandbox)


class InlineInterpreter:
    """Sometimes pretends to be busy, or that a short run has used up its time."""

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng

    @property
    def is_in_use(self) -> bool:
        return self._rng.random() < 0.3

    @contextmanager
    def run(self, deadline: float, is_long: bool = False) -> Iterator[Run]:
        run = Run(next(_runs), deadline, is_long)
        try:
            yield run
        finally:
            _sandbox()[1](run.number)

    async def step(self, run: Run, given: Reply) -> tuple[bytes, Reply]:
        await trio.lowlevel.checkpoint()
        if not run.is_long and self._rng.random() < 0.05:
            raise NeedsLongRun
        kind, *value = decode(BytesIO(_sandbox()[0](run.number, encode(given, 2))))
        return kind, value[0] if value else None


class ClusterClock(trio.abc.Clock):
    def __init__(self, cluster: MixedCluster) -> None:
        self._cluster = cluster

    def start_clock(self) -> None:
        pass

    def current_time(self) -> float:
        return self._cluster.now / SECOND

    def deadline_to_sleep_time(self, deadline: float) -> float:
        return 0.0


class Process:
    """One life of a node. It is to the port what `Runtime` is in a real process."""

    def __init__(self, ports: Ports, name: str) -> None:
        self._ports, self._cluster, self._name = ports, ports.cluster, name
        self._node = self._cluster.nodes[name]
        self.scope = trio.CancelScope()
        self.port = Port(
            self, Memory(1 << 24), None, ports.timeout_s, False, InlineInterpreter(self._cluster.rng), self
        )
        self._jobs = ForwardedJobs(self.port)
        self._node.owner.front_end = self._take_forwarded

    @property
    def is_alive(self) -> bool:
        return self._cluster.nodes.get(self._name) is self._node and self._name not in self._cluster.stopped

    async def run(self) -> None:
        with self.scope:
            await self._jobs.run()

    async def ask(self, body: Body, timeout_s: float) -> Response:
        await self._until_running()
        send, receive = trio.open_memory_channel[Response | None](1)
        self._cluster.ask(self._name, body, self._ports.waking(send.send_nowait), coordinators_ms(timeout_s))
        client, response = self._cluster.last_request, None
        with trio.move_on_after(timeout_s):
            response = await receive.receive()
        if client in self._cluster.waiting:
            self._cluster.disconnect(client)
        await self._until_running()
        return response or Failed(1, "timeout", "the node did not answer in time")

    async def cluster_time_ms(self, timeout_s: float) -> int | Failed:
        def when_known(c: RequestContext) -> Procedure[int | Failed]:
            wall = yield from time_at_arrival(c)
            return wall if isinstance(wall, Failed) else self._node.clocks.bounds().latest // MS + 1

        return await self._result_of(when_known, timeout_s)

    def note_conflict(self, key: str) -> None:
        self._node.proposer.note_conflict(key)

    def owner_of(self, key: str) -> str | None:
        if not self.is_alive or self._name in self._cluster.frozen:
            return None
        return self._between_steps(partial(self._node.forwarder.owner_of, key))

    async def forward(self, owner: str, work: bytes, timeout_s: float) -> bytes | Failed | None:
        return await self._result_of(lambda c: self._node.forwarder.forward(c, owner, work), timeout_s)

    def _take_forwarded(self, work: bytes, timeout_ms: int, finish: Callable[[Any], None]) -> None:
        async def finish_later(outcome: bytes | Failed) -> None:
            await self._until_running()
            self._between_steps(partial(finish, outcome))

        take = self._ports.waking(self._jobs.take)
        take(work, timeout_ms / 1_000, lambda outcome: self._ports.start(finish_later, outcome))

    def _between_steps(self, act: Callable[[], Any]) -> Any:
        self._cluster.step(self._name, TimerFired(0))
        result = act()
        self._cluster.step(self._name, TimerFired(0))
        return result

    async def _result_of(self, plan: Callable[[RequestContext], Procedure[Any]], timeout_s: float) -> Any:
        await self._until_running()
        node, timeout_nanos = self._node, coordinators_ms(timeout_s) * MS
        send, receive = trio.open_memory_channel[Any](1)
        done = self._ports.waking(send.send_nowait)
        self._between_steps(
            lambda: node.run(plan(RequestContext(node, 0, node.now + timeout_nanos)), timeout_nanos, done)
        )
        return await receive.receive()

    async def _until_running(self) -> None:
        """The tasks of a process that has crashed never do anything again."""
        while self.is_alive and self._name in self._cluster.frozen:  # noqa: ASYNC110 -- in virtual time
            await trio.sleep(0.05)
        if not self.is_alive:
            await trio.sleep_forever()


class Ports:
    """Use it as a context manager. A command has `timeout_s`."""

    def __init__(self, cluster: MixedCluster, timeout_s: float) -> None:
        self.cluster, self.timeout_s = cluster, timeout_s
        self.processes: dict[str, Process] = {}
        self._ticks: deque[Callable[[], None]] = deque()
        self._nursery: trio.Nursery | None = None
        self._due_at: float = 0
        self._exits = ExitStack()
        self._result: Any = None

    def __enter__(self) -> Ports:
        rng = random.Random(self.cluster.rng.random())
        scheduler = trio._core._run
        for owner, name, value in (
            (scheduler, "_r", rng),
            (scheduler, "_ALLOW_DETERMINISTIC_SCHEDULING", True),
            (draft, "random", rng),
            (combining, "random", rng),
        ):
            self._exits.enter_context(patch.object(owner, name, value))
        trio.lowlevel.start_guest_run(
            self._main,
            run_sync_soon_threadsafe=self._ticks.append,
            done_callback=lambda result: setattr(self, "_result", result),
            clock=ClusterClock(self.cluster),
            host_uses_signal_set_wakeup_fd=True,
        )
        while self._nursery is None:
            self._ticks.popleft()()
        for name in self.cluster.names:
            self._restart(name)
        self.cluster.on_start, self.cluster.on_event = self._restart, self.run_tasks
        return self

    def __exit__(self, *error: object) -> None:
        with self._exits:
            if self._result is None:
                self._nursery.cancel_scope.cancel()
            while self._result is None:
                self._ticks.popleft()()

    def start(self, task: Callable[..., Awaitable[None]], *arguments: object) -> None:
        self._nursery.start_soon(task, *arguments)
        self._due_at = 0

    def waking(self, function: Callable[..., None]) -> Callable[..., None]:
        """The same function, for a call from outside that wakes a task."""

        def call(*arguments: object) -> None:
            function(*arguments)
            self._due_at = 0

        return call

    def run_tasks(self) -> None:
        """Runs until all tasks wait. Raises what one of them has raised."""
        if self.cluster.now < self._due_at:
            return
        while True:
            self._ticks.popleft()()
            if self._result is not None:
                self._result.unwrap()
            statistics = trio.lowlevel.current_statistics()
            wait_s = statistics.seconds_to_next_deadline
            if statistics.tasks_runnable <= 1 and wait_s > 0 and not self._nursery.cancel_scope.cancel_called:
                break
        self._due_at = inf if wait_s == inf else self.cluster.now + ceil(wait_s * SECOND) + 1
        if self._due_at < inf:
            self.cluster.alarm(self._due_at // MS * MS + MS)

    async def _main(self) -> None:
        """Is always runnable, so that trio never waits in a thread."""
        async with trio.open_nursery() as self._nursery:
            while True:
                await trio.lowlevel.checkpoint()

    def _restart(self, name: str) -> None:
        if name in self.processes:
            self.processes[name].scope.cancel()
        self.processes[name] = Process(self, name)
        self.start(self.processes[name].run)
