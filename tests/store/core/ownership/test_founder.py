"""Empty nodes only begin a cluster when an operator founds it, and that cannot happen twice."""

import pytest
from msgspec.structs import replace

from stormcellar.store.core.messages import Done, Get, Put
from stormcellar.store.core.ownership.registration import FOUNDER, NO_FOUNDER
from tests.support.random_driver import RandomDriver
from tests.support.releases import GOSSIP, ScriptedHosts
from tests.support.seeds import seeds

WRITE, READ = Put("k", b"v", "linearizable"), Get("k", "linearizable")


def emptied(cluster, *names):
    names = names or cluster.names
    for name in names:
        cluster.stop(name)
    cluster.messages.clear()
    for name in names:
        cluster.disks[name].clear()
        cluster.disks[name][FOUNDER] = NO_FOUNDER
    for name in names:
        cluster.restart(name)
    return cluster


def standings(cluster):
    return [cluster.nodes[name].membership_status for name in cluster.names]


@pytest.mark.parametrize("nodes", [1, 2, 3, 5])
def test_empty_nodes_wait(nodes):
    cluster = emptied(ScriptedHosts(nodes))
    cluster.run_for(20)
    assert standings(cluster) == ["empty"] * nodes
    refused = cluster.call("n1", READ)
    assert (refused.code, "kv found" in refused.text) == ("unavailable", True)


@pytest.mark.parametrize("nodes", [1, 2, 3, 5])
def test_one_request_founds_the_cluster(nodes):
    cluster = emptied(ScriptedHosts(nodes))
    assert isinstance(cluster.admin(cluster.names[-1], "found"), Done)
    cluster.run_for(5)
    assert standings(cluster) == ["serves"] * nodes
    assert isinstance(cluster.call("n1", WRITE), Done)
    assert len(cluster.ids() - {0}) == 1
    for name in cluster.names:
        cluster.crash(name)
        assert cluster.admin(name, "found").code == "bad-request"
    assert cluster.call("n1", READ).value == b"v"


def test_late_node_is_no_founder():
    cluster = emptied(ScriptedHosts(5))
    cluster.stop("n5")
    assert isinstance(cluster.admin("n1", "found"), Done)
    cluster.run_for(5)
    cluster.restart("n5")
    cluster.run_until(lambda: "n5" in cluster.serving())
    assert cluster.disks["n5"][FOUNDER] == NO_FOUNDER


def test_founding_waits_for_nodes():
    cluster = emptied(ScriptedHosts(3))
    cluster.stop("n3")
    late = cluster.admin("n1", "found")
    assert (late.code, late.text.endswith(": n3")) == ("timeout", True)
    cluster.crash("n1")
    cluster.restart("n3")
    cluster.run_until(lambda: len(cluster.serving()) == 3)


@pytest.mark.parametrize("lost", [("n1",), ("n1", "n2")])
def test_second_founding_is_refused(lost):
    cluster = ScriptedHosts(3)
    cluster.call("n1", WRITE)
    assert emptied(cluster, *lost).admin("n1", "found").code == "bad-request"


def test_lone_founder_meets_its_cluster():
    cluster = ScriptedHosts(1)
    for name in ("n2", "n3"):
        assert isinstance(cluster.join(name, by="n1"), Done)
    cluster.run_for(5)
    ids = cluster.ids()
    assert emptied(cluster, "n1").admin("n1", "found").code == "bad-request"
    cluster.run_for(20)
    assert cluster.ids() == ids


def test_damaged_records_prevent_founding():
    cluster = ScriptedHosts(3)
    cluster.options = replace(GOSSIP, has_lost_data=True)
    refused = emptied(cluster).admin("n1", "found")
    assert (refused.code, "kv salvage" in refused.text) == ("bad-request", True)


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(20))
def test_founding_despite_faults(seed):
    cluster = emptied(RandomDriver(seed, 3 + seed % 3, options=GOSSIP, loss=0.1))
    while not any(node.counters["event_founding"] for node in cluster.nodes.values()):
        cluster.ask_admin(cluster.rng.choice(cluster.names), "found", lambda response: None)
        cluster.run_for(1)
    cluster.run_for(1)
    for _ in range(5):
        cluster.crash(cluster.rng.choice(cluster.names))
        cluster.run_for(cluster.rng.choice((0.001, 0.05)))
    cluster.run_until(lambda: cluster.serving() == list(cluster.names))


def with_one_damaged(nodes):
    cluster = emptied(ScriptedHosts(nodes))
    cluster.options = replace(GOSSIP, has_lost_data=True)
    return emptied(cluster, "n3")


@pytest.mark.parametrize("nodes", [3, 5])
def test_damaged_peer_prevents_founding(nodes):
    refused = with_one_damaged(nodes).admin("n1", "found")
    assert (refused.code, refused.text.startswith("n3 has damaged")) == ("bad-request", True)


def test_damaged_node_joins_no_founding():
    cluster = emptied(ScriptedHosts(3))
    cluster.stop("n3")
    assert cluster.admin("n1", "found").code == "timeout"
    cluster.options = replace(GOSSIP, has_lost_data=True)
    emptied(cluster, "n3").run_for(20)
    assert standings(cluster) == ["enrolling", "enrolling", "lost"]


def test_empty_node_refuses_operators():
    refused = emptied(ScriptedHosts(3)).admin("n1", "bucket", bucket="b", n="3", conflict="lww")
    assert (refused.code, "kv found" in refused.text) == ("unavailable", True)
