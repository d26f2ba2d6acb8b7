"""Revisions and expiry of linearizable keys, on nodes without I/O."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from stormcellar.store.core.machine import Send
from stormcellar.store.core.messages import (
    Access,
    Cas,
    Compared,
    Delete,
    Done,
    Get,
    Increment,
    Put,
    RegisterInstance,
    Scan,
    Transact,
    Transacted,
)
from stormcellar.store.core.options import SECOND
from tests.support.scripted_driver import FORGETFUL, ScriptedDriver

LEVEL = "linearizable"


def entry(cluster, key="k", node="n1"):
    found = cluster.call(node, Get(key, LEVEL, revisions=True))
    return found.value, found.revision


def transact(cluster, *steps, node="n1", commit="consensus"):
    response = cluster.call(node, Transact(tuple([Access(*step) for step in steps]), commit))
    return response.values if isinstance(response, Transacted) else response.code


def stored(cluster, key="k"):
    return [cluster.disks[name].get(f"p/{key}") for name in cluster.names]


def test_revision_outlives_forgotten_key():
    cluster, revisions = ScriptedDriver(3, FORGETFUL), []
    for name in cluster.names:
        for _ in range(3):
            cluster.call(name, Put("k", b"same", LEVEL))
            revisions.append(entry(cluster)[1])
        cluster.call(name, Delete("k", LEVEL))
        assert entry(cluster) == (None, 0)
        cluster.run_until(lambda: not any(stored(cluster)))
        for each in cluster.names:
            cluster.restart(each)
        cluster.run_for(1)
    assert revisions == sorted(set(revisions))


@pytest.mark.parametrize("commit", ["consensus", "two-phase"])
def test_transaction_returns_final_revisions(commit):
    cluster, before = ScriptedDriver(3), [0, 0]
    for node in ("n1", "n1", "n2"):
        steps = [("revision", key, b"%d" % was) for key, was in zip("ab", before, strict=True)]
        steps += [("write", "a", b"1"), ("write", "b", b"1"), ("stat", "a"), ("stat", "b")]
        after = [int(each) for each in transact(cluster, *steps, node=node, commit=commit)[-2:]]
        assert all(new > old for new, old in zip(after, before, strict=True))
        assert [entry(cluster, key, "n3")[1] for key in "ab"] == after
        cluster.run_for(1)
        assert [entry(cluster, key, "n3")[1] for key in "ab"] == after
        assert transact(cluster, *steps, commit=commit) == "mismatch"
        before = after


def test_old_value_gets_lasting_revision():
    cluster = ScriptedDriver(3)
    cluster.call("n1", Put("k", b"old", LEVEL))
    cluster.run_for(1)
    for name, held in zip(cluster.names, stored(cluster), strict=True):
        cluster.disks[name]["p/k"] = replace(held, state=replace(held.state, revision=0))
        cluster.restart(name)
    cluster.run_for(1)
    assert transact(cluster, ("revision", "k", b"0")) == "mismatch"
    [(_, found)] = cluster.call("n2", Scan("", "", 10, LEVEL, revisions=True)).items
    assert found.revision > 0
    assert entry(cluster) == (b"old", found.revision)


def test_refused_beside_earlier_release():
    class Mixed(ScriptedDriver):
        def _arrive(self, source, peer, send):
            if isinstance(send.message, Compared | RegisterInstance) and source == "n3":
                send = Send(peer, replace(send.message, revisions=False))
            super()._arrive(source, peer, send)

    cluster = Mixed(3)
    for body in (Put("k", b"v", LEVEL, 1000), Get("k", LEVEL, revisions=True)):
        assert "n3 must be updated" in cluster.call("n1", body).text
    assert transact(cluster, ("write", "a", b"1"), ("incr", "b", b"2")) == (None, b"2")


@pytest.mark.parametrize(
    "looks",
    [
        lambda cluster: entry(cluster)[0] is None,
        lambda cluster: not cluster.call("n1", Scan("", "", 10, LEVEL)).items,
        lambda cluster: transact(cluster, ("read", "k"), ("read", "other")) == (None, None),
        lambda cluster: cluster.call("n1", Cas("k", b"v", b"w", LEVEL)).code == "mismatch",
    ],
)
def test_expired_key_never_comes_back(looks, monkeypatch):
    monkeypatch.setattr("stormcellar.store.core.transactions.expiries.BATCH", 0)
    cluster = ScriptedDriver(3)
    cluster.call("n1", Put("k", b"v", LEVEL, 2000))
    cluster.run_for(1)
    assert entry(cluster)[0] == b"v"
    cluster.now += 2 * SECOND
    assert looks(cluster)
    cluster.clock_lag = dict.fromkeys(cluster.names, 3600 * SECOND)
    for name in cluster.names:
        cluster.restart(name)
    assert entry(cluster, node="n2") == (None, 0)


def test_key_expires_without_read():
    cluster = ScriptedDriver(3)
    cluster.call("n1", Put("k", b"v", LEVEL, 2000))
    revision = entry(cluster)[1]
    cluster.run_for(1.5)
    assert transact(cluster, ("ttl", "k", b"2000"), ("stat", "k")) == (None, b"%d" % revision)
    cluster.run_for(1)
    assert all(held.state.value == b"v" for held in stored(cluster))
    cluster.run_until(lambda: all(held.state.value is None for held in stored(cluster)), 3)


def test_one_wrong_clock_expires_nothing():
    cluster = ScriptedDriver(3)
    cluster.clock_lag["n2"] = -3600 * SECOND
    cluster.restart("n2")
    cluster.run_for(1)
    cluster.call("n1", Put("k", b"v", LEVEL, 60_000))
    assert entry(cluster, node="n2")[0] == b"v"


def test_only_write_clears_ttl():
    cluster = ScriptedDriver(3)
    cluster.call("n1", Put("k", b"1", LEVEL, 60_000))
    assert cluster.call("n1", Increment("k", -3, LEVEL)).count == -2
    assert cluster.call("n1", Get("k", LEVEL)).expires_ms
    assert isinstance(cluster.call("n1", Put("k", b"1", LEVEL)), Done)
    assert not cluster.call("n1", Get("k", LEVEL)).expires_ms


@pytest.mark.parametrize(
    "steps",
    [
        [("ttl", "k", b"-1")],
        [("revision", "k", b"seven")],
        [("incr", "k", None)],
        [("stat", "k", b"1")],
        [("write", "k", b"text"), ("incr", "k", b"1")],
        [("write", "k", b"%d" % (2**63 - 1)), ("incr", "k", b"1")],
    ],
)
def test_bad_numbers_change_nothing(steps):
    cluster = ScriptedDriver(3)
    assert transact(cluster, *steps) == "bad-request"
    assert entry(cluster) == (None, 0)
