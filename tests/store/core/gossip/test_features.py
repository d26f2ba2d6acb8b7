"""Transactions beside nodes of earlier releases, which drop the locks of registers."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from stormcellar.store.core.machine import Send
from stormcellar.store.core.messages import (
    Access,
    Compared,
    Failed,
    Put,
    RegisterInstance,
    Response,
    Transact,
    Transacted,
    Unable,
)
from stormcellar.store.core.options import QUIET, SECOND
from tests.support.scripted_driver import ScriptedDriver, key_of

BOTH = Transact((Access("write", "a", b"1"), Access("write", "b", b"1")))


class MixedCluster(ScriptedDriver):
    """The nodes in `earlier` answer as those of the first release do; those in `locking` as those of the
    first release with transactions do; those in `counting` as these while they count their registers."""

    def __init__(self) -> None:
        self.earlier: set[str] = {"n2", "n3"}
        self.locking: set[str] = set()
        self.counting: set[str] = set()
        super().__init__(3)

    def _arrive(self, source: str, peer: str, send: Send) -> None:
        if isinstance(send.message, RegisterInstance):  # the cluster was founded by an earlier release
            send = Send(peer, replace(send.message, revisions=False))
        elif isinstance(send.message, Compared) and source in self.earlier:
            send = Send(peer, replace(send.message, registers=False, one_lock_less=False))
        elif isinstance(send.message, Compared) and source in self.locking:
            send = Send(peer, replace(send.message, one_lock_less=False))
        elif isinstance(send.message, Compared) and source in self.counting:
            send = Send(peer, Unable(send.message.rid, "unavailable"))
        super()._arrive(source, peer, send)


def begun(cluster: ScriptedDriver) -> list[Response | None]:
    """The answer to a transaction that has begun, once there is one."""
    answers: list[Response | None] = []
    cluster.ask("n1", BOTH, answers.append, 2_000)
    return answers


def test_transactions_during_rolling_upgrade() -> None:
    cluster = MixedCluster()
    for updated in ("n1", "n2", "n3"):
        cluster.earlier.discard(updated)
        cluster.restart(updated)
        answers = begun(cluster)
        cluster.run_until(lambda answers=answers: bool(answers))  # type: ignore[misc]
        if cluster.earlier:
            assert isinstance(answers[0], Failed)
            assert (answers[0].code, "n3" in answers[0].text) == ("unavailable", True)
    cluster.run_for(1)
    assert isinstance(cluster.call("n1", BOTH), Transacted)


def test_first_key_locked_during_upgrade() -> None:
    """All nodes of the first release with transactions expect a lock on the first key."""
    cluster = MixedCluster()
    cluster.earlier, cluster.locking = set(), {"n3"}
    cluster.restart("n1")
    for updated in (False, True):
        cluster.run_for(2)
        answers, locked = begun(cluster), False
        while not answers:
            cluster.advance()
            state = cluster.nodes["n1"]._replica.acceptor("a").state
            locked = locked or (state is not None and state.lock is not None)
        assert isinstance(answers[0], Transacted)
        assert locked is not updated
        cluster.locking = set()


def test_transaction_waits_for_confirmation() -> None:
    cluster = MixedCluster()
    cluster.earlier, cluster.counting = set(), {"n2"}
    cluster.restart("n1")
    answers = begun(cluster)
    cluster.run_for(0.5)
    assert not answers
    cluster.counting = set()
    cluster.run_until(lambda: bool(answers))
    assert isinstance(answers[0], Transacted)


def test_silent_owner_refuses_transactions() -> None:
    cluster = MixedCluster()
    cluster.stop("n2")
    cluster.restart("n1")
    asked_at = cluster.now
    answer = cluster.call("n1", BOTH, 1_000)
    assert isinstance(answer, Failed)
    assert answer.code == "unavailable"
    assert cluster.now - asked_at < 2 * SECOND


@pytest.mark.parametrize("way", ["consensus", "two-phase"])
def test_confirmations_survive_restart(way: str) -> None:
    cluster = ScriptedDriver(3)
    cluster.run_for(1)
    cluster.stop("n3")
    cluster.restart("n1")
    assert isinstance(cluster.call("n1", replace(BOTH, commit=way)), Transacted)


def test_first_transaction_is_quick() -> None:
    cluster = ScriptedDriver(5)
    assert isinstance(cluster.call("n1", BOTH, 100), Transacted)
    assert not isinstance(cluster.call("n1", Put("c", b"1", "linearizable")), Failed)


def test_newcomer_crashes_as_join_begins() -> None:
    cluster = ScriptedDriver(3)
    cluster.run_for(1)
    cluster.add("n4", with_seeds=False)
    birth = cluster.instance_id("n4")
    cluster.ask_admin("n1", "join", lambda answer: None, node="n4", birth=birth, address="n4")
    cluster.run_until(lambda: cluster.newest().joint)
    cluster.stop("n4")
    cluster.run_for(3)
    for node in ("n1", "n2", "n3"):
        assert isinstance(cluster.call(node, BOTH), Transacted)


def test_join_while_owner_is_down() -> None:
    cluster = ScriptedDriver(5, replace(QUIET, probe_nanos=SECOND))
    cluster.run_for(1)
    cluster.stop("n5")
    cluster.run_for(15)
    cluster.join("n6", by="n1")
    assert isinstance(cluster.call("n6", BOTH), Transacted)


def test_founders_freeze_once_they_serve() -> None:
    """They have not responded to anything but each other's registrations."""
    cluster = ScriptedDriver(5)
    cluster.messages.clear()
    cluster.isolate("n4", "n5")
    cluster.run_for(1)
    key = key_of((cluster.names, {"n1", "n2", "n3"}))
    assert isinstance(cluster.call("n1", Transact((Access("write", key, b"1"),)), 100), Transacted)
