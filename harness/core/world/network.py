"""The simulated network: delays, reordering, loss and partitions.

Each message has its own delay, so messages overtake each other. A cut affects one direction, at the receiving
end, like an iptables DROP: a message is dropped if it arrives during the cut, whenever it was sent. Messages
between nodes are datagrams; the TCP of a real cluster would send them again, so this network loses more.
Links between clients and nodes lose nothing, but all links of a node to clients can be cut together.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from math import log
from typing import Any, Final, NamedTuple, TypeVar

from stormcellar.harness.core.interfaces.cluster import LateMs, PacketConditions
from stormcellar.harness.core.world.packets import PacketCounts, Shaper
from stormcellar.harness.core.world.world import MS, US, World

PROBES: Final = 20
PROBE_BYTES: Final = 100

Message = TypeVar("Message")


@dataclass(frozen=True, slots=True)
class NetworkOptions:
    """The delay is `delay_min_us` plus an exponentially distributed time with the mean `delay_mean_us`. The
    fractions (0 to 1) are of the messages between nodes; a duplicate has its own delay."""

    delay_min_us: int = 200
    delay_mean_us: int = 800
    client_delay_min_us: int = 50
    client_delay_mean_us: int = 100
    loss_fraction: float = 0.0
    duplicate_fraction: float = 0.0


class Packet(NamedTuple):
    """A TCP segment or a datagram of a user's program. `arrive` is called at its target."""

    size: int
    arrive: Callable[[], None]


class Timed(NamedTuple):
    """The mean delay of probes (None if none arrived), and the effects on them."""

    mean_ms: float | None
    counts: PacketCounts

    def __str__(self) -> str:
        took = "no probe came" if self.mean_ms is None else f"probes took {self.mean_ms:.3g} ms"
        return f"{took}, {self.counts}"


@dataclass(eq=False, slots=True)
class _Link:
    source: str
    receive: Callable[[str, Any], None]
    distance_ns: int = 0
    late: int = 0
    cut: bool = False
    dropped: int = 0


