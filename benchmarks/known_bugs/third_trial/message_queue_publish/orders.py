"""A shop publishes its orders to a queue that drops duplicates."""

import os
from contextlib import closing

import psycopg2
from flask import Flask
from redis import Redis
from redis_message_queue import RedisMessageQueue

client = Redis.from_url(os.environ["BROKER_URL"], decode_responses=True)
queue = RedisMessageQueue("orders", client=client, deduplication=True)
app = Flask(__name__)


def query(sql, *values):
    with closing(psycopg2.connect(os.environ["DATABASE_URL"])) as db, db, db.cursor() as cursor:
        cursor.execute(sql, values)
        return cursor.fetchall() if cursor.description else []


@app.post("/orders/<number>")
def order(number):
    queue.publish(number)
    return {}, 202


@app.get("/shipments")
def shipments():
    return query("select number from shipments order by number")


if __name__ == "__main__":
    query("create table shipments (number text)")
