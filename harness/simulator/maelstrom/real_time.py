"""The simulator's world in real time, so that its network serves real processes."""

from __future__ import annotations

import time
from collections.abc import Callable
from math import inf
from typing import Any, NoReturn

import trio

from stormcellar.harness.core.world.world import SECOND, World


class RealTimeWorld(World):
    """Events happen when they are due, as long as `run` runs under trio."""

    def __init__(self, seed: int) -> None:
        self._began = time.perf_counter_ns()
        self._changed = trio.Event()
        super().__init__(seed)

    @property
    def now(self) -> int:
        return time.perf_counter_ns() - self._began

    @now.setter
    def now(self, _: int) -> None:
        """Time passes by itself."""

    def at(self, time: int, act: Callable[..., None], *args: Any) -> None:
        super().at(time, act, *args)
        now = self.now
        if time <= now:
            self.run_until(now)  # at once, so that a message is not overtaken by a fault
        else:
            self._changed.set()

    async def sleep(self, duration_ns: int) -> None:  # type: ignore[override]  # awaited under trio
        """Also waits for the events until then."""
        over = trio.Event()
        self.at(self.now + duration_ns, over.set)
        await over.wait()

    async def run(self) -> NoReturn:
        while True:
            self._changed = trio.Event()
            self.run_until(self.now)
            due_s = (self._heap[0][0] - self.now) / SECOND if self._heap else inf
            with trio.move_on_after(max(due_s, 0)):
                await self._changed.wait()
