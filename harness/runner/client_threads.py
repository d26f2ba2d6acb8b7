"""The client threads of a run on a real cluster, each with its connection to a node."""

from __future__ import annotations

import trio

from stormcellar.checkers.history import Op
from stormcellar.harness.cluster.base import Cluster, client_nodes
from stormcellar.harness.interfaces.workload import Workload
from stormcellar.harness.runner.connection import ClientConnection
from stormcellar.harness.runner.operation import perform


class ClientThreads:
    """Client thread i uses node i mod n, of those for clients."""

    def __init__(self, cluster: Cluster, workload: Workload) -> None:
        self._cluster = cluster
        self._workload = workload
        self._connections: dict[int, ClientConnection] = {}

    async def perform(self, thread: int, op: Op, timeout_s: float) -> Op:
        """The completion of an operation. After an error with an unknown outcome the thread gets a new
        connection."""
        connection = self._connections.get(thread)
        if connection is None:
            nodes = client_nodes(self._cluster)
            node = nodes[thread % len(nodes)]
            connection = self._connections[thread] = ClientConnection(self._cluster, node)
        trusted = False
        try:
            completion = await perform(self._workload, connection, op, timeout_s)
            trusted = completion.type != "info" and not connection.doubtful
            return completion
        finally:
            if not trusted:
                if self._connections.get(thread) is connection:
                    del self._connections[thread]
                # In the background, as the thread must not wait for it.
                trio.lowlevel.spawn_system_task(connection.close, name="close")

    def abandon(self, thread: int) -> None:
        """Gives the thread a new connection for its next operation."""
        self._connections.pop(thread, None)

    async def close(self) -> None:
        async with trio.open_nursery() as nursery:
            for connection in self._connections.values():
                nursery.start_soon(connection.close)
