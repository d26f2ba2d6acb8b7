"""The program of a `SQLite()` node, which answers each report of `statements/drivers/sqlite.py` with an empty
line."""

from __future__ import annotations

import socket
import sys
from contextlib import suppress
from threading import Thread

CONNECTED = "a program has opened the database"


def answer(connection: socket.socket) -> None:
    with connection, suppress(OSError):
        if data := connection.recv(65_536):
            print(CONNECTED, flush=True)
        while data:
            if data.endswith(b"\n"):
                connection.sendall(b"\n")
            data = connection.recv(65_536)


if __name__ == "__main__":
    with socket.create_server((sys.argv[1], int(sys.argv[2]))) as server:
        while True:
            Thread(target=answer, args=[server.accept()[0]], daemon=True).start()
