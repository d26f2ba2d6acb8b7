"""Stale reads: no value is older than the answer says, or was never chosen."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec import Struct
from msgspec.structs import asdict, replace

from stormcellar.checkers.history import Op
from stormcellar.checkers.linear import Linearizable
from stormcellar.checkers.models import CasRegister
from stormcellar.checkers.verdict import Status
from stormcellar.store.core.component import NodeContext
from stormcellar.store.core.data import stale as stale_reads
from stormcellar.store.core.data.stale import Moment, StaleReads
from stormcellar.store.core.machine import DamagedRecord, Effect, FromPeer, Persisted, Send
from stormcellar.store.core.messages import (
    DEFINITE,
    Accept,
    Acceptor,
    Access,
    Done,
    Failed,
    Found,
    Get,
    Lock,
    Prepare,
    Promise,
    Put,
    Response,
    Transact,
)
from stormcellar.store.core.messages.repair import FAN_OUT, Compare, Compared
from stormcellar.store.core.options import MS, QUIET, SECOND
from stormcellar.store.core.replica import Replica
from tests.support.random_driver import RandomDriver, calm
from tests.support.register_clients import RegisterClients
from tests.support.seeds import seeds

OPTIONS = replace(QUIET, stale_nanos=5 * MS)
SEEDS = seeds(10)


class StaleClients(RegisterClients):
    """Also read stale values. Each such read is recorded as if it had begun earlier, by its age."""

    def __init__(self, cluster: RandomDriver, key: str) -> None:
        super().__init__(cluster, "linearizable", key)
        self.ages_ms: list[int] = []

    def read_stale(self, stale_ms: int) -> None:
        cluster, asked_at = self.cluster, self.cluster.now
        self._last_value += 1
        process = self._last_value

        def done(response: Response | None) -> None:
            if isinstance(response, Found):
                value = None if response.value is None else int(response.value)
                op = Op(0, asked_at - response.age_ms * MS, process, "invoke", "read", self.key)
                assert response.age_ms <= stale_ms
                self.ages_ms.append(response.age_ms)
                self.history += [op, replace(op, time=cluster.now, type="ok", value=value)]  # type: ignore[arg-type]

        cluster.ask(cluster.rng.choice(cluster.names), Get(self.key, "linearizable", stale_ms), done)

    def write_together(self) -> None:
        """Write in a transaction whose first key is another one, so this one is released later."""
        rng = self.cluster.rng
        self._last_value = new = self._last_value + 1
        op = Op(len(self.history), self.cluster.now, new, "invoke", "write", self.key, new)
        self.history.append(op)
        steps = (Access("write", "A", b""), Access("write", self.key, b"%d" % new))
        body = Transact(steps, rng.choice(("consensus", "two-phase")))
        self.cluster.ask(
            rng.choice(self.cluster.names), body, lambda answer: self._completed(op, answer), 2_000
        )

    def is_right(self) -> bool:
        events = sorted(self.history, key=lambda op: (op.time, op.type != "invoke"))
        numbered = [replace(op, index=at) for at, op in enumerate(events)]  # type: ignore[type-var]
        return Linearizable(CasRegister()).check(numbered).status is Status.VALID


@pytest.fixture
def few_slots(monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes random runs three times as fast, as nodes spend most of their time on slots without a key."""
    monkeypatch.setattr(stale_reads, "SPLITS", 1)
    monkeypatch.setattr(stale_reads, "SLOTS", FAN_OUT << 1)


def hold_comparisons(cluster: RandomDriver) -> list[tuple[str, FromPeer]]:
    """From now on, the responses to comparisons wait in the returned list, each with its receiver."""
    held: list[tuple[str, FromPeer]] = []

    def is_held(source: str, peer: str, message: object) -> bool:
        if isinstance(message, Compared):
            held.append((peer, FromPeer(source, message)))
        return isinstance(message, Compared)

    cluster.is_lost = is_held
    return held


