"""Packet conditions, on their own and in the simulated network."""

from __future__ import annotations

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stormcellar.harness.bundled_store.sim.cluster import wire_bytes
from stormcellar.harness.core.interfaces.cluster import PacketConditions
from stormcellar.harness.core.world.network import Network, NetworkOptions
from stormcellar.harness.core.world.packets import PacketCounts, Shaper
from stormcellar.harness.core.world.world import MS, SECOND, World
from stormcellar.store.core.messages import Stored
from stormcellar.store.net.wire import frame

INSTANT = NetworkOptions(delay_min_us=0, delay_mean_us=0)
fractions = st.sampled_from((0.0, 0.1, 0.5, 1.0))
behaviours = st.builds(
    PacketConditions,
    delay_ms=st.sampled_from((20.0, 200.0)),
    jitter_ms=st.sampled_from((0.0, 40.0)),
    loss=fractions,
    duplicate=fractions,
    reorder=fractions,
    corrupt=fractions,
)


@given(behaviours, st.integers())
def test_packet_counts_add_up(behaviour: PacketConditions, seed: int) -> None:
    shaper = Shaper(behaviour, random.Random(seed))
    copies = [shaper.copies(100, 0) for _ in range(100)]
    treated = shaper.counts
    assert treated.sent == 100
    assert sum(len(late) == 0 for late in copies) == treated.lost + treated.corrupted
    assert sum(len(late) == 2 for late in copies) == treated.duplicated
    assert all(late_ns >= 0 for late in copies for late_ns in late)
    assert behaviour.reorder or not treated.reordered


@pytest.mark.parametrize(
    ("behaviour", "told"),
    [
        (PacketConditions(loss=1), "of 50 messages 50 lost"),
        (PacketConditions(corrupt=1), "of 50 messages 50 corrupted"),
        (PacketConditions(duplicate=1), "of 50 messages 50 duplicated"),
        (PacketConditions(delay_ms=5, reorder=1), "of 50 messages 50 reordered"),
        (PacketConditions(delay_ms=5), "of 50 messages none affected except by delay"),
    ],
)
def test_count_of_packet_effects(behaviour: PacketConditions, told: str) -> None:
    shaper = Shaper(behaviour, random.Random(1))
    for _ in range(50):
        shaper.copies(100, 0)
    assert str(shaper.counts) == told


def test_fractions_and_delays_of_packets() -> None:
    shaper = Shaper(PacketConditions(delay_ms=100, jitter_ms=20, loss=0.2, reorder=0.1), random.Random(3))
    came = [late_ns for _ in range(10_000) for late_ns in shaper.copies(100, 0)]
    assert len(came) == pytest.approx(8000, rel=0.03)
    assert sum(late_ns == 0 for late_ns in came) == pytest.approx(800, rel=0.15)
    delayed = [late_ns / MS for late_ns in came if late_ns]
    assert sum(delayed) / len(delayed) == pytest.approx(100, rel=0.02)
    assert sum(abs(late - 100) < 20 for late in delayed) / len(delayed) == pytest.approx(0.683, abs=0.03)


def test_rate_limit_queues_messages() -> None:
    shaper = Shaper(PacketConditions(rate_kbit=8), random.Random(1))
    assert shaper.copies(1000, 0) == [SECOND]
    assert shaper.copies(500, 0) == [SECOND + SECOND // 2]
    assert shaper.copies(1000, 10 * SECOND) == [SECOND]


class Nodes:
    def __init__(self) -> None:
        self.world = World(1)
        self.arrivals: dict[str, list[tuple[str, int]]] = {name: [] for name in "abc"}
        self.network = Network(self.world, INSTANT, {name: self._ear(name) for name in "abc"}, wire_bytes)

    def _ear(self, name: str):  # type: ignore[no-untyped-def]
        def hear(peer: str, message: object) -> None:
            self.arrivals[name].append((peer, self.world.now))

        return hear


def test_conditions_of_named_nodes_only() -> None:
    nodes = Nodes()
    nodes.network.shape(["a"], PacketConditions(delay_ms=50))
    for source, target in (("a", "b"), ("b", "a"), ("c", "b")):
        nodes.network.send(source, target, Stored(1))
    nodes.world.run_until(SECOND)
    assert nodes.arrivals == {"a": [("b", 0)], "b": [("c", 0), ("a", 50 * MS)], "c": []}
    assert nodes.network.packet_counts() == PacketCounts(sent=1)
    nodes.network.shape([], PacketConditions())
    nodes.network.send("a", "c", Stored(1))
    nodes.world.run_until(2 * SECOND)
    assert nodes.arrivals["c"] == [("a", SECOND)]
    assert nodes.network.packet_counts() == PacketCounts()


def test_rate_uses_wire_length() -> None:
    nodes = Nodes()
    nodes.network.shape(["a"], PacketConditions(rate_kbit=1))
    message = Stored(1)
    nodes.network.send("a", "b", message)
    nodes.world.run_until(3600 * SECOND)
    assert nodes.arrivals["b"] == [("a", 8 * len(frame(message)) * MS)]


def test_probe_times_under_conditions() -> None:
    nodes = Nodes()
    nodes.network.shape(["a"], PacketConditions(delay_ms=50, loss=0.5))
    timed = nodes.world.complete(nodes.network.time_probes(["a"]))
    assert timed.mean_ms == pytest.approx(50, rel=0.01)
    assert timed.counts.sent == 40
    assert 5 < timed.counts.lost < 35
    assert str(timed) == f"probes took 50 ms, of 40 messages {timed.counts.lost} lost"
    assert nodes.network.packet_counts() == PacketCounts()
    assert nodes.world.complete(nodes.network.time_probes(["b"])).counts == PacketCounts()
