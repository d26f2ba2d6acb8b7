"""A system whose nodes only listen, each in one of several ways, for the tests of taken ports."""

import ctypes
import os
import shlex
import socket
from contextlib import contextmanager

from stormcellar.harness.core.interfaces.calls import Call
from stormcellar.harness.definitions.database.own_faults import declared_faults
from stormcellar.systems import Client, Database, fault

PORT, PEER_PORT = 7311, 7312
PYTHON = "/usr/bin/python3"
"""Other users may run it, too."""
_NETWORK = 0x40000000
_BINDS = "import socket, sys; server = socket.create_server((sys.argv[1], int(sys.argv[2])))"
_SERVES = f"{_BINDS}\nwhile True: server.accept()[0].close()"
_DAEMONIZES = """import os, sys
if not os.fork():
    os.setsid()
    if not os.fork():
        os.execve(sys.argv[1], sys.argv[1:], {})
    os._exit(0)
os.execvp("sleep", ["sleep", "3600"])
"""
_LEAVES_WITH_FOLDER = """
import os, threading, time
def watch():
    while os.stat(".").st_nlink:
        time.sleep(0.02)
    os._exit(0)
threading.Thread(target=watch).start()
"""
"""Nobody can kill a daemon that has left its session and its environment behind."""


class LodgerClient(Client):
    """Connects for each request, as clients of HTTP do."""

    def write(self, key, value):
        with socket.create_connection((self.node.host, self.node.port)) as connection:
            connection.sendall(b"write")


class Lodger(Database):
    """Nothing listens at its `PEER_PORT`. `administered` has the nodes that its fault was sent to."""

    client, port, peer_ports = LodgerClient, PORT, (PEER_PORT,)

    def __init__(self, way: str = "listens"):
        self.way, self.administered = way, []
        self.user = "daemon" if way == "other user" else "root"

    def commands(self, node, nodes):
        address = [node.listen or node.host, str(node.port)]
        server = [PYTHON, "-c", _SERVES, *address]
        daemon = [PYTHON, "-c", _DAEMONIZES, PYTHON, "-c", _LEAVES_WITH_FOLDER + _SERVES, *address]
        ways = {
            "never listens": ["sleep", "3600"],
            "forks": ["sh", "-c", f"{shlex.join(server)} & wait"],
            "daemonizes": daemon,
        }
        return {"server": ways.get(self.way, server)}

    @staticmethod
    def binding(node):
        """A command that needs the node's port for a moment, as the temporary server of a set-up does."""
        return [PYTHON, "-c", _BINDS, node.listen or node.host, str(node.port)]

    @fault
    def administer(self, node):
        self.administered.append(node.name)


(ADMINISTER,) = declared_faults(Lodger)
WRITE = Call("write", "key", (1,))


@contextmanager
def stranger(server):
    """Closes the listening socket at the end, and checks that nobody has sent it anything."""
    with server:
        yield
        server.setblocking(False)
        while True:
            try:
                visitor, _ = server.accept()
            except BlockingIOError:
                return
            with visitor:
                assert visitor.recv(1) == b""


def enter_network(path):
    """Moves this thread into the network namespace at the path."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        assert ctypes.CDLL(None).setns(descriptor, _NETWORK) == 0
    finally:
        os.close(descriptor)
