from typing import NamedTuple

import pytest

from stormcellar.harness.core.world.network import Network, NetworkOptions
from stormcellar.harness.core.world.world import MS, US, World

INSTANT = NetworkOptions(delay_min_us=1000, delay_mean_us=0)


class Stored(NamedTuple):
    rid: int


class Heard(NamedTuple):
    peer: str
    message: Stored


class Nodes:
    """Three nodes that record received messages."""

    def __init__(self, options: NetworkOptions = INSTANT) -> None:
        self.world = World(1)
        self.heard: dict[str, list[Heard]] = {name: [] for name in "abc"}
        self.network = Network(self.world, options, {name: self._ear(name) for name in "abc"}, len)

    def _ear(self, name: str):
        return lambda peer, message: self.heard[name].append(Heard(peer, message))

    def rids(self, name: str) -> list[int]:
        return [event.message.rid for event in self.heard[name]]


def test_message_delay_and_sender():
    nodes = Nodes()
    nodes.network.send("a", "b", Stored(1))
    nodes.world.run_until(1 * MS - 1)
    assert nodes.heard["b"] == []
    nodes.world.run_until(1 * MS)
    assert nodes.heard["b"] == [Heard("a", Stored(1))]


def test_messages_are_reordered():
    nodes = Nodes(NetworkOptions())
    for rid in range(500):
        nodes.network.send("a", "b", Stored(rid))
    nodes.world.run_until(1000 * MS)
    assert nodes.rids("b") != list(range(500))
    assert sorted(nodes.rids("b")) == list(range(500))


def test_delay_minimum_and_mean():
    nodes = Nodes(NetworkOptions(delay_min_us=200, delay_mean_us=800))
    arrivals: list[int] = []
    nodes.network = Network(
        nodes.world,
        NetworkOptions(delay_min_us=200, delay_mean_us=800),
        {"a": print, "b": lambda peer, message: arrivals.append(nodes.world.now)},
        len,
    )
    for rid in range(5000):
        nodes.network.send("a", "b", Stored(rid))
    nodes.world.run_until(1000 * MS)
    assert min(arrivals) >= 200 * US
    assert sum(arrivals) / len(arrivals) == pytest.approx(1000 * US, rel=0.05)


def test_cut_of_one_direction():
    nodes = Nodes()
    nodes.network.cut({"b": frozenset("a")})
    for source, target in [("a", "b"), ("b", "a"), ("a", "c"), ("c", "b")]:
        nodes.network.send(source, target, Stored(0))
    nodes.world.run_until(10 * MS)
    assert [event.peer for event in nodes.heard["a"]] == ["b"]
    assert [event.peer for event in nodes.heard["b"]] == ["c"]
    assert [event.peer for event in nodes.heard["c"]] == ["a"]
    assert nodes.network.cuts() == {("a", "b"): 1}


def test_message_arrives_during_cut():
    nodes = Nodes()
    nodes.network.send("a", "b", Stored(1))
    nodes.network.cut({"b": frozenset("a")})
    nodes.world.run_until(5 * MS)
    assert nodes.heard["b"] == []
    assert nodes.network.cuts() == {("a", "b"): 1}


def test_message_arrives_after_cut():
    nodes = Nodes()
    nodes.network.cut({"b": frozenset("a")})
    nodes.network.send("a", "b", Stored(1))
    nodes.network.cut({})
    nodes.world.run_until(5 * MS)
    assert nodes.rids("b") == [1]
    assert nodes.network.cuts() == {}


def test_new_cut_resets_counts():
    nodes = Nodes()
    nodes.network.cut({"b": frozenset("ac")})
    nodes.network.send("a", "b", Stored(1))
    nodes.world.run_until(5 * MS)
    nodes.network.cut({"a": frozenset("c"), "b": frozenset("a")})
    assert nodes.network.cuts() == {("a", "b"): 0, ("c", "a"): 0}


def test_probes_find_open_links():
    nodes = Nodes(NetworkOptions(loss_fraction=1.0))
    nodes.network.cut({"b": frozenset("a")})
    reached = nodes.world.complete(nodes.network.probe())
    assert sorted(reached) == [("a", "c"), ("b", "a"), ("b", "c"), ("c", "a"), ("c", "b")]
    assert nodes.network.cuts() == {("a", "b"): 0}
    assert nodes.heard == {"a": [], "b": [], "c": []}


def test_loss_and_duplicate_fractions():
    nodes = Nodes(NetworkOptions(loss_fraction=0.2, duplicate_fraction=0.1))
    for rid in range(5000):
        nodes.network.send("a", "b", Stored(rid))
    nodes.world.run_until(1000 * MS)
    assert len(nodes.heard["b"]) == pytest.approx(5000 * (0.8 + 0.1), rel=0.05)
