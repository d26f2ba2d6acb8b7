"""The faults `step` and `power-stall` on a cluster whose messages pass through the simulated network."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Sequence
from itertools import islice
from typing import Final

from stormcellar.checkers.operations import counted
from stormcellar.harness.core.interfaces.cluster import (
    DiskStall,
    Evidence,
    NodeState,
    RecordedSteps,
    StepFailure,
    listed,
)
from stormcellar.harness.core.world.disk import STALLED
from stormcellar.harness.core.world.failpoints import Failpoints
from stormcellar.harness.core.world.world import MS, SECOND

POLL_NS: Final = 5 * MS
SETTLE_NS: Final = 150 * MS
"""The time for the burst of writes before a fault to reach all nodes, so that any of them can be elected."""
RECENT_STEPS: Final = 60
SYNC_WAIT_NS: Final = SECOND
"""Stalled disks wait this long for their first sync."""
NO_SYNCS: Final = "raise --rate; if the nodes never sync, use the fault power instead"


class StepFaults(ABC):
    """Implements `ReportsSteps`, `FailsSteps` and `StallsDisks`."""

    failpoints: Failpoints
    nodes: tuple[str, ...]
    needs_steps = False
    """Whether the run asks for steps even where recording them has a cost."""
    with_restored_files: tuple[str, ...] = ()
    """The nodes whose folders `{data}` the workload restores. Their uses of those files are steps."""
    _loses_power = False
    _halted: tuple[str, ...] = ()
    """The nodes that this fault has stopped, and has not started again."""
    _restarted: tuple[str, ...] = ()

    @abstractmethod
    def _state(self, name: str) -> NodeState: ...

    @abstractmethod
    async def start(self, nodes: tuple[str, ...]) -> Evidence: ...

    @abstractmethod
    def _end_at_once(self, node: str, loses_power: bool) -> None: ...

    @abstractmethod
    async def _start_at_once(self, node: str) -> None:
        """Takes as little time as possible, so that the node meets the messages of the same election."""

    def _set_slowness(self, node: str, factor: float) -> float:
        """Sets the slowness of the node's disk, and returns the previous one. Only clusters with `Power`
        have disks."""
        raise NotImplementedError

    def _is_server_syncing(self, node: str) -> bool:
        """Whether a real server is in a sync on this node. Its syncs are not recorded as steps."""
        return False

    def _halt(self, node: str) -> None:
        if self._state(node) == "up":  # otherwise another fault has it
            self._halted += (node,)
            self._end_at_once(node, self._loses_power)

    def prepare_steps(self, are_needed: bool, with_restored_files: tuple[str, ...]) -> None:
        self.needs_steps, self.with_restored_files = are_needed, with_restored_files

    def begin_steps(self) -> None:
        self.failpoints.begin()

    def recorded_steps(self) -> RecordedSteps:
        return RecordedSteps(self.failpoints.steps, self.failpoints.start_ns)

    def step_counts(self) -> Counter[str]:
        return self.failpoints.seen

    def step_names(self) -> list[str]:
        return sorted({step.payload.name for step in self.failpoints.steps if step.kind != "fault"})

    async def fail_steps(self, asked: StepFailure, loses_power: bool) -> Evidence:
        """A step may only come when an earlier fault ends, as when a node catches up. So the fault waits for
        it both before and after that."""
        points, wait_ns = self.failpoints, round(asked.wait_s * SECOND)
        if asked.after == "restart":
            await points.world.sleep(SETTLE_NS)
        before, self._loses_power = points.seen.copy(), loses_power
        points.is_counting, points.hold_ns, points.struck = True, wait_ns // 4, []
        points.armed.extend(asked.failpoints)
        waits = max(1, len(asked.failpoints)) + (1 if asked.after in ("isolation", "outage") else 0)
        try:
            self._provoke(asked.after)
            for number in range(waits):
                if number:
                    await self._repair()
                await self._wait(wait_ns)
                if asked.failpoints and not points.armed:
                    return Evidence(True, "; ".join(points.struck))
            seen = points.seen - before
            if not points.armed:
                return Evidence(bool(seen), f"{counted(seen.total(), 'step')}: {listed(sorted(seen))}")
            missed = f"it found no {points.armed[0].step} to fail; the steps were {listed(sorted(seen))}"
            return Evidence(False, missed, remedy="name another step or occasion, or raise --fault-interval")
        finally:
            points.disarm()

    async def stall_disks(self, stall: DiskStall) -> Evidence:
        """The power fails even if no sync has come, because one may be about to begin."""
        points, world = self.failpoints, self.failpoints.world
        if not (running := [node for node in stall.nodes if self._state(node) == "up"]):
            return Evidence(False, f"not running: {listed(stall.nodes)}", begun=False)
        for _ in range(stall.spared_syncs):
            await points.until_sync(running, SYNC_WAIT_NS)
        points.stalled, points.stalled_syncs = running, []
        usual = {node: self._set_slowness(node, STALLED) for node in running}
        points.note(f"the {'disk' if len(running) == 1 else 'disks'} of {listed(running)} stalled", world.now)
        await points.until_sync(running, SYNC_WAIT_NS)
        await world.sleep(stall.stall_ms * MS)
        seen = {step.sender for step in points.stalled_syncs}
        syncing = [node for node in running if node in seen or self._is_server_syncing(node)]
        self._loses_power, points.stalled = True, ()
        points.crash(running, world.now)
        await world.sleep(MS)
        for node in stall.isolated:
            points.cut_off(node)
        for node, slowness in usual.items():
            self._set_slowness(node, slowness)
        await self._restart(running)
        if not syncing:
            return Evidence(False, f"no sync began within {SYNC_WAIT_NS / SECOND:g} s", remedy=NO_SYNCS)
        points.struck = [f"a sync never finished at {listed(syncing)}"]
        return Evidence(True, points.struck[0])

    async def end_step_faults(self) -> Evidence:
        """Also starts a node again that has exited after its restart, as the other faults do."""
        await self._repair()
        restarted, self._restarted = tuple(dict.fromkeys(self._restarted)), ()
        if restarted:
            await self.start(restarted)
        return Evidence(False, f"had restarted: {listed(restarted)}" if restarted else "")

    def _provoke(self, occasion: str) -> None:
        """The node that sends most is usually the leader, and the one that sends least a follower."""
        points = self.failpoints
        sent = Counter(step.sender for step in islice(reversed(points.steps), RECENT_STEPS) if step.receiver)
        by_activity = sorted(self.nodes, key=sent.__getitem__)
        match occasion:
            case "restart":
                points.crash(self.nodes, points.world.now)
            case "isolation":
                points.cut_off(by_activity[-1])
            case "outage":
                points.note(f"{by_activity[0]} crashes", points.world.now)
                self._halt(by_activity[0])

    async def _wait(self, most_ns: int) -> None:
        """Waits until the last failpoint has struck, and restarts the nodes that crash meanwhile."""
        points, world = self.failpoints, self.failpoints.world
        until = world.now + most_ns
        while points.crashed or (world.now < until and (points.armed or not points.struck)):
            await world.sleep(POLL_NS)
            await self._restart([node for node, at in points.crashed.items() if at + MS < world.now])

    async def _repair(self) -> None:
        points = self.failpoints
        points.reconnect()
        for node in self._halted:
            points.note(f"{node} restarts", points.world.now)
        await self._restart(self._halted)

    async def _restart(self, nodes: Sequence[str]) -> None:
        for node in nodes:
            self.failpoints.crashed.pop(node, None)
            if node in self._halted:
                self._halted = tuple([other for other in self._halted if other != node])
                self._restarted += (node,)
                await self._start_at_once(node)