def run_stale(
    seed: int, moves: bool = False, together: bool = False, loss: float = 0.02, late: bool = False
) -> list[StaleClients]:
    """Operations on a few keys while messages are lost, nodes crash, and the network splits and heals. If
    `moves`, n4 joins and n1 leaves; `together`: also transactions. If `late`, the responses to comparisons
    arrive several operations later, even if the network has split meanwhile."""
    cluster = RandomDriver(seed, loss=loss, early_timers=0.1, options=OPTIONS)
    rng = cluster.rng
    clients = [StaleClients(cluster, key) for key in ("a", "b", "c")]
    cluster.run_for(0.05)
    held = hold_comparisons(cluster) if late else []
    for turn in range(170 if moves else 120):  # the last move needs time to end
        if held and rng.random() < 0.2:
            while held:
                cluster.step(*held.pop())
        if moves and turn == 30:
            cluster.add("n4")
        elif moves and turn == 80:
            cluster.ask_admin("n2", "leave", lambda answer: None, node="n1")
        one = rng.choice(clients)
        if rng.random() < 0.5:
            one.read_stale(rng.choice((5, 50, 500)))
        elif together and rng.random() < 0.5:
            one.write_together()
        else:
            one.invoke()
        for _ in range(rng.choice((0, 5, 40, 150))):
            cluster.advance()
        chance = rng.random()
        if chance < 0.03:
            cluster.crash(rng.choice(cluster.names))
        elif chance < 0.08:
            cluster.isolate(rng.choice(cluster.names))
        elif chance < 0.16:
            cluster.heal()
    cluster.heal()
    cluster.run_for(1.0)
    return clients


@pytest.mark.usefixtures("few_slots")
@pytest.mark.parametrize(
    ("run", "alone"),
    [({}, 1 / 3), ({"moves": True}, 1 / 4), ({"together": True}, 1 / 3), ({"late": True}, 1 / 10)],
    ids=["plain", "moves", "together", "late"],
)
def test_no_value_is_older_than_its_age(run: dict[str, bool], alone: float) -> None:
    """`alone`: the least share of values that one replica returns by itself; fewer while owners change."""
    ages: list[int] = []
    for seed in SEEDS:
        for clients in run_stale(seed, **run):
            assert clients.is_right(), seed
            ages += clients.ages_ms
    assert sum(age > 0 for age in ages) > alone * len(ages)


def steady(nodes: int = 3, replication: int = 3) -> RandomDriver:
    """A cluster that has compared its registers. "k" holds 1, and n1 can change it without promises."""
    cluster = RandomDriver(1, nodes, replication, loss=0, duplicates=0, options=OPTIONS)
    assert isinstance(cluster.call("n1", Put("k", b"1", "linearizable")), Done)
    ask_all(cluster)
    cluster.run_for(0.1)
    return cluster


def stale(cluster: RandomDriver, node: str, within_ms: int = 1000, key: str = "k") -> Response:
    return cluster.call(node, Get(key, "linearizable", within_ms))


def ask_all(cluster: RandomDriver) -> None:
    for name in cluster.names:
        stale(cluster, name)


def answered_alone(cluster: RandomDriver, node: str) -> int:
    return cluster.nodes[node].counters["stale_reads"]


def test_minority_reads_confirmed_value() -> None:
    cluster = steady()
    cluster.isolate("n1")
    cut_at = cluster.now
    cluster.run_for(0.2)
    found = stale(cluster, "n1")
    assert isinstance(found, Found)
    assert found.value == b"1"
    assert (cluster.now - cut_at) // MS <= found.age_ms <= (cluster.now - cut_at) // MS + 100
    refused = stale(cluster, "n1", found.age_ms - 1)
    assert isinstance(refused, Failed)
    assert DEFINITE[refused.code]
    assert isinstance(cluster.call("n2", Put("k", b"3", "linearizable")), Done)
    cluster.heal()
    found = stale(cluster, "n1", 1)
    assert isinstance(found, Found)
    assert found.value == b"3"


def test_unconfirmed_change_needs_quorum() -> None:
    cluster = steady()
    cluster.isolate("n1")
    assert isinstance(cluster.call("n1", Put("k", b"2", "linearizable")), Failed)
    state = cluster.nodes["n1"]._replica.acceptor("k").state
    assert state is not None
    assert state.value == b"2"
    assert isinstance(stale(cluster, "n1"), Failed)


