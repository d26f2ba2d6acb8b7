"""A service that acknowledges writes before its database has them, and its description.

Run as a program, it serves HTTP. Arguments: its port, and the address of Redis.
"""

from __future__ import annotations

import json
import queue
import socket
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import Request, urlopen

TIMEOUT_S = 0.5
"""Shorter than a partition, but long enough for a busy machine to connect."""

values: dict[str, str] = {}
unwritten: queue.Queue[tuple[str, str]] = queue.Queue()


def ask_database(*words: str) -> str | None:
    host, port = sys.argv[2].split(":")
    with socket.create_connection((host, int(port)), TIMEOUT_S) as connection:
        sent = [f"*{len(words)}", *[part for word in words for part in (f"${len(word)}", word)], ""]
        connection.sendall("\r\n".join(sent).encode())
        reader = connection.makefile()
        head = reader.readline()
        return reader.readline().strip() if head[0] == "$" and head[1] != "-" else None


def write_later() -> None:
    while True:
        key, value = unwritten.get()
        try:
            ask_database("SET", key, value)
        except OSError:
            values.pop(key, None)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        if self.path not in values:
            values.setdefault(self.path, ask_database("GET", self.path) or "null")
        self.answer(values.get(self.path, "null"))

    def do_PUT(self) -> None:
        values[self.path] = self.rfile.read(int(self.headers["Content-Length"])).decode()
        unwritten.put((self.path, values[self.path]))
        self.answer("null")

    def answer(self, body: str) -> None:
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("X-Time", str(time.time()))
        self.end_headers()
        self.wfile.write(body.encode())


if __name__ == "__main__":
    threading.Thread(target=write_later, daemon=True).start()
    ThreadingHTTPServer(("", int(sys.argv[1])), Handler).serve_forever()
else:
    from stormcellar.systems import Client, Database

    class ShopClient(Client):
        def read(self, key: str) -> object:
            with urlopen(f"{self.node.url}/{key}", timeout=2) as answer:
                return json.load(answer)

        def write(self, key: str, value: object) -> None:
            request = Request(f"{self.node.url}/{key}", json.dumps(value).encode(), method="PUT")
            urlopen(request, timeout=2).close()

    class Shop(Database):
        client, port = ShopClient, 8080
