"""Deleted registers are forgotten, and no value comes back."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Any

import pytest
from msgspec.structs import replace

from stormcellar.store.core.forgetting import Forgetting
from stormcellar.store.core.messages import (
    NO_BALLOT,
    Accept,
    Accepted,
    BallotRefused,
    Cas,
    Delete,
    Done,
    Failed,
    Found,
    Get,
    Promise,
    Pulled,
    Put,
    Response,
    Settle,
    Settled,
)
from stormcellar.store.core.options import QUIET, SECOND
from stormcellar.store.core.ownership.ring import Ring
from stormcellar.store.core.ownership.sources import Sources
from stormcellar.store.core.procedure import Procedure
from stormcellar.store.core.repair.collector import Collector, Entries
from stormcellar.store.core.replica import Replica
from tests.support.register_clients import ForgetfulRun
from tests.support.scripted_driver import VNODES, ScriptedDriver, key_of
from tests.support.seeds import seeds

THREE, FOUR = ("n1", "n2", "n3"), ("n1", "n2", "n3", "n4")
SEEDS = seeds(6)
GRACE_S = 4
BRIEF = replace(QUIET, compare_nanos=SECOND, tombstone_grace_nanos=GRACE_S * SECOND, hint_life_nanos=SECOND)
Patch = pytest.MonkeyPatch


def held(cluster: ScriptedDriver, node: str, prefix: str = "") -> list[str]:
    """Registers on the disk of `node`."""
    return sorted(key[2:] for key in cluster.disks[node] if key.startswith("p/" + prefix))


def nothing_held(cluster: ScriptedDriver, prefix: str = "") -> bool:
    return not any(held(cluster, node, prefix) for node in cluster.names if node not in cluster.stopped)


def values(cluster: ScriptedDriver, key: str) -> set[bytes | None]:
    """The value that each owner reads."""
    read = [cluster.call(node, Get(key, "linearizable")) for node in cluster.serving()]
    assert all(isinstance(answer, Found) for answer in read), read
    return {answer.value for answer in read if isinstance(answer, Found)}


def put_and_delete(cluster: ScriptedDriver, keys: list[str], by: str = "n1") -> None:
    for key in keys:
        assert isinstance(cluster.call(by, Put(key, b"v", "linearizable")), Done)
        assert isinstance(cluster.call(by, Delete(key, "linearizable")), Done)


def test_deleted_registers_are_forgotten() -> None:
    cluster = ScriptedDriver(3, BRIEF)
    put_and_delete(cluster, [f"lock/{i:03}" for i in range(150)])
    cluster.call("n1", Put("live", b"v", "linearizable"))
    cluster.run_for(GRACE_S / 2)
    assert len(held(cluster, "n1", "lock/")) == 150
    cluster.run_until(lambda: nothing_held(cluster, "lock/"), 60)
    cluster.run_for(3 * GRACE_S)
    assert [held(cluster, node) for node in THREE] == [["live"]] * 3
    assert values(cluster, "live") == {b"v"}
    assert sum(cluster.nodes[n].status()["deleted_registers"]["forgotten"] for n in THREE) == 150


def test_short_grace_needs_all_nodes() -> None:
    """A node that is away may be a paused proposer, even if it is no replica of the key."""
    options = replace(QUIET, probe_nanos=SECOND, compare_nanos=SECOND, register_grace_nanos=GRACE_S * SECOND)
    cluster = ScriptedDriver(4, options)
    key = key_of((FOUR, set(THREE)))
    put_and_delete(cluster, [key])
    cluster.run_for(GRACE_S / 2)
    assert held(cluster, "n1", key) == [key]
    cluster.run_until(lambda: nothing_held(cluster, key), 3 * GRACE_S)
    cluster.stop("n4")
    cluster.run_until(lambda: not any(cluster.nodes[name].alive("n4") for name in THREE))
    put_and_delete(cluster, [key])
    cluster.run_for(5 * GRACE_S)
    cluster.restart("n4")
    cluster.run_for(GRACE_S / 2)
    assert held(cluster, "n1", key) == [key]
    cluster.run_until(lambda: nothing_held(cluster, key), 5 * GRACE_S)


def test_forgotten_key_is_reused() -> None:
    cluster = ScriptedDriver(3, BRIEF)
    for value in (b"1", b"2", b"3"):
        assert isinstance(cluster.call("n2", Cas("lock", None, value, "linearizable")), Done)
        assert values(cluster, "lock") == {value}
        assert isinstance(cluster.call("n3", Delete("lock", "linearizable")), Done)
        cluster.run_until(lambda: nothing_held(cluster), 60)
        cluster.crash("n2")


@pytest.mark.parametrize("away", THREE)
def test_owner_that_missed_deletions(away: str) -> None:
    """The others wait for it, at any place in the preference list; then it gets the deletion."""
    cluster = ScriptedDriver(3, BRIEF)
    by = next(name for name in THREE if name != away)
    keys = [f"lock/{i}" for i in range(20)]
    for key in keys:
        cluster.call(by, Put(key, b"v", "linearizable"))
    cluster.run_for(1)
    cluster.stop(away)
    for key in keys:
        assert isinstance(cluster.call(by, Delete(key, "linearizable")), Done)
    cluster.run_for(5 * GRACE_S)
    assert len(held(cluster, by)) == 20
    cluster.restart(away)
    cluster.run_until(lambda: nothing_held(cluster), 200)
    assert {value for key in keys for value in values(cluster, key)} == {None}


def test_idle_promises_are_forgotten() -> None:
    cluster = ScriptedDriver(3, BRIEF)
    cluster.is_lost = lambda a, b, m: isinstance(m, Accepted | Promise)
    assert isinstance(cluster.call("n1", Put("k", b"v", "linearizable")), Failed)
    assert held(cluster, "n2") == ["k"]
    cluster.is_lost = lambda a, b, m: False
    cluster.run_until(lambda: nothing_held(cluster), 60)


def test_forgotten_promise_still_binds() -> None:
    cluster = ScriptedDriver(3)
    replica = cluster.nodes["n1"]._replica
    cluster.is_lost = lambda source, peer, message: isinstance(message, Accept)
    cluster.call("n2", Put("k", b"v", "linearizable"))
    promised = replica.acceptor("k").promised
    replica.forget_acceptor("k")
    assert replica.acceptor("k").promised >= promised > NO_BALLOT


def test_settle_with_earlier_release(monkeypatch: Patch) -> None:
    """It returns no entries, as it does not know the field for registers."""
    cluster = ScriptedDriver(3, BRIEF)
    put_and_delete(cluster, ["k"])
    cluster.nodes["n2"]._questions[Settle] = lambda peer, question: cluster.nodes["n2"].send(
        peer, Settled(question.rid, ())
    )
    cluster.run_for(5 * GRACE_S)
    assert held(cluster, "n1") == ["k"]


def comes_back_with_a_former_owner() -> bool:
    """n3 is away while n4 replaces it and the key is deleted. It returns with the old value, and a majority
    needs it."""
    cluster = ScriptedDriver(3, BRIEF)
    key = key_of((FOUR, {"n1", "n2", "n4"}))
    assert isinstance(cluster.call("n1", Put(key, b"old", "linearizable")), Done)
    cluster.run_for(1)
    cluster.stop("n3")
    assert isinstance(cluster.join("n4", by="n1"), Done)
    assert isinstance(cluster.call("n1", Delete(key, "linearizable")), Done)
    cluster.run_until(lambda: not any(held(cluster, node, key) for node in ("n1", "n2", "n4")), 200)
    cluster.leave_and_return("n4", "n3", by="n1")
    cluster.stop("n2")
    return values(cluster, key) != {None}


def test_former_owner_restores_nothing(monkeypatch: Patch) -> None:
    assert not comes_back_with_a_former_owner()
    monkeypatch.setattr(Replica, "begin_gaining", lambda self, epoch, gains, after: None)
    assert comes_back_with_a_former_owner()


def loses_a_write_to_a_deletion() -> bool:
    """n3 makes the others forget a deletion, and is away before it forgets it itself. When it returns, the
    other owners are new."""
    cluster = ScriptedDriver(3, BRIEF)
    three, four, five = (Ring(names, vnodes=VNODES) for names in (THREE, FOUR, (*FOUR, "n5")))
    key = next(
        key
        for key in (f"k{i}" for i in range(100_000))
        if three.preference(key, 1) == ("n3",)
        and set(four.preference(key, 3)) == {"n1", "n3", "n4"}
        and set(five.preference(key, 3)) == {"n3", "n4", "n5"}
    )
    for node in THREE:
        cluster.nodes[node].proposer.observe((1_000_000, ""))
    put_and_delete(cluster, [key])
    cluster.is_lost = lambda a, b, m: b == "n3" and isinstance(m, Settled) and not held(cluster, a, key)
    cluster.run_until(lambda: not held(cluster, "n1", key) and not held(cluster, "n2", key), 60)
    assert held(cluster, "n3", key)
    cluster.stop("n3")
    cluster.is_lost = lambda a, b, m: False
    for name in ("n4", "n5"):
        assert isinstance(cluster.join(name, by="n1"), Done)
    for name in ("n4", "n5"):
        cluster.crash(name)
    cluster.run_until(lambda: {"n4", "n5"} <= set(cluster.serving()))
    assert isinstance(cluster.call("n5", Put(key, b"new", "linearizable")), Done)
    cluster.restart("n3")
    cluster.stop("n4")
    return values(cluster, key) != {b"new"}


def test_new_owners_keep_promises(monkeypatch: Patch) -> None:
    assert not loses_a_write_to_a_deletion()
    page_of = Sources.page

    def without(self: Sources, *arguments: Any) -> Procedure[Pulled | None]:
        page = yield from page_of(self, *arguments)
        return page and replace(page, floor=NO_BALLOT)

    monkeypatch.setattr(Sources, "page", without)
    assert loses_a_write_to_a_deletion()


def lock_is_taken_twice() -> bool:
    """n1 takes a lock, and gets the answer only after n2 has released it and the release is forgotten."""
    cluster = ScriptedDriver(3, BRIEF)
    answers: list[Response | None] = []
    cluster.is_lost = lambda a, b, m: b == "n1" and isinstance(m, Accepted | BallotRefused)
    cluster.ask("n1", Cas("lock", None, b"mine", "linearizable"), answers.append, 60_000)
    cluster.run_until(lambda: all(held(cluster, node) for node in THREE))
    cluster.run_for(0.1)
    assert cluster.call("n2", Get("lock", "linearizable")) == Found(cluster.last_request, b"mine")
    cluster.is_lost = lambda a, b, m: b == "n1" and isinstance(m, Accepted | Promise | BallotRefused)
    assert isinstance(cluster.call("n2", Delete("lock", "linearizable")), Done)
    cluster.run_until(lambda: nothing_held(cluster), 50)
    cluster.is_lost = lambda a, b, m: False
    cluster.run_until(lambda: bool(answers))
    (answer,) = answers
    assert isinstance(answer, Done) or (isinstance(answer, Failed) and answer.code == "contended")
    return values(cluster, "lock") != {None}


def test_change_applies_once_after_forgetting(monkeypatch: Patch) -> None:
    assert not lock_is_taken_twice()
    monkeypatch.setattr(Forgetting, "may_hide_change", lambda *arguments: False)
    assert lock_is_taken_twice()


# All at once ----------------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize(
    ("run", "options"),
    [
        ({}, {}),
        ({"crashes": 0.1, "blackouts": 0.03}, {"loss": 0.1, "duplicates": 0.1}),
        ({"wipes": 0.08, "moves": 0.2}, {}),
        ({"moves": 0.2}, {"nodes": 3, "replication": 2}),
    ],
    ids=["ordinary", "lossy", "restless", "two replicas"],
)
def test_forgotten_registers_stay_linearizable(run: dict[str, Any], options: dict[str, Any]) -> None:
    forgotten = 0
    for seed in SEEDS:
        voyage = ForgetfulRun(seed, **options)
        voyage.run(**run)
        assert all(clients.is_linearizable() for clients in voyage.clients), seed
        forgotten += voyage.forgotten
    assert forgotten > len(SEEDS)


def _keeps_no_promises(monkeypatch: Patch) -> None:
    monkeypatch.setattr(Replica, "raise_floor", lambda self, ballot: None)


def _asks_a_majority(monkeypatch: Patch) -> None:
    ask = Collector._ask

    def some(
        self: Collector, registers: bool, epoch: int, peers: tuple[str, ...], entries: Entries, forget: bool
    ) -> Procedure[dict[str, bool]]:
        return ask(self, registers, epoch, peers[: len(peers) // 2 + 1], entries, forget)

    monkeypatch.setattr(Collector, "_ask", some)


@pytest.mark.slow
@pytest.mark.parametrize(("break_it", "first_seed"), [(_keeps_no_promises, 443), (_asks_a_majority, 46)])
def test_broken_forgetting_is_found_invalid(
    break_it: Callable[[Patch], None], first_seed: int, monkeypatch: Patch
) -> None:
    """Seeds before the first one find nothing."""
    break_it(monkeypatch)
    for seed in range(first_seed, first_seed + 400):
        voyage = ForgetfulRun(seed, loss=0.15)
        with suppress(AssertionError):  # a run without an end is no violation
            voyage.run(moves=0.2)
            if not all(clients.is_linearizable() for clients in voyage.clients):
                return
    pytest.fail("not found")
