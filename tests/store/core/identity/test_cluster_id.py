"""A cluster agrees on one id, and a directory of another cluster changes nothing on either side."""

import pytest

from stormcellar.store.core.machine import WrongDirectory
from stormcellar.store.core.messages import Done, Get, Put
from stormcellar.store.core.ownership.layout import first_layout
from tests.support.random_driver import VNODES, MemoryDisk, RandomDriver
from tests.support.random_members import RandomMembers
from tests.support.releases import GOSSIP, ScriptedHosts
from tests.support.seeds import seeds
from tests.support.visitors import VISITOR, foreign_directory

FIRST = ("n1", "n2", "n3")
READ = Get("k", "linearizable")


def with_a_key(**options):
    cluster = ScriptedHosts(**options)
    assert isinstance(cluster.call("n1", Put("k", b"ours", "linearizable")), Done)
    cluster.run_for(5)
    return cluster


def refused_by(cluster, name):
    return [stranger["node"] for stranger in cluster.nodes[name].status()["strangers"]]


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(8))
def test_one_id_despite_faults(seed):
    """The members change and crash from the very first moment on, and nobody is taken for a stranger."""
    cluster = RandomDriver(seed, 5, options=GOSSIP, loss=0.1)
    members, ids = RandomMembers(cluster), set()
    for _ in range(12):
        cluster.rng.choice((members.change, members.stop_or_restart))()
        cluster.run_for(cluster.rng.choice((0.001, 0.02, 0.5)))
        ids |= {node.identity.cluster_id for node in cluster.nodes.values()}
        assert not any(node.counters["event_stranger-refused"] for node in cluster.nodes.values())
    members.settle()
    cluster.run_for(15)
    (cluster_id,) = {cluster.nodes[name].identity.cluster_id for name in cluster.newest().names}
    assert ids | {0} <= {0, cluster_id} != {0}


@pytest.mark.parametrize("has_id", [True, False])
@pytest.mark.parametrize("epoch", [1, 5])
@pytest.mark.parametrize("name", ["n3", "n4"])
def test_node_from_before_restore(name, epoch, has_id):
    cluster = with_a_key()
    directory = foreign_directory(name, FIRST, ["k"], epoch)
    directory = directory if has_id else directory.as_of_earlier_release()
    theirs = directory.disk["p/k"]
    cluster.stop("n3")
    with cluster.visited_by(directory, "n3" if name == "n3" else VISITOR):
        cluster.run_for(15)
        assert (refused_by(cluster, "n1"), "n1" in refused_by(cluster, VISITOR)) == ([name], True)
        if name == "n3":
            assert cluster.call("n1", READ).code == "unavailable"
        else:
            assert cluster.call("n1", READ).value == b"ours"
    cluster.run_for(6)
    assert cluster.call("n1", READ).value == b"ours"
    assert (cluster.newest().epoch, directory.disk["p/k"]) == (1, theirs)


@pytest.mark.parametrize("earlier", [(), ("n3",)])
def test_join_of_tried_node(earlier):
    cluster = with_a_key(earlier=earlier)
    ids = cluster.ids()
    with cluster.visited_by(foreign_directory("n4", ("n4",), ["k"], 3)):
        birth = cluster.instance_id(VISITOR)
        failed = cluster.admin("n1", "join", node="n4", birth=birth, address=VISITOR)
        assert (failed.code, "move its data directory away" in failed.text) == ("bad-request", True)
        cluster.run_for(10)
    assert (cluster.newest().epoch, cluster.ids(), cluster.call("n1", READ).value) == (1, ids, b"ours")


def test_layout_of_earlier_stranger():
    """Neither side has an id, and the stranger shows nothing but its layout."""
    cluster = with_a_key(earlier=("n3", VISITOR))
    cluster.stop("n3")
    with cluster.visited_by(foreign_directory("n4", FIRST, ["k"], 3).as_of_earlier_release()):
        cluster.run_for(10)
        assert refused_by(cluster, "n1") == ["n4"]
    assert (cluster.newest().epoch, cluster.call("n1", READ).value) == (1, b"ours")


@pytest.mark.parametrize("order", [FIRST, FIRST[::-1]])
def test_id_after_rolling_upgrade(order):
    cluster = with_a_key(earlier=FIRST)
    for number, name in enumerate(order, 4):
        assert cluster.ids() == {0}
        cluster.upgrade(name)
        assert isinstance(cluster.join(f"n{number}", by="n2"), Done)
        assert cluster.call(name, READ).value == b"ours"
    cluster.run_for(15)
    assert len(cluster.ids() - {0}) == len(cluster.ids()) == 1


def test_earlier_release_refused_afterwards():
    cluster = with_a_key()
    cluster.earlier.add("n4")
    cluster.add("n4")
    failed = cluster.admin("n1", "join", node="n4", birth=cluster.instance_id("n4"), address="n4")
    assert (failed.code, "upgrade it" in failed.text) == ("bad-request", True)


def test_founders_beside_tried_node():
    """They would otherwise join its cluster, which has one replica of each key."""
    cluster = ScriptedHosts()
    for name in FIRST:
        cluster.disks[name] = MemoryDisk()
    cluster.disks["n1"] = foreign_directory("n1", ("n1",), ["k"], 3).disk
    for name in FIRST:
        cluster.crash(name)
    cluster.messages.clear()
    cluster.run_for(10)
    assert (cluster.placement("n2").epoch, refused_by(cluster, "n2")) == (1, ["n1"])


@pytest.mark.parametrize("has_id", [True, False])
@pytest.mark.parametrize("name", ["n3", "n4"])
def test_trial_in_first_layout(name, has_id):
    directory = foreign_directory(name, (name,), ["k"], 1)
    directory = directory if has_id else directory.as_of_earlier_release()
    with pytest.raises(WrongDirectory), ScriptedHosts().visited_by(directory):
        pass


@pytest.mark.parametrize("has_keys", [True, False])
def test_peers_edited_afterwards(has_keys):
    cluster = with_a_key() if has_keys else ScriptedHosts()
    cluster.first = first_layout((*FIRST, "n4"), 3, VNODES)
    if has_keys:
        with pytest.raises(WrongDirectory, match="configured for n1, n2, n3, n4"):
            cluster.crash("n1")
    else:
        cluster.crash("n1")
        assert "n4" in cluster.placement("n1").names
