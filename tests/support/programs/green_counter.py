"""A counter in Flask for gunicorn's gevent worker. It is kept in PostgreSQL, behind a lock in Redis."""

import os
from contextlib import nullcontext

import psycopg
import redis
from flask import Flask

app, cache = Flask(__name__), redis.Redis.from_url(os.environ["CACHE_URL"])


def query(sql, *values):
    with psycopg.connect(os.environ["DB_URL"]) as connection:
        return connection.execute(sql, values).fetchone()[0]


@app.get("/<key>")
def read(key):
    return str(query("SELECT coalesce(max(total), 0) FROM totals WHERE key = %s", key))


@app.post("/<key>/<int:amount>")
def add(key, amount):
    with cache.lock(key, sleep=0.005) if os.environ["LOCKS"] else nullcontext():
        return str(query("INSERT INTO totals VALUES (%s, %s) RETURNING 1", key, int(read(key)) + amount))
