"""Reaches the database's server among the processes of a pod."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import trio

from stormcellar.harness.cluster.kubernetes.helpers import POLL_S, Helpers

NOTICE_S: Final = 5.0
"""For the kubelet to report an exit. There is none if a manager in the container outlives the server."""


class PodServers:
    """Implements `ServerProcesses`, for the server that listens at `port`."""

    def __init__(self, helpers: Helpers, port: int) -> None:
        self._helpers = helpers
        self._port = port

    async def freeze(self, nodes: Sequence[str], spares_server: bool) -> dict[str, int]:
        return await self._helpers.freeze_server(nodes, self._port, spares_server)

    async def thaw(self, nodes: Sequence[str]) -> None:
        await self._helpers.freeze(nodes, is_frozen=False)

    async def kill(self, nodes: Sequence[str]) -> dict[str, int]:
        before = {node: self._running(node) for node in nodes}
        counts = await self._helpers.kill_server(nodes, self._port)
        with trio.move_on_after(NOTICE_S):
            while any(before[node] <= self._running(node) for node, count in counts.items() if count):  # noqa: ASYNC110
                await trio.sleep(POLL_S)
        return counts

    def _running(self, node: str) -> set[str]:
        pod = self._helpers.pods().get(node)
        return {container.id for container in pod.containers if container.is_running} if pod else set()
