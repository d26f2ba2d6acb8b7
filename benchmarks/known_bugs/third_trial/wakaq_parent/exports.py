"""A site whose exports are made by WakaQ's workers."""

import os
from contextlib import closing

import psycopg2
from flask import Flask
from wakaq import WakaQ

wakaq = WakaQ(
    queues=["exports"],
    host=os.environ["BROKER_HOST"],
    port=int(os.environ["BROKER_PORT"]),
    concurrency=2,
    soft_timeout=30,
    hard_timeout=60,
    max_retries=3,
)
app = Flask(__name__)


def query(sql, *values):
    with closing(psycopg2.connect(os.environ["DATABASE_URL"])) as db, db, db.cursor() as cursor:
        cursor.execute(sql, values)
        return cursor.fetchall() if cursor.description else []


@wakaq.task
def export(name):
    query("insert into exports values (%s) on conflict do nothing", name)


@app.post("/exports/<name>")
def order(name):
    export.delay(name)
    return {}, 202


@app.get("/exports")
def finished():
    return query("select name from exports order by name")


if __name__ == "__main__":
    query("create table exports (name text primary key)")
