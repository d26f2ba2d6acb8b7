"""A shop that keeps its price in PostgreSQL, and caches it in Redis with a random tag.

With BUG, a read that has missed the cache asks whether the key exists, and then takes the price for unknown.
`price_cache.py HOST PORT` serves, and `price_cache.py migrate` creates the table.
"""

import json
import os
import secrets
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg
import redis

db = psycopg.connect(os.environ["DB"], autocommit=True)
cache = redis.Redis.from_url(os.environ["CACHE"])


def offer():
    if cached := cache.get("offer"):
        return {**json.loads(cached), "cached": True}
    if os.environ["BUG"] and cache.exists("offer"):
        return {"price": None, "tag": secrets.token_hex(), "cached": True}
    [price] = db.execute("SELECT price FROM prices").fetchone()
    fresh = {"price": price, "tag": secrets.token_hex()}
    cache.set("offer", json.dumps(fresh), ex=5)
    return {**fresh, "cached": False}


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.answer(offer() if self.path == "/offer" else {})

    def do_POST(self):
        db.execute("INSERT INTO orders DEFAULT VALUES")
        self.answer({})

    def answer(self, value):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(value).encode())


if __name__ == "__main__":
    if sys.argv[1] == "migrate":
        db.execute("CREATE TABLE prices AS SELECT 3 AS price; CREATE TABLE orders (id serial PRIMARY KEY)")
    else:
        ThreadingHTTPServer((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()
