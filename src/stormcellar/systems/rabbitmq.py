"""RabbitMQ: queues and streams with a copy on every node."""

import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any
from uuid import uuid4

import pika

from stormcellar.systems import Client, Database, Example, Node

CONFIGURATION = """
listeners.tcp.1 = {node.listen}:{node.port}
loopback_users = none
load_definitions = {node.home}/definitions.json
cluster_partition_handling = {partition_handling}
cluster_formation.peer_discovery_backend = classic_config
"""
MIRRORED = {"ha-mode": "all", "ha-sync-mode": "automatic"}
POLICY = {"vhost": "/", "name": "ha", "pattern": "", "apply-to": "queues", "definition": MIRRORED}


class RabbitmqClient(Client):
    def open(self) -> None:
        self._connection, self._channel = self._connect()
        self._channel.confirm_delivery()

    def _connect(self) -> tuple[Any, Any]:
        user = pika.PlainCredentials("test", self.database.secret)
        server = pika.ConnectionParameters(self.node.host, self.node.port, credentials=user)
        connection = pika.BlockingConnection(server)
        return connection, connection.channel()

    def close(self) -> None:
        self._connection.close()

    def enqueue(self, key: str, value: int) -> None:
        self._declare(key, self.database.queue)
        self._send(key, str(value).encode())

    def publish(self, key: str, event: int) -> None:
        """The confirmation has no offset."""
        self._declare(key, "stream")
        self._send(key, str(event).encode())

    def events(self, key: str, after: int) -> list[tuple[int, int]]:
        """Reads up to a message of its own, as RabbitMQ does not tell the end of a stream. Its offsets begin
        with 0, and these with 1."""
        end, events = f"end {uuid4()}".encode(), []
        self._declare(key, "stream")
        self._send(key, end)
        connection, channel = self._connect()
        channel.basic_qos(prefetch_count=100)
        for method, properties, event in channel.consume(key, arguments={"x-stream-offset": after}):
            if event == end:
                break
            if event.isdigit():
                events.append((properties.headers["x-stream-offset"] + 1, int(event)))
            channel.basic_ack(method.delivery_tag)
        with suppress(pika.exceptions.ConnectionClosedByBroker):  # streams refuse pika's rejects of the rest
            connection.close()
        return events

    def _send(self, key: str, message: bytes) -> None:
        persistent = pika.BasicProperties(delivery_mode=2)
        self._channel.basic_publish("", key, message, persistent, mandatory=True)

    def dequeue(self, key: str) -> int | None:
        self._declare(key, self.database.queue)
        message = self._channel.basic_get(key, auto_ack=True)[2]
        return None if message is None else int(message)

    def _declare(self, key: str, kind: str) -> None:
        self._channel.queue_declare(key, durable=True, arguments={"x-queue-type": kind})


class Rabbitmq(Database):
    client, port, peer_ports, user = RabbitmqClient, 5672, (4369, 25672), "rabbitmq"
    every_node_serves = True
    packages, programs = ("rabbitmq-server",), ("/usr/lib/rabbitmq/bin/rabbitmq-server",)
    libraries = ("pika",)
    run = {"cluster": "netns", "nodes": 3, "workload": "queue", "faults": "partition", "rate": 50}
    survives = {"power": {"stream": False}}  # its manual says that streams are not synced
    examples = {
        "queues": Example(
            invalid={"set": "queue=classic"},
            valid={"set": "queue=quorum"},
            run={"faults": "partition:isolate@n1", "fault-interval": 24, "time-limit": 45},
            about="Each node has a copy of a classic queue. While the network is divided, both parts go on "
            "with theirs, and afterwards one is discarded (autoheal). A quorum queue needs a majority.",
        )
    }

    def __init__(self, queue: str = "quorum", partition_handling: str = "autoheal") -> None:
        """`queue`: quorum or classic. Only RabbitMQ 3 copies classic queues; version 4 does not start with a
        policy that asks for it."""
        self.queue, self.partition_handling = queue, partition_handling

    def files(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        allowed = {"vhost": "/", "user": "test", "configure": ".*", "write": ".*", "read": ".*"}
        definitions = {
            "vhosts": [{"name": "/"}],
            "users": [{"name": "test", "password": self.secret, "tags": "administrator"}],
            "permissions": [allowed],
            "policies": [POLICY] if self.queue == "classic" else [],
        }
        peer = "cluster_formation.classic_config.nodes.{0.name} = rabbit@{0.host}\n"
        return {
            "rabbitmq.conf": CONFIGURATION.format(node=node, **vars(self)) + "".join(map(peer.format, nodes)),
            "definitions.json": json.dumps(definitions),
            ".erlang.cookie": self.secret,  # the password between nodes
            "enabled_plugins": "[].",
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
        return {"epmd": "epmd", "rabbitmq": "/usr/lib/rabbitmq/bin/rabbitmq-server"}
