"""A compare that fails is a read."""

from __future__ import annotations

import pytest

from stormcellar.store.core.messages import Accept, Access, Cas, Done, Get, Prepare, Put, Transact
from tests.support.scripted_driver import ScriptedDriver

LEVEL = "linearizable"


@pytest.mark.parametrize("node", ["n1", "n2"])
@pytest.mark.parametrize(
    "body",
    [
        Cas("k", None, b"mine", LEVEL),
        Cas("absent", b"v", b"mine", LEVEL),
        Transact((Access("revision", "k", b"0"), Access("write", "k", b"mine"), Access("ttl", "k", b"9000"))),
    ],
)
def test_failed_compare_writes_nothing(node, body):
    cluster = ScriptedDriver(3)
    cluster.call("n1", Put("k", b"v", LEVEL))
    cluster.run_for(1)
    before = {name: dict(disk) for name, disk in cluster.disks.items()}
    assert cluster.call(node, body).code == "mismatch"
    cluster.run_for(1)
    assert cluster.disks == before
    cluster.is_lost = lambda source, peer, message: isinstance(message, Prepare)
    assert isinstance(cluster.call("n1", Put("k", b"in one round", LEVEL)), Done)


@pytest.mark.parametrize("has_promises", [False, True])
def test_outdated_node_does_not_mismatch(has_promises):
    cluster = ScriptedDriver(3)
    cluster.call("n3" if has_promises else "n1", Put("k", b"old", LEVEL))
    cluster.run_for(1)
    cluster.isolate("n3")
    cluster.call("n1", Put("k", b"new", LEVEL))
    cluster.heal()
    assert isinstance(cluster.call("n3", Cas("k", b"new", b"newer", LEVEL)), Done)


def test_mismatch_with_unchosen_value_lasts():
    """Only n1 has accepted the value. Whoever is told that it is there must find it later."""
    cluster = ScriptedDriver(3)
    cluster.call("n1", Put("k", b"old", LEVEL))
    cluster.run_for(1)
    cluster.is_lost = lambda source, peer, message: isinstance(message, Accept)
    assert cluster.call("n1", Put("k", b"new", LEVEL), 500).code == "timeout"
    cluster.run_for(1)
    cluster.is_lost = lambda source, peer, message: False
    cluster.isolate("n3")
    assert cluster.call("n1", Cas("k", b"old", b"mine", LEVEL)).code == "mismatch"
    cluster.heal()
    cluster.isolate("n1")
    assert cluster.call("n3", Get("k", LEVEL)).value == b"new"


def test_mismatch_rules_out_own_proposal():
    """The first attempt has only reached the last replica, and the second one finds another value."""
    cluster = ScriptedDriver(5)
    (first, second, last), (proposer, rival) = cluster.replicas("k"), cluster.others("k")
    cluster.call(rival, Put("k", b"old", LEVEL))
    cluster.run_for(1)
    cluster.is_lost = lambda source, peer, message: isinstance(message, Accept) and peer != last
    cluster.call(rival, Put("k", b"unchosen", LEVEL))
    cluster.isolate(second)
    responses = []
    cluster.ask(proposer, Cas("k", b"unchosen", b"mine", LEVEL), responses.append, 10_000)
    cluster.run_until(lambda: cluster.nodes[last]._replica.acceptor("k").state.value == b"mine")
    cluster.isolate(last)
    cluster.call(rival, Put("k", b"only outbids", LEVEL))
    cluster.is_lost = lambda source, peer, message: False
    cluster.run_until(lambda: bool(responses))
    assert responses[0].code == "mismatch"
    cluster.isolate(first)
    assert cluster.call(last, Get("k", LEVEL), 2_000).value == b"old"
