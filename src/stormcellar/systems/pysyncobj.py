"""PySyncObj, a Raft library for Python programs, in a small program that keeps sets.

It leaves out other replicated types than sets, locks, read-only nodes, changes of the members or of the
code's version, damaged files, large values, and power failures, because the library does not sync its
journal.
"""

from __future__ import annotations

import json
import os
import sys
import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path
from socket import create_connection
from socketserver import StreamRequestHandler, ThreadingTCPServer
from typing import Any

from stormcellar.systems import Client, Database, Example, Node, Refused, fault

TUNING = "PYSYNCOBJ_OPTIONS"
"""The environment variable with further arguments of `SyncObjConf`, as JSON."""
PERIODS = {
    "raftMinTimeout": 1,
    "raftMaxTimeout": 3,
    "connectionTimeout": 6,
    "connectionRetryTime": 1,
    "appendEntriesPeriod": 0.2,
    "autoTickPeriod": 0.1,
}
"""The library's timeouts as multiples of the first one, because it refuses those that do not fit together."""
TRANSFER_S = 2.0


class Connection:
    """A connection to the program, which takes one request at a time."""

    def __init__(self, node: Node, password: str) -> None:
        self._password = password
        self._socket = create_connection((node.host, node.port), timeout=5)
        self._responses = self._socket.makefile("rb")

    def ask(self, *words: object) -> Any:
        self._socket.sendall(json.dumps([self._password, *words]).encode() + b"\n")
        if not (response := self._responses.readline()):
            raise ConnectionResetError("the node has closed the connection")
        return json.loads(response)

    def close(self) -> None:
        self._responses.close()
        self._socket.close()


class PySyncObjClient(Client):
    uses_own_node = True
    _connection: Connection | None = None

    def open(self) -> None:
        """Keeps a connection, unless the description has its own way to send a request."""
        if type(self.database).ask is PySyncObj.ask:
            self._connection = Connection(self.node, self.database.secret)

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()

    def add(self, key: str, element: object) -> None:
        self._ask("add", key, element)

    def read(self, key: str) -> Any:
        return self._ask("read", key)

    def _ask(self, *words: object) -> Any:
        if self._connection is None:
            return self.database.ask(self.node, *words)
        return self._connection.ask(*words)


