"""The bundled store with nodes that never recover while another one is away."""

from __future__ import annotations

from typing import Any

from stormcellar.harness.bundled_store.node_config import PACE
from stormcellar.harness.bundled_store.sim.cluster import SimCluster, SimOptions
from stormcellar.store.core.machine import Effect, FromClient, FromPeer, Input
from stormcellar.store.core.node import Node
from stormcellar.systems.store import Store


class WaitsForAllPeers(Node):
    """After a restart it answers clients only when every other node has sent it a message."""

    def __init__(self, name: str, first: Any, boot: int, *others: Any) -> None:
        super().__init__(name, first, boot, *others)
        members = [] if first is None or boot == 1 else first.owners
        self._missing = {member.name for member in members} - {name}

    def step(self, event: Input, now: int, wall: int) -> list[Effect]:
        if isinstance(event, FromPeer):
            self._missing.discard(event.peer)
        if self._missing and isinstance(event, FromClient):
            return []
        return super().step(event, now, wall)


class StubbornStore(Store):
    def simulated(self, spares: int) -> SimCluster:
        plan, options = self.plan, SimOptions(core=PACE, spares=spares)
        return SimCluster(plan.nodes, plan.replication, plan.seed, options, WaitsForAllPeers)
