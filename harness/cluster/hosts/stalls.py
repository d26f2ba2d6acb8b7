"""The fault `power-stall` on hosts: the syncs of some nodes are held while the nodes keep talking, and then
their power fails. Whatever they have acknowledged meanwhile was not on their disks."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import trio

from stormcellar.harness.cluster.hosts.disk_faults import DiskFaults
from stormcellar.harness.cluster.hosts.hosted_nodes import HostedNodes
from stormcellar.harness.cluster.hosts.network import Partitions
from stormcellar.harness.cluster.hosts.processes import Processes
from stormcellar.harness.core.interfaces.cluster import DiskStall, Evidence, listed

SYNC_WAIT_S: Final = 2.0
"""Stalled disks wait this long for their first sync."""
NO_SYNCS: Final = (
    "raise --rate; if the nodes never sync, or only write with O_SYNC, O_DIRECT or io_uring, use the fault "
    "power instead"
)


class DiskStalls:
    """Implements `StallsDisks`."""

    usual_stalls_ms = (50, 1000)

    def __init__(
        self, hosts: HostedNodes, processes: Processes, disk_faults: DiskFaults, partitions: Partitions
    ) -> None:
        self._hosts = hosts
        self._processes = processes
        self._disk_faults = disk_faults
        self._partitions = partitions
        self._stalled: frozenset[str] = frozenset()
        """The nodes that have lost their power since the fault was last healed."""

    async def stall_disks(self, stall: DiskStall) -> Evidence:
        """The power fails even if no sync has come, because one may be about to begin."""
        running = [node for node in self._hosts.named(stall.nodes) if self._processes.state(node) == "up"]
        if not running:
            return Evidence(False, f"not running: {listed(stall.nodes)}", begun=False)
        self._stalled |= set(running)
        try:
            await self._hosts.broadcast("disk-stall", running, spared=stall.spared_syncs)
            deadline = trio.current_time() + SYNC_WAIT_S
            while not await self._holding(running) and trio.current_time() < deadline:  # noqa: ASYNC110
                await trio.sleep(self._processes.poll_s)
            await trio.sleep(stall.stall_ms / 1000)
            holding = await self._holding(running)
            lost = await self._disk_faults.power_off(tuple(running))
        finally:
            with trio.CancelScope(shield=True):
                await self._hosts.broadcast("disk-stall-end", running)
        await self._partitions.isolate(stall.isolated)
        await self._processes.start_without_waiting(running)
        if not holding:
            return Evidence(False, f"no sync began within {SYNC_WAIT_S:g} s", remedy=NO_SYNCS)
        detail = f"a sync never finished at {listed(holding)}; {lost.detail}"
        return Evidence(lost.took_effect, detail, remedy=lost.remedy)

    async def end_step_faults(self) -> Evidence:
        """Also waits for the nodes, and starts one again that has exited after its restart."""
        await self._partitions.isolate(())
        stalled, self._stalled = tuple(self._hosts.named(self._stalled)), frozenset()
        return Evidence(False, (await self._disk_faults.start(stalled)).detail if stalled else "")

    async def _holding(self, nodes: Sequence[str]) -> list[str]:
        answers = await self._hosts.broadcast("disk-stalled", nodes)
        return [node for node, answer in answers.items() if answer["held"] > 0]
