"""NATS JetStream: a replicated log of messages, used as sets of them, and as streams."""

import asyncio
import json
from collections.abc import Iterable, Mapping, Sequence
from typing import Any
from urllib.request import urlopen

import nats
import nats.js.errors

from stormcellar.install_command import from_conda_forge
from stormcellar.systems import Client, Database, Example, Node, Refused

BARRIER = "log.barrier"
COPIES_MAX = 5
WRONG_LAST_SEQUENCE = 10071


class NatsClient(Client):
    async def open(self) -> None:
        """Creates the log if there is none, as applications do when they start."""
        self.nats = await nats.connect(
            f"nats://{self.node.address}",
            user="test",
            password=self.database.secret,
            connect_timeout=1,
            allow_reconnect=False,
            error_cb=ignore,
        )
        self.log = self.nats.jetstream(timeout=1)
        copies = min(len(self.nodes), COPIES_MAX)
        await self.log.add_stream(name="log", subjects=["log.>"], num_replicas=copies)

    async def close(self) -> None:
        await self.nats.close()

    async def add(self, key: str, element: object) -> None:
        """Without an id, JetStream only promises to store the message at least once."""
        try:
            headers = {"Nats-Msg-Id": f"{key} {element}"}
            await self.log.publish(f"log.{key}", str(element).encode(), headers=headers)
        except nats.js.errors.NoStreamResponseError as error:
            raise Refused(str(error)) from None

    async def publish_after(self, key: str, event: object, after: int) -> int:
        headers = {"Nats-Msg-Id": f"{key} {event}", "Nats-Expected-Last-Subject-Sequence": str(after)}
        try:
            done = await self.log.publish(f"log.{key}", str(event).encode(), headers=headers)
        except nats.js.errors.APIError as error:
            if error.err_code != WRONG_LAST_SEQUENCE:
                raise
            return False
        return int(done.seq)

    async def read(self, key: str) -> list[str]:
        return [event for _, event in await self.events(key, 0)]

    async def events(self, key: str, after: int) -> list[tuple[int, str]]:
        """A consumer may read from a replica that lags, so the leader says how many messages to wait for. The
        write before shows whether it is still the leader."""
        subject = f"log.{key}"
        barrier = await self.log.publish(BARRIER, b"")
        state = (await self.log.stream_info("log", subjects_filter=subject)).state
        if state.last_seq < barrier.seq:
            raise Refused("a former leader has answered")
        messages = await self.log.subscribe(subject, stream="log", ordered_consumer=True)
        found = [await messages.next_msg() for _ in range((state.subjects or {}).get(subject, 0))]
        await messages.unsubscribe()
        events = [(message.metadata.sequence.stream, message.data.decode()) for message in found]
        return [(offset, event) for offset, event in events if offset > after]


class Nats(Database):
    """`sync_interval`: the time between two syncs, or `always`."""

    client = NatsClient
    every_node_serves = True
    port, peer_ports = 4222, (6222,)
    packages = programs = ("nats-server",)
    versions = {"nats-server": "2.10"}  # older ones have no sync_interval
    libraries = ("nats-py",)
    how_to_install = from_conda_forge(
        "go-nocgo", 'GOBIN="$prefix/bin" go install github.com/nats-io/nats-server/v2@latest'
    )
    run = {"cluster": "netns", "nodes": 3, "workload": "set", "faults": "partition,kill,pause"}
    search_settings = {"sync_interval": ("2m", "always")}
    examples = {
        "power": Example(
            invalid={"set": "sync_interval=2m"},
            valid={"set": "sync_interval=always"},
            run={"faults": "power:all", "time-limit": 15, "fault-interval": 7},
            about="A message is acknowledged when a majority has it in memory; the nodes sync it within two "
            "minutes. If all lose power before, the message is lost, and the whole log, if it is as new.",
        )
    }

    def __init__(self, sync_interval: str = "2m") -> None:
        self.sync_interval = sync_interval
        self.survives = {"power": sync_interval == "always"}

    def files(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        user = f"authorization: {{ user: test, password: '{self.secret}' }}"
        routes = [f"nats://test:{self.secret}@{peer.at(6222)}" for peer in nodes if peer != node]
        return {
            "server.conf": f"server_name: {node.name}\nlisten: {node.bind(4222)}\nhttp: {node.bind(8222)}\n"
            f"{user}\n"
            f"jetstream {{ store_dir: {node.data}, sync_interval: {self.sync_interval} }}\n"
            f"cluster {{ name: nodes, listen: {node.bind(6222)}, {user}, routes: {json.dumps(routes)} }}"
        }

    def commands(self, node: Node, nodes: Sequence[Node]) -> Mapping[str, str]:
        return {"server": f"nats-server -c {node.home}/server.conf"}

    async def once(self, nodes: Sequence[Node]) -> None:
        """Creates the log, which the nodes refuse until they know each other."""
        while True:
            try:
                return await NatsClient(self, nodes[0], nodes).open()
            except nats.errors.Error:
                await asyncio.sleep(0.1)

    def healthy(self, node: Node) -> bool:
        return bool(monitored(node, "healthz")["status"] == "ok")

    def primaries(self, nodes: Sequence[Node]) -> Iterable[str]:
        """The leader of the log."""
        accounts = monitored(nodes[0], "jsz?accounts=true&streams=true")["account_details"]
        return [accounts[0]["stream_detail"][0]["cluster"]["leader"]]


async def ignore(error: Exception) -> None:
    """The operation in which it happened raises it, too."""


def monitored(node: Node, path: str) -> Any:
    with urlopen(f"http://{node.at(8222)}/{path}", timeout=2) as answer:
        return json.load(answer)
