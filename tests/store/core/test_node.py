"""Whole nodes: the promises of each level, limits, and the order of effects."""

from __future__ import annotations

import random

import pytest

from stormcellar.store.core.admission import LARGE_READ_LOCKS
from stormcellar.store.core.data.quorum import REPAIR_NANOS
from stormcellar.store.core.gossip.features import FEATURES
from stormcellar.store.core.machine import (
    ClientGone,
    Effect,
    FromClient,
    FromPeer,
    Persist,
    Persisted,
    Reply,
    Send,
    SetTimer,
    Started,
    TimerFired,
)
from stormcellar.store.core.messages import (
    Accept,
    Acceptor,
    BallotRefused,
    Body,
    Cas,
    Cell,
    Delete,
    Done,
    Failed,
    Fetch,
    Fetched,
    Found,
    Get,
    Lock,
    Note,
    Prepare,
    Promise,
    Put,
    Queried,
    Record,
    Register,
    Report,
    Request,
    Status,
    Store,
    Stored,
)
from stormcellar.store.core.node import OPEN_REQUESTS_MAX, Node
from stormcellar.store.core.options import QUIET
from stormcellar.store.core.ownership.layout import first_layout
from stormcellar.store.core.questions import PATIENCE_NANOS, PATIENCE_NANOS_MAX
from tests.support.random_driver import MemoryDisk, RandomDriver, calm
from tests.support.scripted_driver import ScriptedDriver

LEVELS = ["one", "quorum", "all", "r=1,w=3", "r=3,w=1", "linearizable"]


def cut_off() -> RandomDriver:
    """Three nodes that have registered, and then are cut off from each other."""
    cluster = calm(3, early_timers=0.0)
    while cluster.advance():
        pass
    cluster.loss = 1.0
    return cluster


@pytest.mark.parametrize("level", LEVELS)
def test_written_value_is_read_everywhere(level: str) -> None:
    cluster = calm(5, early_timers=0.0)
    assert isinstance(cluster.call("n1", Put("k", b"v", level)), Done)
    while cluster.advance():
        pass
    for node in cluster.names:
        answer = cluster.call(node, Get("k", level))
        assert isinstance(answer, Found)
        assert answer.value == b"v"


@pytest.mark.parametrize("level", LEVELS)
def test_deleted_and_unknown_keys_are_absent(level: str) -> None:
    cluster = calm(5, early_timers=0.0)
    cluster.call("n1", Put("k", b"v", level))
    cluster.call("n2", Delete("k", level))
    while cluster.advance():
        pass
    for key in ("k", "never"):
        answer = cluster.call("n3", Get(key, level))
        assert isinstance(answer, Found)
        assert answer.value is None


def test_cas_sequence_with_mismatch() -> None:
    cluster = calm(5, early_timers=0.0)
    assert isinstance(cluster.call("n1", Cas("k", None, b"1", "linearizable")), Done)
    assert isinstance(cluster.call("n2", Cas("k", b"1", b"2", "linearizable")), Done)
    refused = cluster.call("n3", Cas("k", b"1", b"3", "linearizable"))
    assert isinstance(refused, Failed)
    assert refused.code == "mismatch"
    found = cluster.call("n4", Get("k", "linearizable"))
    assert isinstance(found, Found)
    assert found.value == b"2"


@pytest.mark.parametrize(
    ("body", "named"),
    [
        (Cas("k", None, b"1", "quorum"), "cas needs level linearizable, not quorum"),
        (Get("k", "most"), "'most' is not one of"),
        (Put("k", b"", "r=9,w=1"), "1 <= R, W <= 3"),
        (Get("ü" * 1000, "one"), "at most 1024 bytes"),
    ],
)
def test_invalid_requests_are_refused(body: Body, named: str) -> None:
    answer = calm(5).call("n1", body)
    assert isinstance(answer, Failed)
    assert answer.code == "bad-request"
    assert named in answer.text


@pytest.mark.parametrize(
    ("body", "code"),
    [
        (Get("k", "quorum"), "unavailable"),
        (Get("k", "linearizable"), "unavailable"),
        (Put("k", b"1", "linearizable"), "unavailable"),
        (Put("k", b"1", "quorum"), "timeout"),
    ],
)
def test_isolated_node_reports_definite_failures(body: Body, code: str) -> None:
    cluster = cut_off()
    began = cluster.now
    answer = cluster.call("n1", body)
    assert isinstance(answer, Failed)
    assert answer.code == code
    assert cluster.now - began >= 200_000_000


def test_level_one_on_isolated_node() -> None:
    cluster = cut_off()
    assert isinstance(cluster.call("n1", Put("k", b"1", "one")), Done)
    found = cluster.call("n1", Get("k", "one"))
    assert isinstance(found, Found)
    assert found.value == b"1"


