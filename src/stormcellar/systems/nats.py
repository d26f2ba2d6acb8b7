"""NATS JetStream: a replicated log of messages, used as sets of them, and as streams.

All keys are subjects of one replicated stream. Without a behaviour, the client reads with an ordered push
consumer. A search only cuts the power with `sync_interval=always`. Only the sweep lets a node run out of
space, because such a node waits for its operator (nats-io/nats-server#1987). The timeouts of elections cannot
be configured, so a round that kills a leader takes up to ten seconds.

It leaves out key-value and object stores, schedules, whether a mirror ever catches up, durable push
consumers, expiring messages and acknowledgements, removing a whole server, and damage to the files of votes
and peers.
"""

import asyncio
import json
import time
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Literal

import nats

from stormcellar.install_command import from_conda_forge
from stormcellar.old_names import keep_attributes
from stormcellar.systems import Example, MayDiffer, Namespace, Node, Refused, fault
from stormcellar.systems.clients.nats import BARRIER, COPIES_MAX, NatsClient, connect, monitored, replicas_of
from stormcellar.systems.clients.nats_streams import Stream
from stormcellar.systems.shell import nats as nats_shell
from stormcellar.systems.shell.scripted import ScriptedDatabase

keep_attributes(__name__)

RESPONSE_S = 3
RESTORE_S = 20
AFTER_FULL_DISK = {"disk:full": False, "step:no-space": True, "step:short-write": True}
"""A node that has run out of space stores nothing until its restart, which follows each error at a step."""
SWEPT = "the server may remove a message without interest at any time"
FORGOTTEN = "a server forgets it when it stops"
STOPS = ("kill", "restart", "upgrade")
IN_STREAM = {
    "swept_later/messages": MayDiffer(SWEPT, between_replicas=True, only="shrink"),
    "swept_later/state/messages": MayDiffer(SWEPT, between_replicas=True, only="shrink"),
    "swept_later/state/bytes": MayDiffer(SWEPT, between_replicas=True, only="shrink"),
    "swept_later/state/num_subjects": MayDiffer(SWEPT, between_replicas=True, only="shrink"),
    "swept_later/state/first_seq": MayDiffer(SWEPT, between_replicas=True, only="grow"),
    "consumers/*/num_pending": MayDiffer("only a consumer's leader counts them", between_replicas=True),
}


