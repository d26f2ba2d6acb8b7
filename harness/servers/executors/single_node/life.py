"""The phases in a node's life, from one start to its end, in one of which a failpoint may wait."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from math import ceil
from typing import Final, TypeVar

import trio

from stormcellar.harness.cluster.local.single_node import Detail, SingleNode
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.interfaces.fault import OwnFault
from stormcellar.harness.core.interfaces.step_failures import ERRORS, Failpoint, LifePhase
from stormcellar.harness.core.runner.deaths import ProcessExit
from stormcellar.harness.hosts.agent.deadline import Deadline
from stormcellar.harness.servers.executors.single_node.client import NodeClient, Unserved
from stormcellar.harness.servers.executors.single_node.history import ARM, EVICT, SHUT_DOWN, START, TASK
from stormcellar.harness.servers.model.crash_points import StepPair
from stormcellar.harness.statements.node_steps import SYNC

CHANGES_AFTER: Final = 3
"""After each task, and after an error."""
CHANGES_PER_SCRIPT: Final = 4
"""A script counts as this many changes, because it has many commands, and each check dumps it."""
POLL_S: Final = 0.01
WATCH_S: Final = 0.05
QUIET_S: Final = 0.12
"""A task in the background seems to be over if no file has changed for this long."""
QUIET_POLLS_MAX: Final = 8
STOP_LIMIT_S: Final = 10.0
EXIT_LIMIT_S: Final = 3.0

T = TypeVar("T")


class Exited(Exception):
    """The node has exited by itself."""

    def __init__(self, exit: ProcessExit) -> None:
        super().__init__(exit.panic or "".join(exit.lines[-1:]) or f"it exited with status {exit.status}")
        self.exit = exit


class Life:
    """The time from one start of the node to its end. `pairs` has the steps of each phase that has ended.
    Requests are repeated for `limit_s`. The methods raise `Exited` and `Unserved`.

    A node `relies_on_syncs` if it promises that whatever it acknowledges is on the disk."""

    def __init__(
        self,
        node: SingleNode,
        client: NodeClient,
        limit_s: float,
        strike: Failpoint | None = None,
        relies_on_syncs: bool = False,
    ) -> None:
        self.pairs: dict[LifePhase, list[StepPair]] = {}
        self._node = node
        self._client = client
        self._limit_s = limit_s
        self._strike = strike
        self._may_lose_pages = relies_on_syncs and strike is not None and strike.step.startswith(SYNC)
        self._is_armed = self._has_struck = False
        self.is_stopping = False
        client.is_harmed, client.moment = self.has_struck, "before"

    def has_struck(self) -> bool:
        if self._is_armed and not self._has_struck:
            self._has_struck = self._node.ask_tracer("progress")["has_struck"]
        return self._has_struck

    @asynccontextmanager
    async def phase(self, name: LifePhase) -> AsyncIterator[None]:
        """The phase of the failpoint must be the last one."""
        strike, target = self._strike, None
        if strike is not None and strike.phase == name and strike.step:
            self._is_armed, target = True, (strike.failure, strike.step, strike.after, strike.nth)
            self._client.note(ARM, failpoint=strike._asdict())
            self._client.moment = "during"
        self._node.ask_tracer("begin_phase", target=target)
        yield
        if self._is_armed:  # its step may come from a thread in the background
            await self._wait_for(lambda: self.has_struck() or self._node.has_exited, 3 * QUIET_S)
        if not self._has_struck:
            self.pairs[name] = [StepPair(*each) for each in self._node.ask_tracer("pairs")["pairs"]]

    async def watch(self, scope: trio.CancelScope, patience_s: float) -> None:
        """Ends the `scope` soon after the failpoint, because a client may wait long for a dead node."""
        while not self.has_struck():  # noqa: ASYNC110
            await trio.sleep(WATCH_S)
        await self._wait_for(lambda: self._node.has_exited, patience_s)
        scope.cancel()

    async def start(self, detail: Detail = "nothing") -> None:
        self._client.note(START)
        self._node.start(detail)
        await self.insist(self._ask_health)

    async def insist(self, request: Callable[[], Awaitable[T]]) -> T:
        deadline, began_s = Deadline(self._limit_s, trio.current_time), trio.current_time()
        while True:
            try:
                return await request()
            except Unserved:
                self.check_running()
                if deadline.is_over():
                    raise
            await trio.sleep(POLL_S + (trio.current_time() - began_s) / 8)

    def check_running(self) -> None:
        if (exit := self._node.exit()) is not None:
            raise Exited(exit)

    async def change(self, count: int) -> None:
        if self._client.sends_scripts:
            count = ceil(count / CHANGES_PER_SCRIPT)
        for _ in range(count):
            if self.has_struck():
                return
            with suppress(Unserved):
                await self._client.change()
                self._lose_pages()
                continue
            if not self.has_struck():
                await self.insist(self._client.change)

    async def work(self, changes: int, tasks: Sequence[OwnFault] = ()) -> None:
        """It ends at the failpoint. A task may fail, because many need other nodes."""
        await self.change(changes)
        if not tasks:
            await self._settle()
        for task in tasks:
            if self.has_struck():
                return
            self._client.note(TASK, method=task.method)
            with suppress(ClusterError):
                evidence = await self._node.running.own_fault(task, [self._node.node.name], None)
                if evidence.took_effect:
                    await self._settle()
                    await self.change(CHANGES_AFTER)
                    continue
            if not self.has_struck():
                await self.await_fate()

    async def stop(self) -> None:
        await self._client.close()
        self.check_running()
        self._client.note(SHUT_DOWN)
        self.is_stopping = True
        self._node.terminate()
        await self._wait_for(lambda: self._node.has_exited, STOP_LIMIT_S)

    async def carry_on(self) -> bool:
        """Gives a node that was struck the chance to do harm. Returns whether it may still serve."""
        assert self._strike is not None
        if self._strike.failure not in ERRORS or self._strike.phase == "shutdown":
            await self._client.close()
            await self._wait_for(lambda: self._node.has_exited, STOP_LIMIT_S)
            return False
        if self._strike.phase == "first start":
            return False
        for _ in range(CHANGES_AFTER):
            with suppress(Unserved):
                await self._client.change()
                self._lose_pages()
        return True

    def _lose_pages(self) -> None:
        """Drops the pages of a failed sync, now that the node has reported a success in spite of it. Linux
        could do so earlier, but then even the log of a node that gives up at once would end in zeros."""
        if not (self._may_lose_pages and self.has_struck()):
            return
        self._may_lose_pages = False
        if not self._node.unseen_writes() and (lost := self._node.ask_tracer("evict")["lost"]):
            self._client.note(EVICT, lost=lost)

    async def _wait_for(self, condition: Callable[[], bool], limit_s: float) -> None:
        """Asks less and less often, because each question wakes the tracer."""
        began_s = trio.current_time()
        while not condition() and (waited_s := trio.current_time() - began_s) < limit_s:  # noqa: ASYNC110
            await trio.sleep(POLL_S + waited_s / 4)

    async def await_fate(self) -> None:
        """A request may have failed because the node is crashing, and a kill would hide that."""
        with trio.move_on_after(EXIT_LIMIT_S):
            while not (self._node.has_exited or await self._node.serves()):  # noqa: ASYNC110
                await trio.sleep(POLL_S)

    async def _settle(self) -> None:
        before = None
        for _ in range(QUIET_POLLS_MAX):
            changes = self._node.ask_tracer("progress")["changes"]
            if changes == before or self.has_struck():
                return
            before = changes
            await trio.sleep(QUIET_S)

    async def _ask_health(self) -> None:
        if not await self._node.serves():
            raise Unserved(self._node.running.not_serving([self._node.node.name]))
