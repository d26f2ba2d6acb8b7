"""A laundry with a prepaid card, and with a worker that takes its jobs from a table. Both use leases of
`LEASE_S` seconds. `BUG` selects a mistake:

card      a payment trusts its lease, instead of checking its fencing token
job       so does a job
shutdown  the worker deletes its job when it gets SIGTERM
abrupt    the worker exits in the middle of its job when it gets SIGTERM
deaf      the worker takes an error at its start for a closed laundry
priceless the application takes such an error for an empty price list
rescue    the lock around the search for abandoned jobs never expires
"""

import os
import signal
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg

BUG, LEASE_S = os.environ["BUG"], 5
TABLES = """CREATE TABLE cards (id int PRIMARY KEY, spent int, turn int, locked_until float);
CREATE TABLE jobs (id text PRIMARY KEY, attempts int DEFAULT 0, claimed_at float);
CREATE TABLE washed (id text); CREATE TABLE locks (name text PRIMARY KEY); CREATE TABLE prices (cents int);
INSERT INTO cards VALUES (1, 0, 0, 0); INSERT INTO prices VALUES (10)"""


def connect():
    return psycopg.connect(os.environ["DB"], autocommit=True)


def read_prices():
    try:
        with connect() as db:
            return db.execute("SELECT cents FROM prices").fetchall()
    except psycopg.OperationalError:
        if BUG not in ("deaf", "priceless"):
            raise
        return []


def pay(db):
    now, price = time.time(), prices[0][0]
    take = "UPDATE cards SET turn = turn + 1, locked_until = %s WHERE locked_until < %s RETURNING turn, spent"
    if not (card := db.execute(take, [now + LEASE_S, now]).fetchone()):
        return 409
    turn, spent = card
    write = "UPDATE cards SET spent = %s, locked_until = 0 WHERE turn = %s OR %s"
    return 200 if db.execute(write, [spent + price, turn, BUG == "card"]).rowcount else 409


def wash(db):
    db.execute("INSERT INTO jobs (id) VALUES ('shirt') ON CONFLICT DO NOTHING")
    return 202


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        with connect() as db:
            self.send_response(pay(db) if self.path == "/pay" else wash(db))
        self.end_headers()


def rescue(db):
    if BUG == "rescue" and not db.execute("INSERT INTO locks VALUES ('a') ON CONFLICT DO NOTHING").rowcount:
        return
    db.execute("UPDATE jobs SET claimed_at = NULL WHERE claimed_at < %s", [time.time() - LEASE_S])
    if BUG == "rescue":
        db.execute("DELETE FROM locks")


def work_abruptly(db):
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    while True:
        for [id] in db.execute("SELECT id FROM jobs").fetchall():
            db.execute("DELETE FROM jobs WHERE id = %s", [id])
            db.execute("INSERT INTO washed VALUES (%s)", [id])
        time.sleep(1)


def work(db):
    stopping = []
    signal.signal(signal.SIGTERM, lambda *_: stopping.append(True))
    while not stopping:
        rescue(db)
        claim = "UPDATE jobs SET claimed_at = %s, attempts = attempts + 1 WHERE claimed_at IS NULL"
        for id, attempts in db.execute(f"{claim} RETURNING id, attempts", [time.time()]).fetchall():
            with db.transaction():
                finish = "DELETE FROM jobs WHERE id = %s AND attempts = %s"
                is_ours = db.execute(finish, [id, attempts]).rowcount or BUG == "job"
                if is_ours and not (stopping and BUG == "shutdown"):
                    db.execute("INSERT INTO washed VALUES (%s)", [id])
        time.sleep(float(os.environ.get("POLL_S", 1)))


if __name__ == "__main__":
    if sys.argv[1] == "migrate":
        connect().execute(TABLES)
    elif sys.argv[1] == "serve":
        prices = read_prices()
        ThreadingHTTPServer((sys.argv[2], int(sys.argv[3])), Handler).serve_forever()
    elif read_prices():
        (work_abruptly if BUG == "abrupt" else work)(connect())
    else:
        time.sleep(86_400)
