"""Apache ZooKeeper: each node answers reads with its own copy.

Its manual promises linearizable writes and sequential reads. `sync` needs no majority (ZOOKEEPER-1675),
so only a read after a write of the same session is certain to be up to date.

It leaves out watches, sessions that move to another node, ephemeral nodes that outlast a fault, the deletion
of containers and of nodes with a TTL, observers, read-only mode, local sessions, `reconfig`, the admin server
with its backups, and damaged files.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Literal

from kazoo.client import KazooClient
from kazoo.exceptions import BadVersionError, NoNodeError, RolledBackError
from kazoo.security import make_digest_acl

from stormcellar.systems import Behaviour, Client, Example, LargeValues, Namespace, Node
from stormcellar.systems.clients.zookeeper_subtrees import FOUR_LETTER_WORDS, Subtree, four_letters
from stormcellar.systems.commands import zookeeper as commands
from stormcellar.systems.shell import zookeeper as zookeeper_shell
from stormcellar.systems.shell.scripted import ScriptedDatabase

logging.getLogger("kazoo").addHandler(logging.NullHandler())
JARS = ("/usr/share/java/zookeeper.jar", "/usr/share/java/slf4j-simple.jar")
"""Without the second one, which the package also brings, ZooKeeper writes no log."""
JAVA = f"java -Xmx128m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -cp {':'.join(JARS)}"
SERVER = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
ISOLATED: Any = {
    "faults": "partition:isolate@replica",
    "fault-interval": 4,
    "time-limit": 25,
    "concurrency": 30,  # a client reads until its first write, which waits for the end of the partition
    "rate": 300,
    "op-timeout": 5,
}
UNSEEN = b"-1"
"""A value that no workload writes, so a checker notices it if it is ever read."""
LIMITS = "tickTime=1000\ninitLimit=10\nsyncLimit=4\nadmin.enableServer=false\nmaxClientCnxns=0\n"
FOR_COMMANDS = (
    f"extendedTypesEnabled=true\nenforceQuota=true\n4lw.commands.whitelist={','.join(FOUR_LETTER_WORDS)}\n"
)


class ZooKeeperClient(Client):
    uses_own_node = True
    multi = Behaviour()
    """Each change is a `multi`, which first sets a wrong value and then the right one. A compare-and-swap
    checks the version between the two, so a failed one has to be rolled back."""
    large_values = LargeValues(size_kib=16)
    script = commands.script

    def open(self) -> None:
        self.session = self.database.connect(self.node)

    def close(self) -> None:
        self.session.stop()
        self.session.close()

    def read(self, key: str) -> str | None:
        if self.level == "sync":
            self.session.sync(key)
        if self.level == "quorum":
            self.catch_up()
        try:
            return self.unpadded(self.session.get(key)[0].decode()) or None
        except NoNodeError:
            return None

    def write(self, key: str, value: object) -> None:
        self.session.ensure_path(key)  # with an empty value
        self._set(key, value)

    def cas(self, key: str, old: object, new: object) -> bool:
        self.session.ensure_path(key)
        self.catch_up()
        value, details = self.session.get(key)
        if self.unpadded(value.decode()) != ("" if old is None else str(old)):
            return False
        try:
            self._set(key, new, details.version)
        except BadVersionError:
            return False
        return True

    def generate(self, key: str) -> str:
        """The path of a new sequential node."""
        return str(self.session.create(f"{key}/id-", sequence=True, makepath=True))

    def _set(self, key: str, value: object, version: int = -1) -> None:
        """Raises `BadVersionError` unless the key has this `version`. With -1, any version will do."""
        data = self.padded(str(value)).encode()
        if not self.multi:
            self.session.set(key, data, version)
            return
        multi = self.session.transaction()
        multi.set_data(key, UNSEEN)
        if version != -1:
            multi.check(key, version + 1)
        multi.set_data(key, data)
        for result in multi.commit():  # the steps before the one that has failed are rolled back
            if isinstance(result, Exception) and not isinstance(result, RolledBackError):
                raise result

    def catch_up(self) -> None:
        """Any write, after which the node has all earlier ones."""
        self.session.set("/", b"")

    def execute(self, space: Namespace, command: str) -> None:
        Subtree(self.session, self.node, self.database.connect, space).execute(command)

    def dump(self, space: Namespace) -> dict[str, Any]:
        return Subtree(self.session, self.node, self.database.connect, space).dump()

    def is_caught_up(self, space: Namespace) -> bool:
        self.catch_up()
        return True


class ZooKeeper(ScriptedDatabase):
    client = ZooKeeperClient
    every_node_serves = True
    port, peer_ports = 2181, (2888, 3888)
    packages, programs, libraries = ("zookeeper",), ("java", *JARS), ("kazoo",)
    levels = {"plain": "sequential", "sync": "sequential", "quorum": "linearizable"}
    run = {"nodes": 3, "faults": "partition,kill,pause", "op-timeout": 3, "rate": 100}
    search_nodes = (1, 3, 3, 3, 5)
    search_settings = {
        "snap_count": (10, 100, 0),
        "log_kib": (8, 0),
        "compression": ("none", "none", "gz", "snappy"),
        "sync_from_log": (True, True, False),
        "autopurge": (False, True),
    }
    search_timeouts = {"tick_ms": 400, "op-timeout": 2}
    vendor_timeouts = {"tick_ms": 2000, "sync_ticks": 5}
    server_settings = ("log_kib", "tick_ms", "sync_ticks", "compression", "sync_from_log", "autopurge")
    snap_count = log_kib = tick_ms = sync_ticks = 0
    compression, sync_from_log, autopurge = "none", True, False
    namespaces_per_round = 150
    examples = {
        "reads": Example(
            invalid={"level": "plain"},
            valid={"level": "quorum"},
            run={**ISOLATED, "expect": "linearizable"},
            about="A node that is cut off from the others still answers reads for some seconds, with values "
            "that are stale. A write needs a majority; after it the node has all earlier ones.",
        )
    }

    def __init__(
        self,
        snap_count: int = 0,
        log_kib: int = 0,
        tick_ms: int = 0,
        compression: Literal["none", "gz", "snappy"] = "none",
        sync_from_log: bool = True,
        autopurge: bool = False,
        sync_ticks: int = 0,
    ) -> None:
        """`snap_count` is the number of changes between two snapshots, and `log_kib` the size at which a new
        log begins. With 0, both have ZooKeeper's defaults. `tick_ms` is the unit of all its timeouts, or 0
        for a second. A silent peer is dropped after `sync_ticks` of those, or after four with 0.

        `compression` is that of snapshots. Without `sync_from_log`, a follower that is far behind always gets
        a snapshot. With `autopurge`, a node deletes its old snapshots and logs when it starts."""
        self.snap_count, self.log_kib, self.tick_ms = snap_count, log_kib, tick_ms
        self.sync_ticks = sync_ticks
        self.compression, self.sync_from_log, self.autopurge = compression, sync_from_log, autopurge

    def files(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        own = f"dataDir={node.data}\nclientPort={node.port}\nclientPortAddress={node.listen}\n"
        if self.tick_ms:
            own += f"tickTime={self.tick_ms}\n"  # the last entry of a name counts
        if self.sync_ticks:
            own += f"syncLimit={self.sync_ticks}\n"
        if self.snap_count:
            own += f"snapCount={self.snap_count}\n"
        if self.log_kib:
            own += f"txnLogSizeLimitInKb={self.log_kib}\npreAllocSize={max(1, self.log_kib // 2)}\n"
        elif self.snap_count:
            own += "preAllocSize=64\n"  # each snapshot begins a new log
        if self.compression != "none":
            own += f"snapshot.compression.method={self.compression}\n"
        if not self.sync_from_log:
            own += "snapshotSizeFactor=-1\n"
        if self.autopurge:
            own += "autopurge.purgeInterval=1\n"
        members = [
            f"server.{number}={(peer.bind if peer == node else peer.at)(2888)}:{peer.port_for(3888)}"
            for number, peer in enumerate(nodes, 1)
        ]
        config = LIMITS + FOR_COMMANDS + own + "\n".join(members)
        return {"zoo.cfg": config, "data/myid": str(nodes.index(node) + 1)}

    def commands(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        return {"zookeeper": f"{JAVA} {SERVER} {node.home}/zoo.cfg"}

    def form_cluster(self, nodes: Sequence[Node]) -> None:
        session = self.connect(nodes[0])
        session.set_acls("/", session.default_acl)
        session.stop()

    def healthy(self, node: Node) -> bool:
        return "Mode: " in status(node)

    def primaries(self, nodes: Sequence[Node]) -> Iterable[str]:
        return [node.name for node in nodes if re.search("Mode: (leader|standalone)", status(node))]

    def connect(self, node: Node) -> Any:
        """A session, which may use only what it or another client of this run made."""
        password = ("digest", f"test:{self.secret}")
        only_us = [make_digest_acl("test", self.secret, all=True)]
        session = KazooClient(node.address, timeout=4, auth_data=[password], default_acl=only_us)
        session.start(timeout=5)
        return session

    def _in_shell(self, method: str, arguments: Sequence[Any], node: Node, nodes: Sequence[Node]) -> str:
        return zookeeper_shell.request(
            f"{JAVA}:/usr/share/java/commons-cli.jar", method, arguments, node, nodes
        )


def status(node: Node) -> str:
    return four_letters(node, "srvr")
