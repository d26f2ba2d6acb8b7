"""Many linearizable keys are created in one request."""

from collections import Counter

import pytest

from stormcellar.store.core.messages import VALUE_BYTES_MAX, AcceptMany, Create, Get, NewKey, PrepareMany, Put
from tests.support.random_driver import calm
from tests.support.register_clients import RegisterClients
from tests.support.scripted_driver import ScriptedDriver
from tests.support.seeds import seeds

LEVEL = "linearizable"


def test_existing_keys_are_kept():
    cluster = ScriptedDriver(5)
    cluster.call("n2", Put("k3", b"old", LEVEL))
    keys = [f"k{number}" for number in range(20)]
    created = cluster.call("n1", Create(tuple([NewKey(key, b"new") for key in keys])))
    assert created.confirmed == tuple([key != "k3" for key in keys])
    assert [cluster.call("n4", Get(key, LEVEL)).value for key in keys] == [b"new"] * 3 + [b"old"] + [
        b"new"
    ] * 16


def test_each_owner_gets_two_messages():
    cluster = ScriptedDriver(9)
    received = Counter()

    def count(source, peer, message):
        received[peer] += isinstance(message, PrepareMany | AcceptMany)
        return False

    cluster.is_lost = count
    created = cluster.call("n1", Create(tuple([NewKey(f"k{number}", b"v") for number in range(200)])))
    assert all(created.confirmed)
    assert max(received.values()) == 2


def test_votes_count_for_each_key():
    cluster = ScriptedDriver(6)
    cluster.is_lost = lambda source, peer, message: isinstance(message, AcceptMany) and peer in ("n2", "n3")
    keys = [f"k{number}" for number in range(40)]
    created = cluster.call("n1", Create(tuple([NewKey(key, b"v") for key in keys])))
    assert created.confirmed == tuple([not {"n2", "n3"} <= set(cluster.replicas(key)) for key in keys])
    assert set(created.confirmed) == {True, False}


def test_created_revisions_and_expiry():
    cluster = ScriptedDriver(3)
    cluster.admin("n2", "revisions", above="5000")
    assert cluster.call("n1", Create((NewKey("k", b"1", 60_000),)), 2_000).confirmed == (True,)
    first = cluster.call("n2", Get("k", LEVEL, revisions=True))
    assert first.expires_ms > 0
    cluster.call("n3", Put("k", b"2", LEVEL))
    assert 5_000 < first.revision < cluster.call("n2", Get("k", LEVEL, revisions=True)).revision


def test_minority_confirms_nothing():
    cluster = ScriptedDriver(3)
    cluster.is_lost = lambda source, peer, message: isinstance(message, AcceptMany)
    assert cluster.call("n1", Create((NewKey("k", b"1"),))).confirmed == (False,)


@pytest.mark.parametrize(("other", "size"), [("k", 1), ("\0layout/2", 1), ("large", VALUE_BYTES_MAX)])
def test_invalid_creation_is_refused(other, size):
    body = Create((NewKey("k", bytes(2_000)), NewKey(other, bytes(size))))
    assert ScriptedDriver(1).call("n1", body).code == "bad-request"


@pytest.mark.parametrize("seed", seeds(20))
def test_concurrent_creations_are_linearizable(seed):
    cluster = calm(3, seed, loss=0.05, duplicates=0.1)
    for number in range(10):
        clients = RegisterClients(cluster, LEVEL, f"k{number}")
        clients.kinds = ["create", "create", "read", "write"]
        for _ in range(6):
            clients.invoke()
            for _ in range(cluster.rng.choice((0, 3, 20))):
                cluster.advance()
        cluster.run_until(lambda: not cluster.waiting)
        assert clients.is_linearizable()
