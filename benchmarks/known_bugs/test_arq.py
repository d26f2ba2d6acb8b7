"""arq's worker and client, with a real Redis."""

import asyncio

from arq import Worker, create_pool
from arq.connections import RedisSettings
from arq.jobs import JobStatus

from stormcellar import Redis, Scenario, Service, operation


async def double(context, number):
    await asyncio.sleep(0.01)
    return 2 * number


class Jobs(Scenario):
    def __init__(self, db_url):
        self.settings = RedisSettings.from_dsn(db_url)
        self.settings.conn_retries = 1000

    async def __aenter__(self):
        self.redis = await create_pool(self.settings)
        self.working = asyncio.create_task(self.work())

    async def __aexit__(self, *error):
        self.working.cancel()

    async def work(self):
        while True:  # a worker gives up when it loses Redis, and expects to be restarted
            worker = Worker(
                [double], redis_settings=self.settings, poll_delay=0.05, job_timeout=1, handle_signals=False
            )
            await asyncio.gather(worker.async_run(), return_exceptions=True)
            await asyncio.sleep(0.5)

    @operation
    async def submit_and_wait(self, id):
        job = await self.redis.enqueue_job("double", int(id))
        for _ in range(20):
            status = await job.status()
            assert status != JobStatus.not_found
            if status == JobStatus.complete:
                assert await job.result() == 2 * int(id)
                return
            await asyncio.sleep(0.01)


def test_jobs_are_found_and_done(chaos_run):
    # A result rightly expires if the clock of Redis jumps ahead by more than an hour.
    chaos_run(Service({"app": Jobs, "db": Redis()}), skip_faults=["clock", "strobe"])
