"""Packet faults between nodes: delay, loss, duplicates, reordering, corruption, limited rates.

Packets are lost where they arrive; all other faults act where they leave. The firewall rules count lost
packets. The other effects are measured by echoes between the nodes, before and after.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

import msgspec

from stormcellar.harness.cluster.hosts.hosted_nodes import HostedNodes, Value
from stormcellar.harness.core.interfaces.cluster import SILENT_NODES, Evidence, LateMs, PacketConditions
from stormcellar.harness.core.world.latency import evidence, links
from stormcellar.harness.hosts.agent.faults.netem import burst_bytes
from stormcellar.harness.hosts.agent.linux.icmp import LIMIT_S
from stormcellar.harness.hosts.agent.server import OPERATION_LIMIT_S

ECHOES: Final = 20
ECHO_BYTES: Final = 100
ECHO_BYTES_MAX: Final = 1400
"""Fits into one packet."""
HEADERS_BYTES: Final = 42
SEEN_MS: Final = 100
"""A limited rate has to delay echoes by so much, which is far more than a busy machine does."""
QUIET_S: Final = 0.04
"""Without a delay, no more replies come after such a pause."""


COUNTS: Final = ("answered", "twice", "overtaken", "spoilt")


class Rounds(NamedTuple):
    """The results of `sent` echoes between all affected nodes. `round_ms` is the median of the medians,
    `all_ms` the longest time until a peer's last reply. None: no reply."""

    sent: int
    answered: int
    twice: int
    overtaken: int
    spoilt: int
    round_ms: float | None
    all_ms: float

    def __str__(self) -> str:
        first = "no answer" if self.round_ms is None else f"a round takes {self.round_ms:.3g} ms"
        parts = [f"{first}, the last answer came after {self.all_ms:.3g} ms" if self.answered else first]
        parts.append(f"{self.answered} of {self.sent} answered")
        for name in COUNTS[1:]:
            if count := getattr(self, name):
                parts.append(f"{count} {name}")
        return ", ".join(parts)


