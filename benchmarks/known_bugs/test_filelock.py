"""filelock's lock for asyncio."""

import asyncio

from filelock import AsyncFileLock

from stormcellar import Scenario, eventually, operation


class Room(Scenario):
    def __init__(self, data):
        self.path, self.finished, self.inside = f"{data}/lock", [], 0

    @operation(reads=True)
    async def visit(self):
        lock = AsyncFileLock(self.path, timeout=0.5)
        try:
            async with lock:
                await self.stay()
        finally:
            self.finished.append(lock)

    async def stay(self):
        self.inside += 1
        try:
            assert self.inside == 1
            await asyncio.sleep(0.01)
        finally:
            self.inside -= 1

    @eventually(within="10s")
    async def lock_is_free(self):
        assert not any(lock.is_locked for lock in self.finished)


def test_async_lock_is_exclusive_and_released(chaos_run):
    chaos_run(Room)
