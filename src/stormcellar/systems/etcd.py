"""etcd, by its JSON interface.

Without a behaviour, the client sends every read and change as a transaction.

It leaves out gRPC itself, TLS, logins, quotas and alarms, whether a lease expires in time, elections with
several candidates, the values of past revisions, the nodes' hashes, and a watch's filters, fragments and
later requests.
"""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import closing
from functools import partial
from http.client import HTTPConnection
from shlex import quote
from typing import Any, Literal
from urllib.error import HTTPError

from stormcellar.harness.core.plan.plan import Plan
from stormcellar.old_names import keep_attributes
from stormcellar.systems import Example, Node, NodeControl, Refused, fault
from stormcellar.systems.clients.etcd import EtcdClient, LockingClient, ask, encoded
from stormcellar.systems.clients.etcd_leases import keep_alive
from stormcellar.systems.clients.etcd_snapshots import restore_from_snapshot
from stormcellar.systems.shell import etcd as etcd_shell
from stormcellar.systems.shell.scripted import ScriptedDatabase

keep_attributes(__name__)

ISOLATED: Any = {"faults": "partition:isolate@primary", "time-limit": 20, "op-timeout": 2}
MAJORITY_S = 3


class Etcd(ScriptedDatabase):
    client = EtcdClient
    every_node_serves = True
    port, peer_ports = 2379, (2380,)
    packages, programs = ("etcd-server", "etcd-client"), ("etcd",)
    conda_package = "etcd"
    levels = {"linearizable": "linearizable", "serializable": "sequential"}
    run = {
        "nodes": 3,
        "faults": "partition,kill,pause",
        "fault-interval": 5,
        "concurrency": 30,
        "op-timeout": 5,  # an election takes a few seconds
    }
    switchover_fault = "move-leader"
    search_nodes = (1, 3, 3, 3, 5)
    survives = {"wipe": True, "replace": True, "upgrade": True}
    search_settings = {
        "snapshot_count": (2, 10, 10, 0),
        "progress_ms": (500, 0),
        "compaction_batch": (2, 10, 0),
        "commit_batch": (1, 10, 0, 0),
        "learners": (False, False, True),
    }
    search_timeouts = {"election_ms": 400, "op-timeout": 1}
    server_settings = ("election_ms", "compaction_batch", "commit_batch", "learners")
    snapshot_count = progress_ms = election_ms = compaction_batch = commit_batch = 0
    learners = False
    expected_exits = {"panic": "files", "fatal error": "files"}  # that is how it refuses damaged files
    examples = {
        "reads": Example(
            invalid={"level": "serializable"},
            valid={"level": "linearizable"},
            run={**ISOLATED, "expect": "linearizable"},
            about="A serializable read is answered by the asked node alone. Cut off from the others, it does "
            "not learn of new writes, so its answers are stale. A linearizable read needs a majority.",
        ),
        "locks": Example(
            invalid={"set": "locks=plain"},
            valid={"set": "locks=fenced"},
            run={"workload": "lock", "faults": "none", "time-limit": 10, "op-timeout": 10, "concurrency": 90},
            about="Clients wait longer for the lock than their leases last, and etcd 3.4 grants it "
            "nevertheless (etcd-io/etcd#11456), so two have it. Fencing tokens show which is the latest.",
        ),
    }

    def __init__(
        self,
        locks: Literal["", "plain", "fenced"] = "",
        releases: str = "",
        snapshot_count: int = 0,
        progress_ms: int = 0,
        election_ms: int = 0,
        compaction_batch: int = 0,
        commit_batch: int = 0,
        learners: bool = False,
    ) -> None:
        """`locks`: sets are changed with etcd's locks, not by compare-and-swap. With `fenced` the store
        refuses writes of clients that no longer hold the lock.

        `releases`: the programs for the fault `upgrade`, the oldest first, with commas between them.

        `snapshot_count` is the number of entries between two snapshots, and `progress_ms` the time after
        which an idle watch reports its progress. `election_ms` is the election timeout. A compaction deletes
        `compaction_batch` revisions at a time, and the database file is committed after `commit_batch`
        changes. With 0, all of these have etcd's defaults.

        With `learners`, a node that has lost its data joins without a vote, and is promoted once it has
        caught up."""
        self.learners = learners
        self.releases = releases.split(",") if releases else self.releases
        self.snapshot_count, self.progress_ms, self.election_ms = snapshot_count, progress_ms, election_ms
        self.compaction_batch, self.commit_batch = compaction_batch, commit_batch
        self.locks = locks
        if locks and self.client is EtcdClient:
            self.client = LockingClient
        elif locks and not issubclass(self.client, LockingClient):
            raise ValueError(f"locks={locks} needs {self.client.__name__} to be a subclass of LockingClient")

    def commands(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        peers = ",".join(f"{node.name}=http://{node.at(2380)}" for node in nodes)
        tuning = f" --snapshot-count {self.snapshot_count}" if self.snapshot_count else ""
        if self.election_ms:
            tuning += f" --election-timeout {self.election_ms} --heartbeat-interval {self.election_ms // 8}"
        return {
            "etcd": f"{quote(node.release or 'etcd')} --name {node.name} --data-dir {node.data}/etcd "
            f"--initial-cluster {peers} --initial-cluster-state {'existing' if node.generation else 'new'} "
            f"--listen-client-urls http://{node.bind(2379)} --advertise-client-urls http://{node.at(2379)} "
            f"--listen-peer-urls http://{node.bind(2380)} --initial-advertise-peer-urls http://{node.at(2380)}"
            f"{tuning}"
        }

    def environment(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        """A release without one of these settings ignores its variable, whereas it would refuse the flag."""
        variables = {}
        if self.progress_ms:
            variables["ETCD_EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL"] = f"{self.progress_ms}ms"
        if self.compaction_batch:
            variables["ETCD_EXPERIMENTAL_COMPACTION_BATCH_LIMIT"] = str(self.compaction_batch)
        if self.commit_batch:
            variables["ETCD_BACKEND_BATCH_LIMIT"] = str(self.commit_batch)
        return variables

    def adapt(self, plan: Plan) -> None:
        self._plan = plan

    def protect_data(self, nodes: Sequence[Node]) -> None:
        """Refuses a run that would harm the data of servers which were running before it."""
        from stormcellar.systems.urls.etcd import EtcdConnection  # few runs need these
        from stormcellar.systems.urls.hazards.guard import Guard
        from stormcellar.systems.urls.url import parse_url

        def connect(node: Node, timeout_s: float) -> EtcdConnection:
            connection = HTTPConnection(node.host, node.port, timeout=timeout_s)
            return EtcdConnection(connection, parse_url(f"etcd://{node.address}"), "", timeout_s)

        Guard(self._plan, connect).protect(nodes)

    def healthy(self, node: Node) -> bool:
        """A learner only serves reads that may be stale."""
        is_learner = self.learners and ask(node, "maintenance/status").get("isLearner", False)
        return "header" in ask(node, "kv/range", key=encoded("any"), serializable=is_learner)

    def version(self, node: Node) -> str:
        return f"etcd {ask(node, 'maintenance/status')['version']}"

    def primaries(self, nodes: Sequence[Node]) -> Iterable[str]:
        found = [(node.name, ask(node, "maintenance/status")) for node in nodes]
        return [name for name, status in found if status.get("leader") == status["header"]["member_id"]]

    def expel(self, node: Node, others: Sequence[Node]) -> None:
        self._remove(f"http://{node.at(2380)}", others[0])

    def admit(self, node: Node, others: Sequence[Node]) -> None:
        """A member that has lost its data must not come back under its old id, because it has voted."""
        self.expel(node, others)
        role: dict[str, Any] = {"isLearner": True} if self.learners else {}
        ask(others[0], "cluster/member/add", peerURLs=[f"http://{node.at(2380)}"], **role)

    def rejoin(self, node: Node, others: Sequence[Node]) -> None:
        """The leader refuses to promote a learner that is still behind."""
        if not self.learners:
            return
        for member in self._members_at(f"http://{node.at(2380)}", others[0]):
            if member.get("isLearner"):
                ask(others[0], "cluster/member/promote", ID=member["ID"])

    def _remove(self, peer_url: str, asked: Node) -> None:
        for member in self._members_at(peer_url, asked):
            ask(asked, "cluster/member/remove", ID=member["ID"])

    def _members_at(self, peer_url: str, asked: Node) -> list[Any]:
        self.healthy(asked)  # a linearizable read, after which the node knows all members
        members = ask(asked, "cluster/member/list")["members"]
        return [member for member in members if member["peerURLs"] == [peer_url]]

    @fault
    def renew_lease(self, node: Node) -> str:
        """Keeps a short lease alive beyond its TTL, and then leaves it to expire. Its key must outlive each
        acknowledged renewal."""
        return keep_alive(partial(_ask_briefly, node))

    @fault
    def compact(self, node: Node) -> str:
        """Compacts the history up to the current revision. In tiny batches, the deletion takes a while, so it
        continues in the background."""
        revision = _ask_briefly(node, "kv/range", key=encoded("any"))["header"]["revision"]
        try:
            ask(node, "kv/compaction", revision=revision, physical=not self.compaction_batch)
        except HTTPError as error:
            if error.code != 400:
                raise
            raise Refused(f"revision {revision} has been compacted already") from None
        return f"compacted up to revision {revision}"

    @fault
    def defragment(self, node: Node) -> str:
        """The node rewrites its database file."""
        ask(node, "maintenance/defragment")
        return "its database file was rewritten"

    @fault(at_rest=True)
    def backup_and_restore(self, node: Node, nodes: Sequence[Node], node_control: NodeControl) -> str:
        """Kills all nodes, and restores them from a snapshot of one. It needs `etcdctl` in the directory of
        `etcd`, which Debian has in the package `etcd-client`."""
        self.healthy(node)  # a snapshot only has what its node has applied
        return restore_from_snapshot(node, nodes, node_control)

    @fault(needs_peers=True)
    def move_leader(self, node: Node, nodes: Sequence[Node]) -> str:
        """Makes the node the leader. If it leads already, it hands over to the next node."""
        status = _ask_briefly(node, "maintenance/status")
        members = _ask_briefly(node, "cluster/member/list")["members"]
        names = {member["ID"]: member.get("name") for member in members}
        leader = next((each for each in nodes if each.name == names.get(status.get("leader"))), None)
        if leader is None:
            raise Refused("it knows no leader")
        heir = nodes[(nodes.index(leader) + 1) % len(nodes)] if leader.name == node.name else node
        ids = [member for member, name in names.items() if name == heir.name != leader.name]
        if not ids:
            raise Refused("there is no member to take over")
        _ask_briefly(leader, "maintenance/transfer-leadership", targetID=ids[0])
        return f"{leader.name} handed over to {heir.name}"

    @fault(undo="remove_member", only_if_asked=True)
    def add_member(self, node: Node) -> str:
        """Adds a voter that never starts, so the majority changes. Its address is the node's own port for
        clients, because no other program must get its messages."""
        return f"there are {len(ask(node, 'cluster/member/add', peerURLs=[node.url])['members'])} members"

    def remove_member(self, node: Node) -> None:
        self._remove(node.url, node)

    def _in_shell(self, method: str, arguments: Sequence[Any], node: Node, nodes: Sequence[Node]) -> str:
        return etcd_shell.request(method, arguments, node, nodes)


def _ask_briefly(node: Node, path: str, **asked: Any) -> Any:
    """For a fault that may meet a node without a majority, because no other fault is healed meanwhile."""
    with closing(HTTPConnection(node.host, node.port, timeout=MAJORITY_S)) as connection:
        return ask(node, path, over=connection, **asked)
