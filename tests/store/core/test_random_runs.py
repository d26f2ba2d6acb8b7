"""Random runs of the linearizable level, and proof that they find broken protocols."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from msgspec.structs import replace

from stormcellar.store.core import caspaxos
from stormcellar.store.core.component import RequestContext
from stormcellar.store.core.journal import Journal
from stormcellar.store.core.messages import (
    Accept,
    Accepted,
    Acceptor,
    Ballot,
    BallotRefused,
    PeerMessage,
    Prepare,
    Promise,
    Register,
)
from stormcellar.store.core.procedure import Answers, Ask
from stormcellar.store.core.proposer import Proposer, Quorums, Ready
from stormcellar.store.core.replica import ACCEPTOR, Replica
from tests.support.random_driver import calm
from tests.support.register_clients import RegisterClients, run_registers
from tests.support.seeds import seeds

SEEDS = seeds(50)


@pytest.mark.slow
@pytest.mark.parametrize("nodes", [1, 3, 5])
def test_registers_are_linearizable(nodes: int) -> None:
    replication = min(nodes, 3)
    outcomes = dict.fromkeys(("ok", "fail", "info"), 0)
    for seed in SEEDS:
        clients = run_registers(seed, "linearizable", 40, nodes=nodes, replication=replication)
        assert clients.is_linearizable(), seed
        for kind, count in clients.counts.items():
            outcomes[kind] += count
    assert outcomes["ok"] > len(SEEDS) * 10


@pytest.mark.slow
def test_linearizable_with_five_replicas() -> None:
    for seed in SEEDS:
        assert run_registers(seed, "linearizable", 40, nodes=5, replication=5).is_linearizable(), seed


@pytest.mark.slow
def test_contended_changes_are_made_once() -> None:
    """Written values are unique, so one that comes back after another is a violation."""
    for seed in SEEDS:
        clients = run_registers(seed, "linearizable", 40, crashes=0.0, loss=0.15, duplicates=0.15)
        assert clients.is_linearizable(), seed


def test_last_write_wins_is_not_linearizable() -> None:
    assert any(not run_registers(seed, "one", 40).is_linearizable() for seed in SEEDS)


# Each of these breaks one rule of docs/design/caspaxos.md.


def _answers_before_it_is_durable(monkeypatch: pytest.MonkeyPatch) -> None:
    def at_once(self: Journal, key: str, peer: str, message: PeerMessage) -> None:
        self._route(peer, message)

    monkeypatch.setattr(Journal, "when_durable", at_once)


def _accepts_whatever_it_promised(monkeypatch: pytest.MonkeyPatch) -> None:
    def accept(self: Replica, peer: str, question: Accept) -> None:
        key = ACCEPTOR + question.key
        held = self.acceptor(question.key)
        self._journal.put(key, Acceptor(max(held.promised, question.ballot), question.ballot, question.state))
        self._journal.when_durable(key, peer, Accepted(question.rid))

    monkeypatch.setattr(Replica, "_accept", accept)


def _applies_its_change_again_on_every_retry(monkeypatch: pytest.MonkeyPatch) -> None:
    apply = caspaxos._apply

    def forgetful(
        c: RequestContext, key: str, base: Register, attempts: object, decide: caspaxos.Decide[object]
    ) -> object:
        return apply(c, key, Register(base.value, base.version, ()), attempts, decide)  # type: ignore[arg-type]

    monkeypatch.setattr(caspaxos, "_apply", forgetful)


def _proposes_without_adopting(monkeypatch: pytest.MonkeyPatch) -> None:
    def first(promises: Answers) -> tuple[object, object]:
        return promises[0][1].accepted, promises[0][1].state  # type: ignore[union-attr]

    monkeypatch.setattr(caspaxos, "highest", first)


def _accepts_without_promising_the_next_ballot(monkeypatch: pytest.MonkeyPatch) -> None:
    accept = Replica._accept

    def accept_only(self: Replica, peer: str, question: Accept) -> None:
        accept(self, peer, replace(question, promise=question.ballot))

    monkeypatch.setattr(Replica, "_accept", accept_only)


def _confirms_what_it_has_replaced_since(monkeypatch: pytest.MonkeyPatch) -> None:
    accept = Replica._accept

    def confirm(self: Replica, peer: str, question: Accept) -> None:
        if question.ballot <= self.acceptor(question.key).accepted:
            self._journal.when_durable(ACCEPTOR + question.key, peer, Accepted(question.rid))
        else:
            accept(self, peer, question)

    monkeypatch.setattr(Replica, "_accept", confirm)


def _believes_itself_promised_without_a_quorum(monkeypatch: pytest.MonkeyPatch) -> None:
    accept = caspaxos._accept

    def credulous(
        c: RequestContext, key: str, quorums: Quorums, ballot: Ballot, state: Register, promise: Ballot
    ) -> Ask:
        c.node.proposer.keep_ready(key, Ready(quorums, promise, state))
        return accept(c, key, quorums, ballot, state, promise)

    monkeypatch.setattr(caspaxos, "_accept", credulous)


@pytest.mark.parametrize(
    ("break_it", "first_seed"),
    [
        (_answers_before_it_is_durable, 24),
        (_accepts_whatever_it_promised, 2),
        (_applies_its_change_again_on_every_retry, 36),
        (_proposes_without_adopting, 12),
        (_accepts_without_promising_the_next_ballot, 23),
        (_confirms_what_it_has_replaced_since, 1),
        (_believes_itself_promised_without_a_quorum, 8),
    ],
)
def test_broken_protocol_is_found_invalid(
    break_it: Callable[[pytest.MonkeyPatch], None], first_seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Seeds before the first one find nothing."""
    break_it(monkeypatch)
    assert any(
        not run_registers(
            seed, "linearizable", 40, crashes=0.15, loss=0.1, duplicates=0.1, disk_weight=0
        ).is_linearizable()
        for seed in range(first_seed, first_seed + 400)
    )


