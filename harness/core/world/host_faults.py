"""The faults of simulated hosts: their processes, clocks and disks."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping
from typing import Final, Generic, Protocol, TypeVar

from stormcellar.harness.core.interfaces.cluster import Evidence, NodeState, check_nodes, listed
from stormcellar.harness.core.world.clock import WallClock
from stormcellar.harness.core.world.disk import DiskState
from stormcellar.harness.core.world.network import Network
from stormcellar.harness.core.world.world import MS, SECOND, World

SERVE_LIMIT_S: Final = 10.0
"""The time within which a started or resumed node must answer."""
DRIFT_PROBE_NS: Final = 1_000_000_000
SLOW_FACTOR: Final = 50.0
FREEZE_PROBE_S: Final = 0.1
"""A node that does not answer for this long counts as paused."""


class FaultyHost(Protocol):
    """What faults need from a host: a `Host` of the store, or a host that runs users' programs."""

    name: str
    clock: WallClock

    @property
    def disk(self) -> DiskState: ...
    def state(self) -> NodeState: ...
    def start(self, network: Network) -> None: ...
    def pause(self) -> bool: ...
    def resume(self) -> int: ...
    def log(self, text: str) -> None: ...
    def fill(self, full: bool) -> None: ...
    def slow(self, factor: float) -> None: ...


H = TypeVar("H", bound=FaultyHost)


