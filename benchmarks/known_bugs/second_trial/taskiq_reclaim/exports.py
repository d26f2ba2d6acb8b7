"""A site whose exports are made by Taskiq's workers. They get their tasks from a stream of Redis."""

import os
from importlib.metadata import version

import psycopg
from fastapi import FastAPI
from taskiq_redis import RedisStreamBroker

# Release 1.2.2 has added this option, and it is off by default.
options = {} if version("taskiq-redis") == "1.2.1" else {"unacknowledged_lock_timeout": 10}
broker = RedisStreamBroker(os.environ["BROKER_URL"], idle_timeout=10_000, **options)
app = FastAPI(on_startup=[broker.startup])


def query(sql, *values):
    with psycopg.connect(os.environ["DATABASE_URL"]) as db:
        cursor = db.execute(sql, values)
        return cursor.fetchall() if cursor.description else []


@broker.task(task_name="export")
def export(name):
    query("insert into exports values (%s) on conflict do nothing", name)


@app.post("/exports/{name}", status_code=202)
async def order(name: str):
    await export.kiq(name)


@app.get("/exports")
def finished():
    return query("select name from exports order by name")


if __name__ == "__main__":
    query("create table exports (name text primary key)")
