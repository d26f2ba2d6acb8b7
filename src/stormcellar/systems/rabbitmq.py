"""RabbitMQ: queues and streams with a copy on every node.

Without a behaviour, the client declares its queue before each request, and waits for a confirmation of each
message.

It leaves out the order and properties of a queue's messages, each replica's own copy of a quorum queue,
expiring messages, retention, transient queues, `at-least-once` dead letters, other protocols than AMQP 0-9-1,
shovels, federation, users, changes of a queue's members, maintenance mode and damaged files.
"""

import json
import shlex
import time
from base64 import b64encode
from collections.abc import Mapping, Sequence
from contextlib import closing
from functools import cached_property
from http.client import HTTPConnection
from typing import Any
from uuid import uuid4

import pika

from stormcellar.systems import (
    Behaviour,
    Client,
    Example,
    LargeValues,
    MayDiffer,
    Namespace,
    Node,
    Refused,
    fault,
)
from stormcellar.systems.clients.rabbitmq_management import MANAGEMENT, Management
from stormcellar.systems.clients.rabbitmq_vhosts import VirtualHost
from stormcellar.systems.commands import rabbitmq as rabbitmq_commands
from stormcellar.systems.shell import rabbitmq as rabbitmq_shell
from stormcellar.systems.shell.scripted import ScriptedDatabase

CONFIGURATION = """
listeners.tcp.1 = {node.listen}:{node.port}
loopback_users = none
load_definitions = {node.home}/definitions.json
cluster_partition_handling = {partition_handling}
cluster_formation.peer_discovery_backend = classic_config
"""
MANAGEMENT_CONFIGURATION = """management.tcp.ip = {node.listen}
management.tcp.port = {port}
management_agent.disable_metrics_collector = true
"""
START = """case $(command -v rabbitmq-server) in
"" | /sbin/* | /usr/sbin/*) exec /usr/lib/rabbitmq/bin/rabbitmq-server ;;
*) exec rabbitmq-server ;;
esac"""
"""Prefers a release in `PATH`, but avoids Debian's wrapper, which has its own directories."""
SETTLE_S = 1.0
"""The time between a command and a dump. No response confirms an acknowledgement or a dead letter."""
MIRRORED = {"ha-mode": "all", "ha-sync-mode": "automatic"}
POLICY = {"vhost": "/", "name": "ha", "pattern": "", "apply-to": "queues", "definition": MIRRORED}


