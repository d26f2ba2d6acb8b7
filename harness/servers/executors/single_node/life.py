"""The phases in a node's life, from one start to its end, in one of which a failpoint may wait."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from math import ceil
from typing import Final

import trio

from stormcellar.harness.cluster.local.single_node import Detail
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.interfaces.fault import OwnFault
from stormcellar.harness.core.interfaces.step_failures import ERRORS, Failpoint, LifePhase
from stormcellar.harness.servers.executors.single_node.client import NodeClient
from stormcellar.harness.servers.executors.single_node.driver import (
    QUIET_S,
    STOP_LIMIT_S,
    NodeDriver,
    Unserved,
)
from stormcellar.harness.servers.executors.single_node.history import ARM, EVICT, SHUT_DOWN, START, TASK
from stormcellar.harness.servers.model.crash_points import StepPair
from stormcellar.harness.statements.node_steps import SYNC
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

CHANGES_AFTER: Final = 3
"""After each task, and after an error."""
CHANGES_PER_SCRIPT: Final = 4
"""A script counts as this many changes, because it has many commands, and each check dumps it."""
WATCH_S: Final = 0.05
QUIET_POLLS_MAX: Final = 8


class Life:
    """The time from one start of the node to its end. `pairs` has the steps of each phase that has ended.
    Requests are repeated for `limit_s`. The methods raise `Exited` and `Unserved`.

    A node `relies_on_syncs` if it promises that whatever it acknowledges is on the disk."""

    def __init__(
        self,
        driver: NodeDriver,
        client: NodeClient,
        limit_s: float,
        failpoint: Failpoint | None = None,
        relies_on_syncs: bool = False,
    ) -> None:
        self.pairs: dict[LifePhase, list[StepPair]] = {}
        self._driver, self._node = driver, driver.node
        self._client = client
        self._limit_s = limit_s
        self._failpoint = failpoint
        self._may_lose_pages = relies_on_syncs and failpoint is not None and failpoint.step.startswith(SYNC)
        self._is_armed = self._has_fired = False
        client.is_harmed, client.moment = self.has_fired, "before"

    def has_fired(self) -> bool:
        if self._is_armed and not self._has_fired:
            self._has_fired = self._node.ask_tracer("progress")["has_struck"]
        return self._has_fired

    @asynccontextmanager
    async def phase(self, name: LifePhase) -> AsyncIterator[None]:
        """The phase of the failpoint must be the last one."""
        failpoint, target = self._failpoint, None
        if failpoint is not None and failpoint.phase == name and failpoint.step:
            self._is_armed, target = True, (failpoint.failure, failpoint.step, failpoint.after, failpoint.nth)
            self._client.note(ARM, failpoint=failpoint._asdict())
            self._client.moment = "during"
        self._node.ask_tracer("begin_phase", target=target)
        yield
        if self._is_armed:  # its step may come from a thread in the background
            await self._driver.wait_for(lambda: self.has_fired() or self._node.has_exited, 3 * QUIET_S)
        if not self._has_fired:
            self.pairs[name] = [StepPair(*each) for each in self._node.ask_tracer("pairs")["pairs"]]

    async def watch(self, scope: trio.CancelScope, patience_s: float) -> None:
        """Ends the `scope` soon after the failpoint, because a client may wait long for a dead node."""
        while not self.has_fired():  # noqa: ASYNC110
            await trio.sleep(WATCH_S)
        await self._driver.await_exit(patience_s)
        scope.cancel()

    async def start(self, detail: Detail = "nothing") -> None:
        self._client.note(START)
        self._driver.start(detail)
        await self.insist(self._driver.ask_health)

    async def insist(self, request: Callable[[], Awaitable[object]]) -> None:
        await self._driver.insist(request, self._limit_s)

    async def change(self, count: int) -> None:
        if self._client.sends_scripts:
            count = ceil(count / CHANGES_PER_SCRIPT)
        for _ in range(count):
            if self.has_fired():
                return
            with suppress(Unserved):
                await self._client.change()
                self._lose_pages()
                continue
            if not self.has_fired():
                await self.insist(self._client.change)

    async def work(self, changes: int, tasks: Sequence[OwnFault] = ()) -> None:
        """It ends at the failpoint. A task may fail, because many need other nodes."""
        await self.change(changes)
        if not tasks:
            await self._settle()
        for task in tasks:
            if self.has_fired():
                return
            self._client.note(TASK, method=task.method)
            with suppress(ClusterError):
                evidence = await self._driver.run_task(task)
                if evidence.took_effect:
                    await self._settle()
                    await self.change(CHANGES_AFTER)
                    continue
            if not self.has_fired():
                await self._driver.await_fate()

    async def stop(self) -> None:
        await self._driver.disconnect()
        self._driver.check_running()
        self._client.note(SHUT_DOWN)
        await self._driver.stop()

    async def carry_on(self) -> bool:
        """Gives a node that has met its failpoint the chance to do harm. Returns whether it may still
        serve."""
        assert self._failpoint is not None
        if self._failpoint.failure not in ERRORS or self._failpoint.phase == "shutdown":
            await self._driver.disconnect()
            await self._driver.await_exit(STOP_LIMIT_S)
            return False
        if self._failpoint.phase == "first start":
            return False
        for _ in range(CHANGES_AFTER):
            with suppress(Unserved):
                await self._client.change()
                self._lose_pages()
        return True

    def _lose_pages(self) -> None:
        """Drops the pages of a failed sync, now that the node has reported a success in spite of it. Linux
        could do so earlier, but then even the log of a node that gives up at once would end in zeros."""
        if not (self._may_lose_pages and self.has_fired()):
            return
        self._may_lose_pages = False
        if not self._node.unseen_writes() and (lost := self._node.ask_tracer("evict")["lost"]):
            self._client.note(EVICT, lost=lost)

    async def _settle(self) -> None:
        before = None
        for _ in range(QUIET_POLLS_MAX):
            changes = self._node.ask_tracer("progress")["changes"]
            if changes == before or self.has_fired():
                return
            before = changes
            await trio.sleep(QUIET_S)
