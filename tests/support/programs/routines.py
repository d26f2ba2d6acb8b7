"""Small services whose bugs lie outside the statements of their requests. CASE selects one, and BUG breaks
it.

    rollup  a periodic job sends the same statements whether or not it has work
    lease   a periodic job takes a lock, which must expire
    reaper  a job that was claimed five minutes ago is given out again
    user    the present user is a global variable
    memo    a value is cached in the process

`routines.py HOST PORT` serves, and `routines.py work` and `migrate` are its other programs.
"""

import os
import sys
import threading
import time
from contextlib import contextmanager, nullcontext
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from queue import Empty, LifoQueue
from types import SimpleNamespace

import psycopg

CASE, BUG = os.environ["CASE"], bool(os.environ["BUG"])
TABLES = """
CREATE TABLE jobs (id serial PRIMARY KEY, amount int, state text DEFAULT 'new', claimed timestamptz);
CREATE TABLE totals (id int PRIMARY KEY, amount int, locked timestamptz); INSERT INTO totals VALUES (1, 0)"""
idle = LifoQueue()
present = SimpleNamespace() if BUG else threading.local()
memo, memo_lock = {}, nullcontext() if BUG else threading.Lock()


@contextmanager
def connection():
    try:
        db = idle.get_nowait()
    except Empty:
        db = psycopg.connect(os.environ["DB"], autocommit=True)
    yield db
    idle.put(db)


def rollup(db):
    with db.transaction():
        seen = db.execute("SELECT amount FROM jobs").fetchall()
        removed = db.execute("DELETE FROM jobs RETURNING amount").fetchall()
        total = sum(amount for [amount] in (seen if BUG else removed))
        db.execute("UPDATE totals SET amount = amount + %s", [total])


def lease(db):
    expired = "false" if BUG else "locked < now() - interval '5 seconds'"
    if db.execute(f"UPDATE totals SET locked = now() WHERE locked IS NULL OR {expired}").rowcount:
        db.execute("UPDATE jobs SET state = 'done' WHERE state = 'new'")
        db.execute("UPDATE totals SET locked = NULL")


def reaper(db):
    long_ago = None if BUG else datetime.now(UTC) - timedelta(minutes=5)
    claim = "UPDATE jobs SET claimed = now() WHERE state = 'new' AND (claimed IS NULL OR claimed < %s)"
    if db.execute(claim, [long_ago]).rowcount:
        db.execute("UPDATE jobs SET state = 'done'")


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        amount = int(self.path[1:])
        with connection() as db:
            if CASE == "memo":
                with memo_lock:
                    db.execute("UPDATE totals SET amount = %s", [amount])
                    memo.clear()
            elif CASE == "user":
                present.amount = amount
                db.execute("INSERT INTO jobs (amount) VALUES (%s)", [present.amount])
            else:
                db.execute("INSERT INTO jobs (amount) VALUES (%s)", [amount])
        self.answer("")

    def do_GET(self):
        with connection() as db, memo_lock:
            if (amount := memo.get("amount")) is None:
                [amount] = db.execute("SELECT amount FROM totals").fetchone()
                memo["amount"] = amount
        self.answer(amount)

    def answer(self, value):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(str(value).encode())


if __name__ == "__main__":
    if sys.argv[1] == "migrate":
        with connection() as db:
            db.execute(TABLES)
    elif sys.argv[1] == "work":
        with connection() as db:
            while True:
                {"rollup": rollup, "lease": lease, "reaper": reaper}[CASE](db)
                time.sleep(2)
    else:
        ThreadingHTTPServer((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()
