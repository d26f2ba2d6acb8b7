"""Faults of the simulated network, between nodes and between clients and nodes."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable

from stormcellar.harness.core.interfaces.cluster import (
    Evidence,
    Grudge,
    LateMs,
    NodeState,
    PacketConditions,
    listed,
)
from stormcellar.harness.core.world.latency import evidence, links
from stormcellar.harness.core.world.network import Network, Timed
from stormcellar.harness.core.world.world import MS


class NetworkFaults(ABC):
    """Implements `Partition`, `ClientPartition`, `Packets` and `Distances`, in virtual time. A fault on
    nodes that are down has no effect."""

    _network: Network

    @abstractmethod
    def _checked(self, names: Iterable[str]) -> list[str]:
        """Returns the names. Raises `ClusterError` for an unknown node."""

    @abstractmethod
    def _state(self, name: str) -> NodeState: ...

    @abstractmethod
    async def _accepts(self, node: str, client: bool) -> bool: ...

    def _any_alive(self, names: Iterable[str]) -> bool:
        return any(self._state(name) != "down" for name in names)

    async def cut(self, grudge: Grudge) -> Evidence:
        for node, unheard in grudge.items():
            self._checked((node, *sorted(unheard)))
        self._network.cut(grudge)
        cut = self._network.cuts()
        struck = any(all(self._state(name) != "down" for name in link) for link in cut)
        reached = await self._network.probe()
        through = [link for link in reached if link in cut]
        return Evidence(
            struck and not through,
            f"{len(cut)} links cut; {len(through)} probes crossed them, "
            f"and {len(reached) - len(through)} crossed the other links",
        )

    async def heal(self) -> Evidence:
        cuts = self._network.cuts()
        self._network.cut({})
        dropped = sum(cuts.values())
        effective = sum(count > 0 for count in cuts.values())
        return Evidence(dropped > 0, f"{effective} of {len(cuts)} cut links dropped {dropped} messages")

    async def cut_clients(self, nodes: tuple[str, ...]) -> Evidence:
        names = self._checked(nodes)
        struck = self._any_alive(names)
        self._network.part_clients(names)
        silent = [name for name in names if not await self._accepts(name, client=True)]
        self._network.part_clients(names)
        return Evidence(struck and silent == names, f"do not answer clients: {listed(silent)}")

    async def heal_clients(self) -> Evidence:
        dropped = self._network.part_clients(())
        return Evidence(dropped > 0, f"{dropped} messages from and to clients were dropped")

    async def shape(self, nodes: tuple[str, ...], conditions: PacketConditions) -> Evidence:
        names = self._checked(nodes)
        self._network.set_apart({})
        self._network.shape((), conditions)
        before = await self._network.time_probes(names)
        self._network.shape(names, conditions)
        after = await self._network.time_probes(names)
        took_effect = self._any_alive(names) and _shows(conditions, before, after)
        return Evidence(took_effect, f"before: {before}; now: {after}")

    async def unshape(self) -> Evidence:
        counts = self._network.packet_counts()
        self._network.set_apart({})
        self._network.shape((), PacketConditions())
        return Evidence(counts.sent > 0, str(counts))

    async def set_apart(self, late_ms: LateMs) -> Evidence:
        for source, targets in late_ms.items():
            self._checked((source, *targets))
        self._network.shape((), PacketConditions())
        self._network.set_apart(late_ms)
        reached = await self._network.probe()
        return evidence(links(late_ms), {link: took_ns / MS for link, took_ns in reached.items()}, "ways")

    async def bring_together(self) -> Evidence:
        late = self._network.set_apart({})
        return Evidence(late > 0, f"{late} messages were late")


def _shows(conditions: PacketConditions, before: Timed, after: Timed) -> bool:
    """Whether there is at least one condition, and the probes showed all of them."""
    later_ms = 0.0 if after.mean_ms is None or before.mean_ms is None else after.mean_ms - before.mean_ms
    shown = {
        "delay_ms": later_ms >= conditions.delay_ms / 2,
        "loss": after.counts.lost > 0,
        "duplicate": after.counts.duplicated > 0,
        "reorder": after.counts.reordered > 0,
        "corrupt": after.counts.corrupted > 0,
        "rate_kbit": later_ms > 0,
    }
    asked = [part for part in shown if getattr(conditions, part)]
    return bool(asked) and all(shown[part] for part in asked)