class Network:
    """The simulated network, which never looks into a message. `receivers` maps each node's name to the
    function that gets the sender and the message. `size_of` returns a message's bytes, for limits of the
    rate."""

    def __init__(
        self,
        world: World,
        options: NetworkOptions,
        receivers: Mapping[str, Callable[[str, Message], None]],
        size_of: Callable[[Message], int],
    ) -> None:
        self._world = world
        self._options = options
        self._size_of: Callable[[Any], int] = size_of
        self.messages = 0
        """The number of messages between nodes."""
        self.blocked: set[tuple[str, str]] = set()
        """The links on which nothing more leaves. Unlike a cut, this spares what is already under way."""
        self._delay = _Delay(world.random("network"), options.delay_min_us, options.delay_mean_us)
        self._client_delay = _Delay(
            world.random("client network"), options.client_delay_min_us, options.client_delay_mean_us
        )
        self._chance = world.random("network faults")
        self._shaping = world.random("packets")
        self._shapers: dict[str, Shaper] = {}
        self._clients_cut: dict[str, int] = {}
        self._perfect = options.loss_fraction == 0 and options.duplicate_fraction == 0
        self._peers = len(receivers) - 1
        self._links = {
            (source, target): _Link(source, receive)
            for source in receivers
            for target, receive in receivers.items()
            if target != source
        }

    def send(self, source: str, target: str, message: object) -> None:
        """`target` is the name of a node, which is also its address."""
        self.messages += 1
        if self.blocked and (source, target) in self.blocked:
            return
        link = self._links[source, target]
        shaper = self._shapers.get(source)
        if shaper is None:
            self._leave(link, message, self._world.now)
            return
        now = self._world.now
        for late_ns in shaper.copies(self._size_of(message), now):
            self._leave(link, message, now + late_ns)

    def _leave(self, link: _Link, message: object, at: int) -> None:
        world = self._world
        if link.distance_ns:
            at += link.distance_ns
            link.late += 1
        if not self._perfect:
            if self._chance.random() < self._options.duplicate_fraction:
                world.at(at + self._delay.draw(), self._arrive, link, message)
            if self._chance.random() < self._options.loss_fraction:
                return
        world.at(at + self._delay.draw(), self._arrive, link, message)

    def _arrive(self, link: _Link, message: object) -> None:
        if link.cut:
            link.dropped += 1
        else:
            link.receive(link.source, message)

    def client_delay_ns(self) -> int:
        """The delay of the next message between a client and a node."""
        return self._client_delay.draw()

    def part_clients(self, nodes: Iterable[str]) -> int:
        """Cuts the links between clients and exactly these nodes. Returns the number of messages that earlier
        cuts dropped."""
        dropped = sum(self._clients_cut.values())
        self._clients_cut = dict.fromkeys(nodes, 0)
        return dropped

    def drops_clients(self, node: str) -> bool:
        """Whether a message between the node and a client is dropped on its arrival now; counts it."""
        if node not in self._clients_cut:
            return False
        self._clients_cut[node] += 1
        return True

    def shape(self, nodes: Iterable[str], conditions: PacketConditions) -> None:
        """Applies the conditions to messages from exactly these nodes, and counts them from 0."""
        self._shapers = {node: Shaper(conditions, self._shaping) for node in nodes}

    def packet_counts(self) -> PacketCounts:
        """The effects on messages since `shape`."""
        return PacketCounts.of(shaper.counts for shaper in self._shapers.values())

    async def time_probes(self, nodes: Iterable[str]) -> Timed:
        """Sends several probes over each link of these nodes, under the conditions of `shape`, whose counts
        then start from 0."""
        times_ns: list[int] = []
        now = self._world.now
        for source in nodes:
            shaper = self._shapers.get(source)
            for _ in range(PROBES * self._peers):
                for late_ns in [0] if shaper is None else shaper.copies(PROBE_BYTES, now):
                    times_ns.append(late_ns + self._delay.draw())
        await self._world.sleep(max(times_ns, default=0))
        counts = self.packet_counts()
        for shaper in self._shapers.values():
            shaper.counts = PacketCounts()
        return Timed(sum(times_ns) / len(times_ns) / MS if times_ns else None, counts)

    def cut(self, grudge: Mapping[str, frozenset[str]]) -> None:
        """Cuts exactly the links in `grudge`, and counts dropped messages from 0."""
        for (source, target), link in self._links.items():
            link.cut = source in grudge.get(target, ())
            link.dropped = 0

    def set_apart(self, late_ms: LateMs) -> int:
        """Adds these delays to links (by source, then target), and removes all others. Returns the number of
        messages that earlier ones delayed."""
        late = 0
        for (source, target), link in self._links.items():
            link.distance_ns = int(late_ms.get(source, {}).get(target, 0.0) * MS)
            late += link.late
            link.late = 0
        return late

    async def probe(self) -> dict[tuple[str, str], int]:
        """Sends a probe over every link, which is never lost and not counted. Returns the delay in ns for
        each link that is not cut."""
        reached: dict[tuple[str, str], int] = {}
        began = last = self._world.now
        for name, link in self._links.items():
            arrival = began + link.distance_ns + self._delay.draw()
            last = max(last, arrival)
            self._world.at(arrival, self._probed, link, name, began, reached)
        await self._world.sleep(last - began)
        return reached

    def _probed(
        self, link: _Link, name: tuple[str, str], began: int, reached: dict[tuple[str, str], int]
    ) -> None:
        if not link.cut:
            reached[name] = self._world.now - began

    def cuts(self) -> dict[tuple[str, str], int]:
        """The number of dropped messages since the cut for each cut link, by source and target."""
        return {name: link.dropped for name, link in self._links.items() if link.cut}


class _Delay:
    __slots__ = ("_mean_ns", "_min_ns", "_random")

    def __init__(self, rng: random.Random, min_us: int, mean_us: int) -> None:
        self._random = rng.random
        self._min_ns = min_us * US
        self._mean_ns = mean_us * US

    def draw(self) -> int:
        return self._min_ns + int(-log(1.0 - self._random()) * self._mean_ns)
