"""What nodes still do while they live on the reserve of their disks."""

from __future__ import annotations

import pytest

from stormcellar.store.core import reserve
from stormcellar.store.core.machine import DiskFull, FromClient, Reply
from stormcellar.store.core.messages import (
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
    Put,
    Request,
    Scan,
    Transact,
    Transacted,
)
from tests.support.scripted_driver import ScriptedDriver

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
