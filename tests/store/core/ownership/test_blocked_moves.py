"""A move needs a majority of each key's old replicas, and the status says so if that is missing."""

import pytest

from stormcellar.store.core.messages import Done
from tests.support.releases import GOSSIP
from tests.support.scripted_driver import ScriptedDriver


def with_empty_bucket(n):
    cluster = ScriptedDriver(4, GOSSIP)
    assert isinstance(cluster.admin("n1", "bucket", bucket="cache", n=str(n), conflict="lww"), Done)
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


def reasons(cluster):
    statuses = [node.status() for name, node in cluster.nodes.items() if name not in cluster.stopped]
    return {status.get("transfer", {}).get("blocked") for status in statuses} - {None}


@pytest.mark.parametrize("kind", ["rebuild", "replace", "leave", "join"])
@pytest.mark.parametrize("n", [1, 2, 3])
def test_one_lost_node(n, kind):
    cluster = with_empty_bucket(n)
    change(cluster, kind)
    cluster.run_for(20)
    assert cluster.newest().joint == bool(reasons(cluster)) == (n < 3)
    for reason in reasons(cluster):
        assert all(word in reason for word in ("n2", "cache", "kv salvage"))


def test_return_ends_the_block():
    cluster = with_empty_bucket(2)
    change(cluster, "replace")
    cluster.run_until(lambda: bool(reasons(cluster)))
    cluster.restart("n2")
    cluster.run_until(lambda: not cluster.newest().joint)
    assert not reasons(cluster)