class RabbitmqClient(Client):
    large_values = LargeValues()
    transactions = Behaviour(workloads=["queue"])
    """Each message is committed in a transaction."""
    single_declarations = Behaviour()
    """A queue is only declared once for each connection."""
    script = rabbitmq_commands.script

    def open(self) -> None:
        user = pika.PlainCredentials("test", self.database.secret)
        server = pika.ConnectionParameters(self.node.host, self.node.port, credentials=user)
        self._connection = pika.BlockingConnection(server)
        self._channel = self._connection.channel()
        self._channel.confirm_delivery()
        self._transactional: Any = None
        self._declared: set[str] = set()

    def close(self) -> None:
        self._connection.close()

    def execute(self, space: Namespace, command: str) -> None:
        try:
            VirtualHost(self.node, self.database.secret, space).execute(command)
        finally:
            self.database.last_commands_s[space] = time.monotonic()

    def dump(self, space: Namespace) -> dict[str, Any]:
        if space in self.database.last_commands_s:
            time.sleep(max(0.0, self.database.last_commands_s[space] + SETTLE_S - time.monotonic()))
        return VirtualHost(self.node, self.database.secret, space).dump()

    def enqueue(self, key: str, value: int) -> None:
        self._declare(key, self.database.queue)
        if not self.transactions:
            return _send(self._channel, key, self.padded(str(value)))
        if self._transactional is None:  # a channel has either confirmations or transactions
            self._transactional = self._connection.channel()
            self._transactional.tx_select()
            self._transactional.add_on_return_callback(_unroutable)
        _send(self._transactional, key, self.padded(str(value)))
        self._transactional.tx_commit()
        self._connection.process_data_events()
        return None

    def publish(self, key: str, event: int) -> None:
        """The confirmation has no offset."""
        self._declare(key, "stream")
        _send(self._channel, key, self.padded(str(event)))

    def events(self, key: str, after: int) -> list[tuple[int, int]]:
        """Reads up to a message of its own, as RabbitMQ does not tell the end of a stream. Its offsets begin
        with 0, and these with 1. It takes one message at a time, because pika rejects those that it has got
        in advance, and a stream then closes the connection."""
        end, events = f"end {uuid4()}", list[tuple[int, int]]()
        self._declare(key, "stream")
        _send(self._channel, key, end)
        channel: Any = self._connection.channel()
        channel.basic_qos(prefetch_count=1)
        for method, properties, message in channel.consume(key, arguments={"x-stream-offset": after}):
            if (event := self._text(message)) == end:
                channel.close()
                return events
            if event.isdigit():
                events.append((properties.headers["x-stream-offset"] + 1, int(event)))
            channel.basic_ack(method.delivery_tag)
        raise Refused("the server has cancelled the consumer")

    def dequeue(self, key: str) -> int | None:
        self._declare(key, self.database.queue)
        message = self._channel.basic_get(key, auto_ack=True)[2]
        return None if message is None else int(self._text(message))

    def _text(self, message: bytes) -> str:
        return self.unpadded(message.decode(errors="replace"))

    def _declare(self, key: str, kind: str) -> None:
        if self.single_declarations and key in self._declared:
            return
        arguments: dict[str, Any] = {"x-queue-type": kind}
        if kind == "stream" and self.database.segment_kib:
            arguments["x-stream-max-segment-size-bytes"] = self.database.segment_kib * 1024
        self._channel.queue_declare(key, durable=True, arguments=arguments)
        self._declared.add(key)


def _send(channel: Any, key: str, message: str) -> None:
    persistent = pika.BasicProperties(delivery_mode=2)
    channel.basic_publish("", key, message.encode(), persistent, mandatory=True)


def _unroutable(*returned: Any) -> None:
    raise Refused("the message has reached no queue")


