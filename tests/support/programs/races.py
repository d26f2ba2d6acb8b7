"""A service in which each path has one well-known race. All requests also race for a harmless counter."""

import os
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg

TABLES = """
CREATE TABLE visits (id int, count int); INSERT INTO visits VALUES (1, 0);
CREATE TABLE guests (name text, show int);
CREATE TABLE accounts (id int, sum int); INSERT INTO accounts VALUES (1, 0), (2, 0)
"""
CHECKS = {
    "unique": "SELECT count(*) > 0 FROM guests WHERE name = 'ann'",
    "limited": "SELECT count(*) + 1 FROM guests WHERE show = 1",
}


def connect():
    return psycopg.connect(os.environ["DB"], autocommit=True)


def add_guest(db, check):
    [found] = db.execute(CHECKS[check]).fetchone()
    [count] = db.execute("SELECT count FROM visits WHERE id = 1").fetchone()
    db.execute("UPDATE visits SET count = %s WHERE id = 1", (count + 1,))
    if not found if check == "unique" else found <= 1:
        db.execute("INSERT INTO guests (name, show) VALUES ('ann', 1)")


def invite(db):
    [show] = db.execute("SELECT sum FROM accounts WHERE id = 1").fetchone()
    db.execute("INSERT INTO guests (name, show) VALUES ('bob', %s)", (show,))


def next_show(db):
    with db.transaction():
        db.execute("UPDATE accounts SET sum = sum + 1 WHERE id = 1")
        db.execute("DELETE FROM guests")


def pay(db, accounts):
    with db.transaction():
        for account in accounts:
            db.execute("UPDATE accounts SET sum = sum + 1 WHERE id = %s", (int(account),))


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        path, status = self.path[1:], 200
        with connect() as db:
            try:
                if path == "check":
                    [guests] = db.execute(
                        "SELECT count(*) FROM guests, visits, accounts WHERE accounts.id = 1"
                    ).fetchone()
                    status = 200 if guests <= 1 else 409
                elif path == "invite":
                    invite(db)
                elif path == "next":
                    next_show(db)
                elif path in CHECKS:
                    add_guest(db, path)
                else:
                    pay(db, path)
            except psycopg.errors.DeadlockDetected:
                status = 409
        self.send_response(status)
        self.end_headers()


if __name__ == "__main__":
    if sys.argv[1] == "migrate":
        connect().execute(TABLES)
    else:
        ThreadingHTTPServer((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()