# One ballot must have one state. Two rules ensure that, which random runs rarely need.


def interrupted_write(is_first: bool, crashes: bool) -> RegisterClients:
    """n1 writes, and reaches only one replica of the key, c. Then it crashes or gives up, and writes again,
    reaching only the two others. At the end the key is read with c and one of those."""
    cluster = calm(4, early_timers=0.0)
    place = cluster.placement("n1")
    key = next(str(i) for i in range(100) if "n1" not in place.replicas(str(i))[0])
    a, b, c = place.replicas(key)[0]
    clients = RegisterClients(cluster, "linearizable", key)

    def serve(node: str, f: str) -> None:
        clients.invoke(node, f)
        while cluster.waiting:
            cluster.advance()

    def disconnect(node: str) -> None:
        cluster.messages.clear()
        cluster.is_lost = lambda source, peer, message: node in (source, peer)

    if not is_first:
        serve("n1", "write")
    cluster.messages.clear()
    cluster.is_lost = lambda source, peer, message: (
        source == "n1" and isinstance(message, Prepare) == (peer == c)
    )
    clients.invoke("n1", "write")
    before = cluster.disks[c].get(ACCEPTOR + key)
    while cluster.waiting and (not crashes or cluster.disks[c].get(ACCEPTOR + key) == before):
        cluster.advance()
    assert cluster.disks[c].get(ACCEPTOR + key) != before
    if crashes:
        cluster.crash("n1")
    disconnect(c)
    serve("n1", "write")
    disconnect(b)
    serve(a, "read")
    serve(c, "read")
    assert clients.counts == {"ok": 3 + (not is_first), "fail": 0, "info": 1}
    return clients


def _promises_a_ballot_again(monkeypatch: pytest.MonkeyPatch) -> None:
    def prepare(self: Replica, peer: str, question: Prepare) -> None:
        key, ballot = ACCEPTOR + question.key, question.ballot
        held = self.acceptor(question.key)
        if ballot < held.promised:
            self._route(peer, BallotRefused(question.rid, held.promised))
            return
        self._journal.put(key, Acceptor(ballot, held.accepted, held.state))
        self._journal.when_durable(key, peer, Promise(question.rid, held.accepted, held.state))

    monkeypatch.setattr(Replica, "_prepare", prepare)


def _uses_a_promise_twice(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Proposer, "take_ready", lambda self, key, quorums: self._ready.get(key))


def test_ballot_after_proposers_crash(monkeypatch: pytest.MonkeyPatch) -> None:
    """The proposer's counter starts again, so only the acceptors can recognize a used ballot."""
    assert interrupted_write(is_first=True, crashes=True).is_linearizable()
    _promises_a_ballot_again(monkeypatch)
    assert not interrupted_write(is_first=True, crashes=True).is_linearizable()


def test_ballot_promised_in_advance(monkeypatch: pytest.MonkeyPatch) -> None:
    assert interrupted_write(is_first=False, crashes=False).is_linearizable()
    _uses_a_promise_twice(monkeypatch)
    assert not interrupted_write(is_first=False, crashes=False).is_linearizable()