def summed(answers: Iterable[Mapping[str, Value]], sent_each: int) -> Rounds:
    """Combines the agents' results of the operation `rounds`, by node."""
    links = [link for answer in answers for link in answer.values()]
    medians = sorted(link["round_ms"] for link in links if link["round_ms"] is not None)
    return Rounds(
        sent=len(links) * sent_each,
        **{name: sum(link[name] for link in links) for name in COUNTS},
        round_ms=medians[len(medians) // 2] if medians else None,
        all_ms=max((link["all_ms"] for link in links), default=0.0),
    )


def echo_bytes(conditions: PacketConditions, peers: int) -> int:
    """The size of echoes to so many peers at which a limited rate delays them by `SEEN_MS`."""
    if not conditions.rate_kbit or not peers:
        return ECHO_BYTES
    wanted = burst_bytes(conditions.rate_kbit) + conditions.rate_kbit * SEEN_MS // 8
    return min(max(ECHO_BYTES, wanted // (ECHOES * peers) - HEADERS_BYTES), ECHO_BYTES_MAX)


def held_up_ms(conditions: PacketConditions, peers: int, size_bytes: int) -> float:
    """The delay of the last echo because of a limited rate."""
    if not conditions.rate_kbit:
        return 0.0
    waiting = ECHOES * peers * (size_bytes + HEADERS_BYTES) - burst_bytes(conditions.rate_kbit)
    return max(0.0, 8 * waiting / conditions.rate_kbit)


def shows(conditions: PacketConditions, before: Rounds, after: Rounds, lost: int, held_ms: float) -> bool:
    """Whether the measurements show every part of `conditions`, of which there must be one. `lost`: packets
    dropped by the loss rules; `held_ms`: the expected delay by a limited rate. Corrupted packets are rarely
    answered, as their checksums are wrong."""
    missing = after.sent - after.answered > before.sent - before.answered
    seen_ms = min(held_ms, 1000 * LIMIT_S) / 2
    shown = {
        "delay_ms": after.round_ms is not None
        and after.round_ms - (before.round_ms or 0) >= conditions.delay_ms / 2,
        "loss": lost > 0,
        "duplicate": after.twice > before.twice,
        "reorder": after.overtaken > before.overtaken,
        "corrupt": missing or after.spoilt > 0,
        "rate_kbit": 0 < seen_ms <= after.all_ms - before.all_ms,
    }
    asked = [part for part in shown if getattr(conditions, part)]
    return bool(asked) and all(shown[part] for part in asked)


class PacketShaping:
    """Implements `Packets` and `Distances`."""

    def __init__(self, hosts: HostedNodes) -> None:
        self._hosts = hosts
        self._by_echoes: Counter[str] = Counter()
        """The counts caused by our own echoes, when the present conditions were measured."""

    async def shape(self, nodes: tuple[str, ...], conditions: PacketConditions) -> Evidence:
        struck = self._hosts.named(nodes)
        await self._hosts.broadcast("unshape", self._hosts.sites)
        peer_count = len(self._hosts.sites) - 1
        size_bytes = echo_bytes(conditions, peer_count)
        before = await self._rounds(struck, size_bytes)
        wanted = msgspec.to_builtins(conditions)
        affects_sending = bool(wanted.keys() - {"loss"})
        orders = {}
        for node in self._hosts.sites:
            peers = self._hosts.peers(node) if affects_sending and node in struck else {}
            losing = self._hosts.peers(node, struck) if conditions.loss else {}
            if peers or losing:
                orders[node] = {"behaviour": wanted, "peers": peers, "losing": losing}
        await self._hosts.each("shape", orders)
        held_ms = held_up_ms(conditions, peer_count, size_bytes)
        ways = min(len(struck), 2)
        late_s = ways * (conditions.delay_ms + 4 * conditions.jitter_ms) / 1000
        after = await self._rounds(struck, size_bytes, held_ms / 1000, late_s)
        self._by_echoes = await self._treated("treated")
        return Evidence(
            took_effect=shows(conditions, before, after, self._by_echoes["lost"], held_ms),
            detail=f"before: {before}; now: {after}",
        )

    async def unshape(self) -> Evidence:
        treated = await self._treated("unshape")
        treated.subtract(self._by_echoes)
        self._by_echoes = Counter()
        parts = []
        if treated["left"] > 0:
            parts.append(f"{treated['left']} packets left through our queues")
        if treated["came"] > 0:
            parts.append(f"{treated['lost']} of {treated['came']} packets were lost")
        if not parts:
            return Evidence(False, "nothing was done to packets of the system", remedy=SILENT_NODES)
        now = await self._rounds(list(self._hosts.sites), ECHO_BYTES)
        took_effect = treated["left"] > 0 or treated["lost"] > 0
        return Evidence(took_effect, "; ".join([*parts, f"now: {now}"]))

    async def set_apart(self, late_ms: LateMs) -> Evidence:
        for source, targets in late_ms.items():
            self._hosts.named((source, *targets))
        addresses = self._hosts.addresses()
        await self._hosts.broadcast("unshape", self._hosts.sites)
        one_way_ms = links(late_ms)
        orders: dict[str, Value] = {node: {"peers": {}} for node, _ in one_way_ms}
        for (source, target), late in one_way_ms.items():
            orders[source]["peers"][target] = {"address": addresses[target], "late_ms": late}
        await self._hosts.each("set-apart", orders)
        rounds_ms = {(a, b): late + one_way_ms.get((b, a), 0.0) for (a, b), late in one_way_ms.items()}
        late_s = max(rounds_ms.values(), default=0.0) / 1000
        answers = await self._echoed(orders, ECHO_BYTES, late_s=late_s)
        took_ms = {
            (node, peer): link["round_ms"]
            for node, answer in answers.items()
            for peer, link in answer["peers"].items()
            if link["round_ms"] is not None
        }
        self._by_echoes = await self._treated("treated")
        return evidence(rounds_ms, took_ms, "rounds")

    async def bring_together(self) -> Evidence:
        return await self.unshape()

    async def _treated(self, operation: str) -> Counter[str]:
        """The agents' packet counts, summed over all nodes."""
        answers = await self._hosts.broadcast(operation, self._hosts.sites)
        total: Counter[str] = Counter()
        for answer in answers.values():
            total.update(answer)
        return total

    async def _rounds(
        self, nodes: Iterable[str], size_bytes: int, held_s: float = 0.0, late_s: float = 0.0
    ) -> Rounds:
        answers = await self._echoed(nodes, size_bytes, held_s, late_s)
        return summed([answer["peers"] for answer in answers.values()], ECHOES)

    async def _echoed(
        self, nodes: Iterable[str], size_bytes: int, held_s: float = 0.0, late_s: float = 0.0
    ) -> dict[str, Value]:
        """The agents' results for each peer. `held_s` and `late_s`: expected delays by a limited rate and by
        the network."""
        asked = {
            "count": ECHOES,
            "size_bytes": size_bytes,
            "quiet_s": QUIET_S + held_s + late_s,
            "limit_s": min(LIMIT_S + late_s, OPERATION_LIMIT_S / 2),
        }
        return await self._hosts.each(
            "rounds", {node: {"peers": self._hosts.peers(node), **asked} for node in nodes}
        )
