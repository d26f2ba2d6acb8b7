"""A program that hangs before the first operation shows where."""

import socket
import sys

import pytest

from stormcellar import Scenario, Service, operation, run, set_up

pytestmark = [pytest.mark.real, pytest.mark.needs("linux")]

PROGRAM = """
import socket, sys, threading

def load_plugins():
    threading.Event().wait()

if sys.argv[1] != "start":
    server = socket.create_server((sys.argv[2], int(sys.argv[3])))
    while not (connection := server.accept()[0]).recv(1):
        pass
load_plugins()
"""


class Greeting(Scenario):
    @set_up
    def greet(self, node):
        with socket.create_connection((node.host, node.port), timeout=1) as connection:
            connection.sendall(b"hello")
            connection.recv(1)

    @operation(reads=True)
    def look(self): ...


@pytest.mark.parametrize("when", ["preparation", "start", "request"])
def test_stack_is_shown(when):
    words = [sys.executable, "-c", PROGRAM, "request" if when == "request" else "start", "{host}", "{port}"]
    service = Service(words, nodes=1, ready_s=2, prepare=words if when == "preparation" else ())
    result = run(service, Greeting, cluster="sim", seed=1, faults=[])
    assert result.status == "failed"
    assert "n1: 1 thread is waiting in load_plugins (<string>:5), called from" in result.text
    assert "(<string>:1)" not in result.text
