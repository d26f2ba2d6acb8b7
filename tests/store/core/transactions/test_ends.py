"""The end of transactions whose coordinator is cut off, lost, slow or busy."""

from __future__ import annotations

from typing import Any

import pytest

from stormcellar.store.core.machine import DiskFull
from stormcellar.store.core.messages import (
    Accept,
    Access,
    Admin,
    CommitWay,
    Done,
    Failed,
    Found,
    Get,
    Put,
    Register,
    Response,
    Transact,
    Transacted,
)
from stormcellar.store.core.options import SECOND
from stormcellar.store.core.transactions.manager import DECISIONS
from stormcellar.store.net.wire import frame
from tests.support.random_driver import RandomDriver
from tests.support.scripted_driver import ScriptedDriver, key_of

LIN = "linearizable"


def transact(*steps: tuple[Any, ...], way: CommitWay = "consensus") -> Transact:
    return Transact(tuple([Access(*step) for step in steps]), way)


def value(cluster: RandomDriver, key: str, node: str = "n2") -> bytes | None:
    response = cluster.call(node, Get(key, LIN), 5_000)
    assert isinstance(response, Found), response
    return response.value


def state(cluster: RandomDriver, node: str, key: str) -> Register:
    return cluster.nodes[node]._replica.acceptor(key).state or Register(None, 0, ())


def is_locked(cluster: RandomDriver, key: str) -> bool:
    states = [state(cluster, name, key) for name in cluster.replicas(key) if name not in cluster.stopped]
    return sum([each.lock is not None for each in states]) >= 2


def lose(cluster: RandomDriver, *names: str) -> None:
    """Stop the nodes, which also lose the messages that they have sent."""
    for name in names:
        cluster.stop(name)
    cluster.messages = [entry for entry in cluster.messages if entry[0] not in names]


def decisions(cluster: RandomDriver, node: str) -> int:
    return sum([key.startswith(DECISIONS) for key in cluster.disks[node]])


def in_doubt(cluster: RandomDriver, *nodes: str) -> list[dict[str, Any]]:
    return [one for node in nodes for one in cluster.nodes[node].status()["transactions_in_doubt"]]


def resolve(cluster: RandomDriver, transaction: str, decision: str) -> Response:
    return cluster.call("n2", Admin("resolve", {"transaction": transaction, "decision": decision}), 5_000)


def separate_keys(cluster: RandomDriver) -> tuple[str, str]:
    """Two keys in order without a common owner; n1 owns neither."""
    owners = {key: {*cluster.replicas(key)} for key in (f"k{i}" for i in range(100, 200))}
    free = [key for key in owners if "n1" not in owners[key]]
    return next((a, b) for a in free for b in free if a < b and not owners[a] & owners[b])


@pytest.mark.parametrize("decision", ["commit", "abort"])
def test_coordinator_cut_off_from_first_key(decision: str) -> None:
    """It has decided, and only the owners of the second key can ask it, before it is lost."""
    cluster = ScriptedDriver(7)
    first, second = separate_keys(cluster)
    owners = {*cluster.replicas(first)}
    cluster.is_lost = lambda source, peer, message: (
        decisions(cluster, "n1") > 0 and "n1" in (source, peer) and bool({source, peer} & owners)
    )
    body = transact(("write", first, b"1"), ("write", second, b"1"), way="two-phase")
    assert isinstance(cluster.call("n1", body, 2_000), Transacted)
    cluster.run_for(3)
    lose(cluster, "n1")
    cluster.run_for(1)
    for one in in_doubt(cluster, *cluster.names[1:]):
        assert isinstance(resolve(cluster, one["transaction"], decision), Done)
    cluster.run_for(3)
    assert [value(cluster, key) for key in (first, second)] == [b"1", b"1"]


def test_value_that_was_read_stays() -> None:
    """The coordinator has decided. Before it is lost, only a reader of the second key hears of that."""
    cluster = ScriptedDriver(7)
    first, second = separate_keys(cluster)
    owners = {*cluster.replicas(first)}
    cluster.is_lost = lambda source, peer, message: (
        decisions(cluster, "n1") > 0 and "n1" in (source, peer) and bool({source, peer} & owners)
    )
    body = transact(("write", first, b"1"), ("write", second, b"1"), way="two-phase")
    assert isinstance(cluster.call("n1", body, 2_000), Transacted)
    assert value(cluster, second, cluster.replicas(second)[0]) == b"1"
    lose(cluster, "n1")
    cluster.run_for(1)
    for one in in_doubt(cluster, *cluster.names[1:]):
        resolve(cluster, one["transaction"], "abort")
    assert [value(cluster, key) for key in (first, second)] == [b"1", b"1"]


def test_operators_decision_without_layout() -> None:
    cluster = ScriptedDriver(3)
    cluster.add("n4", with_seeds=False)
    body = Admin("resolve", {"transaction": "n1/1/a", "decision": "abort"})
    refused = cluster.call("n4", body)
    assert isinstance(refused, Failed)
    assert refused.code == "unavailable"


def test_consensus_needs_no_operator() -> None:
    cluster = ScriptedDriver(3)
    answers: list[Response | None] = []
    cluster.ask("n1", transact(("append", "a", b"x"), ("append", "b", b"x")), answers.append, 20_000)
    cluster.run_until(lambda: is_locked(cluster, "a") and is_locked(cluster, "b"))
    cluster.isolate("n1")
    cluster.run_until(lambda: bool(in_doubt(cluster, "n2")))
    (listed,) = in_doubt(cluster, "n2")
    refused = resolve(cluster, listed["transaction"], "commit")
    assert (listed["commit"], isinstance(refused, Failed) and refused.code) == ("consensus", "bad-request")
    cluster.heal()
    cluster.run_until(lambda: bool(answers))
    assert isinstance(answers[0], Transacted)
    assert [value(cluster, key) for key in "ab"] == [b"x", b"x"]


