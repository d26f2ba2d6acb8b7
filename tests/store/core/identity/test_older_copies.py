"""A node on an older copy of its directory does not vote if any peer can tell."""

import pytest
from msgspec.structs import replace

from stormcellar.store.core.machine import Persist
from stormcellar.store.core.messages import RUNS_MAX, Delete, Done, Failed, Get, Put
from stormcellar.store.core.options import MS, SECOND
from tests.support.random_driver import MemoryDisk
from tests.support.releases import ScriptedHosts
from tests.support.scripted_driver import FORGETFUL
from tests.support.visitors import VISITOR, copy_of

READ = Get("owner", "linearizable")


def write(cluster, value):
    assert isinstance(cluster.call("n1", Put("owner", value, "linearizable"), 3_000), Done)
    cluster.run_for(5)


def restore(cluster, *directories):
    for directory in directories:
        cluster.disks[directory.name] = MemoryDisk(directory.disk)
        cluster.boots[directory.name] = directory.boot
        cluster.clock_lag[directory.name] = -1  # so that it draws other random numbers
        cluster.restart(directory.name)


def standing(cluster, name):
    return cluster.nodes[name].status()["standing"]


@pytest.fixture
def cluster():
    cluster = ScriptedHosts()
    write(cluster, b"ann")
    return cluster


def roll_back_after_write(cluster, snapshot):
    """Only n1 and n2 get the write."""
    cluster.stop("n3")
    write(cluster, b"bob")
    cluster.stop("n2")
    restore(cluster, snapshot)


@pytest.mark.parametrize("restarts", [0, RUNS_MAX + 2])
def test_only_absent_writer_has_the_value(cluster, restarts):
    snapshot = copy_of(cluster, "n2")
    cluster.crash("n2")
    cluster.run_for(5)
    cluster.stop("n3")
    write(cluster, b"bob")
    cluster.stop("n1")
    cluster.stop("n2")
    restore(cluster, snapshot)
    cluster.restart("n3")
    for _ in range(restarts):
        cluster.run_for(1.5)
        cluster.crash("n2")
    assert [type(cluster.call(name, READ, 3_000)) for name in ("n3", "n2")] == [Failed, Failed]
    assert standing(cluster, "n2") == "rolled-back"


def test_status_shows_the_wait(cluster):
    """So `kv cluster run` does not announce a node that its peers are about to refuse."""
    roll_back_after_write(cluster, copy_of(cluster, "n2"))
    assert cluster.nodes["n2"].status()["awaits_peers"]
    cluster.run_for(5)
    assert (standing(cluster, "n2"), "awaits_peers" in cluster.nodes["n2"].status()) == ("rolled-back", False)


def test_coordinator_cannot_tell(cluster):
    roll_back_after_write(cluster, copy_of(cluster, "n2"))
    cluster.restart("n3")
    cluster.messages.sort(key=lambda message: "n1" in message[:2])
    assert cluster.call("n3", READ, 3_000).value == b"bob"
    assert standing(cluster, "n2") == "rolled-back"


def test_accusation_outlives_restart(cluster):
    roll_back_after_write(cluster, copy_of(cluster, "n2"))
    cluster.run_for(1)
    cluster.stop("n1")
    cluster.crash("n2")
    cluster.restart("n3")
    assert isinstance(cluster.call("n3", READ, 5_000), Failed)


@pytest.mark.parametrize("remedy", ["empty directory", "right directory"])
def test_remedies_after_accusation(cluster, remedy):
    snapshot = copy_of(cluster, "n2")
    write(cluster, b"bob")
    cluster.stop("n2")
    right = copy_of(cluster, "n2")
    restore(cluster, snapshot)
    cluster.run_for(5)
    assert standing(cluster, "n2") == "rolled-back"
    cluster.stop("n2")
    restore(cluster, right if remedy == "right directory" else right._replace(disk={}, boot=7))
    cluster.run_for(20)
    cluster.stop("n1")
    assert cluster.call("n2", READ, 3_000).value == b"bob"


