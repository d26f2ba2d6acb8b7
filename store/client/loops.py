"""What the client's operations need of their caller's event loop: a clock, pauses and concurrent tasks.

Everything above `Operations.request` uses only this, so one implementation serves trio, asyncio, blocking
code and the simulator.
"""

from __future__ import annotations

import random
import secrets
import time
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Any, Final, TypeVar

import trio

T = TypeVar("T")
Step = Callable[[], Coroutine[Any, Any, None]]

TURN_S: Final = 0.005
"""How often a write checks whether the previous one of its key has ended."""


class Loop(ABC):
    @abstractmethod
    def now(self) -> float:
        """Monotonic seconds."""

    def wall(self) -> float:
        """Seconds since 1970. They may differ from the cluster's time, so no guarantee depends on them."""
        return time.time()

    def unique(self) -> bytes:
        """16 hexadecimal digits that no other client has."""
        return secrets.token_hex(8).encode()

    @abstractmethod
    async def sleep(self, seconds: float) -> None: ...

    async def back_off(self, most_s: float) -> None:
        """Sleeps for a random time, so that competing clients do not retry together."""
        await self.sleep(random.uniform(0, most_s))

    def repeating(self, every_s: float, step: Step) -> AbstractAsyncContextManager[None]:
        """Calls `step` in the background during the block, with a pause of `every_s` before each call. That
        continues while a cancelled block cleans up."""
        raise NotImplementedError(f"{type(self).__name__} has no background tasks")

    async def run_all(self, steps: Sequence[Step]) -> None:
        """Runs `steps` concurrently, or one after the other if the loop has no tasks."""
        for step in steps:
            await step()

    async def finish(self, work: Coroutine[Any, Any, T]) -> T:
        """Runs `work` to its end even if the caller is cancelled. That caller either waits for it, or leaves
        it to run in the background."""
        return await work

    async def _repeat(self, every_s: float, step: Step) -> None:
        while True:
            await self.sleep(every_s)
            await step()


class TrioLoop(Loop):
    def now(self) -> float:
        return trio.current_time()

    async def sleep(self, seconds: float) -> None:
        await trio.sleep(seconds)

    @asynccontextmanager
    async def repeating(self, every_s: float, step: Step) -> AsyncIterator[None]:
        until_the_end = trio.CancelScope(shield=True)

        async def repeat() -> None:
            with until_the_end:
                await self._repeat(every_s, step)

        async with in_background(repeat):
            try:
                yield
            finally:
                until_the_end.cancel()

    async def run_all(self, steps: Sequence[Step]) -> None:
        async with trio.open_nursery() as nursery:
            for step in steps:
                nursery.start_soon(step)

    async def finish(self, work: Coroutine[Any, Any, T]) -> T:
        with trio.CancelScope(shield=True):
            return await work
        raise AssertionError("nothing cancels this scope")


TRIO: Final = TrioLoop()


class Writes:
    """Writes whose outcome has to be noted even if their caller is cancelled, because a write cannot be
    called back once it is sent. Those of one key take turns, in any task or thread."""

    def __init__(self, loop: Loop) -> None:
        self._loop = loop
        self._running: dict[str, object] = {}

    def __contains__(self, key: str) -> bool:
        return key in self._running

    async def run(self, key: str, write: Callable[[], Awaitable[T]]) -> T:
        async def in_turn() -> T:
            try:
                return await write()
            finally:
                del self._running[key]

        await self._loop.sleep(0)  # a caller that is already cancelled writes nothing
        turn = object()
        while self._running.setdefault(key, turn) is not turn:
            await self._loop.sleep(TURN_S)
        return await self._loop.finish(in_turn())

    async def ended(self, most_s: float) -> None:
        """Waits for the writes in progress. It needs a limit, because an event loop that shuts down may
        discard a write that has not begun."""
        deadline = self._loop.now() + most_s
        while self._running and self._loop.now() < deadline:
            await self._loop.sleep(TURN_S)


@asynccontextmanager
async def in_background(*tasks: Callable[[], Awaitable[None]]) -> AsyncIterator[None]:
    """Runs `tasks` on trio during the block. An exception of the block is raised as it is, not in a group."""
    try:
        async with trio.open_nursery() as nursery:
            for task in tasks:
                nursery.start_soon(task)
            yield
            nursery.cancel_scope.cancel()
    except BaseExceptionGroup as group:
        if len(group.exceptions) == 1:
            raise group.exceptions[0] from group.exceptions[0].__cause__
        raise
