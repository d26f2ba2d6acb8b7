"""A correct shop for `old_rows.py`, whose orders go into a table with many old rows."""

from __future__ import annotations

import os
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg

SCHEMA = """
CREATE TABLE items AS SELECT 2 AS stock;
CREATE TABLE orders (id serial PRIMARY KEY, buyer text, copies int DEFAULT 1)"""


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        with psycopg.connect(os.environ["DATABASE_URL"]) as db:
            is_sold = db.execute("UPDATE items SET stock = stock - 1 WHERE stock > 0").rowcount
            if is_sold and self.path == "/again":
                db.execute("UPDATE orders SET copies = copies + 1 WHERE id = 1")
            elif is_sold:
                db.execute("INSERT INTO orders (buyer) VALUES ('ann')")
        self.send_response(201 if is_sold else 409)
        self.end_headers()


def migrate(rows: int) -> None:
    with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as db:
        db.execute(SCHEMA)
        db.execute("INSERT INTO orders (buyer) SELECT 'old' FROM generate_series(1, %s::int)", [rows])


if __name__ == "__main__":
    if sys.argv[1] == "migrate":
        migrate(int(sys.argv[2]))
    else:
        ThreadingHTTPServer((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()
