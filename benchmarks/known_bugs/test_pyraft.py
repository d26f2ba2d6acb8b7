"""pyraft's key-value server on three nodes. Its clients may use any node.

Run it without `--chaos-sim`. The leader waits in a busy loop, so a simulated run takes minutes.
"""

import sys

import redis

from stormcellar import Scenario, Service, eventually, operation

IN_DIRECTORY = "import os, sys; os.chdir(sys.argv.pop(1)); import pyraft.run_raft"
"""pyraft writes its log into the working directory."""


def connect(node):
    return redis.Redis(node.host, node.port, socket_timeout=1)


class Values(Scenario):
    @operation
    def write(self, node, id):
        with connect(node) as server:
            server.set(id, id)

    @eventually(within="20s")
    def writes_are_kept(self, node, history):
        with connect(node) as server:
            for write in history.ok("write"):
                assert server.get(write.id) == write.id.encode(), write


def test_writes_are_kept(chaos_run):
    options = ["-i", "{name}", "-a", "{address}", "-e", "{peers}"]
    server = Service([sys.executable, "-c", IN_DIRECTORY, "{data}", *options])
    chaos_run(server, Values, faults=["kill:one"], time_limit=8, rate=20)
