"""aiorwlock's lock for readers and writers."""

import asyncio

from aiorwlock import RWLock

from stormcellar import Scenario, operation


class Room(Scenario):
    def __init__(self):
        self.lock, self.inside = RWLock(), []

    async def visit(self, lock, who, seconds):
        async with lock:
            self.inside.append(who)
            try:
                assert self.inside == ["writer"] or "writer" not in self.inside
                await asyncio.sleep(seconds)
            finally:
                self.inside.remove(who)

    @operation(reads=True)
    async def read(self, random):
        await self.visit(self.lock.reader_lock, "reader", random.choice([0, 0.01, 0.05]))

    @operation
    async def write(self, random):
        await self.visit(self.lock.writer_lock, "writer", random.choice([0, 0.01, 0.05]))


def test_writers_are_alone(chaos_run):
    chaos_run(Room)


def test_without_cancellations(chaos_run):
    """Every release before 1.5.1 fails under `cancel`, which would hide their other bugs."""
    chaos_run(Room, skip_faults=["cancel"])
