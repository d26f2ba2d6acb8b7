"""A server in C, C++, Go and Rust that hands out unique numbers, and may have a race of a few
instructions."""

import os
import socket
import subprocess
from pathlib import Path

import pytest

from stormcellar import Client, Database

TICKETS = "tests.support.tickets:Tickets"
FOLDER = Path(__file__).parent
BUILDS = {
    "c": "cc -O2 -g -pthread server.c",
    "c-dwarf-4": "cc -O2 -gdwarf-4 -no-pie -fno-plt -pthread server.c",
    "c-stripped": "cc -O2 -s -pthread server.c",
    "c++": "g++ -O2 -g -pthread server.c",
    "go": "go build -ldflags=-s server.go",
    "go-pie": "go build -buildmode=pie server.go",
    "rust": "rustc -O -g server.rs",
}


def builds(*names):
    """Parameters that are skipped without their compiler."""
    return [pytest.param(name, marks=pytest.mark.needs(BUILDS[name].split()[0])) for name in names]


def built(name: str, folder: Path) -> Path:
    *words, source = BUILDS[name].split()
    env = {**os.environ, "CGO_ENABLED": "0", "GOTOOLCHAIN": "local", "GOPROXY": "off"}
    subprocess.run([*words, "-o", folder / "tickets", source], cwd=FOLDER, env=env, check=True)
    return folder / "tickets"


def line_of_window(name: str) -> int:
    text = (FOLDER / BUILDS[name].split()[-1]).read_text()
    return text[: text.index("// the window")].count("\n") + 1


class TicketClient(Client):
    def open(self):
        self.socket = socket.create_connection((self.node.host, self.node.port), timeout=30)

    def close(self):
        self.socket.close()

    def generate(self, key):
        self.socket.sendall(b"?")
        if not (response := self.socket.recv(64)):
            raise ConnectionError("the server has closed the connection")
        return int(response)


class Tickets(Database):
    """A shell starts it, as many servers' scripts do."""

    client = TicketClient
    port = 7410
    run = {"nodes": 1, "cluster": "local", "workload": "unique-ids"}  # noqa: RUF012
    search_nodes = (1,)
    survives = {"kill": False}  # noqa: RUF012

    def __init__(self, program: str = "", flaw: str = "correct", workers: str = "threads") -> None:
        self.program, self.flaw, self.workers = program, flaw, workers

    def commands(self, node, nodes):
        words = [self.program, node.listen, str(node.port), self.workers, self.flaw]
        return {"server": ["sh", "-c", 'ulimit -c 0; "$@"; exit $?', "sh", *words]}
