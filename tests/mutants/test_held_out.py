"""The proofs for `held_out.toml` that need an exact order of events. Each test fails under its mutant."""

from stormcellar.store.core.messages import Done, Get, Pull, Put
from tests.support.scripted_driver import ScriptedDriver, key_of


def test_first_scene():
    cluster = ScriptedDriver(3)
    key = key_of((("n1", "n2", "n3", "n4"), {"n2", "n3", "n4"}))
    cluster.is_lost = lambda source, peer, message: peer == "n3"
    assert isinstance(cluster.call("n1", Put(key, b"v", "linearizable")), Done)
    cluster.run_for(1)
    cluster.is_lost = lambda source, peer, message: peer != "n3" and isinstance(message, Pull)
    cluster.join("n4", by="n1")
    cluster.is_lost = lambda source, peer, message: False
    cluster.run_until(lambda: not any(cluster.placement(name).joint for name in cluster.names))
    cluster.stop("n2")
    assert cluster.call("n3", Get(key, "linearizable")).value == b"v"
