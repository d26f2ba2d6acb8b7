"""A theatre that sells its seats under a lock of python-redis-lock."""

import os
from contextlib import closing

import psycopg2
import redis_lock
from flask import Flask
from redis import StrictRedis

locks = StrictRedis.from_url(os.environ["LOCKS_URL"])
app = Flask(__name__)


def query(sql, *values):
    with closing(psycopg2.connect(os.environ["DATABASE_URL"])) as db, db, db.cursor() as cursor:
        cursor.execute(sql, values)
        return cursor.fetchall() if cursor.description else []


@app.get("/shows/<name>")
def show(name):
    return {"seats": query("select seats from shows where name = %s", name)[0][0]}


@app.post("/shows/<name>/tickets")
def buy(name):
    with redis_lock.Lock(locks, name, expire=10, auto_renewal=True):
        seats = show(name)["seats"]
        if seats == 0:
            return {}, 409
        query("update shows set seats = %s where name = %s", seats - 1, name)
    return {}, 201


if __name__ == "__main__":
    query("create table shows (name text primary key, seats integer not null)")
    query("insert into shows values ('hamlet', 3)")
