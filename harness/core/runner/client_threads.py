"""The client threads of a run on a real cluster, each with its connection to a node."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

import trio

from stormcellar.checkers.history import Op
from stormcellar.harness.core.interfaces.cluster import Cluster, client_nodes
from stormcellar.harness.core.interfaces.readers import DIRECT
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.runner.connection import ClientConnection
from stormcellar.harness.core.runner.operation import perform

SET_UP_S: Final = Workload.set_up_s
"""The timeout of each set-up step."""


class ClientThreads:
    """Client thread i uses node i mod n, of those for clients."""

    def __init__(self, cluster: Cluster, workload: Workload) -> None:
        self._cluster = cluster
        self._workload = workload
        self._connections: dict[int, ClientConnection] = {}
        self._processes: dict[int, int] = {}
        """That of each thread's last operation."""

    async def set_up(self) -> None:
        """Runs the workload's set-up steps in the threads of its clients. Raises `ClusterError`."""

        async def on_client(thread: int, work: Callable[[Any], Any]) -> Any:
            return await self._connection(thread).run(None, work, self._workload.set_up_s)

        try:
            await self._workload.set_up(on_client)
        except BaseException:
            with trio.CancelScope(shield=True):
                await self.close()
            raise

    def _connection(self, thread: int, is_direct: bool = False) -> ClientConnection:
        if thread not in self._connections:
            nodes = client_nodes(self._cluster)
            node = nodes[thread % len(nodes)]
            self._connections[thread] = ClientConnection(self._cluster, node, is_direct)
        return self._connections[thread]

    async def perform(self, thread: int, op: Op, timeout_s: float) -> Op:
        """The completion of an operation. After an error with an unknown outcome the thread gets a new
        connection, and so it does if it has become a reader."""
        earlier, self._processes[thread] = self._processes.get(thread, int(op.process)), int(op.process)
        if op.final and int(op.process) > earlier:
            await self.reopen(thread)
        connection, trusted = self._connection(thread, op.final == DIRECT), False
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

    async def reopen(self, thread: int) -> None:
        """Closes the connection of an idle thread, so that its next operation has a new client."""
        if connection := self._connections.pop(thread, None):
            await connection.close()

    def abandon(self, thread: int) -> None:
        """Gives the thread a new connection for its next operation."""
        self._connections.pop(thread, None)

    async def close(self) -> None:
        async with trio.open_nursery() as nursery:
            for connection in self._connections.values():
                nursery.start_soon(connection.close)
