"""Procrastinate's worker, with a real PostgreSQL."""

import asyncio
import sys

from procrastinate import App, PsycopgConnector

from stormcellar import Postgres, Scenario, Service, eventually, operation

SCHEMA = """
import os, procrastinate
connector = procrastinate.SyncPsycopgConnector(conninfo=os.environ["URL"])
with procrastinate.App(connector=connector).open() as app:
    app.schema_manager.apply_schema()
"""
TIMEOUTS = {"connect_timeout": 2, "keepalives_idle": 2, "keepalives_interval": 1, "tcp_user_timeout": 5000}


class Jobs(Scenario):
    def __init__(self, db_url):
        self.app = App(connector=PsycopgConnector(conninfo=db_url, kwargs=TIMEOUTS, timeout=2))
        self.task = self.app.task(name="work", retry=True)(self.work)

    async def __aenter__(self):
        await self.app.open_async()
        self.working = asyncio.create_task(self.supervise())

    async def __aexit__(self, *error):
        self.working.cancel()

    async def work(self, id):
        await asyncio.sleep(0.01)

    async def supervise(self):
        while True:  # a worker gives up when it loses the database, and expects to be restarted
            worker = self.app.run_worker_async(concurrency=2, install_signal_handlers=False)
            await asyncio.gather(worker, return_exceptions=True)
            await asyncio.sleep(0.5)

    @operation
    async def defer(self, id):
        await self.task.defer_async(id=id)

    @eventually(within="2m")
    async def each_job_succeeds(self, history):
        for job in await self.app.job_manager.get_stalled_jobs():  # as in "Retry stalled jobs"
            await self.app.job_manager.retry_job(job)
        states = {job.task_kwargs["id"]: job.status for job in await self.app.job_manager.list_jobs_async()}
        for job in history.ok("defer"):
            assert states.get(job.id) == "succeeded", job


def test_every_job_succeeds(chaos_run):
    setup = {"env": {"URL": "{db_url}"}, "prepare": {"app": [sys.executable, "-c", SCHEMA]}}
    chaos_run(Service({"app": Jobs, "db": Postgres()}, supervised=["app"], **setup))
