"""A new owner copies chosen states, and only those."""

import pytest
from msgspec.structs import replace

from stormcellar.store.core.machine import FromPeer
from stormcellar.store.core.messages import (
    Acceptor,
    Delete,
    Done,
    Get,
    Obtain,
    Prepare,
    Pull,
    Pulled,
    Put,
    Register,
)
from stormcellar.store.core.options import SECOND
from stormcellar.store.core.ownership import sources
from tests.support.scripted_driver import FORGETFUL, ScriptedDriver, key_of

KEY = key_of((("n1", "n2", "n3", "n4"), {"n1", "n2", "n4"}))


def acceptor(promised, accepted, value):
    return Acceptor((promised, "n1"), (accepted, "n1"), Register(value, 1, ()))


def with_acceptors(*acceptors):
    cluster = ScriptedDriver(3)
    for disk, held in zip(cluster.disks.values(), acceptors, strict=True):
        disk[f"p/{KEY}"] = held
    return cluster


def moved(cluster):
    """The acceptor of n4 after its join."""
    assert isinstance(cluster.join("n4", by="n1"), Done)
    return cluster.disks["n4"][f"p/{KEY}"]


def test_copy_keeps_highest_promise():
    cluster = with_acceptors(acceptor(6, 5, b"a"), acceptor(90, 5, b"a"), acceptor(90, 5, b"a"))
    assert moved(cluster) == acceptor(90, 5, b"a")


def test_rebuild_needs_no_new_ballot():
    cluster = with_acceptors(*[acceptor(6, 5, b"a")] * 3)
    cluster.wipe("n2")
    cluster.run_until(lambda: "n2" in cluster.serving() and not cluster.newest().joint)
    assert [cluster.disks[name][f"p/{KEY}"] for name in ("n1", "n3")] == [acceptor(6, 5, b"a")] * 2
    assert cluster.disks["n2"][f"p/{KEY}"].accepted == (5, "n1")


def test_minority_state_is_not_copied():
    """Together with n1, the copy would look like a majority of the new owners."""
    cluster = with_acceptors(acceptor(7, 7, b"b"), acceptor(9, 5, b"a"), acceptor(9, 5, b"a"))
    assert moved(cluster) == acceptor(9, 5, b"a")


def test_disagreement_needs_new_ballot():
    cluster = with_acceptors(acceptor(7, 7, b"c"), acceptor(7, 6, b"b"), acceptor(6, 5, b"a"))
    held = moved(cluster)
    assert held.accepted > (7, "n1")
    assert held.state.value == b"c"


def as_earlier_release(cluster, names, knows_registers=True):
    """These nodes send no rows. Release 0.6.0 does not even send acceptors when it is asked for them."""

    def rewrites(source, peer, message):
        if isinstance(message, Pull) and peer in names:
            cluster.step(peer, FromPeer(source, replace(message, families="both")))
            return True
        if isinstance(message, Obtain) and not knows_registers:
            cluster.step(peer, FromPeer(source, replace(message, linearizable=False)))
            return True
        return False

    cluster.is_lost = rewrites


def test_rows_need_no_further_question():
    cluster = with_acceptors(*[acceptor(6, 5, b"a")] * 3)
    cluster.is_lost = lambda source, peer, message: isinstance(message, Obtain)
    assert moved(cluster) == acceptor(6, 5, b"a")


@pytest.mark.parametrize("earlier", [("n1",), ("n1", "n2", "n3")])
def test_witnesses_without_rows(earlier):
    cluster = with_acceptors(*[acceptor(6, 5, b"a")] * 3)
    as_earlier_release(cluster, earlier)
    assert moved(cluster) == acceptor(6, 5, b"a")


def test_copy_keeps_separate_promise():
    large = bytes(10_000)
    cluster = with_acceptors(*[acceptor(6, 5, large)] * 3)
    for name in cluster.names:
        cluster.step(name, FromPeer("n2", Prepare(1, 1, KEY, (90, "n1"))))
    assert moved(cluster) == acceptor(90, 5, large)


def test_survivor_takes_higher_promise():
    cluster = with_acceptors(acceptor(6, 5, b"a"), acceptor(6, 5, b"a"), acceptor(90_000, 5, b"a"))
    cluster.wipe("n2")
    cluster.run_until(lambda: "n2" in cluster.serving() and not cluster.newest().joint)
    assert cluster.disks["n1"][f"p/{KEY}"] == acceptor(90_000, 5, b"a")


def test_earlier_release_needs_new_ballot():
    cluster = with_acceptors(*[acceptor(6, 5, b"a")] * 3)
    as_earlier_release(cluster, cluster.names, knows_registers=False)
    held = moved(cluster)
    assert held.accepted > (6, "n1")
    assert held.state.value == b"a"


def test_late_copy_revives_nothing(monkeypatch):
    """The copy is under way for longer than it takes to forget a deletion."""
    monkeypatch.setattr(sources, "ATTEMPT_NANOS", 1_000 * SECOND)
    cluster = ScriptedDriver(3, FORGETFUL)
    cluster.call("n1", Put(KEY, b"old", "linearizable"))
    delayed = {}

    def delays(source, peer, message):
        has_rows = isinstance(message, Pulled) and bool(message.rows)
        if has_rows:
            delayed.setdefault(source, message)
        return has_rows

    cluster.is_lost = delays
    cluster.add("n4")
    cluster.run_until(lambda: len(delayed) == 2)
    assert isinstance(cluster.call("n1", Delete(KEY, "linearizable")), Done)
    cluster.run_for(40)
    for source, message in delayed.items():
        cluster.step("n4", FromPeer(source, message))
    cluster.run_until(lambda: not cluster.placement("n4").joint)
    cluster.stop("n2")
    assert cluster.call("n4", Get(KEY, "linearizable"), 2_000).value is None
