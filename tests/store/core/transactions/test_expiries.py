"""Replicas delete expired keys without a request, however many there are."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stormcellar.store.core import pages
from stormcellar.store.core.messages import Get, Put, Watch
from stormcellar.store.core.options import SECOND
from stormcellar.store.core.transactions import due_keys, expiries
from stormcellar.store.core.transactions.due_keys import DueKeys
from tests.support.scripted_driver import ScriptedDriver

LEVEL = "linearizable"


@pytest.fixture
def cluster(monkeypatch):
    """Its nodes have room for 8 keys in each queue."""
    monkeypatch.setattr(due_keys, "KEYS_MAX", 8)
    monkeypatch.setattr(expiries, "PAGE", 4)
    return ScriptedDriver(3)


def put(cluster, keys, ttl_ms):
    for key in keys:
        cluster.call("n1", Put(key, b"v", LEVEL, ttl_ms))


def present(cluster):
    """Without a read, which would delete expired keys itself."""
    return {key[2:] for key, held in cluster.disks["n1"].items() if key.startswith("p/") and held.state.value}


def restart_all(cluster):
    for name in cluster.names:
        cluster.restart(name)


@pytest.mark.parametrize("restarts", [False, True])
def test_all_keys_expire_in_turn(cluster, restarts):
    sessions = {f"session/{number}" for number in range(40)}
    put(cluster, sorted(sessions), 60_000)
    put(cluster, ["the lock"], 5_000)
    if restarts:
        restart_all(cluster)
    cluster.run_for(6)
    assert present(cluster) == sessions
    assert all(node.status()["keys_with_ttl"] <= 8 for node in cluster.nodes.values())
    cluster.run_for(56)
    assert not present(cluster)


def test_watched_key_overtakes_backlog(cluster, monkeypatch):
    """The search after the restart would need minutes to reach the lock."""
    put(cluster, [f"session/{number}" for number in range(40)], 2_000)
    put(cluster, ["the lock"], 5_000)
    monkeypatch.setattr(pages, "PAUSE_NANOS", 30 * SECOND)
    restart_all(cluster)
    cursor = cluster.call("n2", Watch("the lock", True, "", b"", 0)).cursor
    assert cluster.call("n2", Get("the lock", LEVEL, revisions=True)).value == b"v"
    watched = cluster.call("n2", Watch("the lock", True, "", cursor, 7_000), 8_000)
    assert [(key, found.value) for key, found in watched.items] == [("the lock", None)]
    assert len(present(cluster)) > 30


@given(st.dictionaries(st.text("abcdef", max_size=2), st.integers(0, 20)))
def test_due_keys_come_in_order(due):
    queue, taken = DueKeys(), []
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(due_keys, "KEYS_MAX", 4)
        is_first = True
        while is_first or queue.needs_refill:
            is_first = False
            queue.reopen()
            for key in [key for key in due if key not in taken]:
                queue.add(key, due[key])
                assert len(queue) <= 4
            taken += queue.take(20, 100)
    assert [due[key] for key in taken] == sorted(due.values())
