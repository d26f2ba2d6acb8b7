"""A site whose exports are made by AsyncMQ's workers, and that shows the state of each job."""

import os
from contextlib import closing

import psycopg2
from anyio import to_thread
from asyncmq.queues import Queue
from asyncmq.tasks import task
from fastapi import FastAPI

queue = Queue("exports")
app = FastAPI()


def query(sql, *values):
    with closing(psycopg2.connect(os.environ["DATABASE_URL"])) as db, db, db.cursor() as cursor:
        cursor.execute(sql, values)
        return cursor.fetchall() if cursor.description else []


@task(queue="exports", retries=2)
async def export(name):
    await to_thread.run_sync(query, "insert into exports values (%s) on conflict do nothing", name)
    return f"{name}.csv"


@app.post("/exports/{name}", status_code=202)
async def order(name: str):
    return {"job": await export.enqueue(name, backend=queue.backend)}


@app.get("/jobs/{job}")
async def show(job: str):
    return {"state": await queue.get_job_state(job), "result": await queue.get_job_result(job)}


@app.get("/exports")
def finished():
    return query("select name from exports order by name")


if __name__ == "__main__":
    query("create table exports (name text primary key)")
