"""A box office on PostgreSQL and Redis, with one planted bug for each kind of aimed try.

`box_office.py serve HOST PORT`, `work` and `migrate` are its three programs. BUG selects the bug:

    race      checks for a free seat, and then takes it, without a lock
    half      writes the ticket and its receipt without a transaction
    early     queues the letter before the commit
    crossed   lets an added seat overwrite a sale that came in between
    lease     relies on a lock in Redis that expires
    sweep     has the worker delete the receipts after two minutes
    error     lets the unique index of a double click end in a 500
    hidden    lets a double click leave a second receipt, and end in a 500, too
    memory    is correct, but remembers in its memory which tickets it has sold
    start     is correct, but changes the show "closed" at each start
    serial    serves one request at a time
    locked    is correct, and lets one buyer in at a time
    late      is correct, but its worker needs four seconds to start
    move      lets two clients both move a ticket that can only be moved once
    stuck     has a lock for moving a ticket that never expires
    add       adds a seat and its receipt without a transaction
"""

import json
import os
import sys
import threading
import time
import uuid
from contextlib import nullcontext
from http.server import BaseHTTPRequestHandler, HTTPServer, ThreadingHTTPServer

import psycopg
import redis

BUG = os.environ.get("BUG")
SEATS = 2
TABLES = """
CREATE TABLE shows (name text PRIMARY KEY, free int);
CREATE TABLE tickets (id text PRIMARY KEY, show text, number serial, code uuid,
    sold timestamptz DEFAULT now());
CREATE TABLE receipts (ticket text);
CREATE TABLE letters (ticket text PRIMARY KEY);
CREATE TABLE django_session (message text PRIMARY KEY);
CREATE TABLE visits (id serial, path text)
"""
sold_here, only_buyer = set(), threading.Lock()
closed, lock_of_closed = set(), threading.Lock()
"""The closed shows are kept in memory, as a long-lived session of an ORM keeps its rows."""


def connect():
    return psycopg.connect(os.environ["DB"], autocommit=True)


def queue():
    return redis.Redis.from_url(os.environ["QUEUE"], decode_responses=True)


def buy(db, show, id):
    if BUG == "memory" and id in sold_here:
        return 200
    if BUG == "hidden":
        return reserve(db, show, id)
    db.execute("INSERT INTO shows VALUES (%s, %s) ON CONFLICT DO NOTHING", (show, SEATS))
    with queue().lock(show, timeout=5) if BUG == "lease" else nullcontext():
        status = sell(db, show, id)
    if status == 200 and BUG != "early":
        queue().rpush("letters", id)
    sold_here.add(id)
    return status


def reserve(db, show, id):
    if not db.execute("SELECT FROM tickets WHERE id = %s", (id,)).rowcount:
        db.execute("INSERT INTO receipts VALUES (%s)", (id,))
        db.execute("INSERT INTO tickets (id, show) VALUES (%s, %s)", (id, show))
    return 200


def sell(db, show, id):
    exists = "SELECT FROM tickets WHERE id = %s"
    with db.transaction():
        if BUG == "error" and db.execute(exists, (id,)).rowcount:
            return 200
        lock = "" if BUG in ("race", "lease") else " FOR UPDATE"
        [free] = db.execute(f"SELECT free FROM shows WHERE name = %s{lock}", (show,)).fetchone()
        if BUG != "error" and db.execute(exists, (id,)).rowcount:
            return 200
        if free < 1:
            return 409
        db.execute("UPDATE shows SET free = %s WHERE name = %s", (free - 1, show))
        db.execute("INSERT INTO tickets (id, show, code) VALUES (%s, %s, %s)", (id, show, uuid.uuid4()))
        if BUG == "early":
            queue().rpush("letters", id)
        if BUG != "half":
            db.execute("INSERT INTO receipts VALUES (%s)", (id,))
    if BUG == "half":
        db.execute("INSERT INTO receipts VALUES (%s)", (id,))
    return 200


def close(db, show):
    with lock_of_closed:
        db.execute("SELECT free FROM shows WHERE name = %s", (show,))
        if show not in closed:
            db.execute("UPDATE shows SET free = 0 WHERE name = %s", (show,))
        closed.add(show)
    return 200


