"""Lists that pyraftlog replicates with Raft on three nodes. Reads pass through the log too. Its storage is
not synced, so the test leaves out power failures."""

import threading
import uuid

from pyraftlog.log import Log
from pyraftlog.node import NODE_MODE_ACTIVE, Node
from pyraftlog.storage import PickleStorage
from pyraftlog.transport import SocketTransport

from stormcellar import Refused, Service

PORT = 4321

# Without this, release 3.0.0 replicates nothing, because it asks a named tuple for its `__dict__`.
Log.chunk = lambda log, index, size, _: log.slice(index, size)


class NotifyingNode(Node):
    applied = threading.Condition()

    def apply_entry(self, state):
        super().apply_entry(state)
        with self.applied:
            self.applied.notify_all()


class Lists:
    def __init__(self, host, peers, data):
        hosts = [host, *(peer.partition(":")[0] for peer in peers.split(","))]
        names = [f"{each}:{PORT}" for each in hosts]
        self.node = NotifyingNode(NODE_MODE_ACTIVE, names[0], names, PickleStorage(f"{data}/state"))
        self.node.activate(SocketTransport(PORT))

    def append(self, key, value):
        self._commit(key, value)

    def read(self, key):
        return [value for _, other, value in self._commit(None, None) if other == key]

    def _commit(self, key, value):
        """Returns all commands up to this one, once it has been applied."""
        node, command = self.node, [uuid.uuid4().hex, key, value]
        with node.lock:
            index = node.append_entry(command)
        if not index:
            raise Refused("not the leader")
        with node.applied:
            is_applied = node.applied.wait_for(lambda: node.state.last_applied >= index, timeout=1)
        commands = [entry.value for entry in node.state.log.slice(1, index)]
        if not is_applied or commands[-1] != command:
            raise TimeoutError("the command was not applied")
        return commands


def test_log_loses_nothing(chaos_run):
    lists = Service(Lists, nodes=3, every_node_serves=False)
    chaos_run(lists, model="append-log", faults=["kill", "partition"], rate=15)
