"""Acknowledged writes survive changes of ownership, in situations that random runs rarely reach."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from stormcellar.store.core.messages import (
    Accept,
    Cas,
    CurrentLayout,
    Delete,
    Done,
    Found,
    Get,
    Prepare,
    Put,
    Response,
    Store,
)
from stormcellar.store.core.options import SECOND
from tests.support.scripted_driver import FORGETFUL, ScriptedDriver, key_of

THREE, FOUR = ("n1", "n2", "n3"), ("n1", "n2", "n3", "n4")


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (Cas("", b"wrong", b"x", "linearizable"), Put("", b"acknowledged", "linearizable")),
        (Cas("", None, b"held by Ann", "linearizable"), Cas("", None, b"held by Bob", "linearizable")),
    ],
    ids=["put", "lock"],
)
def test_register_after_interrupted_change_and_move(first: Cas, second: Put | Cas) -> None:
    """Only n3 accepts a change, and stops. n4 replaces it, and n3 returns with its old records."""
    cluster = ScriptedDriver(3)
    key, hot = key_of((FOUR, {"n1", "n2", "n4"})), key_of((FOUR, {"n1", "n2", "n3"}))
    first, second = replace(first, key=key), replace(second, key=key)
    cluster.is_lost = lambda a, b, m: {a, b} == {"n1", "n3"}
    for i in range(50):  # the ballots of n3 run ahead
        assert isinstance(cluster.call("n3", Put(hot, b"%d" % i, "linearizable")), Done)
    cluster.is_lost = lambda a, b, m: {a, b} == {"n1", "n3"} or (a == "n3" and isinstance(m, Accept))
    assert not isinstance(cluster.call("n3", first), Done)
    cluster.stop("n3")
    cluster.is_lost = lambda a, b, m: False
    assert isinstance(cluster.join("n4", by="n1"), Done)
    done = cluster.call("n1", second)
    cluster.leave_and_return("n4", "n3", by="n1")
    read = [cluster.call(node, Get(key, "linearizable")) for node in THREE]
    values = {answer.value for answer in read if isinstance(answer, Found)}
    assert len(values) == 1
    if isinstance(done, Done):
        assert values == {second.value if isinstance(second, Put) else b"held by Bob"}


def test_ballot_reused_after_restart_and_move() -> None:
    """n1 forgets in a restart which ballots it used, and the new owners have promised none of them."""
    cluster = ScriptedDriver(4)
    key = key_of((FOUR, {"n2", "n3", "n4"}), ((*FOUR, "n5"), {"n2", "n4", "n5"}))
    cluster.is_lost = lambda a, b, m: (
        a == "n1" and ((b == "n4" and isinstance(m, Prepare)) or (b != "n3" and isinstance(m, Accept)))
    )
    assert not isinstance(cluster.call("n1", Put(key, b"first", "linearizable")), Done)
    cluster.stop("n3")
    cluster.is_lost = lambda a, b, m: False
    assert isinstance(cluster.join("n5", by="n2"), Done)
    cluster.crash("n1")
    cluster.run_for(0.2)
    assert isinstance(cluster.call("n1", Put(key, b"second", "linearizable")), Done)
    cluster.leave_and_return("n5", "n3", by="n2")
    cluster.stop("n4")
    read = [cluster.call(node, Get(key, "linearizable")) for node in ("n2", "n3", "n2", "n3")]
    assert [answer.value for answer in read if isinstance(answer, Found)] == [b"second"] * 4


def test_acknowledged_copy_on_lost_disk() -> None:
    """A write at quorum counts n1, which loses its disk and joins again before the others are reached."""
    cluster = ScriptedDriver(5)
    key = key_of((cluster.names, {"n1", "n2", "n3"}))
    answers: list[Response | None] = []
    cluster.is_lost = lambda a, b, m: a == "n4" and b in ("n2", "n3", "n5") and isinstance(m, Store)
    cluster.ask("n4", Put(key, b"acknowledged", "quorum"), answers.append, 60_000)
    cluster.run_for(0.5)
    cluster.wipe("n1")
    cluster.run_until(
        lambda: (
            cluster.newest().epoch >= 5
            and not cluster.newest().joint
            and cluster.placement("n4").epoch == cluster.newest().epoch
        )
    )
    cluster.is_lost = lambda a, b, m: a == "n4" and b == "n3" and isinstance(m, Store)
    cluster.run_until(lambda: bool(answers))
    assert isinstance(answers[0], Done)
    cluster.is_lost = lambda a, b, m: "n2" in (a, b) or (a == "n4" and isinstance(m, Store))
    read = cluster.call("n1", Get(key, "quorum"))
    assert isinstance(read, Found)
    assert read.value == b"acknowledged"


@pytest.mark.slow
@pytest.mark.parametrize("behind_s", [0, 120], ids=["right clock", "clock that stood still"])
def test_deleted_value_at_returning_owner(behind_s: int) -> None:
    """n3 is stopped while a key moves and is deleted, and the tombstone is dropped. It returns as an owner,
    with so many records that it needs a while to examine them."""
    cluster = ScriptedDriver(3, FORGETFUL)
    key = key_of((FOUR, {"n1", "n2", "n4"}))
    for i in range(600):
        assert isinstance(cluster.call("n1", Put(f"a{i}", b"x", "all")), Done)
    assert isinstance(cluster.call("n1", Put(key, b"deleted long ago", "all")), Done)
    cluster.stop("n3")
    assert isinstance(cluster.join("n4", by="n1"), Done)
    assert isinstance(cluster.call("n1", Delete(key, "all")), Done)
    cluster.run_for(120)
    assert not any(cluster.disks[name].get("v/" + key) for name in ("n1", "n2", "n4"))
    cluster.clock_lag["n3"] = behind_s * SECOND
    answers: list[Response | None] = []
    cluster.ask_admin("n1", "leave", answers.append, node="n4")
    cluster.run_for(1)
    cluster.is_lost = lambda a, b, m: isinstance(m, CurrentLayout) and a != "n4"  # which is unknown to n3
    cluster.restart("n3")
    cluster.run_until(lambda: cluster.placement("n3").epoch == cluster.placement("n1").epoch)
    cluster.is_lost = lambda a, b, m: False
    read = [cluster.call("n1", Get(key, "quorum"))]
    cluster.run_until(lambda: bool(answers))
    cluster.run_for(100)
    read.append(cluster.call("n2", Get(key, "quorum")))
    assert [answer.value for answer in read if isinstance(answer, Found)] == [None, None]
    assert isinstance(cluster.call("n3", Get("a1", "quorum")), Found)


def test_hint_dated_by_stopped_clock() -> None:
    """n4 keeps a hint, is stopped for longer than the grace, and starts at the time at which it stopped."""
    cluster = ScriptedDriver(4, FORGETFUL)
    key = key_of((FOUR, {"n1", "n2", "n3"}))
    cluster.stop("n3")
    assert isinstance(cluster.call("n4", Put(key, b"deleted long ago", "quorum")), Done)
    cluster.run_for(1)
    assert any(stored.startswith("h/") for stored in cluster.disks["n4"])
    cluster.stop("n4")
    cluster.restart("n3")
    cluster.run_for(10)
    assert isinstance(cluster.call("n1", Delete(key, "all")), Done)
    cluster.run_for(90)
    cluster.clock_lag["n4"] = 100 * SECOND
    cluster.restart("n4")
    cluster.is_lost = lambda a, b, m: "n3" in (a, b)  # n4 answers instead
    read = [cluster.call(node, Get(key, "quorum")) for node in ("n1", "n4")]
    cluster.is_lost = lambda a, b, m: False
    cluster.run_for(30)
    read.append(cluster.call("n1", Get(key, "quorum")))
    assert [answer.value for answer in read if isinstance(answer, Found)] == [None, None, None]
