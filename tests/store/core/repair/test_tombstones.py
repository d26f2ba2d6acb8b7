"""Deleted keys stay deleted, and their tombstones disappear."""

from __future__ import annotations

import random
from typing import Any

import pytest
from msgspec.structs import replace

from stormcellar.store.core.messages import Cell, Delete, Done, Found, Get, Put, Settle, Settled, Siblings
from stormcellar.store.core.node import Node
from stormcellar.store.core.options import MS, SECOND
from stormcellar.store.core.repair.collector import Collector
from tests.support.repair_bench import FAST, RepairBench

GRACE_S = 2
BRIEF = replace(FAST, tombstone_grace_nanos=GRACE_S * SECOND, hint_life_nanos=SECOND)


def deleted_while_one_is_cut_off(seed: int, away_s: float, loss: float = 0.0) -> RepairBench:
    """Writes keys on all nodes, cuts n3 off, deletes half of the keys, and reconnects n3."""
    bench = RepairBench(seed, core=BRIEF, loss=loss)
    bench.start()
    bench.run(1)
    for i in range(20):
        assert isinstance(bench.ask("n1", Put(f"k{i}", b"v%d" % i, "all"), 10), Done)
    bench.cut_off("n3")
    bench.run(1)
    for i in range(10):
        assert isinstance(bench.ask("n2", Delete(f"k{i}", "quorum")), Done)
    bench.run(away_s)
    bench.heal()
    return bench


def resurrected(bench: RepairBench) -> list[str]:
    """Deleted keys with a value on some node."""
    return [
        f"k{i}"
        for i in range(10)
        for node in bench.names
        if bench.ask(node, Get(f"k{i}", "one")) not in (Found(1, None), None)
    ]


@pytest.mark.parametrize(("seed", "loss"), [(1, 0.0), (2, 0.1)])
def test_absence_longer_than_grace(seed: int, loss: float) -> None:
    bench = deleted_while_one_is_cut_off(seed, 4 * GRACE_S, loss)
    kept = [f"k{i}" for i in range(10, 20)]
    assert len(bench.data("n1")) == 20, "tombstones wait for the one who is away"
    bench.until(lambda: all(sorted(bench.data(node)) == kept for node in bench.names), 60)
    bench.run(3 * GRACE_S)
    assert not resurrected(bench)
    assert bench.status("n1")["tombstones"]["held"] == 0
    assert all(sorted(bench.data(node)) == kept for node in bench.names)


def _forgets_after_its_grace(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Collector, "_to_ask", lambda self, key, since: (self._node.name,))


def _asks_only_those_who_can_be_reached(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Collector, "_to_ask", lambda self, key, since: ("n1", "n2"))


