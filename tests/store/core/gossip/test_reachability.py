"""Coverage of key ranges, compared with a naive walk around the ring, and reports of partitions."""

from __future__ import annotations

from typing import Any, cast

from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from stormcellar.store.core.component import NodeContext
from stormcellar.store.core.gossip.reachability import RangeCoverage, Reachability, range_coverage
from stormcellar.store.core.messages import Layout, Member
from stormcellar.store.core.options import Options
from stormcellar.store.core.ownership.layout import Placement, first_layout
from stormcellar.store.core.ownership.ring import Ring, position
from tests.support.gossip import Bus
from tests.support.repair_bench import RepairBench
from tests.support.scripted_driver import ScriptedDriver
from tests.support.seeds import examples

NAMES = tuple([f"n{i}" for i in range(1, 8)])


def walk(names: tuple[str, ...], vnodes: int, start: int, count: int) -> list[str]:
    """The first distinct nodes clockwise from `start`, by looking at every point."""
    points = sorted([(position(f"{name}#{i}"), name) for name in names for i in range(vnodes)])
    after = [name for at, name in points if at > start] + [name for at, name in points if at <= start]
    return list(dict.fromkeys(after))[:count]


@settings(max_examples=examples(50), deadline=None)
@given(
    st.integers(1, 7),
    st.integers(0, 7),
    st.integers(1, 5),
    st.integers(1, 4),
    st.sets(st.sampled_from(NAMES)),
)
def test_range_coverage_matches_naive_walk(now: int, then: int, n: int, vnodes: int, up: set[str]) -> None:
    layout = first_layout(NAMES[:now], n, vnodes)
    if then:
        layout = replace(layout, next=tuple([Member(name) for name in NAMES[7 - then :]]))
    place = Placement(layout)
    groups = [NAMES[:now]] + ([NAMES[7 - then :]] if then else [])
    starts = {position(f"{name}#{i}") for names in groups for name in names for i in range(vnodes)}
    with_quorum = with_one = 0
    for start in starts:
        lists = [walk(names, vnodes, start, n) for names in groups]
        seen = [len(up & set(replicas)) for replicas in lists]
        with_quorum += all(2 * s > len(replicas) for s, replicas in zip(seen, lists, strict=True))
        with_one += all(seen)
    assert range_coverage(place, frozenset(up)) == RangeCoverage(len(starts), with_quorum, with_one)


def watched(bus: Bus) -> dict[str, Reachability]:
    """One `Reachability` for each node."""
    sights = {name: Reachability(cast(NodeContext, peer), peer.swim) for name, peer in bus.peers.items()}
    for name, sight in sights.items():
        bus.peers[name].member_listeners.append(sight.member_changed)
        sight.start()
    return sights


def cluster(nodes: int) -> tuple[Bus, dict[str, Reachability]]:
    bus = Bus(1)
    bus.owners(nodes)
    sights = watched(bus)
    bus.run(5)
    return bus, sights


def test_status_without_partition() -> None:
    bus, sights = cluster(5)
    status = sights["n1"].status()
    assert status["partitioned_since"] is None
    assert status["side"] == ["n1", "n2", "n3", "n4", "n5"]
    assert status["ranges_with_quorum"] == status["ranges_with_one_replica"] == "40 of 40"
    assert status["members"]["n2"] == {
        "state": "alive",
        "incarnation": bus.peers["n2"].swim.me.incarnation,
        "address": "n2:1",
        "since": 0,
    }
    assert list(status["members"]) == ["n1", "n2", "n3", "n4", "n5"]
    assert bus.told("partitioned") == []


def test_status_on_both_sides_of_split() -> None:
    bus, sights = cluster(5)
    bus.split(["n1", "n2"], ["n3", "n4", "n5"])
    bus.run(100)
    small, large = sights["n1"].status(), sights["n3"].status()
    assert small["side"] == ["n1", "n2"]
    assert large["side"] == ["n3", "n4", "n5"]
    assert 5_000 < small["partitioned_since"] < 60_000
    for status, side in ((small, {"n1", "n2"}), (large, {"n3", "n4", "n5"})):
        seen = range_coverage(bus.placement, frozenset(side))
        assert status["ranges_with_quorum"] == f"{seen.with_quorum} of 40"
        assert status["ranges_with_one_replica"] == f"{seen.with_one} of 40"
    # Either side has two of three replicas: each range has its quorum on one side only.
    assert sum([int(status["ranges_with_quorum"].split()[0]) for status in (small, large)]) == 40
    bus.split()
    bus.run(20)
    assert [sight.partitioned_since for sight in sights.values()] == [None] * 5
    healed = bus.told("healed")
    assert len(bus.told("partitioned")) == len(healed) == 5
    begun = {heard.name: heard.at for heard in bus.told("partitioned")}
    for heard in healed:
        assert heard.fields["lasted_ms"] == (heard.at - begun[heard.name]) // 1_000_000
        assert heard.fields["ranges_with_quorum"] == "40 of 40"


def test_partition_ends_without_dead_owner() -> None:
    bus, sights = cluster(4)
    bus.crash("n4")
    bus.run(30)
    assert sights["n1"].side(reachable=False) == ["n4"]
    layout = Layout(2, tuple([Member(name) for name in ("n1", "n2", "n3")]), 3, 8, ("n1",))
    for peer in bus.running():
        peer.placement = Placement(layout)
    bus.run(2)
    assert {heard.name for heard in bus.told("healed")} == {"n1", "n2", "n3"}


def test_partition_by_unknown_owner() -> None:
    bus, sights = cluster(3)
    layout = Layout(2, tuple([Member(name) for name in ("n1", "n2", "n3", "n9")]), 3, 8, ("n1",))
    for peer in bus.running():
        peer.placement = Placement(layout)
    bus.run(60)
    assert sights["n1"].side(reachable=False) == ["n9"]


def test_range_coverage_is_cached() -> None:
    _, sights = cluster(3)
    assert sights["n1"].range_coverage() is sights["n1"].range_coverage()


def test_status_without_layout() -> None:
    bus = Bus(2)
    bus.joiner("j")
    sight = watched(bus)["j"]
    bus.run(3)
    status: dict[str, Any] = sight.status()
    assert status["partitioned_since"] is None
    assert "side" not in status
    assert "ranges_with_quorum" not in status


def test_ring_matches_naive_walk() -> None:
    ring = Ring(NAMES, vnodes=4)
    for i in range(100):
        assert list(ring.preference(f"k{i}", 3)) == walk(NAMES, 4, position(f"k{i}"), 3)


def test_no_partition_event_at_start() -> None:
    """Owners become members one by one, without an event."""
    bench = RepairBench(nodes=5)
    bench.start()
    bench.run(3)
    bench.kill("n2")
    bench.start("n2")
    bench.run(3)
    assert not bench.events("partitioned")
    assert not bench.events("healed")


def test_former_owner_is_not_dead() -> None:
    cluster = ScriptedDriver(4, Options(compare_nanos=0, scrub_nanos=0))
    cluster.admin("n1", "leave", node="n4")
    for name in "n3", "n4":
        cluster.stop(name)
    cluster.run_until(lambda: not any(map(cluster.nodes["n1"].alive, ["n3", "n4"])))
    members = cluster.nodes["n1"].status()["members"]
    assert [members[name]["state"] for name in cluster.names] == ["alive", "alive", "dead", "left"]