def test_read_with_dead_node_stays_young() -> None:
    cluster = steady()
    cluster.stop("n3")
    cluster.run_for(1)
    found = stale(cluster, "n1")
    assert isinstance(found, Found)
    assert (found.value, found.age_ms < 100) == (b"1", True)
    assert answered_alone(cluster, "n1")


def test_restarted_replica_needs_quorum_once() -> None:
    cluster = steady()
    cluster.crash("n1")
    cluster.isolate("n1")
    assert isinstance(stale(cluster, "n1"), Failed)
    cluster.heal()
    cluster.run_for(2)
    cluster.isolate("n1")
    assert isinstance(stale(cluster, "n1"), Found)


def test_missed_change_is_aligned() -> None:
    cluster = steady()
    cluster.isolate("n1")
    assert isinstance(cluster.call("n2", Put("k", b"2", "linearizable")), Done)
    cluster.heal()
    cluster.run_for(10)
    cluster.isolate("n1")
    found = stale(cluster, "n1")
    assert isinstance(found, Found)
    assert found.value == b"2"


def test_alignment_ends_in_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """Also if its time ends before that of the register in progress."""
    monkeypatch.setattr(stale_reads, "ALIGN_NANOS", SECOND // 2)
    cluster = steady()
    cluster.isolate("n1")
    assert isinstance(cluster.call("n2", Put("k", b"2", "linearizable")), Done)
    cluster.heal()
    cluster.nodes["n1"]._replica.raise_floor((1_000, "n1"))  # so the change cannot simply be repeated
    asked: list[Prepare] = []

    def is_lost(source: str, peer: str, message: object) -> bool:
        if isinstance(message, Prepare):
            asked.append(message)
        return isinstance(message, Promise)

    cluster.is_lost = is_lost
    cluster.run_for(6)
    assert asked
    assert not cluster.nodes["n1"]._stale_reads._aligns


def test_register_that_the_peer_lacks_is_aligned() -> None:
    cluster = steady()
    cluster.isolate("n1")
    assert isinstance(cluster.call("n2", Put("new", b"2", "linearizable")), Done)
    cluster.heal()
    cluster.stop("n3")
    cluster.believe_dead("n3")
    stale(cluster, "n2")
    cluster.run_for(10)
    cluster.isolate("n2")
    found = stale(cluster, "n2", key="new")
    assert isinstance(found, Found)
    assert found.value == b"2"


def test_busy_key_leaves_others_alone() -> None:
    """All registers can be read again once the changes end, however large and many they were."""
    cluster = steady()
    for number in range(200):
        for key in ("k", *[f"large{i}" for i in range(3)]):
            cluster.ask("n1", Put(key, b"%d" % number * 100_000, "linearizable"), lambda answer: None)
        cluster.run_for(0.004)
    cluster.run_for(5)
    for name in cluster.names:
        before = answered_alone(cluster, name)
        found = stale(cluster, name, 100)
        assert isinstance(found, Found)
        assert answered_alone(cluster, name) == before + 1


def values_held(held: object) -> int:
    """The bytes of all values in `held` and the collections and structs in it."""
    if isinstance(held, bytes):
        return len(held)
    if isinstance(held, Mapping):
        return sum(map(values_held, held.values()))
    if isinstance(held, list | tuple | set):
        return sum(map(values_held, held))
    return sum(map(values_held, asdict(held).values())) if isinstance(held, Struct) else 0


def test_moving_keys_keep_no_values() -> None:
    """A change of owners may wait for a dead node for days."""
    cluster = steady()
    cluster.add("n4", with_seeds=False)
    joins = {"node": "n4", "birth": cluster.instance_id("n4"), "address": "n4"}
    cluster.ask_admin("n1", "join", lambda answer: None, **joins)
    cluster.run_until(lambda: cluster.newest().joint)
    cluster.stop("n4")
    for number in range(50):
        assert isinstance(cluster.call("n1", Put(f"k{number}", bytes(10_000), "linearizable"), 5_000), Done)
    assert cluster.newest().joint
    assert values_held(vars(cluster.nodes["n1"]._stale_reads)) == 0


def test_comparisons_only_while_wanted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("stormcellar.store.core.data.stale.WANTED_NANOS", SECOND)
    cluster = calm(options=OPTIONS)
    compared: list[Compare] = []

    def is_lost(source: str, peer: str, message: object) -> bool:
        if isinstance(message, Compare) and message.splits:
            compared.append(message)
        return False

    cluster.is_lost = is_lost
    cluster.run_for(0.5)
    assert not compared
    ask_all(cluster)
    cluster.run_for(0.5)
    assert len(compared) > 50
    cluster.run_for(1)
    compared.clear()
    cluster.run_for(0.5)
    assert not compared


def test_answer_waits_for_the_disk() -> None:
    """A ballot that a crash may erase counts nowhere."""
    cluster = steady()
    node = cluster.nodes["n1"]
    held = node._replica.acceptor("k")
    assert held.state is not None
    ballot = (held.promised[0] + 1, "n2")
    accept = Accept(1, cluster.newest().epoch, "k", ballot, held.state, ballot)
    cluster.step("n1", FromPeer("n2", accept))
    question = Compare(5, cluster.newest().epoch, (), registers=True)
    assert not compared_by(node.step(FromPeer("n2", question), cluster.now, 0))
    token = cluster.unsynced["n1"][-1].token
    assert len(compared_by(node.step(Persisted(token), cluster.now, 0))) == 1


def compared_by(effects: list[Effect]) -> list[Effect]:
    return [effect for effect in effects if isinstance(effect, Send) and isinstance(effect.message, Compared)]


def test_question_waits_for_the_disk() -> None:
    cluster = steady()
    node = cluster.nodes["n1"]
    node.journal.put("p/l", Acceptor((1, "n2"), (1, "n2"), None))
    node._stale_reads._ask("n2")
    assert not any(isinstance(effect, Send) for effect in node._effects)
    token = node.journal._last_token
    sent = [effect for effect in node.step(Persisted(token), cluster.now, 0) if isinstance(effect, Send)]
    assert [type(effect.message) for effect in sent] == [Compare]


def test_two_of_five_replicas_grow_old() -> None:
    cluster = steady(5, replication=5)
    cluster.isolate("n1", "n2")
    cut_at = cluster.now
    cluster.run_for(0.5)
    found = stale(cluster, "n1")
    assert isinstance(found, Found)
    assert found.age_ms >= (cluster.now - cut_at) // MS


def test_damaged_register_equals_no_other() -> None:
    """n1 has lost the value that it and n2 have accepted, and n3 has missed it."""
    cluster = calm(options=OPTIONS)
    cluster.isolate("n3")
    assert isinstance(cluster.call("n1", Put("k", b"1", "linearizable")), Done)
    cluster.run_for(0.1)
    disk = cluster.disks["n1"]
    get = disk.get

    def damaged(key: str) -> Any:
        if key == "p/k":
            raise DamagedRecord(key)
        return get(key)

    disk.get = damaged  # type: ignore[method-assign, assignment]
    cluster.split(("n1", "n3"), ("n2",))
    cluster.run_for(0.1)
    stale(cluster, "n3")
    cluster.run_for(0.1)
    assert isinstance(stale(cluster, "n3"), Failed)


def test_earlier_release_compares_fewer_slots() -> None:
    """Nodes of both releases answer alone while a cluster is updated."""
    cluster = steady()

    def as_before(source: str, peer: str, message: object) -> bool:
        """n2 and n3 ask as earlier releases do, and so do those that ask them."""
        if isinstance(message, Compare) and message.splits:
            cluster.step(peer, FromPeer(source, replace(message, splits=0)))
            return True
        return False

    cluster.is_lost = as_before
    asked_at = cluster.now
    cluster.run_for(0.5)
    found = stale(cluster, "n1")
    assert isinstance(found, Found)
    assert (found.value, found.age_ms < (cluster.now - asked_at) // MS) == (b"1", True)
    assert answered_alone(cluster, "n1")


def test_locked_value_is_not_confirmed() -> None:
    cluster = steady()
    lock = Lock(("n2", 5), "two-phase", ("a",), True, b"2")
    for name in cluster.names:
        acceptor = cluster.nodes[name]._replica.acceptor("k")
        assert acceptor.state is not None
        ballot = (acceptor.promised[0] + 1, "n2")
        question = Accept(1, cluster.newest().epoch, "k", ballot, replace(acceptor.state, lock=lock), ballot)
        cluster.step(name, FromPeer("n2", question))
    cluster.run_for(0.2)
    cluster.isolate("n1")
    assert isinstance(stale(cluster, "n1"), Failed)


def test_age_counts_from_the_question() -> None:
    cluster = steady()
    late = hold_comparisons(cluster)
    began = cluster.now
    cluster.run_for(0.5)
    cluster.step("n1", next(answer for receiver, answer in late if receiver == "n1"))
    waited_ms = (cluster.now - began) // MS
    found = stale(cluster, "n1")
    assert isinstance(found, Found)
    assert found.age_ms > waited_ms - 100


def test_age_includes_suspension() -> None:
    """The monotonic clock of a suspended machine may stand still."""
    cluster = steady()
    cluster.isolate("n1")
    cluster.clock_offsets["n1"] += 3600 * SECOND
    assert isinstance(stale(cluster, "n1", 3_599_000), Failed)
    found = stale(cluster, "n1", 3_700_000)
    assert isinstance(found, Found)
    assert found.age_ms >= 3_600_000


# Each of these breaks one rule of store/core/data/stale.py.


def _confirms_unequal_slots(monkeypatch: pytest.MonkeyPatch) -> None:
    compared = StaleReads._compared

    def anyhow(
        self: StaleReads, peer: str, began: Moment, ours: Sequence[int], theirs: Sequence[int]
    ) -> None:
        compared(self, peer, began, ours, ours)

    monkeypatch.setattr(StaleReads, "_compared", anyhow)


def _ignores_later_changes(monkeypatch: pytest.MonkeyPatch) -> None:
    age_ms = StaleReads._age_ms

    def forgetful(self: StaleReads, key: str) -> int | None:
        self._changed_at = [0] * stale_reads.SLOTS
        return age_ms(self, key)

    monkeypatch.setattr(StaleReads, "_age_ms", forgetful)


def _counts_from_the_answer(monkeypatch: pytest.MonkeyPatch) -> None:
    compared = StaleReads._compared

    def late(self: StaleReads, peer: str, began: Moment, ours: Sequence[int], theirs: Sequence[int]) -> None:
        compared(self, peer, Moment(self._node.now, self._node.wall), ours, theirs)

    monkeypatch.setattr(StaleReads, "_compared", late)


def _believes_locked_values(monkeypatch: pytest.MonkeyPatch) -> None:
    init = StaleReads.__init__

    def without_locks(self: StaleReads, node: NodeContext, replica: Replica, *parts: Any) -> None:
        init(self, node, replica, *parts)

        def acceptor(key: str) -> Acceptor:
            held = replica.acceptor(key)
            return held if held.state is None else replace(held, state=replace(held.state, lock=None))

        self._replica = SimpleNamespace(acceptor=acceptor)  # type: ignore[assignment]

    monkeypatch.setattr(StaleReads, "__init__", without_locks)


@pytest.mark.slow
@pytest.mark.usefixtures("few_slots")
@pytest.mark.parametrize(
    ("break_it", "first_seed", "run"),
    [
        (_confirms_unequal_slots, 0, {}),
        (_ignores_later_changes, 164, {"loss": 0.15}),
        (_counts_from_the_answer, 0, {"late": True}),
        (_believes_locked_values, 1, {"together": True}),
    ],
)
def test_broken_stale_reads_are_found(
    break_it: Callable[[pytest.MonkeyPatch], None],
    first_seed: int,
    run: dict[str, Any],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Seeds before the first one find nothing."""
    break_it(monkeypatch)
    seeds = range(first_seed, first_seed + 200)
    assert any(not clients.is_right() for seed in seeds for clients in run_stale(seed, **run))