class PySyncObj(Database):
    client = PySyncObjClient
    every_node_serves = True
    port, peer_ports = 5000, (4321,)
    libraries = ("pysyncobj",)
    run = {"nodes": 3, "workload": "set", "faults": "partition,kill,pause"}
    search_settings = {"snapshot_entries": (10, 100, 0, 0), "batch_bytes": (256, 0, 0)}
    search_timeouts = {"election_ms": 200}
    server_settings = ("snapshot_entries", "batch_bytes", "election_ms")
    snapshot_entries = batch_bytes = election_ms = 0
    examples = {
        "journal": Example(
            invalid={"set": "journal=false"},
            valid={"set": "journal=true"},
            run={"faults": "kill:all", "fault-interval": 5, "time-limit": 15, "rate": 50},
            about="By default the nodes keep their log in memory, so the cluster forgets everything when all "
            "of them are killed. With a `journalFile` they read it again.",
        )
    }

    def __init__(
        self, journal: bool = True, snapshot_entries: int = 0, batch_bytes: int = 0, election_ms: int = 0
    ) -> None:
        """`journal`: whether the nodes keep their log on disk.

        `snapshot_entries` is the length at which the log is compacted. Entries and snapshots are sent in
        pieces of `batch_bytes`. `election_ms` is the shortest election timeout, from which the other timeouts
        follow. With 0, these have the library's defaults."""
        self.snapshot_entries, self.batch_bytes, self.election_ms = (
            snapshot_entries,
            batch_bytes,
            election_ms,
        )
        self.journal = journal
        self.survives = {"kill": journal, "power": False, **self.survives}  # it never syncs the journal

    def files(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        return {"password": self.secret}

    def commands(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, Sequence[str]]:
        journal = f"{node.data}/journal" if self.journal else ""
        members = [node.at(4321), *[peer.at(4321) for peer in nodes if peer != node]]
        program = (sys.executable, "-m", "stormcellar.systems.pysyncobj")
        addresses = (node.bind(self.port), node.bind(4321))
        return {"pysyncobj": (*program, f"{node.home}/password", *addresses, journal, *members)}

    def environment(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        """The nodes get our PYTHONPATH, or else they might import another release of the library."""
        options = {
            "logCompactionMinEntries": self.snapshot_entries,
            "appendEntriesBatchSizeBytes": self.batch_bytes,
            "logCompactionBatchSize": self.batch_bytes,
            **{name: share * self.election_ms / 1000 for name, share in PERIODS.items()},
        }
        given = {name: value for name, value in options.items() if value}
        variables = {TUNING: json.dumps(given)} if given else {}
        if paths := [
            os.path.abspath(path) for path in os.environ.get("PYTHONPATH", "").split(os.pathsep) if path
        ]:
            variables["PYTHONPATH"] = os.pathsep.join(paths)
        return variables

    def version(self, node: Node) -> str:
        return f"PySyncObj {self.ask(node, 'version')}"

    def healthy(self, node: Node) -> bool:
        return bool(self.ask(node, "leader"))

    def primaries(self, nodes: Sequence[Node]) -> Iterable[str]:
        return [node.name for node in nodes if self.ask(node, "leader") == node.at(4321)]

    @fault
    def compact_log(self, node: Node) -> str:
        """The node writes a snapshot."""
        self.ask(node, "compact")
        return "it has begun to write a snapshot"

    @fault(needs_peers=True)
    def transfer_leadership(self, nodes: Sequence[Node]) -> str:
        """The leader hands over to its best follower, whichever node was chosen. It needs release 0.3.16."""
        for node in nodes:
            with suppress(OSError):  # it is down
                if self.ask(node, "leader") == node.at(4321):
                    if why_not := self.ask(node, "transfer"):
                        raise Refused(why_not)
                    return f"{node.name} has asked a follower to take over"
        raise Refused("no node is the leader")

    def ask(self, node: Node, *words: object) -> Any:
        with closing(Connection(node, self.secret)) as connection:
            return connection.ask(*words)


def serve(password_file: str, address: str, peer_address: str, journal: str, own: str, *others: str) -> None:
    from pysyncobj import SyncObj, SyncObjConf  # replaces functions of the module socket
    from pysyncobj.batteries import ReplSet
    from pysyncobj.utility import TcpUtility
    from pysyncobj.version import VERSION

    password = Path(password_file).read_text()
    files = {"journalFile": journal, "fullDumpFile": f"{journal}.dump"} if journal else {}
    elements = ReplSet()
    tuning = json.loads(os.environ.get(TUNING, "{}"))
    configuration = SyncObjConf(bindAddress=peer_address, password=password, **files, **tuning)
    raft = SyncObj(own, others, configuration, consumers=[elements])

    def transfer() -> str:
        """Sends what `syncobj_admin -transfer` does. Returns the reason if the transfer has not begun. The
        library refuses while a write is on its way, so a busy leader has to be asked several times."""
        if not hasattr(raft, "transferLeadership"):
            return "this release of PySyncObj cannot transfer the leadership"
        utility, last_try_s = TcpUtility(password, timeout=3), time.monotonic() + TRANSFER_S
        while not utility.executeCommand(peer_address, ["transfer", ""]).startswith("SUCCESS"):
            if answer("leader") != own:
                return "it no longer leads"
            if time.monotonic() > last_try_s:
                return f"for {TRANSFER_S:g} s, no follower had the whole log"
        return ""

    def answer(method: str, key: str = "", element: object = None) -> Any:
        if method == "leader":
            return str(raft.getStatus()["leader"] or "")
        if method == "version":
            return VERSION
        if method == "compact":
            return raft.forceLogCompaction()
        if method == "transfer":
            return transfer()
        if method == "add":
            return elements.add((key, element), sync=True)
        elements.discard(None, sync=True)  # this node then has all earlier changes
        return [element for owner, element in elements.rawData().copy() if owner == key]

    class Handler(StreamRequestHandler):
        def handle(self) -> None:
            for line in self.rfile:
                given, *asked = json.loads(line)
                if given != password:
                    break
                self.wfile.write(json.dumps(answer(*asked)).encode() + b"\n")

    host, _, port = address.rpartition(":")
    ThreadingTCPServer.allow_reuse_address = ThreadingTCPServer.daemon_threads = True
    ThreadingTCPServer((host, int(port)), Handler).serve_forever()


if __name__ == "__main__":
    serve(*sys.argv[1:])
