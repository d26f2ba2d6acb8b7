"""Small services that a seed assembles from correct parts, with one planted bug if the seed is odd.

A part is a generator that yields between its statements, so it runs both on the tables in memory of
`tests/support/model_service.py` and on PostgreSQL. The arguments `SEED migrate` and `SEED HOST PORT` give
the programs for the latter. Each part has a table of its own, whose columns are `id`, `name` and `value`.
"""

import json
import os
import random
import sys
import time
from contextlib import suppress
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

LOCK = "lock"
"""A part yields this to take the service's lock until its request ends."""
OLD_ROWS = {
    "quota": [("bytes", "1700000000000")],
    "cart": [("ann", '{"items": []}')],
    "settings": [("credits", "0"), ("key", "none")],
    "ticket": [("last", "0")],
    "voucher": [("X", "new")],
    "deadline": [("due", "2031-05-01 10:00:00+00:00")],
    "seat": [(f"seat {number}", None) for number in range(12)],
}


def stamp(seconds):
    return datetime.fromtimestamp(seconds, UTC).isoformat(" ")


def changed(db, table, is_broken, change):
    yield None if is_broken else LOCK
    id, _, value = db.rows(table)[0]
    yield
    db.update(table, id, change(value))


def quota(db, user, is_broken):
    yield from changed(db, "quota", is_broken, lambda used: str(int(used) + 12))


def cart(db, user, is_broken):
    def add(text):
        return json.dumps({"items": [*json.loads(text)["items"], user], "at": db.now(), "tag": db.token()})

    yield from changed(db, "cart", is_broken, add)


def settings(db, user, is_broken):
    yield from changed(db, "settings", is_broken, lambda credits: str(int(credits) + 5))
    db.update("settings", 2, db.token())


def deadline(db, user, is_broken):
    yield from changed(
        db, "deadline", is_broken, lambda due: stamp(datetime.fromisoformat(due).timestamp() + 5)
    )


def upsert(db, user, is_broken):
    yield None if is_broken else LOCK
    found = db.rows("upsert")
    yield
    if found:
        db.update("upsert", found[0][0], stamp(db.now()))
    else:
        db.insert("upsert", "rating", stamp(db.now()))


def parent(db, user, is_broken):
    id = db.insert("parent", "order", db.token())
    yield
    newest = max(id for id, name, _ in db.rows("parent") if name == "order")
    db.insert("parent", f"line of {user}", f"order-{newest if is_broken else id}")
    return f"/orders/{id}"


def invoice(db, user, is_broken):
    last = max([id for id, *_ in db.rows("invoice")], default=0)
    yield
    id = db.insert("invoice", user, None)
    db.update("invoice", id, str(last + 1 if is_broken else id))


def ticket(db, user, is_broken):
    yield None if is_broken else LOCK
    db.increment("ticket")
    yield
    return db.rows("ticket")[0][2]


def voucher(db, user, is_broken):
    yield None if is_broken else LOCK
    is_new = db.rows("voucher")[0][2] == "new"
    yield
    db.update("voucher", 1, "used")
    return "won" if is_new else "too late"


def audit(db, user, is_broken):
    began_s = db.now()
    yield
    db.rows("audit")
    db.insert("audit", f"{user} at {stamp(db.now())}", f"took {db.now() - began_s:.1f} s")


def seat(db, user, is_broken):
    yield LOCK
    db.update("seat", db.choice([id for id, _, guest in db.rows("seat") if guest is None]), user)


BREAKABLE = [quota, cart, settings, deadline, upsert, parent, invoice, ticket, voucher]
PARTS = [*BREAKABLE, audit, seat]


def assembled(seed):
    """Returns the service's handler, and the name of its broken part. That one comes first, so that the lock
    of another part cannot hide its bug."""
    first = BREAKABLE[seed // 2 % len(BREAKABLE)]
    parts = [first, *random.Random(seed).sample([part for part in PARTS if part is not first], 3)]
    broken = first.__name__ if seed % 2 else None

    def handle(db, user):
        body = {}
        for part in parts:
            body[part.__name__] = yield from part(db, user, part.__name__ == broken)
        return 200, json.dumps(body)

    return handle, broken


class Postgres:
    now = staticmethod(time.time)
    choice = staticmethod(random.choice)

    def __init__(self):
        import psycopg

        self.run = psycopg.connect(os.environ["DB"], autocommit=True).execute

    def token(self):
        return os.urandom(8).hex()

    def rows(self, table):
        return self.run(f"SELECT * FROM {table} ORDER BY id").fetchall()

    def insert(self, table, *row):
        return self.run(f"INSERT INTO {table} (name, value) VALUES (%s, %s) RETURNING id", row).fetchone()[0]

    def update(self, table, id, value):
        self.run(f"UPDATE {table} SET value = %s WHERE id = %s", (value, id))

    def increment(self, table):
        self.run(f"UPDATE {table} SET value = value::int + 1")


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        db = idle.pop() if idle else Postgres()
        steps = assembled(int(sys.argv[1]))[0](db, self.path[1:])
        try:
            while True:
                if next(steps) == LOCK:
                    db.run("SELECT pg_advisory_lock(1)")
        except StopIteration as end:
            status, body = end.value
        db.run("SELECT pg_advisory_unlock_all()")
        idle.append(db)
        with suppress(OSError):
            self.send_response(status)
            self.end_headers()
            self.wfile.write(body.encode())


idle: list[Postgres] = []

if __name__ == "__main__":
    if sys.argv[2] == "migrate":
        db = Postgres()
        for part in PARTS:
            db.run(f"CREATE TABLE {part.__name__} (id serial PRIMARY KEY, name text, value text)")
            for row in OLD_ROWS.get(part.__name__, ()):
                db.insert(part.__name__, *row)
    else:
        ThreadingHTTPServer((sys.argv[2], int(sys.argv[3])), Handler).serve_forever()
