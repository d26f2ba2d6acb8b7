"""A node that hears none of the others sends clients elsewhere."""

from __future__ import annotations

from stormcellar.store.core.machine import FromClient, Reply
from stormcellar.store.core.messages import Put, Request
from stormcellar.store.core.options import Options
from tests.support.scripted_driver import ScriptedDriver

GOSSIP = Options(compare_nanos=0, scrub_nanos=0, stale_nanos=0)


def is_refused_at_once(node, level, has_alternative):
    request = Request(1, 5000, Put("k", b"v", level), has_alternative=has_alternative)
    effects = node.step(FromClient(999, request), node.now, node.wall)
    return any(isinstance(effect, Reply) and effect.response.code == "unavailable" for effect in effects)


def test_majority_is_never_cut_off():
    cluster = ScriptedDriver(3, GOSSIP)
    cluster.stop("n3")
    for _ in range(100):
        cluster.run_for(0.3)
        assert not cluster.nodes["n1"].status()["cut_off"]


def test_lone_node_refuses_at_once():
    cluster = ScriptedDriver(3, GOSSIP)
    cluster.run_for(3)
    for name in ("n2", "n3"):
        cluster.stop(name)
    cluster.run_for(3.1)
    node = cluster.nodes["n1"]
    assert node.status()["cut_off"]
    assert is_refused_at_once(node, "linearizable", True)
    assert not is_refused_at_once(node, "linearizable", False)
    assert not is_refused_at_once(node, "one", True)
