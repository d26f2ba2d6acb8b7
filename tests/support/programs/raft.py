"""The description of `raft_node.py`."""

import json
import socket
from pathlib import Path

from stormcellar import Answer, Client, Database, Refused


def open_lines(node):
    return socket.create_connection((node.host, node.port), timeout=1).makefile("rw")


def ask(lines, **message):
    lines.write(json.dumps(message) + "\n")
    lines.flush()
    answer = json.loads(lines.readline())
    if "refused" in answer:
        raise Refused(answer["refused"])
    return answer


class OneNodeClient(Client):
    """Asks only its own node, as the manual says, so a follower refuses its operations."""

    def open(self):
        self.asked, self.lines = self.node, open_lines(self.node)

    def close(self):
        self.lines.close()

    def send(self, **message):
        return ask(self.lines, **message)["held"]

    def read(self, key):
        return Answer(self.send(key=key), via=self.asked.name)

    def write(self, key, value):
        return Answer(self.send(key=key, value=value) and None, via=self.asked.name)

    def cas(self, key, old, new):
        return Answer(self.send(key=key, value=new, expect=old) == old, via=self.asked.name)


class RaftClient(OneNodeClient):
    """Moves on to the next node after a refusal, and stays with the leader."""

    def send(self, **message):
        for _ in self.nodes:
            try:
                return super().send(**message)
            except Refused:
                self.asked = self.nodes[(self.nodes.index(self.asked) + 1) % len(self.nodes)]
                self.lines.close()
                self.lines = open_lines(self.asked)
        raise Refused("no leader")


class Raft(Database):
    client = RaftClient
    port = 28450
    peer_ports = (28450,)
    run = {"nodes": 3}  # noqa: RUF012

    def __init__(self, bug=""):
        self.bug = bug

    def files(self, node, nodes):
        return {"node.py": Path(__file__).with_name("raft_node.py").read_text()}

    def environment(self, node, nodes):
        return {"BUG": self.bug}

    def commands(self, node, nodes):
        peers = " ".join(f"{peer.name}={peer.host}" for peer in nodes if peer != node)
        own = f"{node.name} {node.listen} {node.port} {node.data}/log"
        return {"node": f"python3 {node.home}/node.py {own} {peers}"}

    def primaries(self, nodes):
        names = []
        for node in nodes:
            try:
                with open_lines(node) as lines:
                    if ask(lines)["leads"]:
                        names.append(node.name)
            except (OSError, ValueError):
                pass
        return names


class OneNodeRaft(Raft):
    client = OneNodeClient