@pytest.mark.parametrize("break_it", [_forgets_after_its_grace, _asks_only_those_who_can_be_reached])
def test_early_forgetting_is_detected(break_it: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    break_it(monkeypatch)
    bench = deleted_while_one_is_cut_off(1, 4 * GRACE_S)
    bench.run(10)
    assert resurrected(bench)


def test_absence_shorter_than_grace() -> None:
    bench = deleted_while_one_is_cut_off(3, GRACE_S / 4)
    bench.run(5 * GRACE_S)
    assert not resurrected(bench)


def test_tombstones_end_despite_faults() -> None:
    """However often forgetting is interrupted."""
    bench = RepairBench(5, core=BRIEF, loss=0.1, twice=0.1)
    for node in bench.names:
        for i in range(100):
            bench.plant(node, f"v/k{i}", Cell((1, 0, "n1"), None))
            bench.plant(node, f"v/live{i}", Cell((1, 0, "n1"), b"x"))
    bench.start()
    rng = random.Random(5)
    for _ in range(8):
        bench.run(2 * GRACE_S * rng.random())
        victim = rng.choice(bench.names)
        bench.kill(victim)
        bench.run(0.3)
        bench.start(victim)
    alive = sorted([f"live{i}" for i in range(100)])
    bench.until(lambda: all(sorted(bench.data(node)) == alive for node in bench.names), 40 * GRACE_S)
    bench.run(5 * GRACE_S)
    assert all(sorted(bench.data(node)) == alive for node in bench.names)


def test_write_after_deletion_stays() -> None:
    bench = RepairBench(6, core=BRIEF)
    bench.start()
    bench.run(1)
    bench.ask("n1", Put("k", b"old", "all"))
    bench.ask("n1", Delete("k", "all"))
    bench.run(GRACE_S - 0.2)
    bench.ask("n2", Put("k", b"new", "all"))
    bench.run(5 * GRACE_S)
    assert bench.ask("n3", Get("k", "one")) == Found(1, b"new")


def test_expired_cells_and_empty_siblings() -> None:
    bench = RepairBench(7, core=BRIEF)
    for node in bench.names:
        bench.plant(node, "v/s", Siblings((1, 0, "n1"), (("n1", 3, ()),)))
        bench.plant(node, "v/t", Siblings((1, 0, "n1"), (("n1", 3, (b"x",)),)))
    bench.start()
    bench.run(1)
    assert isinstance(bench.ask("n1", Put("brief", b"v", "all", ttl_ms=3000)), Done)
    assert isinstance(bench.ask("n1", Put("long", b"v", "all", ttl_ms=600_000)), Done)
    bench.run(2)
    found = bench.ask("n2", Get("brief", "one"))
    assert isinstance(found, Found)
    assert found.value == b"v"
    bench.run(1.2)
    assert bench.ask("n2", Get("brief", "one")) == Found(1, None)
    assert "brief" in bench.data("n1")
    bench.run(3 * GRACE_S)
    assert all(sorted(bench.data(node)) == ["long", "t"] for node in bench.names)


def test_only_first_replica_may_forget() -> None:
    """And only after the grace."""

    class Pushy(Node):
        def send(self, peer: str, message: Any) -> None:
            if isinstance(message, Settled):
                message = Settled(message.rid, tuple([True for _ in message.held]))
            if isinstance(message, Settle):
                message = replace(message, forget=True)
            super().send(peer, message)

    bench = RepairBench(8, core=replace(BRIEF, tombstone_grace_nanos=30 * SECOND), make=Pushy)
    for node in bench.names:
        bench.plant(node, "v/k", Cell((1, 0, "n1"), None))
    bench.start()
    bench.run(10)
    assert all("k" in bench.data(node) for node in bench.names)


def test_tombstones_without_comparisons() -> None:
    core = replace(BRIEF, compare_nanos=0, tombstone_grace_nanos=100 * MS, hint_life_nanos=50 * MS)
    bench = RepairBench(9, core=core)
    for node in bench.names:
        bench.plant(node, "v/k", Cell((1, 0, "n1"), None))
    bench.start()
    bench.run(10)
    assert all("k" in bench.data(node) for node in bench.names)


def test_repeated_writes_with_ttl() -> None:
    """Sessions that are renewed with every request must not add up."""
    bench = RepairBench(10, core=replace(BRIEF, tombstone_grace_nanos=3600 * SECOND))
    bench.start()
    bench.run(1)
    for _ in range(50):
        assert isinstance(bench.ask("n1", Put("session", b"v", "all", ttl_ms=60_000)), Done)
    assert bench.status("n1")["tombstones"]["held"] == 1


@pytest.mark.slow
def test_many_tombstones_at_once() -> None:
    """More than a page in each period, or deleted keys would accumulate."""
    count = 4_000
    bench = RepairBench(11, core=replace(BRIEF, compare_nanos=SECOND))
    for node in bench.names:
        for i in range(count):
            bench.plant(node, f"v/k{i}", Cell((1, 0, "n1"), None))
    bench.start()
    bench.run(GRACE_S + 2)
    assert not any(bench.data(node) for node in bench.names)