@pytest.mark.slow
def test_many_decisions_after_restart() -> None:
    cluster = ScriptedDriver(4)
    count = 110
    cluster.is_lost = lambda source, peer, message: isinstance(message, Accept) and message.state.lock is None
    for number in range(count):
        body = transact(("write", f"a{number}", b"1"), ("write", f"b{number}", b"1"), way="two-phase")
        cluster.ask("n1", body, lambda answer: None, 5_000)
    cluster.run_until(lambda: decisions(cluster, "n1") == count)
    lose(cluster, "n1")
    cluster.is_lost = lambda source, peer, message: False
    cluster.restart("n1")
    cluster.run_until(lambda: decisions(cluster, "n1") == 0)
    assert all(value(cluster, f"{half}{number}") == b"1" for half in "ab" for number in range(count))


@pytest.mark.parametrize("aborted", [True, False])
def test_reads_with_full_disks(aborted: bool) -> None:
    """The transaction has ended at "a", and its lock is still on "b"."""
    cluster = ScriptedDriver(3)
    for key in "ab":
        cluster.call("n2", Put(key, b"old", LIN))
    body = transact(("write", "a", b"new"), ("write", "b", b"new"))
    cluster.ask("n1", body, lambda answer: None, 5_000)
    if aborted:
        cluster.run_until(lambda: all(state(cluster, n, "b").lock is not None for n in ("n2", "n3")))
    else:
        cluster.run_until(lambda: all(state(cluster, n, "a").committed for n in ("n2", "n3")))
    lose(cluster, "n1")
    cluster.believe_dead("n1")
    if aborted:
        assert isinstance(cluster.call("n2", Put("a", b"new", LIN), 3_000), Done)
    assert state(cluster, "n2", "b").lock is not None
    for name in ("n2", "n3"):
        cluster.step(name, DiskFull(True))
    after = b"old" if aborted else b"new"
    assert [value(cluster, key, node) for key in "ab" for node in ("n2", "n3")] == [
        b"new",
        b"new",
        after,
        after,
    ]
    for names in ("ab", "b"):
        answer = cluster.call("n3", transact(*[("read", key) for key in names]), 3_000)
        assert isinstance(answer, Transacted)
        assert answer.values == (b"new", after)[-len(names) :]


def abandon(cluster: RandomDriver, node: str, way: CommitWay, prefix: str, count: int) -> list[str]:
    """The locked keys of transactions whose coordinator, `node`, is lost for good."""
    keys = [
        key for key in (f"{prefix}{i}" for i in range(10_000)) if not {"n1", "n4"} & {*cluster.replicas(key)}
    ]
    keys = keys[: 2 * count]
    for first, second in zip(keys[::2], keys[1::2], strict=True):
        body = transact(("write", first, b"1"), ("write", second, b"1"), way=way)
        cluster.ask(node, body, lambda answer: None, 3_000)
    cluster.run_until(lambda: all(is_locked(cluster, key) for key in keys))
    lose(cluster, node)
    cluster.believe_dead(*cluster.stopped)
    return keys


@pytest.mark.slow
def test_recovery_beside_many_in_doubt() -> None:
    cluster = ScriptedDriver(5)
    doubtful = abandon(cluster, "n1", "two-phase", "d", 40)
    abandoned = abandon(cluster, "n4", "consensus", "x", 2)
    cluster.run_for(5)
    assert [key for key in abandoned if is_locked(cluster, key)] == []
    assert all(is_locked(cluster, key) for key in doubtful)


def test_slow_transaction_is_not_aborted() -> None:
    """Its coordinator still works on it while another node waits for the first key."""
    cluster = ScriptedDriver(5)
    first, second = key_of((cluster.names, {"n2", "n3", "n4"})), "l"
    tried: set[object] = set()

    def is_lost(source: str, peer: str, message: object) -> bool:
        if isinstance(message, Accept) and message.key == first and message.state.lock is not None:
            tried.add(message.state.lock.transaction)
        return source == "n1" and getattr(message, "key", "") == second and cluster.now < begun + 2 * SECOND

    begun = cluster.now
    cluster.is_lost = is_lost
    answers: list[Response | None] = []
    cluster.ask("n1", transact(("write", first, b"1"), ("write", second, b"1")), answers.append, 10_000)
    cluster.run_until(lambda: is_locked(cluster, first))
    assert isinstance(cluster.call("n2", Put(first, b"2", LIN), 10_000), Done)
    assert (isinstance(answers[0], Transacted), len(tried)) == (True, 1)


def test_committed_names_fit_a_message() -> None:
    """The releases of the other keys are lost, so all names stay."""
    cluster = ScriptedDriver(3)
    cluster.is_lost = lambda source, peer, message: (
        isinstance(message, Accept) and message.key != "a" and message.state.lock is None
    )
    value = bytes(1 << 20)
    for number in range(8):
        others = [("write", f"b{number}{i}".ljust(1000, "-"), b"1") for i in range(15)]
        cluster.ask("n1", transact(("write", "a", value), *others), lambda answer: None, 2_000)
        cluster.run_for(0.2)
    held = state(cluster, "n2", "a")
    assert len(held.committed) >= 2
    frame(Accept(1, 1, "a", (1, "n1"), held, (1, "n1")))
