"""The fault `program` for attached nodes: it hits the database's server, and spares its manager."""

from __future__ import annotations

import signal
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, Protocol

from stormcellar.harness.cluster.attached.nodes import AttachedNodes
from stormcellar.harness.cluster.real_nodes import effect, effect_on_children
from stormcellar.harness.core.interfaces.cluster import Evidence, listed

SERVER: Final = "server"
"""The name of the only program: the process that listens at the database's port, with its descendants."""


class ServerProcesses(Protocol):
    """How a backend reaches them. `freeze` and `kill` return the number of processes at each node."""

    async def freeze(self, nodes: Sequence[str], spares_server: bool) -> dict[str, int]:
        """If it `spares_server`, it only freezes the descendants."""

    async def thaw(self, nodes: Sequence[str]) -> None: ...

    async def kill(self, nodes: Sequence[str]) -> dict[str, int]:
        """Returns when the manager has noticed the exits that this causes."""


class ServerFaults:
    """Implements `Programs`. `start` is the cluster's."""

    def __init__(
        self,
        processes: ServerProcesses,
        nodes: Callable[[], AttachedNodes],
        start: Callable[[tuple[str, ...]], Awaitable[Evidence]],
    ) -> None:
        self._processes = processes
        self._nodes = nodes
        self._start = start
        self._frozen: set[str] = set()
        self._killed: set[str] = set()

    async def signal_program(self, nodes: tuple[str, ...], program: str, kills: bool) -> Evidence:
        counts = await (self._kill(nodes) if kills else self._freeze(nodes, spares_server=False))
        remarks = {
            node: "1 process" if count == 1 else f"{count} processes" for node, count in counts.items()
        }
        done = [node for node, count in counts.items() if count]
        return effect(f"the server is {'killed' if kills else 'stopped'}", done, list(counts), nodes, remarks)

    async def pause_children(self, nodes: tuple[str, ...], program: str) -> Evidence:
        return effect_on_children(program, await self._freeze(nodes, spares_server=True), nodes)

    async def restore_programs(self, nodes: tuple[str, ...]) -> Evidence:
        attached = self._nodes()
        async with attached.changing():
            frozen = attached.in_state([node for node in nodes if node in self._frozen], "up", "down")
            await self._processes.thaw(frozen)
        ended = {*attached.thawed(frozen), *self._killed.intersection(nodes)}
        self._frozen.difference_update(nodes)
        self._killed.difference_update(nodes)
        started = await self._start(tuple([node for node in attached.names if node in ended]))
        return Evidence(False, f"resumed: {listed(frozen)}; {started.detail}")

    async def _freeze(self, nodes: tuple[str, ...], spares_server: bool) -> dict[str, int]:
        attached = self._nodes()
        async with attached.changing():
            running = attached.in_state(nodes, "up")
            self._frozen.update(running)
            attached.frozen.update(running)
            return await self._processes.freeze(running, spares_server)

    async def _kill(self, nodes: tuple[str, ...]) -> dict[str, int]:
        """The server may be the main process of its unit or container, which then exits."""
        attached = self._nodes()
        try:
            async with attached.changing():
                running = attached.in_state(nodes, "up")
                self._killed.update(running)
                for node in running:
                    await attached.expect_exits(node, signal.SIGKILL)
                return await self._processes.kill(running)
        finally:
            attached.forget_expected_exits()
