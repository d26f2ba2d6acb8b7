"""A list that PySyncObj replicates with Raft on three nodes, each with a journal. The journal is not
synced, so the test leaves out power failures."""

from pysyncobj import SyncObj, SyncObjConf, SyncObjConsumer, replicated

from stormcellar import Service


class Lists(SyncObjConsumer):
    def __init__(self):
        super().__init__()
        self.lists = {}

    @replicated
    def append(self, key, value):
        self.lists.setdefault(key, []).append(value)

    @replicated
    def read(self, key):
        return list(self.lists.get(key, []))


class Log:
    def __init__(self, host, peers, data):
        self.lists = Lists()
        others = [f"{peer.partition(':')[0]}:4321" for peer in peers.split(",")]
        SyncObj(f"{host}:4321", others, SyncObjConf(journalFile=f"{data}/journal"), consumers=[self.lists])

    def append(self, key, value):
        self.lists.append(key, value, sync=True, timeout=1)

    def read(self, key):
        return self.lists.read(key, sync=True, timeout=1)


def test_log_loses_nothing(chaos_run):
    faults = ["kill", "partition"]
    chaos_run(Service(Log, nodes=3), model="append-log", faults=faults, rate=10)
