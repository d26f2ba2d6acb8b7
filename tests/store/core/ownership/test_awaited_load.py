"""A cluster that awaits a load serves nobody but the load, until it is told that the load has finished."""

import pytest

from stormcellar.store.core.machine import FromClient
from stormcellar.store.core.messages import (
    Access,
    Bucket,
    Create,
    Done,
    Failed,
    Get,
    MultiGet,
    NewKey,
    Put,
    Request,
    Scan,
    Transact,
    Watch,
)
from stormcellar.store.core.ownership.layout import AWAITS_LOAD
from tests.support.random_driver import calm
from tests.support.releases import GOSSIP

READ = Get("k", "linearizable")
BODIES = [
    READ,
    Get("k", "one"),
    Get("k", "linearizable", stale_ms=1_000),
    Put("k", b"early", "quorum"),
    MultiGet(("k",), "quorum"),
    Scan("", "", 10, "linearizable"),
    Watch("", False, "", b"", 0),
    Transact((Access("read", "k"),)),
    Create((NewKey("k", b"early"),)),
]


@pytest.fixture
def cluster():
    return calm(options=GOSSIP, early_timers=0.0, buckets=(Bucket(AWAITS_LOAD, 3, "lww"),))


def load(cluster, body):
    responses = []
    cluster.last_request = client = cluster.last_request + 1
    cluster.waiting[client] = ("n1", responses.append)
    cluster.step("n1", FromClient(client, Request(client, 5_000, body, loads=True)))
    cluster.run_until(lambda: bool(responses))
    assert isinstance(responses[0], Done)


def assert_refuses_all(cluster):
    for name in cluster.names:
        assert cluster.nodes[name].status()["awaits_load"]
        for body in BODIES:
            response = cluster.call(name, body)
            assert isinstance(response, Failed), body
            assert (response.code, "kv load" in response.text) == ("unavailable", True)


def test_wait_outlasts_every_change(cluster):
    assert_refuses_all(cluster)
    load(cluster, Put("k", b"v", "linearizable"))
    assert isinstance(cluster.admin("n1", "bucket", bucket="b", n="3", conflict="set"), Done)
    cluster.add("n4")
    cluster.run_until(lambda: len(cluster.serving()) == 4 and not cluster.newest().joint)
    cluster.wipe("n2")
    for name in cluster.names:
        cluster.crash(name)
    cluster.run_for(15)
    assert_refuses_all(cluster)

    assert isinstance(cluster.admin("n4", "loaded"), Done)
    cluster.run_for(3)
    assert [cluster.call(name, READ).value for name in cluster.names] == [b"v"] * 4
    assert [bucket.name for bucket in cluster.newest().layout.buckets] == ["b"]


def test_end_reaches_absent_nodes(cluster):
    """The configuration of n3 still says that it awaits a load, also when it is rebuilt."""
    cluster.run_for(3)
    cluster.stop("n3")
    load(cluster, Put("k", b"v", "linearizable"))
    assert isinstance(cluster.admin("n1", "loaded"), Done)
    assert cluster.call("n1", READ).value == b"v"
    for act in (cluster.restart, cluster.crash, cluster.wipe):
        act("n3")
        cluster.run_for(15)
        assert cluster.call("n3", READ).value == b"v"


def test_ordinary_cluster_is_unchanged():
    cluster = calm()
    assert isinstance(cluster.admin("n1", "loaded"), Done)
    assert (cluster.newest().epoch, "awaits_load" in cluster.nodes["n1"].status()) == (1, False)
