"""AnyIO's memory streams and capacity limiters, on asyncio."""

import math

import anyio

from stormcellar import Scenario, eventually, operation


class Stream(Scenario):
    def __init__(self):
        self.sender, self.receiver = anyio.create_memory_object_stream(math.inf)
        self.sent, self.received = [], []

    @operation
    async def send(self, id):
        await self.sender.send(id)
        self.sent.append(id)

    @operation(weight=2)
    async def receive(self):
        with anyio.move_on_after(0.1):
            self.received.append(await self.receiver.receive())

    @eventually(within="5s")
    async def each_item_is_received_once(self):
        while self.receiver.statistics().current_buffer_used:
            self.received.append(self.receiver.receive_nowait())
        assert not set(self.sent) - set(self.received)
        assert len(self.received) == len(self.sent)


def test_stream_loses_nothing(chaos_run):
    # AnyIO protects items from its own cancel scopes, but it cannot protect them from `Task.cancel`.
    chaos_run(Stream, skip_faults=["cancel"])


class Limiter(Scenario):
    def __init__(self):
        self.limiter = anyio.CapacityLimiter(1)

    @operation(reads=True)
    async def work(self):
        async with self.limiter:
            assert self.limiter.borrowed_tokens == 1
            await anyio.sleep(0.03)


def test_limiter_serves_every_waiter(chaos_run):
    chaos_run(Limiter)
