"""A fake payment provider that charges once for each key: `python provider.py HOST PORT DATA`. It keeps its
charges on disk, because faults strike it like any other node."""

import json
import sqlite3
import sys
from contextlib import closing
from http.server import BaseHTTPRequestHandler, HTTPServer


def execute(*statement):
    with closing(sqlite3.connect(f"{sys.argv[3]}/charges.db", isolation_level=None)) as db:
        db.execute("pragma synchronous = extra")
        return db.execute(*statement).fetchall()


class Charges(BaseHTTPRequestHandler):
    timeout = 2

    def do_POST(self):
        execute("insert or ignore into charges values (?)", (self.path.strip("/"),))
        self.respond(None)

    def do_GET(self):
        self.respond([key for (key,) in execute("select key from charges")])

    def respond(self, value):
        body = json.dumps(value).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if __name__ == "__main__":
    execute("create table if not exists charges (key primary key)")
    HTTPServer((sys.argv[1], int(sys.argv[2])), Charges).serve_forever()
