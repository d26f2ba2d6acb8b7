"""Finds the databases of a run that the application never queries. On real processes it may then be using
another server, which `outside_servers.py` has not recognized."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from pathlib import Path

import trio

from stormcellar.harness.definitions.database.database import Database
from stormcellar.harness.definitions.database.node import Node


class UnusedServers:
    """A server counts as used if it cannot say whether it was, so that there is no false alarm."""

    def __init__(self, database: Database, nodes: Sequence[Node], logs: Path) -> None:
        self._database = database
        self._logs = logs
        self._unused = {node.name: node for node in nodes if node.name in database.queried}
        self._prepared: dict[str, int | None] = {}

    @property
    def names(self) -> list[str]:
        return list(self._unused)

    async def begin(self, running: Collection[str]) -> None:
        """Discounts the queries of `prepare`, since a migration may use another server than the service."""
        self._prepared = {name: await self._count(name) for name in self._unused if name in running}

    async def look(self, running: Collection[str]) -> None:
        """Call it at the end, and before a server is stopped, which may reset its count."""
        for name in [name for name in self._unused if name in running]:
            count = await self._count(name)
            if count is None or count not in (0, self._prepared.get(name)):
                del self._unused[name]

    async def _count(self, name: str) -> int | None:
        node, log = self._unused[name], self._logs / f"{name}.log"
        try:
            return await trio.to_thread.run_sync(self._database.queries, node, log)
        except OSError:
            return None