class HostFaults(ABC, Generic[H]):
    """Implements `Pause`, `Clock`, `Strobe`, `Drift`, `Disk`, and the start of nodes."""

    nodes: tuple[str, ...]
    world: World
    _network: Network
    _hosts: Mapping[str, H]
    _start_ns = 0
    """The time from the start of a process until it serves."""
    _sync_delay_ms = 0
    """The longest amount of a slow disk since the last healing."""

    @abstractmethod
    async def _answers(self, node: str, within_s: float) -> bool:
        """Whether the node answers a request."""

    def states(self) -> dict[str, NodeState]:
        return {node: self._state(node) for node in self.nodes}

    def _state(self, name: str) -> NodeState:
        return self._hosts[name].state()

    def _checked(self, names: Iterable[str]) -> list[str]:
        """Returns the names in the cluster's order. Raises `ClusterError` for an unknown node."""
        names = list(names)
        check_nodes(names, tuple(self._hosts))
        return [name for name in self._hosts if name in names]

    def _named(self, names: Iterable[str]) -> list[H]:
        return [self._hosts[name] for name in self._checked(names)]

    def _running(self, nodes: Iterable[str]) -> list[H]:
        return [host for host in self._named(nodes) if host.state() != "down"]

    async def start(self, nodes: tuple[str, ...]) -> Evidence:
        stopped = [host for host in self._named(nodes) if host.state() == "down"]
        await self.world.sleep(self._start_ns if stopped else 0)
        for host in stopped:
            host.start(self._network)
        names = [host.name for host in stopped]
        serving = [name for name in names if await self._answers(name, SERVE_LIMIT_S)]
        return probed("answering again", serving, names)

    async def pause(self, nodes: tuple[str, ...]) -> Evidence:
        names = [host.name for host in self._named(nodes) if host.pause()]
        silent = [name for name in names if not await self._answers(name, FREEZE_PROBE_S)]
        return probed(f"silent for {FREEZE_PROBE_S:g} s", silent, names)

    async def resume(self, nodes: tuple[str, ...]) -> Evidence:
        paused = [host for host in self._named(nodes) if host.state() == "paused"]
        held = sum([host.resume() for host in paused])
        names = [host.name for host in paused]
        serving = [name for name in names if await self._answers(name, SERVE_LIMIT_S)]
        return probed("answering again", serving, names, f"; {held} inputs were held back")

    async def bump(self, offsets_ms: Mapping[str, int]) -> Evidence:
        hosts = self._named(offsets_ms)
        before = self._clocks_ms(hosts)
        for host in hosts:
            host.clock.bump(offsets_ms[host.name])
            host.log(f"clock bumped by {offsets_ms[host.name]:+d} ms")
        moved = [after - was for was, after in zip(before, self._clocks_ms(hosts), strict=True)]
        parts = [f"{host.name} by {by:+g} ms" for host, by in zip(hosts, moved, strict=True)]
        return Evidence(bool(moved) and all(moved), f"clocks moved: {listed(parts)}")

    async def reset(self) -> Evidence:
        now, parts = self.world.now, []
        wrong = [host for host in self._hosts.values() if not host.clock.is_right(now)]
        for host in wrong:
            before, jumps = host.clock.offset_ms(now), host.clock.jumps(now)
            host.clock.reset()
            host.log("clock reset")
            jumped = f" after {jumps} jumps" if jumps else ""
            parts.append(f"{host.name} by {host.clock.offset_ms(now) - before:+g} ms{jumped}")
        are_right = all(host.clock.is_right(now) for host in wrong)
        return Evidence(bool(wrong) and are_right, f"clocks moved: {listed(parts)}")

    async def strobe(self, deltas_ms: Mapping[str, int], period_ms: int) -> Evidence:
        hosts = self._named(deltas_ms)
        seen = [self._clocks_ms(hosts)]
        for host in hosts:
            host.clock.strobe(deltas_ms[host.name], period_ms, self.world.now)
            host.log(f"clock jumps by {deltas_ms[host.name]:+d} ms and back, every {period_ms} ms")
        for _ in range(2):
            await self.world.sleep(period_ms * MS // 2)
            seen.append(self._clocks_ms(hosts))
            await self.world.sleep(period_ms * MS // 2)
        parts = [
            f"{host.name} by {forth - was:+g} and {back - forth:+g} ms"
            for host, was, forth, back in zip(hosts, *seen, strict=True)
        ]
        took_effect = all(was != forth != back for was, forth, back in zip(*seen, strict=True))
        return Evidence(bool(parts) and took_effect, f"in {2 * period_ms} ms clocks moved: {listed(parts)}")

    async def drift(self, rates_ppm: Mapping[str, int]) -> Evidence:
        hosts = self._named(rates_ppm)
        for host in hosts:
            host.clock.drift(rates_ppm[host.name], self.world.now)
            host.log(f"clock drifts by {rates_ppm[host.name]:+d} ppm")
        before = self._clocks_ms(hosts)
        await self.world.sleep(DRIFT_PROBE_NS)
        gained = [after - was for was, after in zip(before, self._clocks_ms(hosts), strict=True)]
        parts = [f"{host.name} by {gain:+.3g} ms" for host, gain in zip(hosts, gained, strict=True)]
        took_effect = all(
            bool(gain) == bool(rates_ppm[host.name]) for host, gain in zip(hosts, gained, strict=True)
        )
        return Evidence(took_effect, f"in {DRIFT_PROBE_NS / MS:g} ms clocks gained: {listed(parts)}")

    def now_s(self) -> float:
        return self.world.now / SECOND

    async def sleep(self, seconds: float) -> None:
        await self.world.sleep(round(seconds * SECOND))

    def _clocks_ms(self, hosts: Iterable[H]) -> list[float]:
        return [host.clock.offset_ms(self.world.now) for host in hosts]

    async def fill(self, nodes: tuple[str, ...]) -> Evidence:
        for host in self._named(nodes):
            host.fill(True)
        full = [host.name for host in self._named(nodes) if host.disk.full]
        return Evidence(bool(full), f"no room at: {listed(full)}")

    async def slow(self, nodes: tuple[str, ...], delay_ms: int | None = None) -> Evidence:
        for host in self._named(nodes):
            host.slow(1 + delay_ms / host.disk.sync_ms if delay_ms else SLOW_FACTOR)
        self._sync_delay_ms = max(self._sync_delay_ms, delay_ms or 0)
        longer = f"{delay_ms} ms longer on average" if delay_ms else f"{SLOW_FACTOR:g} times as long"
        return Evidence(bool(nodes), f"commits take {longer} at: {listed(list(nodes))}")

    def _set_slowness(self, node: str, factor: float) -> float:
        """Returns the previous slowness of the node's disk."""
        host = self._hosts[node]
        previous = host.disk.slowness
        host.slow(factor)
        return previous

    async def mend_disks(self) -> Evidence:
        """A sync that has begun keeps its delay, which is up to twice the mean, so this waits for that."""
        mended = []
        for host in self._named(self._hosts):
            if host.disk.full or host.disk.slowness != 1:
                mended.append(host.name)
                host.fill(False)
                host.slow(1)
        delay_ms, self._sync_delay_ms = self._sync_delay_ms, 0
        if delay_ms:
            await self.world.sleep(2 * delay_ms * MS)
        return Evidence(bool(mended), f"room and speed again at: {listed(mended)}")


def probed(effect: str, shown: list[str], names: list[str], more: str = "") -> Evidence:
    """The fault took effect if probes have shown the effect on all of `names`."""
    return Evidence(bool(names) and shown == names, f"{effect}: {listed(shown)}{more}")
