"""A shop with two books in SQLite, without an ORM. `BEGIN` is the statement that precedes the read."""

import os
import sqlite3
import sys
from contextlib import closing
from http.server import BaseHTTPRequestHandler, HTTPServer, ThreadingHTTPServer

SCHEMA = """
    CREATE TABLE IF NOT EXISTS Items AS SELECT 'book' AS name, 2 AS stock;
    CREATE TABLE IF NOT EXISTS orders (id INTEGER PRIMARY KEY, item text);
"""


def connect():
    """By default, the timeout is shorter than any hold."""
    return closing(sqlite3.connect(os.environ["DATABASE"], timeout=float(os.environ.get("TIMEOUT", "0.001"))))


def order():
    with connect() as db, db:
        db.execute(os.environ["BEGIN"])
        [stock] = db.execute("SELECT stock FROM items WHERE name = ?", ["book"]).fetchone()
        if not stock:
            return 409
        db.execute("UPDATE [Items] SET stock = :left WHERE name = 'book'", {"left": stock - 1})
        db.execute("INSERT INTO orders (item) VALUES ('book')")
    return 201


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        try:
            self.send_response(order())
        except sqlite3.OperationalError:
            self.send_response(500)
        self.send_header("Content-Length", "0")
        self.end_headers()


if __name__ == "__main__":
    with connect() as db:
        db.executescript(SCHEMA)
    has_workers = "FORK" in os.environ
    server = (HTTPServer if has_workers else ThreadingHTTPServer)((sys.argv[1], int(sys.argv[2])), Handler)
    if has_workers:
        os.fork()
    server.serve_forever()