class Nats(ScriptedDatabase):
    """`sync_interval`: the time between two syncs, or `always`. `compression`: that of full blocks. With a
    `cipher`, the server encrypts its files."""

    client = NatsClient
    every_node_serves = True
    port, peer_ports = 4222, (6222, 8222)
    packages = programs = ("nats-server",)
    versions = {"nats-server": "2.10"}  # older ones have no sync_interval
    libraries = ("nats-py",)
    how_to_install = from_conda_forge(
        "go-nocgo", 'GOBIN="$prefix/bin" go install github.com/nats-io/nats-server/v2@latest'
    )
    run = {
        "cluster": "netns",
        "nodes": 3,
        "workload": "set",
        "faults": "partition,kill,pause",
        "op-timeout": 5,  # for reading all replicas; a single request times out after a second
    }
    search_nodes: Sequence[int] = (1, 3, 3)
    search_deployments = ("nats-peers",)
    search_settings = {
        "sync_interval": ("2m", "always"),
        "compression": ("none", "none", "s2"),
        "cipher": ("none", "none", "none", "chachapoly", "aes"),
    }
    server_settings = ("cipher",)
    compression = cipher = "none"
    replicas_max = COPIES_MAX
    namespaces_per_round = 250
    may_differ = {
        **{
            f"{kind}/{path}": rule for kind in ("stream", "memory_stream") for path, rule in IN_STREAM.items()
        },
        "memory_stream": MayDiffer(FORGOTTEN, STOPS, nodes=3),
        "copy/state": MayDiffer("the server copies messages in the background", only="grow"),
    }
    checked_files = {
        "*/streams/log/msgs/*.blk": "",
        "*/_meta_/snapshots/*": 65,  # the Raft group that knows the streams writes one each minute
        "*/S-*/snapshots/*": "",  # the Raft group of the log
        "*/streams/log/msgs/index.db": "restart:graceful",
        "*/_meta_/msgs/*.blk": "",
        "*/S-*/msgs/*.blk": "",
        "*/streams/log/meta.*": "",
    }
    examples = {
        "power": Example(
            invalid={"set": "sync_interval=2m"},
            valid={"set": "sync_interval=always"},
            run={"faults": "power:all", "time-limit": 15, "fault-interval": 7},
            about="A message is acknowledged when a majority has it in memory; the nodes sync it within two "
            "minutes. If all lose power before, the message is lost, and the whole log, if it is as new.",
        )
    }

    def __init__(
        self,
        sync_interval: str = "2m",
        compression: Literal["none", "s2"] = "none",
        cipher: Literal["none", "chachapoly", "aes"] = "none",
    ) -> None:
        self.sync_interval, self.compression, self.cipher = sync_interval, compression, cipher
        self.survives = {"power": sync_interval == "always", "files:flip": True, **self.survives}
        if self.survives.keys().isdisjoint({"disk", "disk:full", "kill", "step"}):
            self.survives = {**AFTER_FULL_DISK, **self.survives}

    def files(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        user = f"authorization: {{ user: test, password: '{self.secret}' }}"
        routes = [f"nats://test:{self.secret}@{peer.at(6222)}" for peer in nodes if peer != node]
        cluster = (
            f"cluster {{ name: nodes, listen: {node.bind(6222)}, {user}, routes: {json.dumps(routes)} }}"
        )
        encryption = "" if self.cipher == "none" else f", cipher: {self.cipher}, key: only-for-tests"
        return {
            "server.conf": f"server_name: {node.name}\nlisten: {node.bind(4222)}\nhttp: {node.bind(8222)}\n"
            f"authorization: {{ users: [{{ user: test, password: '{self.secret}' }}] }}\n"
            f"accounts: {{ $SYS: {{ users: [{{ user: operator, password: '{self.secret}' }}] }} }}\n"
            f"jetstream {{ store_dir: {node.data}, sync_interval: {self.sync_interval}{encryption} }}\n"
            f"{cluster if routes else ''}"
        }

    def commands(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        return {"server": f"nats-server -c {node.home}/server.conf"}

    async def once(self, nodes: Sequence[Node]) -> None:
        """Creates the log, which the nodes refuse until they know each other."""
        client = self.client if issubclass(self.client, NatsClient) else NatsClient
        while True:
            try:
                return await client(self, nodes[0], nodes).open()
            except nats.errors.Error:
                await asyncio.sleep(0.1)

    def _in_shell(self, method: str, arguments: Sequence[Any], node: Node, nodes: Sequence[Node]) -> str:
        return nats_shell.request(self, method, arguments, node, nodes)

    def healthy(self, node: Node) -> bool:
        return bool(monitored(node, "healthz")["status"] == "ok")

    def primaries(self, nodes: Sequence[Node]) -> Iterable[str]:
        """The nodes that lead the log. Each one is asked, because one that is cut off knows no successor."""
        leads = {node.name: _streams_led(node) for node in nodes}
        names = [name for streams in leads.values() for name in streams]
        log = "log" if "log" in names or not names else names[0]
        return [node for node, streams in leads.items() if streams.get(log)]

    @fault(needs_peers=True)
    async def move_leader(self, node: Node) -> str:
        """The leader of the log steps down, and chooses its successor itself."""
        await self._manage(node, "test", "STREAM.LEADER.STEPDOWN.log")
        return "the leader of the log has stepped down"

    @fault(needs_peers=True)
    async def move_meta_leader(self, node: Node, nodes: Sequence[Node]) -> str:
        """The node takes over the cluster's metadata. If it leads already, the next node does so first.
        Before NATS 2.11, a leader chooses its successor itself."""
        if len(nodes) == 1:
            raise Refused("a single node has no leader")
        leader = _meta_leader(node)
        following = nodes[(nodes.index(node) + 1) % len(nodes)]
        for heir in (following, node) if leader == node.name else (node,):
            await self._manage(node, "operator", "META.LEADER.STEPDOWN", placement={"preferred": heir.name})
            former, deadline_s = leader, time.monotonic() + RESPONSE_S
            while time.monotonic() < deadline_s:
                if (leader := _meta_leader(node)) not in (former, ""):
                    break
                await asyncio.sleep(0.05)
        return f"the leader of the metadata has stepped down, and now it is {leader or 'unknown'}"

    @fault
    async def purge(self, node: Node) -> str:
        """Removes the messages with which reads find the leader. They lie between those of the workload."""
        response = await self._manage(node, "test", "STREAM.PURGE.log", filter=BARRIER)
        return f"{response['purged']} messages of another subject were purged"

    @fault
    async def reload(self, node: Node) -> str:
        """The node reloads its configuration. Even with an unchanged file, the server sets up its accounts
        again, with their streams."""
        try:
            server = monitored(node, "varz")["server_id"]
        except (OSError, ValueError) as error:
            raise Refused(f"its monitoring does not tell its id: {error}") from None
        await self._request(node, "operator", f"$SYS.REQ.SERVER.{server}.RELOAD")
        return "it has reloaded its configuration"

    @fault(at_rest=True)
    async def backup_and_restore(self, node: Node, namespaces: Sequence[Namespace]) -> str:
        """Backs up each stream with its consumers, deletes it, and restores it."""
        connection = await connect(node, "test", self.secret)
        try:
            count = sum(
                [await Stream(connection, space, RESTORE_S).back_up_and_restore() for space in namespaces]
            )
        finally:
            replicas_of(self).note_change()
            await connection.close()
        return f"{count} streams were backed up with their consumers, deleted and restored"

    async def _manage(self, node: Node, user: str, action: str, **request: Any) -> Any:
        return await self._request(node, user, f"$JS.API.{action}", **request)

    async def _request(self, node: Node, user: str, subject: str, **request: Any) -> Any:
        try:
            connection = await connect(node, user, self.secret)
        except (nats.errors.Error, OSError) as error:
            raise Refused(f"{user} cannot connect: {error}") from None
        try:
            body = json.dumps(request).encode() if request else b""
            reply = await connection.request(subject, body, timeout=RESPONSE_S)
        except nats.errors.NoRespondersError:
            raise Refused(f"no server responds to {subject}") from None
        finally:
            await connection.close()
        if "error" in (response := json.loads(reply.data)):
            raise Refused(response["error"]["description"])
        return response


def _streams_led(node: Node) -> dict[str, bool]:
    """The node's streams, each with whether it is their leader."""
    try:
        accounts = monitored(node, "jsz?accounts=true&streams=true").get("account_details", ())
    except OSError:  # it is frozen
        return {}
    leads = {}
    for account in accounts:
        for stream in account.get("stream_detail", ()):
            leads[stream["name"]] = "cluster" not in stream or stream["cluster"].get("leader") == node.name
    return leads


def _meta_leader(node: Node) -> str:
    return str(monitored(node, "jsz").get("meta_cluster", {}).get("leader", ""))
