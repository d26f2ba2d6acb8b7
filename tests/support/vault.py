"""The description of `vault_server.py`, whose flaws show when its first node is wiped, replaced or
upgraded."""

import json
import socket
import sys
from pathlib import Path
from typing import ClassVar

from stormcellar import Client, Database, fault

VAULT = "tests.support.vault:Vault"


def ask(node, **request):
    with socket.create_connection((node.host, node.port), timeout=1) as peer, peer.makefile("rw") as lines:
        print(json.dumps(request), file=lines, flush=True)
        return json.loads(lines.readline())


class VaultClient(Client):
    def read(self, key):
        return ask(self.node, op="read", key=key)

    def write(self, key, value):
        ask(self.node, op="write", key=key, value=value)

    def cas(self, key, old, new):
        return ask(self.node, op="cas", key=key, value=new, expect=old) == old


class Vault(Database):
    client = VaultClient
    port = 7420
    every_node_serves = True
    releases = ("1", "2")
    run: ClassVar = {"nodes": 3, "rate": 40, "concurrency": 3, "workload": "set"}
    survives: ClassVar = {
        "power": False,
        "wipe": True,
        "replace": True,
        "upgrade": True,
        "upgrade:back": True,
    }

    def __init__(self, flaw="none"):
        self.flaw = flaw

    def files(self, node, nodes):
        return {"server.py": Path(__file__).with_name("vault_server.py").read_text()}

    def commands(self, node, nodes):
        hosts = ["self" if other.name == node.name else other.host for other in nodes]
        options = [self.flaw, node.release, node.data, node.listen, str(node.port)]
        return {"server": [sys.executable, "-S", f"{node.home}/server.py", *options, *hosts]}

    def healthy(self, node):
        return ask(node, op="read", key="any") is None

    def expel(self, node, others):
        self._tell("expel", node, others)

    def admit(self, node, others):
        self._tell("admit", node, others)

    def _tell(self, op, node, others):
        """Only the owner's membership matters, and both others must know of it."""
        if node.name == "n1":
            first, second = others
            ask(first, op=op)
            ask(second, op=op)

    @fault(only_if_asked=True)
    def new_disk(self, node, node_control):
        node_control.stop(node)
        node_control.wipe(node)
        node_control.start(node)


class Monitored(Vault):
    def version(self, node):
        return ask(node, op="version")