def alone(boot: int = 1, held: dict[str, Record] | None = None) -> Node:
    """A started and registered node with a durable instance id, which knows the features of the others."""
    known = dict.fromkeys(FEATURES, Note(["n2", "n3"]))
    records = MemoryDisk({"m/enrolled": Note(True)} | known)
    node = Node("n1", first_layout(["n1", "n2", "n3"], 3), boot, records, random.Random(1), QUIET)
    noted = persisted_by(node.step(Started(), 0, 0))
    assert "m/birth" in [persist.key for persist in noted]
    for persist in noted:
        records.keep(persist)
    assert node.step(Persisted(noted[-1].token), 0, 0) == []
    records.update(held or {})  # only now, because large records would make the searches at the start pause
    return node


def persisted_by(effects: list[Effect]) -> list[Persist]:
    """The writes in `effects`, which must contain nothing else: no message may leave before they are
    durable."""
    persists = [effect for effect in effects if isinstance(effect, Persist)]
    assert persists == effects
    return persists


def test_replica_answers_after_persist() -> None:
    node = alone()
    question = Store(7, 1, "k", Cell((1, 0, "n2"), b"v"))
    persist = persisted_by(node.step(FromPeer("n2", question), 0, 0))[-1]
    assert (persist.key, persist.record) == ("v/k", question.record)
    assert node.step(Persisted(persist.token - 1), 0, 0) == []
    assert node.step(Persisted(persist.token), 0, 0) == [Send("n2", Stored(7))]


def test_promise_waits_for_disk() -> None:
    node = alone()
    persist = persisted_by(node.step(FromPeer("n2", Prepare(7, 1, "k", (3, "n2"))), 0, 0))[-1]
    assert (persist.key, persist.record) == ("p/k", Acceptor((3, "n2"), (0, "-"), None))
    assert node.step(FromPeer("n3", Prepare(9, 1, "k", (2, "n3"))), 0, 0) == [
        Send("n3", BallotRefused(9, (3, "n2")))
    ]
    assert node.step(Persisted(persist.token), 0, 0) == [Send("n2", Promise(7, (0, "-"), None))]


def test_promise_after_restart() -> None:
    node = alone(boot=2, held={"p/k": Acceptor((5, "n3"), (3, "n2"), Register(b"v", 1, ()))})
    accept = Accept(1, 1, "k", (4, "n2"), Register(b"w", 2, ()), (4, "n2"))
    (refusal,) = node.step(FromPeer("n2", accept), 0, 0)
    assert refusal == Send("n2", BallotRefused(1, (5, "n3")))
    (again,) = node.step(FromPeer("n3", Prepare(2, 1, "k", (5, "n3"))), 0, 0)
    assert again == Send("n3", BallotRefused(2, (5, "n3")))


def test_unsolicited_answers_are_ignored() -> None:
    node = alone()
    effects = node.step(FromClient(1, Request(1, 100, Get("k", "quorum"))), 0, 0)
    questions = [effect.message for effect in effects if isinstance(effect, Send)]
    rid = next(question.rid for question in questions if isinstance(question, Fetch))
    cell = Cell((9, 0, "n9"), b"forged")
    for peer, answer in [("n9", Fetched(rid, cell)), ("n2", Fetched(rid + 1, cell)), ("n2", Stored(rid))]:
        assert node.step(FromPeer(peer, answer), 0, 0) == []  # type: ignore[arg-type]
    assert Reply(1, Found(1, None)) in node.step(FromPeer("n2", Fetched(rid, None)), 0, 0)


@pytest.mark.parametrize("body", [Put("k", b"v", "linearizable"), Cas("k", None, b"v", "linearizable")])
def test_retry_after_lost_prepares(body: Body) -> None:
    """A ballot is promised only once, so a Prepare cannot be repeated. That must not cost the whole
    timeout."""
    cluster = calm(3, early_timers=0.0)
    lost: list[object] = []

    def is_lost(source: str, peer: str, message: object) -> bool:
        if isinstance(message, Prepare) and len(lost) < 2:
            lost.append(message)
            return True
        return False

    cluster.is_lost = is_lost
    began = cluster.now
    assert isinstance(cluster.call("n1", body, 5_000), Done)
    assert len(lost) == 2
    assert cluster.now - began < 4 * PATIENCE_NANOS


def test_timer_of_earlier_wait() -> None:
    node = alone()
    effects = node.step(FromClient(1, Request(1, 100, Get("k", "one"))), 0, 0)
    assert Reply(1, Found(1, None)) in effects
    timers = [effect for effect in effects if isinstance(effect, SetTimer)]
    assert timers
    for timer in timers:
        after = node.step(TimerFired(timer.token), timer.at, 0)
        assert all(isinstance(effect, SetTimer) for effect in after)


