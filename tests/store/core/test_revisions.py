"""Raising the revisions of all keys, as a load of a dump does."""

from __future__ import annotations

import pytest

from stormcellar.store.core.machine import FromPeer
from stormcellar.store.core.messages import Accept, Done, Get, Put, Settle
from stormcellar.store.core.revisions import NO_KEY
from tests.support.scripted_driver import ScriptedDriver, key_of

ABOVE = 1_800_000_000_000_000


def written(cluster, node, key):
    assert isinstance(cluster.call(node, Put(key, b"v", "linearizable")), Done)
    return cluster.call(node, Get(key, "linearizable", revisions=True)).revision


@pytest.mark.parametrize("key", ["old", "new"])
@pytest.mark.parametrize("restarts", [False, True])
def test_absent_node_gives_raised_revisions(key, restarts):
    """n3 has heard nothing, and the old key has a record with a low promise."""
    cluster = ScriptedDriver(3)
    assert written(cluster, "n1", "old") < ABOVE
    cluster.isolate("n3")
    assert isinstance(cluster.admin("n1", "revisions", above=str(ABOVE)), Done)
    cluster.heal()
    for name in cluster.names if restarts else ():
        cluster.restart(name)
    assert written(cluster, "n3", key) > ABOVE


def test_new_owners_keep_raised_revisions():
    cluster = ScriptedDriver(3)
    cluster.admin("n1", "revisions", above=str(ABOVE))
    for new, old in (("n4", "n1"), ("n5", "n2"), ("n6", "n3")):
        cluster.join(new, by=old)
        cluster.admin(new, "leave", node=old)
    assert written(cluster, "n6", "new") > ABOVE


def test_minority_cannot_raise_revisions():
    cluster = ScriptedDriver(3)
    cluster.isolate("n1")
    assert cluster.admin("n1", "revisions", above="5").code == "unavailable"


@pytest.mark.parametrize("arguments", [{}, {"above": "-1"}, {"above": "9" * 17}, {"above": "1", "key": "k"}])
def test_bad_bounds_are_refused(arguments):
    assert ScriptedDriver(3).admin("n1", "revisions", **arguments).code == "bad-request"


def test_raise_is_no_forgetting():
    """The raise overtakes the creation of a key, whose retry must not take it for a forgotten deletion."""
    cluster, responses = ScriptedDriver(4), []
    replicas = ("n2", "n3", "n4")
    key = key_of((cluster.names, set(replicas)))
    cluster.ask("n1", Put(key, b"v", "linearizable"), responses.append)
    cluster.run_until(lambda: any(type(sent.message) is Accept for *_, sent in cluster.messages))
    raising = Settle(1, 1, (), False, ((NO_KEY, (1 << 50, "-")),))
    for name in replicas:
        cluster.step(name, FromPeer("n1", raising))
    cluster.run_until(lambda: bool(responses))
    assert isinstance(responses[0], Done)
