"""The asyncio scheduler of APScheduler 4, with its store in memory."""

import asyncio

from apscheduler import AsyncScheduler

from stormcellar import Scenario, eventually, operation

done = set()


async def record(id):
    await asyncio.sleep(0.01)
    done.add(id)


class Jobs(Scenario):
    def __init__(self):
        self.added, self.started = set(), asyncio.Event()

    async def __aenter__(self):
        self.running = asyncio.create_task(self.run())
        await self.started.wait()

    async def __aexit__(self, *error):
        self.running.cancel()

    async def run(self):
        async with AsyncScheduler(max_concurrent_jobs=2) as self.scheduler:
            await self.scheduler.configure_task(record, max_running_jobs=None)
            self.started.set()
            await self.scheduler.run_until_stopped()

    @operation
    async def add_job(self, id):
        await self.scheduler.add_job(record, args=[id])
        self.added.add(id)

    @eventually(within="60s")
    async def each_job_has_run(self):
        assert not self.added - done


def test_every_job_runs(chaos_run):
    chaos_run(Jobs)