class Rabbitmq(ScriptedDatabase):
    client, port, peer_ports, user = RabbitmqClient, 5672, (4369, 25672), "rabbitmq"
    every_node_serves = True
    packages, programs = ("rabbitmq-server",), ("/usr/lib/rabbitmq/bin/rabbitmq-server",)
    libraries = ("pika",)
    run = {"cluster": "netns", "nodes": 3, "workload": "queue", "faults": "partition", "rate": 50}
    survives = {"power": {"stream": False}}  # its manual says that streams are not synced
    search_nodes = (1, 3, 3)
    namespaces_per_round = 40
    may_differ = {
        "classic/*/messages": MayDiffer(
            "a crash may undo an acknowledgement or a purge", after=["kill"], only="grow"
        ),
        "stream/*/messages": MayDiffer("streams are not synced", after=["power"], only="shrink"),
    }
    search_settings = {"segment_kib": (16, 0), "segment_entries": (8, 0), "wal_kib": (64, 0)}
    server_settings = ("segment_entries", "wal_kib")
    segment_kib = segment_entries = wal_kib = 0
    examples = {
        "queues": Example(
            invalid={"set": "queue=classic"},
            valid={"set": "queue=quorum"},
            run={"faults": "partition:isolate@n1", "fault-interval": 24, "time-limit": 45},
            about="Each node has a copy of a classic queue. While the network is divided, both parts go on "
            "with theirs, and afterwards one is discarded (autoheal). A quorum queue needs a majority.",
        )
    }

    def __init__(
        self,
        queue: str = "quorum",
        partition_handling: str = "autoheal",
        segment_kib: int = 0,
        segment_entries: int = 0,
        wal_kib: int = 0,
    ) -> None:
        """`queue`: quorum or classic. Only RabbitMQ 3 copies classic queues; version 4 does not start with a
        policy that asks for it.

        `segment_kib` is the size of a stream's files. Quorum queues move their entries from a shared log of
        `wal_kib` to files with `segment_entries`. With 0, these have RabbitMQ's defaults.

        `partition_handling` is the server's `cluster_partition_handling`."""
        self.segment_kib, self.segment_entries, self.wal_kib = segment_kib, segment_entries, wal_kib
        self.queue, self.partition_handling = queue, partition_handling

    @cached_property
    def last_commands_s(self) -> dict[Namespace, float]:
        """The monotonic time at which each namespace has last had a command."""
        return {}

    def files(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        allowed = {"vhost": "/", "user": "test", "configure": ".*", "write": ".*", "read": ".*"}
        definitions = {
            "vhosts": [{"name": "/"}],
            "users": [{"name": "test", "password": self.secret, "tags": "administrator"}],
            "permissions": [allowed],
            "policies": [POLICY] if self.queue == "classic" else [],
        }
        peer = "cluster_formation.classic_config.nodes.{0.name} = rabbit@{0.host}\n"
        settings = CONFIGURATION.format(node=node, **vars(self))
        settings += MANAGEMENT_CONFIGURATION.format(node=node, port=node.port_for(MANAGEMENT))
        settings += f"raft.segment_max_entries = {self.segment_entries}\n" if self.segment_entries else ""
        settings += f"raft.wal_max_size_bytes = {self.wal_kib * 1024}\n" if self.wal_kib else ""
        return {
            "rabbitmq.conf": settings + "".join(map(peer.format, nodes)),
            "definitions.json": json.dumps(definitions),
            ".erlang.cookie": self.secret,  # the password between nodes
            "enabled_plugins": "[rabbitmq_management].",
        }

    def environment(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        return {
            "HOME": node.home,
            "ERL_EPMD_ADDRESS": node.listen,
            "RABBITMQ_NODENAME": f"rabbit@{node.host}",
            "RABBITMQ_USE_LONGNAME": "true",
            "RABBITMQ_CONFIG_FILE": f"{node.home}/rabbitmq.conf",
            "RABBITMQ_ENABLED_PLUGINS_FILE": f"{node.home}/enabled_plugins",
            "RABBITMQ_MNESIA_BASE": node.data,
            "RABBITMQ_LOGS": "-",
            "RABBITMQ_PID_FILE": f"{node.home}/pid",
            "RABBITMQ_LOG_BASE": node.home,
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": "+S 1:1 +sbwt none -kernel net_ticktime 5",
        }

    def commands(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        return {"epmd": "epmd", "rabbitmq": f"sh -c {shlex.quote(START)}"}

    def version(self, node: Node) -> str:
        return str(Management(node, self.secret).request("GET", "overview")["rabbitmq_version"])

    @fault(at_rest=True)
    def export_and_import(self, node: Node, namespaces: Sequence[Namespace]) -> str:
        """Exports the definitions of each virtual host, deletes its exchanges with their bindings, and
        imports the definitions again."""
        count = sum(VirtualHost(node, self.secret, space).export_and_import() for space in namespaces)
        return f"{count} virtual hosts were exported, and imported after deleting their exchanges"

    @fault(needs_peers=True)
    def rebalance(self, node: Node) -> str:
        """The leaders of the queues are moved in the background, until each node has its share."""
        login = b64encode(f"test:{self.secret}".encode()).decode()
        try:
            with closing(HTTPConnection(node.host, node.port_for(MANAGEMENT), timeout=3)) as connection:
                connection.request(
                    "POST", "/api/rebalance/queues", headers={"Authorization": f"Basic {login}"}
                )
                status = connection.getresponse().status
        except (ConnectionRefusedError, ValueError) as error:
            raise Refused(f"its management plugin cannot be reached: {error}") from None
        if status >= 300:
            raise Refused(f"it has responded with the status {status}")
        return "it has begun to spread the leaders of the queues evenly"

    def _in_shell(self, method: str, arguments: Sequence[Any], node: Node, nodes: Sequence[Node]) -> str:
        return rabbitmq_shell.request(method, arguments, node)