def test_clone_beside_original(cluster):
    snapshot = copy_of(cluster, "n2")
    write(cluster, b"bob")
    with cluster.visited_by(snapshot):
        cluster.run_for(5)
        assert [standing(cluster, name) for name in (VISITOR, "n2")] == ["rolled-back", "serves"]
        assert cluster.nodes["n1"].member("n2").address == "n2"


@pytest.mark.parametrize("is_late", [False, True])
def test_all_directories_restored(cluster, is_late):
    """n4 has joined after the backup, and nobody has thought of it."""
    backup = [copy_of(cluster, name) for name in cluster.names]
    assert isinstance(cluster.join("n4", by="n1"), Done)
    write(cluster, b"bob")
    for name in cluster.names if is_late else cluster.names[:3]:
        cluster.stop(name)
    cluster.messages.clear()
    restore(cluster, *backup)
    cluster.run_for(10)
    write(cluster, b"cat")
    if is_late:
        cluster.restart("n4")
    cluster.run_for(20)
    assert [cluster.call(name, READ).value for name in ("n1", "n2", "n3")] == [b"cat"] * 3
    assert [stranger["node"] for stranger in cluster.nodes["n1"].status()["strangers"]] == ["n4"]


def test_restart_needs_no_pause(cluster):
    cluster.crash("n2")
    assert cluster.call("n2", READ, 20).value == b"ann"


def test_idle_cluster_writes_nothing(cluster):
    effects, carry_out = [], cluster.carry_out
    cluster.carry_out = lambda name, effect: (effects.append(effect), carry_out(name, effect))
    cluster.run_for(30)
    assert effects
    assert not [effect for effect in effects if isinstance(effect, Persist)]


@pytest.mark.slow
def test_replaced_directory_spreads_nothing():
    """The node was rebuilt, and gets its old disk back after a deletion has been forgotten."""
    cluster = ScriptedHosts(options=replace(FORGETFUL, probe_nanos=SECOND, compare_nanos=50 * MS))
    assert isinstance(cluster.call("n1", Put("k", b"v", "all")), Done)
    old = copy_of(cluster, "n2")
    cluster.wipe("n2")
    cluster.run_until(lambda: cluster.placement("n2").epoch == 5)
    assert isinstance(cluster.call("n1", Delete("k", "all")), Done)
    cluster.run_until(lambda: not any("v/k" in disk for disk in cluster.disks.values()))
    cluster.stop("n2")
    restore(cluster, old)
    cluster.run_until(lambda: cluster.placement("n2").epoch == 9)
    assert cluster.call("n1", Get("k", "all")).value is None


@pytest.mark.parametrize("has_later_layout", [False, True])
@pytest.mark.parametrize("witness_restarts", [False, True])
def test_backup_under_earlier_release(witness_restarts, has_later_layout):
    """The cluster has no id yet, because n3 has not been upgraded."""
    cluster = ScriptedHosts(earlier=("n1", "n2", "n3"))
    if has_later_layout:
        assert isinstance(cluster.admin("n1", "bucket", bucket="b", n="3", conflict="lww"), Done)
    write(cluster, b"ann")
    backup = copy_of(cluster, "n1").as_of_earlier_release()
    for name in ("n1", "n2"):
        cluster.upgrade(name)
        cluster.run_for(3)
    cluster.stop("n3")
    write(cluster, b"bob")
    cluster.stop("n1")
    upgraded = copy_of(cluster, "n1")
    cluster.messages.clear()
    if witness_restarts:
        cluster.crash("n2")
    cluster.earlier.add("n1")
    restore(cluster, backup)
    cluster.run_for(5)
    assert isinstance(cluster.call("n2", Put("probe", b"x", "linearizable"), 3_000), Failed)
    [stranger] = cluster.nodes["n2"].status()["strangers"]
    assert (stranger["node"], "later release" in stranger["reason"]) == ("n1", True)

    cluster.stop("n1")
    cluster.earlier.remove("n1")
    restore(cluster, upgraded)
    assert cluster.call("n2", READ, 5_000).value == b"bob"
