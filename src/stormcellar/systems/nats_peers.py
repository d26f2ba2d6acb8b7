"""NATS JetStream with a spare server, so that peers can leave a stream and others can join it."""

import asyncio
import json
import time
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Any

import nats

from stormcellar.checkers.dumps.comparison import MayDiffer
from stormcellar.systems import Node, Refused, fault
from stormcellar.systems.clients.nats import connect, monitored
from stormcellar.systems.clients.nats_streams import ApiRefusal, Stream, peers_of
from stormcellar.systems.nats import FORGOTTEN, STOPS, Nats
from stormcellar.systems.shell import nats as nats_shell

REPLICAS = 3
READY_S, CATCH_UP_S = 3, 15


class NatsPeers(Nats):
    name = "nats-peers"
    run = {**Nats.run, "nodes": 4}
    search_nodes = (4,)
    replicas_max = REPLICAS
    may_differ = {**Nats.may_differ, "memory_stream": MayDiffer(FORGOTTEN, STOPS)}  # it may have one replica
    survives = {"files:flip": False}  # a stream's files are only at some of the nodes
    checked_files: dict[str, Any] = {}
    examples = {}
    namespaces_per_round = 120

    def primaries(self, nodes: Sequence[Node]) -> Iterable[str]:
        """The leader of the log. Only a node that has the log can tell."""
        for node in nodes:
            for account in monitored(node, "jsz?accounts=true&streams=true").get("account_details", ()):
                for stream in account.get("stream_detail", ()):
                    if stream["name"] == "log" and (leader := stream.get("cluster", {}).get("leader")):
                        return [leader]
        return []

    @fault(undo="await_peers", needs_peers=True)
    async def remove_peer(self, node: Node) -> str:
        """The node leaves each stream that it has, and the cluster adds the spare server in its place. Where
        the node is the spare one, it replaces the leader."""
        await self._await_sync([node], READY_S)
        async with self._streams(node) as streams:
            for stream, info in streams:
                with suppress(ApiRefusal):  # a client may have deleted it meanwhile
                    is_peer = node.name in peers_of(info)
                    await stream.remove_peer(node.name if is_peer else info["cluster"].get("leader", ""))
        return f"it was asked to leave or join each of {len(streams)} streams"

    async def await_peers(self, nodes: Sequence[Node]) -> None:
        await self._await_sync(nodes, CATCH_UP_S)

    async def _await_sync(self, nodes: Sequence[Node], limit_s: float) -> None:
        """A careful operator only changes the peers of streams whose replicas are all current."""
        deadline_s = time.monotonic() + limit_s
        while True:
            async with self._streams(*nodes) as streams:
                behind = [info["config"]["name"] for _, info in streams if not _is_settled(info)]
            if not behind:
                return
            if time.monotonic() > deadline_s:
                raise Refused(f"the peers of {behind[0]} have not caught up within {limit_s:g} s")
            await asyncio.sleep(0.1)

    @fault(undo="scale_up", needs_peers=True)
    async def scale_down(self, node: Node) -> str:
        """All streams shrink to one replica. When the fault is healed, they get two new peers each."""
        await self._await_sync([node], READY_S)
        async with self._streams(node) as streams:
            await _scale([stream for stream, _ in streams], 1)
        return f"{len(streams)} streams were asked to shrink to one replica"

    async def scale_up(self, nodes: Sequence[Node]) -> None:
        async with self._streams(*nodes) as streams:
            small = [stream for stream, info in streams if info["config"]["num_replicas"] < REPLICAS]
            await _scale(small, REPLICAS)
        await self.await_peers(nodes)

    @asynccontextmanager
    async def _streams(self, *nodes: Node) -> AsyncIterator[list[tuple[Stream, Any]]]:
        """Each stream with what its leader reports, through the first of the nodes that responds."""
        connection = await self._connect_to_any(nodes)
        try:
            try:
                listed = json.loads((await connection.request("$JS.API.STREAM.LIST", b"", timeout=5)).data)
            except nats.errors.Error as error:
                raise Refused(f"the streams cannot be listed: {error}") from None
            if problem := listed.get("error") or listed.get("missing"):
                raise Refused(f"not all streams can be listed: {problem}")
            yield [(Stream(connection, info["config"]["name"]), info) for info in listed["streams"] or ()]
        finally:
            await connection.close()

    async def _connect_to_any(self, nodes: Sequence[Node]) -> Any:
        for node in nodes:
            with suppress(nats.errors.Error, OSError):
                return await connect(node, "test", self.secret)
        raise Refused(f"{', '.join(node.name for node in nodes)} cannot be reached")

    def _in_shell(self, method: str, arguments: Sequence[Any], node: Node, nodes: Sequence[Node]) -> str:
        return nats_shell.request(self, method, arguments, node, nodes)


async def _scale(streams: Sequence[Stream], replicas: int) -> None:
    for stream in streams:
        with suppress(ApiRefusal):  # a client may have deleted it meanwhile
            await stream.scale(replicas)


def _is_settled(info: Any) -> bool:
    cluster = info.get("cluster") or {}
    are_current = all(peer["current"] and not peer.get("offline") for peer in cluster.get("replicas") or ())
    return (
        bool(cluster.get("leader")) and are_current and len(peers_of(info)) == info["config"]["num_replicas"]
    )
