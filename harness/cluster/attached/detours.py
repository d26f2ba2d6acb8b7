"""Notices clients that still reach a node from which a fault has cut them off.

The rules spare the other nodes, because replication often uses the clients' port. A proxy on one of those
nodes therefore leads the clients around the cut, and dropped packets alone would not show that.
"""

from __future__ import annotations

from collections import Counter
from typing import Any, Final

from stormcellar.harness.core.interfaces.calls import Call, Caller, CallerWrapper
from stormcellar.harness.core.interfaces.cluster import ClientPartition, Evidence, listed

AROUND_CUT: Final = (
    "a proxy on the nodes themselves cannot be cut off, so use one on another host, or leave this fault out"
)


class WatchedCuts:
    """Implements `ClientPartition` on top of another one."""

    def __init__(self, cuts: ClientPartition) -> None:
        self._cuts = cuts
        self.cut_off: tuple[str, ...] = ()
        self.served = Counter[str]()
        """The calls that each node has served since the cut. Each cut has a new counter."""

    async def cut_clients(self, nodes: tuple[str, ...]) -> Evidence:
        self.cut_off = ()
        evidence = await self._cuts.cut_clients(nodes)
        self.cut_off, self.served = nodes, Counter()
        return evidence

    async def heal_clients(self) -> Evidence:
        reached = {node: self.served[node] for node in self.cut_off if self.served[node]}
        self.cut_off = ()
        evidence = await self._cuts.heal_clients()
        if not reached:
            return evidence
        counts = listed([f"{node} ({count})" for node, count in reached.items()])
        return Evidence(False, f"requests were still served by {counts}", remedy=AROUND_CUT)


class WatchedCaller(CallerWrapper):
    """Implements `Caller`. A call only counts for the cut during which it began. A read does not count,
    because it may name the leader that has confirmed it for another node, as in etcd."""

    def __init__(self, session: Caller, cuts: WatchedCuts) -> None:
        self._session = session
        self._cuts = cuts

    async def call(self, call: Call, timeout_s: float) -> Any:
        served = self._cuts.served
        result = await self._session.call(call, timeout_s)
        if self.via is not None and call.method != "read":
            served[self.via] += 1
        return result

    async def close(self) -> None:
        await self._session.close()
