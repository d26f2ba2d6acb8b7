"""A service with two bugs: it takes a seat without a lock, and writes the ticket without a transaction."""

import os
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg

TABLES = """
CREATE TABLE shows (id int PRIMARY KEY, free int);
CREATE TABLE tickets (show int);
INSERT INTO shows VALUES (1, 1000)
"""


def connect():
    return psycopg.connect(os.environ["DB"], autocommit=True)


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        with connect() as db:
            [free] = db.execute("SELECT free FROM shows WHERE id = 1").fetchone()
            db.execute("UPDATE shows SET free = %s WHERE id = 1", (free - 1,))
            db.execute("INSERT INTO tickets VALUES (1)")
        self.answer("sold")

    def do_GET(self):
        with connect() as db:
            [seats] = db.execute("SELECT free + (SELECT count(*) FROM tickets) FROM shows").fetchone()
        self.answer(str(seats))

    def answer(self, text):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *arguments):
        pass


if sys.argv[1] == "migrate":
    connect().execute(TABLES)
else:
    ThreadingHTTPServer((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()
