"""Buckets with few replicas: no client can create one, and those that exist hold up no move in silence."""

import pytest

from stormcellar.store.core.messages import Bucket, Done, Failed, Get, Put, Scan
from stormcellar.store.core.ownership import changes
from tests.support.releases import GOSSIP
from tests.support.scripted_driver import ScriptedDriver

KEYS = [f"cache/{number}" for number in range(12)]
LEVELS = ("linearizable", "quorum")


def with_bucket(n, nodes=4):
    """A cluster with keys in a bucket that an earlier release has created."""
    cluster = ScriptedDriver(nodes, GOSSIP)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(changes, "fewest_replicas", lambda layout: 1)
        assert isinstance(cluster.admin("n1", "bucket", bucket="cache", n=str(n), conflict="lww"), Done)
    for key in (*KEYS, "other"):
        for level in LEVELS:
            assert isinstance(cluster.call("n1", Put(key, b"v", level)), Done)
    return cluster


def change(cluster, kind):
    """Loses n2, and begins a change of this kind."""
    if kind == "rebuild":
        cluster.wipe("n2")
        return
    cluster.stop("n2")
    cluster.run_for(15)
    if kind == "leave":
        cluster.ask_admin("n1", "leave", lambda response: None, node="n2")
        return
    cluster.add("n5", with_seeds=False)
    names = {"node": "n2", "by": "n5"} if kind == "replace" else {"node": "n5"}
    birth = cluster.instance_id("n5")
    cluster.ask_admin("n1", kind, lambda response: None, birth=birth, address="n5", **names)


def transfers(cluster):
    running = [name for name in cluster.nodes if name not in cluster.stopped]
    return {name: cluster.nodes[name].status().get("transfer", {}) for name in running}


def reasons(cluster):
    return {transfer.get("blocked") for transfer in transfers(cluster).values()} - {None}


def absent(cluster, keys):
    reads = [(key, cluster.call("n1", Get(key, level))) for key in keys for level in LEVELS]
    return {key for key, read in reads if not isinstance(read, Failed) and read.value is None}


@pytest.mark.parametrize(("name", "n"), [("cache", "1"), ("cache", "2"), ("\0cache", "3")])
def test_harmful_bucket_is_refused(name, n):
    cluster = ScriptedDriver(3)
    assert cluster.admin("n1", "bucket", bucket=name, n=n, conflict="stream").code == "bad-request"
    assert not cluster.newest().buckets


@pytest.mark.parametrize("kind", ["rebuild", "replace", "leave", "join"])
@pytest.mark.parametrize("n", [1, 2, 3])
def test_one_lost_node(n, kind):
    cluster = with_bucket(n)
    change(cluster, kind)
    cluster.run_for(20)
    assert cluster.newest().joint == bool(reasons(cluster)) == (n == 1)
    for reason in reasons(cluster):
        assert all(word in reason for word in ("n2", "cache", "salvage" if kind == "join" else "abandon n2"))
    assert not absent(cluster, KEYS)
    if n > 1 and kind != "join":
        assert {cluster.call("n1", Get(key, level)).value for key in KEYS for level in LEVELS} == {b"v"}


def test_listing_during_blocked_rebuild():
    cluster = with_bucket(1, nodes=3)
    change(cluster, "rebuild")
    cluster.run_until(lambda: bool(reasons(cluster)))
    for level in LEVELS:
        assert cluster.call("n1", Scan("", "", 100, level)).code == "unavailable"
        assert list(dict(cluster.call("n1", Scan("", "", 100, level, without=("cache",))).items)) == ["other"]


def test_existing_bucket_may_be_repeated():
    cluster = with_bucket(2)
    assert isinstance(cluster.admin("n1", "bucket", bucket="cache", n="2", conflict="lww"), Done)
    assert cluster.newest().layout.buckets == (Bucket("cache", 2, "lww"),)


def test_return_ends_the_block():
    cluster = with_bucket(1)
    change(cluster, "replace")
    cluster.run_until(lambda: bool(reasons(cluster)))
    cluster.restart("n2")
    cluster.run_until(lambda: not cluster.newest().joint)
    assert not reasons(cluster)
    assert not absent(cluster, KEYS)


def test_abandoning_ends_the_block():
    cluster = with_bucket(1)
    lost = {key for key in KEYS if cluster.replicas(key) == ("n2",)}
    for _ in range(3):
        cluster.call("n2", Put(min(lost), b"v", "linearizable"))
    revision = cluster.call("n1", Get(min(lost), "linearizable", revisions=True)).revision
    assert cluster.admin("n1", "abandon", node="n2").code == "bad-request"
    change(cluster, "rebuild")
    cluster.run_for(20)
    for name, transfer in transfers(cluster).items():
        assert cluster.admin(name, "abandon", node="n3").code == "bad-request"
        if transfer.get("lost"):
            assert isinstance(cluster.admin(name, "abandon", node="n2"), Done)
    cluster.run_until(lambda: "n2" in cluster.serving() and not cluster.newest().joint)
    assert absent(cluster, [*KEYS, "other"]) == lost
    cluster.call("n1", Put(min(lost), b"new", "linearizable"))
    assert cluster.call("n1", Get(min(lost), "linearizable", revisions=True)).revision > revision
