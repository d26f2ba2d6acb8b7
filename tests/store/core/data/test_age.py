"""A node that was paused for longer than the tombstones' grace brings no deleted key back."""

import pytest

from stormcellar.store.core.messages import DEFINITE, Delete, Done, Get, Put, Store, Stored
from stormcellar.store.core.options import SECOND
from tests.support.scripted_driver import FORGETFUL, ScriptedDriver

KEY = "cart"


def outsider(cluster):
    return cluster.others(KEY)[0]


def delete_while_paused(cluster, paused):
    """Deletes the key, waits until its tombstone is gone, and lets the paused node continue."""
    replicas = cluster.replicas(KEY)
    cluster.freeze(paused, keeps_messages=False)
    cluster.is_lost = lambda source, peer, message: False
    cluster.run_for(0.1)
    assert isinstance(cluster.call(replicas[0], Delete(KEY, "all")), Done)
    cluster.run_until(lambda: not any(cluster.record(name, KEY) for name in replicas), 300)
    cluster.thaw(paused)
    cluster.run_for(10)
    assert [cluster.record(name, KEY) for name in replicas] == [None] * 3


@pytest.mark.parametrize("level", ["quorum", "all,sloppy"])
def test_repeated_write(level):
    cluster = ScriptedDriver(5, FORGETFUL)
    paused, responses = outsider(cluster), []
    cluster.is_lost = lambda source, peer, message: peer == paused and type(message) is Stored
    cluster.ask(paused, Put(KEY, b"milk", level), responses.append)
    cluster.run_for(0.01)
    delete_while_paused(cluster, paused)
    assert not DEFINITE[responses[0].code]


@pytest.mark.parametrize("pause_after_s", [0.01, 1], ids=["before the hint", "after the hint"])
def test_hint(pause_after_s):
    cluster = ScriptedDriver(5, FORGETFUL)
    paused, missed = outsider(cluster), cluster.replicas(KEY)[2]
    cluster.is_lost = lambda source, peer, message: (source, peer, type(message)) == (paused, missed, Store)
    assert isinstance(cluster.call(paused, Put(KEY, b"milk", "quorum")), Done)
    cluster.run_for(pause_after_s)
    delete_while_paused(cluster, paused)


def test_read_repair():
    cluster = ScriptedDriver(5, FORGETFUL)
    paused, (first, second, third) = outsider(cluster), cluster.replicas(KEY)
    cluster.is_lost = lambda source, peer, message: peer == second
    cluster.call(first, Put(KEY, b"milk", "quorum"))
    cluster.is_lost = lambda source, peer, message: peer == third
    assert cluster.call(paused, Get(KEY, "quorum")).value == b"milk"
    delete_while_paused(cluster, paused)


@pytest.mark.parametrize("lag_s", [3600, -3600])
def test_one_wrong_clock_refuses_nothing(lag_s):
    cluster = ScriptedDriver(3, FORGETFUL)
    cluster.clock_lag["n1"] = lag_s * SECOND
    cluster.crash("n1")
    cluster.run_until(lambda: all(cluster.nodes[name].clocks.agreed() for name in cluster.names))
    cluster.run_for(2)
    for name in cluster.names:
        assert isinstance(cluster.call(name, Put(KEY, b"milk", "all")), Done)