def test_no_state_after_finished_requests() -> None:
    node = alone()
    for request in range(1000):
        node.step(FromClient(1, Request(request, 3_600_000, Get("k", "one"))), 0, 0)
    node.step(TimerFired(1), REPAIR_NANOS, 0)
    tasks = node._tasks
    assert not tasks._asking
    assert not tasks._clients
    assert tasks.open == 0
    assert len(node._timers) == 1
    assert node.step(TimerFired(1), REPAIR_NANOS + PATIENCE_NANOS_MAX, 0) == []
    assert not node._timers


@pytest.mark.slow
def test_too_many_open_requests() -> None:
    node = alone()
    for client in range(OPEN_REQUESTS_MAX):
        node.step(FromClient(client, Request(1, 100, Get("k", "all"))), 0, 0)
    (reply,) = node.step(FromClient(0, Request(2, 100, Get("k", "all"))), 0, 0)
    assert isinstance(reply, Reply)
    assert isinstance(reply.response, Failed)
    assert reply.response.code == "overloaded"


@pytest.mark.parametrize(
    "state",
    [
        Register(bytes(1 << 20), 1, ()),
        Register(None, 1, (), Lock(("n2", 1), "two-phase", ("a",), True, bytes(1 << 20))),
    ],
    ids=["value", "value to come"],
)
def test_large_requests_with_little_memory(state: Register) -> None:
    """Reads of large values wait for a lock, large changes are refused, and small requests continue."""
    large = Acceptor((1, "n1"), (1, "n1"), state)
    small = Acceptor((1, "n1"), (1, "n1"), Register(b"v", 1, ()))
    node = alone(held={"p/large": large, "p/small": small})
    read, most = Get("large", "linearizable"), node._tasks._bytes_max

    def asked(body: Body, client: int, size: int = 0) -> list[Effect]:
        return node.step(FromClient(client, Request(1, 1000, body), size), 0, 0)

    client = 0
    while not node._tasks.crowded:
        client += 1
        assert [type(effect) for effect in asked(read, client)].count(Send) == 2
    assert most / 2 < node._tasks.bytes < most / 2 + (4 << 20)
    turns = [asked(read, client + number) for number in range(1, len(LARGE_READ_LOCKS) + 2)]
    assert [sum(isinstance(effect, Send) for effect in effects) for effects in turns] == [2] * len(
        LARGE_READ_LOCKS
    ) + [0]
    for body, size in (
        (Put("large", b"v", "linearizable"), 0),
        (Put("new", bytes(1 << 20), "quorum"), 1 << 20),
    ):
        (reply,) = asked(body, 9_000, size)
        assert isinstance(reply, Reply)
        assert isinstance(reply.response, Failed)
        assert reply.response.code == "overloaded"
    effects = asked(Get("small", "linearizable"), 9_001)
    (rid,) = {effect.message.rid for effect in effects if isinstance(effect, Send)}  # type: ignore[union-attr]
    found = node.step(FromPeer("n2", Queried(rid, small.accepted, small.state)), 0, 0)
    assert Reply(9_001, Found(1, b"v")) in found
    for number in range(client + len(LARGE_READ_LOCKS) + 2):
        node.step(ClientGone(number), 0, 0)
    assert node._tasks.bytes == 0


def test_large_read_for_busy_peer() -> None:
    cell = Cell((1, 0, "n1"), bytes(1 << 20))
    node = alone(held={"v/large": cell, "v/small": Cell((1, 0, "n1"), b"v")})
    assert node.step(FromPeer("n2", Fetch(1, 1, "large"), busy=True), 0, 0) == []
    assert node.step(FromPeer("n2", Fetch(1, 1, "large")), 0, 0) == [Send("n2", Fetched(1, cell))]
    assert len(node.step(FromPeer("n2", Fetch(2, 1, "small"), busy=True), 0, 0)) == 1


def test_status_identifies_node() -> None:
    node = alone(boot=4)
    (reply,) = node.step(FromClient(1, Request(3, 100, Status())), 5, 7_000_000)
    assert isinstance(reply, Reply)
    assert isinstance(reply.response, Report)
    assert reply.response.status["node"] == "n1"
    assert reply.response.status["boot"] == 4
    assert reply.response.status["wall_ms"] == 7


def test_duplicate_prepare_is_refused_after_promise() -> None:
    node = ScriptedDriver(3).nodes["n1"]
    prepare = FromPeer("n2", Prepare(7, node.epoch, "k", (1_000_000, "n2")))
    effects = node.step_all([prepare, prepare], node.now, node.wall)
    effects += node.step(Persisted(node.journal.writes[-1][0]), node.now, node.wall)
    assert [type(effect.message) for effect in effects if isinstance(effect, Send)] == [
        Promise,
        BallotRefused,
    ]
