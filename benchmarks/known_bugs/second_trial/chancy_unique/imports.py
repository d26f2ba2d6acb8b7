"""A worker of Chancy, whose job imports an account's data and records when it has run."""

import asyncio
import os
import sys
import time

import psycopg
from chancy import Chancy, Queue, Worker, job

URL = os.environ["DATABASE_URL"]


@job()
def import_account(*, account: str):
    began = time.time()
    time.sleep(1)  # the work
    with psycopg.connect(URL) as db:
        db.execute("insert into imports values (%s, %s, %s)", [account, began, began + 1])


async def migrate():
    async with Chancy(URL) as chancy:
        await chancy.migrate()
        await chancy.declare(Queue("default", concurrency=2, executor=Chancy.Executor.Threaded))
    with psycopg.connect(URL) as db:
        db.execute("create table imports (account text, began float, ended float)")


async def work():
    async with Chancy(URL) as chancy, Worker(chancy) as worker:
        await worker.wait_for_shutdown()


if __name__ == "__main__":
    asyncio.run(migrate() if "migrate" in sys.argv else work())