def reopen(db, show):
    with lock_of_closed:
        db.execute("UPDATE shows SET free = 9 WHERE name = %s", (show,))
        closed.discard(show)
        db.execute("SELECT free FROM shows WHERE name = %s", (show,))
    return 200


def move(db, id, show):
    """Moves a ticket for Hamlet to another show."""
    if not queue().set(f"moving {show}", 1, nx=True, ex=None if BUG == "stuck" else 120):
        return 423
    try:
        return move_alone(db, id, show)
    finally:
        queue().delete(f"moving {show}")


def move_alone(db, id, show):
    with db.transaction():
        lock = "" if BUG == "move" else " FOR UPDATE"
        if db.execute(f"SELECT show FROM tickets WHERE id = %s{lock}", (id,)).fetchone() != ("hamlet",):
            return 409
        db.execute("UPDATE tickets SET show = %s WHERE id = %s", (show, id))
    db.execute("INSERT INTO django_session VALUES ('Your ticket was moved.') ON CONFLICT DO NOTHING")
    return 200


def add_seat(db, show):
    db.execute("INSERT INTO shows VALUES (%s, %s) ON CONFLICT DO NOTHING", (show, SEATS))
    with db.transaction():
        db.execute("SELECT pg_advisory_xact_lock(1)")
        lock = "" if BUG == "crossed" else " FOR UPDATE"
        [free] = db.execute(f"SELECT free FROM shows WHERE name = %s{lock}", (show,)).fetchone()
        db.execute("UPDATE shows SET free = %s WHERE name = %s", (free + 1, show))
        if BUG != "add":
            db.execute("INSERT INTO receipts VALUES (%s)", (f"seat {show}",))
    if BUG == "add":
        db.execute("INSERT INTO receipts VALUES (%s)", (f"seat {show}",))
    return 200


REPORT = """SELECT json_build_object(
    'shows', (SELECT json_object_agg(name, free) FROM shows),
    'tickets', (SELECT json_object_agg(id, show) FROM tickets),
    'receipts', (SELECT json_agg(ticket) FROM receipts), 'letters', (SELECT json_agg(ticket) FROM letters))"""


class Handler(BaseHTTPRequestHandler):
    def handle_one(self):
        body, status = None, 404
        is_locked = BUG == "locked" and self.path.startswith("/buy/")
        try:
            with only_buyer if is_locked else nullcontext(), connect() as db:
                db.execute("INSERT INTO visits (path) VALUES (%s)", (self.path,))
                match self.path.split("/")[1:]:
                    case ["buy", show, id]:
                        status = buy(db, show, id)
                    case ["add", show]:
                        status = add_seat(db, show)
                    case ["close", show]:
                        status = close(db, show)
                    case ["reopen", show]:
                        status = reopen(db, show)
                    case ["move", id, show]:
                        status = move(db, id, show)
                    case ["report"]:
                        body, status = db.execute(REPORT).fetchone()[0], 200
        except (psycopg.Error, redis.RedisError):
            status = 500
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    do_GET = do_POST = handle_one

    def log_message(self, *arguments):
        pass


def work():
    """A job stays in the list `writing` until it is done."""
    began_s = time.monotonic()
    time.sleep(4 if BUG == "late" else 0)
    while True:
        try:
            with connect() as db, queue() as jobs:
                while True:
                    if job := jobs.lindex("writing", 0) or jobs.blmove("letters", "writing", 2):
                        db.execute(
                            "INSERT INTO letters SELECT id FROM tickets WHERE id = %s ON CONFLICT DO NOTHING",
                            (job,),
                        )
                        jobs.lrem("writing", 1, job)
                    if BUG == "sweep" and time.monotonic() > began_s + 120:
                        db.execute("DELETE FROM receipts")
        except (psycopg.Error, redis.RedisError):
            time.sleep(0.1)


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["migrate"]:
            connect().execute(TABLES)
        case ["work"]:
            work()
        case ["serve", host, port]:
            if BUG == "start":
                connect().execute("UPDATE shows SET free = free + 1 WHERE name = 'closed'")
            server = HTTPServer if BUG == "serial" else ThreadingHTTPServer
            server((host, int(port)), Handler).serve_forever()
