"""The description of `shelves_server.py`, whose client has commands and dumps.

Its `flaw` names the commands that it forgets to log, as in `drop+clear`. With `panics`, it crashes when a
shelf with items is cleared, and with `freezes`, it then stops responding to all clients. With `leaks`, it
only stops once that has happened in two namespaces.
"""

import json
import socket
from pathlib import Path
from typing import ClassVar

from stormcellar import Client, Database, Refused, Templates, fault

SHELVES = "tests.support.shelves:Shelves"
WITH_REGISTERS = "tests.support.shelves:WithRegisters"
DEPLOYED = "tests.support.shelves:Deployed"


class ShelvesClient(Client):
    script = Templates(
        """
        create <shelf>
        put <shelf> <x|y>
        <clear|drop> <shelf>
        paint <shelf>
        """,
        opening="create s1",
        length=12,
        shelf="s1 s2",
    )

    def open(self):
        self.lines = socket.create_connection((self.node.host, self.node.port), timeout=10).makefile("rw")

    def close(self):
        self.lines.close()

    def execute(self, space, command):
        self._ask(space, *command.split())

    def dump(self, space):
        return self._ask(space, "dump")

    def _ask(self, *request):
        print(json.dumps(request), file=self.lines, flush=True)
        if not (line := self.lines.readline()):
            raise ConnectionResetError("the server has closed the connection")
        if "error" in (response := json.loads(line)):
            raise Refused(response["error"])
        return response.get("value")


class Shelves(Database):
    client, port = ShelvesClient, 7430
    run: ClassVar = {"nodes": 1, "cluster": "local", "concurrency": 3}
    may_differ: ClassVar = {"*/loaded_at": "a node notes when it has loaded a shelf"}
    namespaces_per_round = 60

    def __init__(self, flaw="none"):
        self.flaw = flaw

    def files(self, node, nodes):
        return {"server.py": Path(__file__).with_name("shelves_server.py").read_text()}

    def commands(self, node, nodes):
        return {
            "server": f"python3 -S {node.home}/server.py {node.listen} {node.port} {node.data} {self.flaw}"
        }

    @fault(at_rest=True)
    def restore(self, node):
        return "it has nothing to restore"


class RegistersClient(ShelvesClient):
    def read(self, key):
        return self._ask("", "read", key)

    def write(self, key, value):
        self._ask("", "write", key, value)


class WithRegisters(Shelves):
    client = RegistersClient


class Forgetful(Shelves):
    def __init__(self):
        super().__init__(flaw="drop")


class Deployed(Shelves):
    """It is correct, but its other deployment is not."""

    namespaces_per_round = 10
    search_deployments = ("tests.support.shelves:Forgetful",)


class ForgetfulTwice(Forgetful):
    """Its other deployment has the same bug."""

    search_deployments = ("tests.support.shelves:Forgetful",)
