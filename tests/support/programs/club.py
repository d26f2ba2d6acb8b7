"""A club on SQLite. Unless it is LOCKED, its views race, but never with an exact copy of their first request.

The journey or test only sends that first request, so each race needs a derived one.
"""

import json
import os
import sqlite3
import sys
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

SCHEMA = """
CREATE TABLE products (id INTEGER PRIMARY KEY, stock INTEGER);
CREATE TABLE owners (name TEXT PRIMARY KEY);
CREATE TABLE baskets (id INTEGER PRIMARY KEY, owner TEXT, is_paid INTEGER);
CREATE TABLE tills (id INTEGER PRIMARY KEY, sales INTEGER);
CREATE TABLE keys (id INTEGER PRIMARY KEY, label TEXT UNIQUE);
CREATE TABLE notes (id INTEGER PRIMARY KEY, text TEXT);
INSERT INTO products VALUES (1, 10);
INSERT INTO owners VALUES ('ann'), ('bob');
INSERT INTO baskets VALUES (1, 'ann', 0), (2, 'bob', 0);
INSERT INTO tills VALUES (1, 0);
"""


def buy(db, user, body):
    [(stock,)] = db.execute("SELECT stock FROM products WHERE id = 1")
    if stock < body["quantity"]:
        return 409
    db.execute("UPDATE products SET stock = stock - ? WHERE id = 1", [body["quantity"]])
    return 201


def add_key(db, user, body):
    if db.execute("SELECT count(*) FROM keys").fetchall() >= [(3,)]:
        return 403
    return (
        201 if db.execute("INSERT OR IGNORE INTO keys (label) VALUES (?)", [body["label"]]).rowcount else 409
    )


def remove(db, user, body):
    names = [name for (name,) in db.execute("SELECT name FROM owners")]
    if user not in names or user == body["name"]:
        return 403
    return 200 if db.execute("DELETE FROM owners WHERE name = ?", [body["name"]]).rowcount else 404


def pay(db, user, body):
    claim = "UPDATE baskets SET is_paid = 1 WHERE id = ? AND owner = ? AND is_paid = 0"
    if not db.execute(claim, [body["basket"], user]).rowcount:
        return 409
    [(sales,)] = db.execute("SELECT sales FROM tills WHERE id = 1")
    db.execute("UPDATE tills SET sales = ? WHERE id = 1", [sales + 1])
    return 200


def note(db, user, body):
    id = db.execute("INSERT INTO notes (text) VALUES (?)", [body["text"]]).lastrowid
    db.execute("SELECT text FROM notes WHERE id = ?", [id]).fetchall()
    return 201


VIEWS = {f"/{view.__name__}": view for view in (buy, add_key, remove, pay, note)}


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        with closing(sqlite3.connect(os.environ["DATABASE"], timeout=30, isolation_level=None)) as db:
            if os.environ["LOCKED"]:
                db.execute("BEGIN IMMEDIATE")
            status = VIEWS[self.path](db, self.headers["X-Auth-User"], body)
            db.commit()
        self.send_response(status)
        self.end_headers()

    def log_message(self, *arguments):
        pass


if __name__ == "__main__":
    with closing(sqlite3.connect(os.environ["DATABASE"])) as first:
        if not first.execute("SELECT name FROM sqlite_master").fetchall():
            first.executescript(SCHEMA)
    ThreadingHTTPServer((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()
