"""A print shop whose worker takes its jobs from a table. `BUG` selects a mistake in the worker:

start     it looks for waiting jobs before it listens for new ones
attempts  it forgets a job that has been interrupted twice
poll      its loop ends at the first lost connection
timer     it archives a job in two transactions
"""

import os
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg

BUG = os.environ["BUG"]


def connect():
    return psycopg.connect(os.environ["DB"], autocommit=True)


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        with connect() as db:
            db.execute(
                "WITH new AS (INSERT INTO jobs (id) VALUES (%s) ON CONFLICT DO NOTHING) "
                "SELECT pg_notify('jobs', '')",
                [self.path[1:]],
            )
        self.send_response(204)
        self.end_headers()


def print_waiting(db):
    limit = 2 if BUG == "attempts" else 100
    for [id] in db.execute("SELECT id FROM jobs WHERE NOT done AND attempts < %s", [limit]).fetchall():
        db.execute("UPDATE jobs SET attempts = attempts + 1 WHERE id = %s", [id])
        db.execute("UPDATE jobs SET done = true, attempts = 0 WHERE id = %s", [id])


def archive(db):
    for [id] in db.execute("DELETE FROM jobs WHERE done RETURNING id").fetchall():
        db.execute("INSERT INTO archive VALUES (%s)", [id])


def work(db):
    if BUG == "start":
        print_waiting(db)
    db.execute("LISTEN jobs")
    if BUG != "start":
        print_waiting(db)
    while True:
        if list(db.notifies(timeout={"poll": 1, "timer": 30}.get(BUG), stop_after=1)):
            print_waiting(db)
        elif BUG == "timer":
            archive(db)
        else:
            try:
                db.execute("SELECT count(*) FROM archive")
            except psycopg.OperationalError:
                time.sleep(86_400)


if __name__ == "__main__":
    if sys.argv[1] == "migrate":
        connect().execute(
            "CREATE TABLE jobs (id text PRIMARY KEY, done bool DEFAULT false, attempts int DEFAULT 0);"
            "CREATE TABLE archive (id text)"
        )
    elif sys.argv[1] == "serve":
        ThreadingHTTPServer((sys.argv[2], int(sys.argv[3])), Handler).serve_forever()
    while sys.argv[1] == "work":
        try:
            work(connect())
        except psycopg.OperationalError:
            time.sleep(0.1)
