"""Counts visits in Redis, and also in the file or the second server that its last argument names."""

import socket
import sqlite3
import sys
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler, HTTPServer


def count(address):
    host, _, port = address.partition(":")
    with socket.socket(socket.AF_INET if port else socket.AF_UNIX) as server:
        server.connect((host, int(port)) if port else address)
        server.sendall(b"*2\r\n$4\r\nINCR\r\n$6\r\nvisits\r\n")
        server.recv(100)


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        cache, other = sys.argv[3:]
        count(cache)
        if other.endswith(".db"):
            with closing(sqlite3.connect(other)) as db:
                db.executescript("CREATE TABLE IF NOT EXISTS visits (n); INSERT INTO visits VALUES (1)")
        else:
            with suppress(OSError):
                count(other)
        self.send_response(204)
        self.end_headers()


if __name__ == "__main__":
    HTTPServer((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()
