"""An order is shipped by a job, unless it has been cancelled. QUEUE names the kind of queue.

`dispatch.py HOST PORT` serves, and `dispatch.py work` and `migrate` are its other programs. BUG selects the
bug:

    early      queues the job before the commit
    unlocked   lets the job ship an order that is being cancelled, or that another worker is shipping
    careless   lets a cancellation overwrite a job that came in between
    lost       takes the job from the table before it is done
"""

import asyncio
import itertools
import os
import queue
import sys
import threading
import time
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg

QUEUE, BUG, REDIS = os.environ["QUEUE"], os.environ["BUG"], os.environ.get("REDIS", "")
TABLES = """CREATE TABLE orders (name text PRIMARY KEY, state text);
CREATE TABLE parcels (name text); CREATE TABLE refunds (name text); CREATE TABLE jobs (name text)"""
NEW_ORDER = "INSERT INTO orders (name, state) VALUES (%s, 'paid') ON CONFLICT DO NOTHING"
idle = []


@contextmanager
def transaction():
    db = idle.pop() if idle else psycopg.connect(os.environ["DB"], autocommit=True)
    with db.transaction():
        yield db
    idle.append(db)


def finish(name, state, table, is_locked):
    with transaction() as db:
        lock = " FOR UPDATE" if is_locked else ""
        if db.execute(f"SELECT state FROM orders WHERE name = %s{lock}", (name,)).fetchone() != ("paid",):
            return 409
        db.execute(f"INSERT INTO {table} VALUES (%s)", (name,))
        db.execute("UPDATE orders SET state = %s WHERE name = %s", (state, name))
    return 200


def ship(name):
    finish(name, "shipped", "parcels", BUG != "unlocked")


def claim(name):
    """Begins with a change, before which the search holds it."""
    with transaction() as db:
        db.execute("UPDATE orders SET state = state WHERE name = %s", (name,))
    ship(name)


def poll():
    with transaction() as db:
        job = db.execute(
            "DELETE FROM jobs RETURNING name" if BUG == "lost" else "SELECT name FROM jobs"
        ).fetchone()
    if job:
        time.sleep(float(os.environ["JOB_S"]))
        ship(*job)
        with transaction() as db:
            db.execute("DELETE FROM jobs WHERE name = %s", job)


def work_with_lock():
    """Takes a lock for each poll, and exits if somebody else has removed it."""
    import redis

    server = redis.from_url(REDIS)
    while True:
        with server.lock("poll"):
            time.sleep(float(os.environ["POLL_S"]))
            poll()


def work_with_heartbeat():
    """Sends heartbeats between its polls. The first poll comes right after a journey's first request, whose
    job therefore looks prompt."""
    import redis

    server = redis.from_url(REDIS)
    for second in itertools.count():
        server.set("alive", 1)
        if second % int(os.environ["POLL_S"]) == 3:
            poll()
        time.sleep(1)


if QUEUE == "celery":
    import celery

    app = celery.Celery("dispatch", broker=REDIS)
    send = app.task(ship, name="ship").delay
elif QUEUE == "rq":
    import redis
    import rq

    def send(name):
        rq.Queue(connection=redis.from_url(REDIS)).enqueue("dispatch.ship", name)
elif QUEUE == "dramatiq":
    import dramatiq.brokers.redis

    dramatiq.set_broker(dramatiq.brokers.redis.RedisBroker(url=REDIS))
    send = dramatiq.actor(ship).send
elif QUEUE == "thread":
    waiting = queue.Queue()
    send = waiting.put
    threading.Thread(target=lambda: list(map(claim, iter(waiting.get, None))), daemon=True).start()
elif QUEUE == "arq":
    import arq

    async def ship_later(context, name):
        ship(name)

    async def enqueue(name):
        async with arq.ArqRedis.from_url(REDIS) as queue:
            await queue.enqueue_job("ship_later", name)

    def send(name):
        asyncio.run(enqueue(name))

    settings = {"functions": [ship_later], "redis_settings": arq.connections.RedisSettings.from_dsn(REDIS)}


def order(name):
    with transaction() as db:
        if not db.execute(NEW_ORDER, (name,)).rowcount:
            return 409
        if QUEUE == "table":
            db.execute("INSERT INTO jobs VALUES (%s)", (name,))
        elif BUG == "early":
            send(name)
    if QUEUE != "table" and BUG != "early":
        send(name)
    return 202


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        _, verb, name = self.path.split("/")
        self.send_response(
            order(name) if verb == "order" else finish(name, "refunded", "refunds", BUG != "careless")
        )
        self.end_headers()


if __name__ == "__main__":
    if sys.argv[1] == "migrate":
        with transaction() as db:
            db.execute(TABLES)
    elif sys.argv[1] == "work" and REDIS:
        {"lock": work_with_lock, "heartbeat": work_with_heartbeat}[os.environ["TIMER"]]()
    elif sys.argv[1] == "work":
        while True:
            poll()
            time.sleep(float(os.environ["POLL_S"]))
    else:
        ThreadingHTTPServer((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()
