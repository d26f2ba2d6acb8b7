"""SAQ retries a job in PostgreSQL until it succeeds."""

import sys
from pathlib import Path

from saq import Queue, Status

from stormcellar import Postgres, Scenario, Service, eventually, operation


class Jobs(Scenario):
    def __init__(self, db_url):
        self.queue = Queue.from_url(db_url)

    async def __aenter__(self):
        await self.queue.connect()

    async def __aexit__(self, *error):
        await self.queue.disconnect()

    @operation(retry=True)
    async def submit(self, id, random):
        await self.queue.enqueue("convert", key=id, failures=random.randint(0, 2), retries=100, ttl=0)

    @eventually(within="5m")  # workers sweep abandoned jobs once a minute
    async def each_job_completes(self, history):
        for submitted in history.ok("submit"):
            job = await self.queue.job(submitted.id)
            assert job, submitted
            assert job.status == Status.COMPLETE, submitted


def test_each_job_completes(chaos_run):
    worker = [sys.executable, "-m", "saq", "tasks.settings"]
    service = Service(
        {"app": Jobs, "worker1": worker, "worker2": worker, "db": Postgres()},
        env={"DATABASE_URL": "{db_url}"},
        prepare={"app": [sys.executable, "tasks.py"]},
        supervised=["app", "worker1", "worker2"],
        cwd=Path(__file__).parent,
    )
    # SAQ compares the timestamps of different machines, so it needs their clocks to agree.
    chaos_run(service, skip_faults=["clock", "strobe"])
