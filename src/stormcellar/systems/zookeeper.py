"""Apache ZooKeeper: each node answers reads with its own copy.

Its manual promises linearizable writes and sequential reads. `sync` needs no majority (ZOOKEEPER-1675),
so only a read after a write of the same session is certain to be up to date."""

from __future__ import annotations

import logging
from collections.abc import Iterable, Mapping, Sequence
from socket import create_connection
from typing import Any

from kazoo.client import KazooClient
from kazoo.exceptions import BadVersionError, NoNodeError
from kazoo.security import make_digest_acl

from stormcellar.systems import Client, Database, Example, Node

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
LIMITS = "tickTime=1000\ninitLimit=10\nsyncLimit=4\nadmin.enableServer=false\nmaxClientCnxns=0\n"


class ZooKeeperClient(Client):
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
            return self.session.get(key)[0].decode() or None
        except NoNodeError:
            return None

    def write(self, key: str, value: object) -> None:
        self.session.ensure_path(key)  # with an empty value
        self.session.set(key, str(value).encode())

    def cas(self, key: str, old: object, new: object) -> bool:
        self.session.ensure_path(key)
        self.catch_up()
        value, details = self.session.get(key)
        if value.decode() != ("" if old is None else str(old)):
            return False
        try:
            self.session.set(key, str(new).encode(), details.version)
        except BadVersionError:
            return False
        return True

    def catch_up(self) -> None:
        """Any write, after which the node has all earlier ones."""
        self.session.set("/", b"")


class ZooKeeper(Database):
    client = ZooKeeperClient
    every_node_serves = True
    port, peer_ports = 2181, (2888, 3888)
    packages, programs, libraries = ("zookeeper",), ("java", *JARS), ("kazoo",)
    levels = {"plain": "sequential", "sync": "sequential", "quorum": "linearizable"}
    run = {"nodes": 3, "faults": "partition,kill,pause", "op-timeout": 3, "rate": 100}
    search_settings = {"snap_count": (10, 100, 0)}
    snap_count = 0
    examples = {
        "reads": Example(
            invalid={"level": "plain"},
            valid={"level": "quorum"},
            run={**ISOLATED, "expect": "linearizable"},
            about="A node that is cut off from the others still answers reads for some seconds, with values "
            "that are stale. A write needs a majority; after it the node has all earlier ones.",
        )
    }

    def __init__(self, snap_count: int = 0) -> None:
        """`snap_count` is the number of changes between two snapshots, or 0 for ZooKeeper's default."""
        self.snap_count = snap_count

    def files(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        own = f"dataDir={node.data}\nclientPort={node.port}\nclientPortAddress={node.listen}\n"
        if self.snap_count:
            own += f"snapCount={self.snap_count}\npreAllocSize=64\n"  # each snapshot begins a new log
        members = [
            f"server.{number}={(peer.bind if peer == node else peer.at)(2888)}:{peer.port_for(3888)}"
            for number, peer in enumerate(nodes, 1)
        ]
        return {"zoo.cfg": LIMITS + own + "\n".join(members), "data/myid": str(nodes.index(node) + 1)}

    def commands(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        return {"zookeeper": f"{JAVA} {SERVER} {node.home}/zoo.cfg"}

    def form_cluster(self, nodes: Sequence[Node]) -> None:
        session = self.connect(nodes[0])
        session.set_acls("/", session.default_acl)
        session.stop()

    def healthy(self, node: Node) -> bool:
        return "Mode: " in status(node)

    def primaries(self, nodes: Sequence[Node]) -> Iterable[str]:
        return [node.name for node in nodes if "Mode: leader" in status(node)]

    def connect(self, node: Node) -> Any:
        """A session, which may use only what it or another client of this run made."""
        password = ("digest", f"test:{self.secret}")
        only_us = [make_digest_acl("test", self.secret, all=True)]
        session = KazooClient(node.address, timeout=4, auth_data=[password], default_acl=only_us)
        session.start(timeout=5)
        return session


def status(node: Node) -> str:
    with create_connection((node.host, node.port), timeout=2) as connection:
        connection.sendall(b"srvr")
        return connection.makefile().read()
