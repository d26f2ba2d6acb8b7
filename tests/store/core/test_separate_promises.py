"""A promise does not store a large value again."""

import pytest

from stormcellar.store.core.machine import DamagedRecord, FromPeer, Persist, Send
from stormcellar.store.core.messages import Done, Get, Prepare, Put
from tests.support.scripted_driver import ScriptedDriver

LEVEL = "linearizable"
VALUE = bytes(100_000)
BALLOT = (1_000, "n2")


@pytest.fixture
def cluster():
    cluster = ScriptedDriver(3)
    cluster.call("n1", Put("k", VALUE, LEVEL))
    cluster.run_for(1)
    return cluster


def promise(cluster):
    cluster.step("n1", FromPeer("n2", Prepare(1, 1, "k", BALLOT)))
    cluster.run_for(1)


def promised(cluster):
    return cluster.nodes["n1"]._replica.acceptor("k").promised


def test_promise_is_stored_before_responses(cluster):
    node = cluster.nodes["n1"]
    for _ in ("the request", "its duplicate"):
        effects = node.step(FromPeer("n2", Prepare(1, 1, "k", BALLOT)), node.now, node.wall)
        assert not any(isinstance(effect, Send) for effect in effects)
        assert not any(isinstance(effect, Persist) and effect.key == "p/k" for effect in effects)


def test_promise_survives_a_crash(cluster):
    promise(cluster)
    cluster.crash("n1")
    assert promised(cluster) == BALLOT


def test_next_change_replaces_the_promise(cluster):
    promise(cluster)
    assert "q/k" in cluster.disks["n1"]
    assert isinstance(cluster.call("n1", Put("k", VALUE + b"2", LEVEL)), Done)
    cluster.run_for(1)
    assert not any("q/k" in disk for disk in cluster.disks.values())
    assert promised(cluster) > BALLOT
    assert cluster.call("n3", Get("k", LEVEL)).value == VALUE + b"2"


@pytest.mark.parametrize("restarts", [False, True])
def test_damaged_promise_is_kept(cluster, restarts):
    promise(cluster)
    disk = cluster.disks["n1"]
    damaged = disk["q/k"]

    def get(key):
        if dict.get(disk, key) is damaged:
            raise DamagedRecord(key)
        return dict.get(disk, key)

    disk.get = get
    if restarts:
        cluster.crash("n1")
    assert promised(cluster) >= BALLOT
    assert isinstance(cluster.admin("n1", "scrub"), Done)
    assert tuple(disk.get("q/k").content) >= BALLOT
