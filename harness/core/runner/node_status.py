"""Samples of each node's own status during a run: its clock, and its view of the members. `nodes.jsonl`.

A real node is asked about once a second, over a connection of its own. A simulated one is read without a
message, an event or a random number, so that its history does not change. The samples are for the report; no
verdict depends on them.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from time import time
from typing import Any, Final, Literal

import trio
from msgspec import Struct

from stormcellar.harness.core.interfaces.calls import Call
from stormcellar.harness.core.interfaces.cluster import Cluster, NodeState
from stormcellar.harness.core.records.run_dir import append_lines
from stormcellar.harness.core.runner.connection import ClientConnection
from stormcellar.harness.core.runner.virtual import HasStatus, VirtualCluster

INTERVAL_S: Final = 1.0
SAMPLES_MAX: Final = 1000
"""The approximate number of samples of each node; in a long run the interval is longer."""
TIMEOUT_S: Final = 0.5


class StatusSample(Struct, frozen=True, omit_defaults=True):
    """`time_s` is since the start of the run. `state` is the cluster's view, or `silent` if a running node
    did not answer. `clock_ms`: the lead of the node's clock over the harness' own, plus or minus
    `within_ms`. `members`: the node's view of each member's state. `epoch`: that of its layout."""

    time_s: float
    node: str
    state: NodeState | Literal["silent"]
    clock_ms: float | None = None
    within_ms: float = 0.0
    members: dict[str, str] = {}
    epoch: int | None = None


class StatusRecorder:
    """Appends samples to `path`."""

    def __init__(self, path: Path, time_limit_s: float) -> None:
        self.interval_s = max(INTERVAL_S, time_limit_s / SAMPLES_MAX)
        self._due_s = 0.0
        self._path = path

    def read(self, cluster: VirtualCluster, now_s: float) -> None:
        """Samples the simulated nodes, if the interval has passed."""
        if now_s < self._due_s or not isinstance(cluster, HasStatus):
            return
        self._due_s = now_s + self.interval_s
        states, samples = cluster.states(), []
        for node in cluster.nodes:
            status = cluster.peek_status(node) if states[node] == "up" else None
            clock_ms = None if status is None else cluster.clock_ms(node)
            samples.append(sample_of(now_s, node, states[node], status, clock_ms))
        append_lines(self._path, *samples)

    async def poll(self, cluster: Cluster, elapsed_s: Callable[[], float]) -> None:
        """Samples the nodes of a real cluster until cancelled."""
        clients = [_StatusClient(cluster, node, elapsed_s) for node in cluster.nodes]
        samples: list[StatusSample] = []

        async def sample(client: _StatusClient, state: NodeState) -> None:
            samples.append(await client.sample(state))

        try:
            while True:
                next_at = trio.current_time() + self.interval_s
                states = cluster.states()
                async with trio.open_nursery() as nursery:
                    for client in clients:
                        nursery.start_soon(sample, client, states.get(client.node, "down"))
                append_lines(self._path, *samples)
                samples.clear()
                await trio.sleep_until(next_at)
        finally:
            with trio.CancelScope(shield=True):
                for client in clients:
                    await client.connection.close()


class _StatusClient:
    def __init__(self, cluster: Cluster, node: str, elapsed_s: Callable[[], float]) -> None:
        self.node = node
        self.connection = ClientConnection(cluster, node)
        self._cluster = cluster
        self._elapsed_s = elapsed_s
        self._start_ms = time() * 1000 - elapsed_s() * 1000
        """The harness' wall clock at the start of the run; its later jumps are ignored."""

    async def sample(self, state: NodeState) -> StatusSample:
        began_s = self._elapsed_s()
        if state != "up":
            return StatusSample(_rounded(began_s), self.node, state)
        status: dict[str, Any] | None = None
        with suppress(Exception):  # of any kind, as the run must go on
            status = await self.connection.call(Call("status", None), TIMEOUT_S)
        if self.connection.doubtful:
            await self.connection.close()
            self.connection = ClientConnection(self._cluster, self.node)
        ended_s = self._elapsed_s()
        if status is None:
            return StatusSample(_rounded(began_s), self.node, "silent")
        at_s = (began_s + ended_s) / 2
        wall_ms = status.get("wall_ms")
        clock_ms = wall_ms + 0.5 - self._start_ms - at_s * 1000 if isinstance(wall_ms, int) else None
        return sample_of(at_s, self.node, state, status, clock_ms, (ended_s - began_s) * 500 + 0.5)


def sample_of(
    at_s: float,
    node: str,
    state: NodeState,
    status: dict[str, Any] | None,
    clock_ms: float | None,
    within_ms: float = 0.0,
) -> StatusSample:
    """The sample for a node's `status`, of which any part may be missing or have another type."""
    members = status.get("members") if status else None
    epoch = status.get("epoch") if status else None
    return StatusSample(
        _rounded(at_s),
        node,
        state,
        None if clock_ms is None else round(clock_ms, 3),
        round(within_ms, 3),
        {str(name): _state(member) for name, member in members.items()} if isinstance(members, dict) else {},
        epoch if isinstance(epoch, int) else None,
    )


def _state(member: object) -> str:
    return str(member.get("state", "")) if isinstance(member, dict) else str(member)


def _rounded(seconds: float) -> float:
    return round(seconds, 4)
