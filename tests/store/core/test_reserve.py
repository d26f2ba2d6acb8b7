"""What nodes still do while they live on the reserve of their disks."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from stormcellar.store.core import reserve
from stormcellar.store.core.machine import DamagedRecord, DiskFull, FromClient, Reply
from stormcellar.store.core.messages import (
    Acceptor,
    Access,
    Body,
    ChangeElements,
    ChangeFields,
    CommitWay,
    Delete,
    Done,
    Failed,
    Get,
    Increment,
    Merge,
    Obtained,
    Put,
    Request,
    Scan,
    Transact,
    Transacted,
)
from stormcellar.store.core.options import QUIET, SECOND, Options
from tests.support.full_runs import FullRun
from tests.support.scripted_driver import ScriptedDriver
from tests.support.seeds import seeds

LIN = "linearizable"
WRITES = [
    ("lww", LIN, Put("b/k", b"v", LIN)),
    ("lww", "all", Put("b/k", b"v", "all")),
    ("siblings", "all", Put("b/k", b"v", "all")),
    ("counter", "all", Increment("b/k", 3, "all")),
    ("set", "all", ChangeElements("b/k", (b"a", b"b"), (), "all")),
    ("map", "all", ChangeFields("b/k", {"a": b"v"}, "all")),
    ("stream", LIN, Transact((Access("event", "b/k", b'{"type": "paid"}'),) * 32, "consensus")),
]


def fill(cluster: ScriptedDriver, has_reserve: bool = True) -> None:
    for name in cluster.serving():
        cluster.step(name, DiskFull(True, has_reserve))
        assert cluster.nodes[name].write_refusal() == "disk-full"


@pytest.mark.parametrize(("kind", "level", "write"), WRITES)
def test_only_deletion_is_admitted(kind: str, level: str, write: Body) -> None:
    cluster = ScriptedDriver(3)
    cluster.admin("n1", "bucket", bucket="b", n="3", conflict=kind)
    assert not isinstance(cluster.call("n1", write), Failed)
    cluster.run_for(1)
    fill(cluster, has_reserve=False)
    assert cluster.call("n2", Delete("b/k", level)).code == "disk-full"
    fill(cluster)
    assert cluster.call("n2", write).code == "disk-full"
    assert cluster.call("n2", Scan("b/", "", 9, level)).items
    assert isinstance(cluster.call("n2", Delete("b/k", level)), Done)
    if kind == "counter":
        assert cluster.call("n3", Get("b/k", level)).count == 0
    else:
        assert cluster.call("n3", Scan("b/", "", 9, level)).items == ()


def test_one_element_is_removed() -> None:
    cluster = ScriptedDriver(3)
    cluster.admin("n1", "bucket", bucket="b", n="3", conflict="set")
    cluster.call("n1", ChangeElements("b/k", (b"a", b"b"), (), "all"))
    fill(cluster)
    assert isinstance(cluster.call("n2", ChangeElements("b/k", (), (b"a",), "all")), Done)


@pytest.mark.parametrize("way", ["consensus", "two-phase"])
def test_transaction_that_deletes(way: CommitWay) -> None:
    cluster = ScriptedDriver(3)
    cluster.call("n1", Transact((Access("write", "a", b"1"), Access("write", "b", b"1")), way))
    fill(cluster)
    steps = (Access("expect", "a", b"1"), Access("delete", "a"), Access("delete", "b"))
    assert isinstance(cluster.call("n2", Transact(steps, way)), Transacted)
    cluster.run_for(3)
    assert all(disk[key].state.is_deleted for disk in cluster.disks.values() for key in ("p/a", "p/b"))


def test_key_expires() -> None:
    cluster = ScriptedDriver(3)
    assert isinstance(cluster.call("n1", Put("k", b"v", LIN, 1_000)), Done)
    fill(cluster)
    cluster.run_for(5)
    assert all(disk["p/k"].state.is_deleted for disk in cluster.disks.values())


def test_reads_that_need_ballots(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reserve, "GROWTH_BYTES_MAX", 5)
    cluster = ScriptedDriver(3)
    cluster.run_for(1)
    cluster.stop("n3")
    for key in "ab":
        cluster.call("n1", Put(key, b"value", LIN))
    cluster.run_for(1)
    cluster.stop("n1")
    cluster.restart("n3")
    fill(cluster)
    assert cluster.call("n2", Get("a", LIN)).value == b"value"
    assert cluster.call("n2", Get("b", LIN)).code == "disk-full"
    assert isinstance(cluster.call("n2", Delete("a", LIN)), Done)
    assert cluster.call("n2", Get("b", LIN)).value == b"value"


@pytest.mark.parametrize(("stuck", "is_listed"), [("m/clock", True), ("p/other", True), ("p/k", False)])
def test_scan_beside_stuck_write(stuck: str, is_listed: bool) -> None:
    cluster = ScriptedDriver(1)
    cluster.call("n1", Put("k", b"v", LIN))
    node = cluster.nodes["n1"]
    node.journal.put(stuck, None)
    effects = node.step(FromClient(99, Request(1, 1_000, Scan("k", "", 9, LIN))), node.now, node.wall)
    assert any(isinstance(effect, Reply) for effect in effects) == is_listed


@pytest.mark.parametrize("level", [LIN, "all"])
@pytest.mark.parametrize("full", ["n1", "n2 n3", "n1 n2 n3"])
def test_deletion_outlasts_a_compaction(level: str, full: str) -> None:
    """A compaction may take the whole reserve for a moment."""
    cluster = ScriptedDriver(3)
    cluster.call("n1", Put("k", b"v", level))
    for name in full.split():
        cluster.step(name, DiskFull(True))
    responses = []
    cluster.ask("n1", Delete("k", level), responses.append, 5_000)
    cluster.run_for(1)
    fill(cluster)
    cluster.run_until(lambda: bool(responses))
    assert isinstance(responses[0], Done)


# Repairs ---------------------------------------------------------------------------------------------


def value_on(cluster: ScriptedDriver, name: str, key: str, level: str) -> bytes | None:
    record = cluster.disks[name].get(("p/" if level == LIN else "v/") + key)
    if isinstance(record, Acceptor):
        return record.state and record.state.value
    return record and record.value


def after_outage(level: str, options: Options = QUIET) -> ScriptedDriver:
    """The full node n3 has missed a deletion, a smaller value, a larger one, and a new key."""
    cluster = ScriptedDriver(3, options)
    for key in ("deleted", "smaller", "larger"):
        cluster.call("n1", Put(key, b"old", level))
    cluster.run_for(0.1)
    cluster.stop("n3")
    cluster.call("n1", Delete("deleted", level))
    for key, value in (("smaller", b"s"), ("larger", b"larger"), ("new", b"n")):
        assert isinstance(cluster.call("n1", Put(key, value, level)), Done)
    cluster.run_for(0.1)
    cluster.restart("n3")
    cluster.step("n3", DiskFull(True, has_reserve=True))
    return cluster


def held_by_n3(cluster: ScriptedDriver, level: str) -> list[bytes | None]:
    return [value_on(cluster, "n3", key, level) for key in ("deleted", "smaller", "larger", "new")]


@pytest.mark.parametrize("level", [LIN, "quorum"])
@pytest.mark.parametrize("asked", ["n1", "n3"])
def test_full_node_takes_lean_repairs(level: str, asked: str) -> None:
    cluster = after_outage(level)
    failure = cluster.admin(asked, "repair")
    assert failure.code == "disk-full"
    assert "has no room: 2" in failure.text
    assert held_by_n3(cluster, level) == [None, b"s", b"old", None]
    cluster.step("n3", DiskFull(False))
    assert isinstance(cluster.admin(asked, "repair"), Done)
    assert held_by_n3(cluster, level) == [None, b"s", b"larger", b"n"]


def test_lean_repair_despite_higher_promise() -> None:
    cluster = after_outage(LIN, replace(QUIET, compare_nanos=SECOND))
    cluster.nodes["n3"]._replica.raise_floor((10_000, "n3"))
    cluster.run_for(10)
    assert held_by_n3(cluster, LIN) == [None, b"s", b"old", None]


@pytest.mark.parametrize("level", [LIN, "quorum"])
def test_keys_without_room_are_not_sent(level: str) -> None:
    cluster = after_outage(level)
    sent = set()

    def note(source: str, peer: str, message: object) -> bool:
        if peer == "n3" and isinstance(message, Merge | Obtained):
            sent.update([key for key, _ in message.data])
        return False

    cluster.is_lost = note
    for asked in ("n1", "n3"):
        cluster.admin(asked, "repair")
    assert sent == {"deleted", "smaller", "larger"}


def test_read_repairs_smaller_value() -> None:
    cluster = after_outage("quorum")
    for key in ("smaller", "larger"):
        cluster.call("n1", Get(key, "all"))
    cluster.run_for(1)
    assert held_by_n3(cluster, "quorum")[1:3] == [b"s", b"old"]


def test_damaged_acceptor_is_repaired() -> None:
    cluster = ScriptedDriver(3)
    cluster.call("n1", Put("k", b"1", LIN))
    cluster.run_for(0.1)
    disk = cluster.disks["n1"]
    damaged = disk["p/k"]

    def get(key: str) -> object:
        if dict.get(disk, key) is damaged:
            raise DamagedRecord(key)
        return dict.get(disk, key)

    disk.get = get
    fill(cluster)
    assert isinstance(cluster.admin("n1", "scrub"), Done)


# Moves -----------------------------------------------------------------------------------------------

KEYS = [f"k{number}" for number in range(20)]


def full_cluster(nodes: int, levels: tuple[str, ...] = (LIN, "quorum")) -> ScriptedDriver:
    cluster = ScriptedDriver(nodes)
    for key in KEYS:
        for level in levels:
            assert isinstance(cluster.call("n1", Put(key, key.encode(), level)), Done)
    cluster.run_for(1)
    fill(cluster)
    return cluster


def assert_keys_are_with_owners(cluster: ScriptedDriver, levels: tuple[str, ...] = (LIN, "quorum")) -> None:
    cluster.run_for(10)
    for key in KEYS:
        for level in levels:
            holders = {name for name in cluster.serving() if value_on(cluster, name, key, level)}
            assert holders == set(cluster.replicas(key)) - cluster.stopped


def test_join_relieves_full_nodes() -> None:
    cluster = full_cluster(3)
    assert isinstance(cluster.join("n4", by="n1"), Done)
    assert_keys_are_with_owners(cluster)


def test_join_settles_differing_registers() -> None:
    cluster = after_outage(LIN)
    cluster.stop("n2")
    fill(cluster)
    cluster.add("n4", with_seeds=False)
    assert isinstance(
        cluster.admin("n1", "replace", node="n2", by="n4", birth=cluster.instance_id("n4")), Done
    )
    assert value_on(cluster, "n4", "larger", LIN) == b"larger"


def test_departure_uses_the_reserve() -> None:
    cluster = full_cluster(4)
    assert isinstance(cluster.admin("n1", "leave", node="n4"), Done)
    assert_keys_are_with_owners(cluster)


def test_rebuild_among_three_needs_no_room(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reserve, "MOVED_BYTES_MAX", 0)
    cluster = full_cluster(3)
    cluster.wipe("n3")
    cluster.run_until(lambda: "n3" in cluster.serving() and not cluster.newest().joint)
    assert_keys_are_with_owners(cluster)


def nodes_without_room(cluster: ScriptedDriver) -> list[str]:
    return [
        name for name, node in cluster.nodes.items() if node.status().get("transfer", {}).get("lacks_room")
    ]


@pytest.mark.parametrize("level", [LIN, "quorum"])
def test_move_waits_for_room(level: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reserve, "MOVED_BYTES_MAX", 300)
    cluster = full_cluster(4, (level,))
    assert cluster.admin("n1", "leave", node="n4").code == "timeout"
    assert nodes_without_room(cluster)
    for name in cluster.names:
        cluster.step(name, DiskFull(False))
    assert isinstance(cluster.admin("n1", "leave", node="n4"), Done)
    assert_keys_are_with_owners(cluster, (level,))


@pytest.mark.parametrize("move", ["departure", "rebuild"])
def test_move_without_room_gives_way(move: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reserve, "MOVED_BYTES_MAX", 0)
    cluster = full_cluster(4)
    if move == "rebuild":
        cluster.wipe("n4")
    else:
        cluster.ask_admin("n1", "leave", lambda response: None, node="n4")
    cluster.run_until(lambda: bool(nodes_without_room(cluster)))
    cluster.add("n5")
    cluster.run_until(lambda: "n5" in [owner.name for owner in cluster.newest().layout.owners], within_s=20)


@pytest.mark.slow
def test_random_rescues() -> None:
    assert [(seed, found) for seed in seeds(3) if (found := FullRun(seed).play())] == []
