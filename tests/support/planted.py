"""Three descriptions of `planted_server.py`, one for each kind of client."""

import json
import sys
from pathlib import Path
from typing import ClassVar

import redis

from stormcellar import Client, Database, MayDiffer
from stormcellar.systems.compatible.redis import RedisCompatible


class Connection(Client):
    def open(self):
        self.connection = redis.Connection(self.node.host, self.node.port, socket_timeout=4, protocol=2)
        self.connection.connect()

    def close(self):
        self.connection.disconnect()

    def ask(self, *words):
        self.connection.send_command(*words)
        try:
            return self.connection.read_response()
        except redis.InvalidResponse:
            raise AssertionError("a response breaks the protocol") from None


class SetClient(Connection):
    def add(self, key, element):
        self.ask("SET", key, element)

    def read(self, key):
        return list(map(int, self.ask("LRANGE", key)))


class CommandClient(Connection):
    def script(self, random):
        verbs = ["RPUSH", "RPUSH", random.choice(["RPUSH", "SADD"])]
        return [f"{verb} k{number} v{random.randrange(9)}" for number, verb in enumerate(verbs)]

    def execute(self, space, command):
        verb, key, element = command.split()
        self.ask(verb, f"{{{space}}}{key}", element)

    def dump(self, space):
        return {
            key.partition(b"}")[2]: {
                "elements": list(self.ask("LRANGE", key)),
                "counter": self.ask("LLEN", key),
                "flag": json.loads(self.ask("FLAG", key)),
            }
            for key in self.ask("KEYS", f"{{{space}}}*")
        }


class Modelled(Database):
    client, port = SetClient, 7450
    run: ClassVar = {"nodes": 1, "cluster": "local", "concurrency": 3}
    namespaces_per_round = 10

    def __init__(self, bug="none"):
        self.bug = bug

    def commands(self, node, nodes):
        program = str(Path(__file__).with_name("planted_server.py"))
        return {"server": [sys.executable, "-IS", program, node.listen, str(node.port), node.data, self.bug]}


class OnlyCommands(Modelled):
    client = CommandClient
    may_differ: ClassVar = {"*/counter": MayDiffer("a restart skips some numbers", only="grow")}


class OfBaseClass(RedisCompatible):
    port, run = Modelled.port, Modelled.run
    namespaces_per_round = 50  # its scripts choose among a hundred commands
    __init__, commands = Modelled.__init__, Modelled.commands
