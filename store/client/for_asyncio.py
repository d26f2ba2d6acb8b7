"""The client for asyncio."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Coroutine, Iterable, Sequence
from contextlib import asynccontextmanager
from typing import Any, Self

from stormcellar.store.client.bridge import Bridge
from stormcellar.store.client.loops import Loop, Step, T
from stormcellar.store.client.operations import TIMEOUT_S, Operations
from stormcellar.store.core.messages import Body, Response
from stormcellar.store.net.address import Address
from stormcellar.store.net.security import PLAIN, Security


class AsyncioLoop(Loop):
    def __init__(self) -> None:
        self._finishing: set[asyncio.Task[Any]] = set()

    def now(self) -> float:
        return time.monotonic()

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    @asynccontextmanager
    async def repeating(self, every_s: float, step: Step) -> AsyncIterator[None]:
        task = asyncio.create_task(self._repeat(every_s, step))
        try:
            yield
        finally:
            task.cancel()
            await asyncio.wait([task])

    async def run_all(self, steps: Sequence[Step]) -> None:
        await asyncio.gather(*[step() for step in steps])

    async def finish(self, work: Coroutine[Any, Any, T]) -> T:
        """Uses a task of its own, because anyio's cancel scopes cancel the caller again at every `await`."""
        task = asyncio.create_task(work)
        self._finishing.add(task)
        task.add_done_callback(self._finished)
        await asyncio.wait([task])
        return task.result()

    def _finished(self, task: asyncio.Task[Any]) -> None:
        self._finishing.discard(task)
        if not task.cancelled():
            task.exception()  # or asyncio logs it if the caller has gone

    async def finish_all(self) -> None:
        """Waits for the work that cancelled callers have left on this event loop, and only then passes on a
        cancellation of its own."""
        loop, cancelled = asyncio.get_running_loop(), None
        while tasks := [task for task in self._finishing.copy() if task.get_loop() is loop]:
            try:
                await asyncio.wait(tasks)
            except asyncio.CancelledError as error:
                cancelled = error
        if cancelled is not None:
            raise cancelled


class AsyncioCluster(Operations):
    """What `open_cluster` gives on asyncio. Any number of tasks and event loops may share it."""

    loop: AsyncioLoop

    def __init__(self, seeds: Iterable[Address | str], cluster: str, security: Security = PLAIN) -> None:
        self.loop = AsyncioLoop()
        self._bridge = Bridge(seeds, cluster, security)
        self.known_cluster = self._bridge.known_cluster

    async def request(self, body: Body, timeout_s: float = TIMEOUT_S) -> Response:
        return await asyncio.wrap_future(self._bridge.submit(lambda store: store.request(body, timeout_s)))

    async def close(self) -> None:
        """Lets cancelled calls release their locks. Then watches end, and other requests raise `Lost`."""
        try:
            await self.loop.finish_all()
        finally:
            self.is_closed = True
            await asyncio.wrap_future(self._bridge.close())

    @asynccontextmanager
    async def opened(self, timeout_s: float) -> AsyncIterator[Self]:
        try:
            await asyncio.wrap_future(self._bridge.submit(lambda store: store.locate_now(timeout_s)))
            yield self
        finally:
            await self.close()
