"""Work on many large values proceeds a few at a time."""

from __future__ import annotations

import pytest

from stormcellar.store.core.journal import size_of
from stormcellar.store.core.machine import FromClient, Send, TimerFired
from stormcellar.store.core.messages import (
    KEY_BYTES_MAX,
    TRANSACTION_MAX,
    VALUE_BYTES_MAX,
    Access,
    Get,
    MultiGet,
    Prepare,
    Put,
    Query,
    Request,
    Scan,
    Transact,
    Transacted,
    Watch,
)
from stormcellar.store.core.options import MS
from stormcellar.store.core.transactions import due_keys
from stormcellar.store.net.wire import frame
from tests.support.scripted_driver import ScriptedDriver

LIN = "linearizable"
KEYS = tuple([f"k{number:02}" for number in range(TRANSACTION_MAX)])
VALUE = bytes(VALUE_BYTES_MAX)
IN_FLIGHT_MAX = 16 << 20

pytestmark = pytest.mark.slow


class Measuring(ScriptedDriver):
    """`peak`: the most bytes that were on their way at once."""

    peak = 0

    def advance(self):
        self.peak = max(self.peak, sum([size_of(sent.message) for _, _, sent in self.messages]))
        return super().advance()

    def fill(self, level=LIN, ttl_ms=0):
        for key in KEYS:
            self.call("n1", Put(key, VALUE, level, ttl_ms))

    def states(self):
        return [self.disks["n2"][f"p/{key}"].state for key in KEYS]


@pytest.fixture
def cluster():
    measuring = Measuring(3)
    yield measuring
    assert measuring.peak <= IN_FLIGHT_MAX


@pytest.mark.parametrize("level", [LIN, "quorum,sloppy"])
def test_multi_get_and_scan(cluster, level):
    cluster.fill(level)
    assert cluster.call("n2", MultiGet(KEYS, level)).responses[0].value == VALUE
    assert cluster.call("n2", Scan("", "", 1_000, level)).items


def test_transactions_that_only_read(cluster):
    cluster.fill()

    def transact(steps):
        return cluster.call("n2", Transact(tuple(steps), "consensus"), 5_000)

    assert transact([Access("read", key) for key in KEYS]).code == "too-large"
    revisions = {key: cluster.call("n2", Get(key, LIN, revisions=True)).revision for key in KEYS[2:]}
    checks = [Access("revision", key, b"%d" % revision) for key, revision in revisions.items()]
    assert transact([Access("read", KEYS[0]), Access("expect", KEYS[1], VALUE), *checks]).values[0] == VALUE
    assert transact([Access("expect", KEYS[1], VALUE[:100_000]), *checks]).code == "mismatch"


@pytest.mark.parametrize("crashes", [False, True])
def test_transaction_releases_its_keys(cluster, crashes):
    cluster.fill()
    steps = tuple([Access("ttl", key, b"3600000") for key in KEYS])
    assert isinstance(cluster.call("n1", Transact(steps, "consensus"), 5_000), Transacted)
    if crashes:
        cluster.stop("n1")
    cluster.run_for(30)
    assert all(state.expires_ms and not state.is_busy for state in cluster.states())


def test_recovery_rewrites_no_free_key(cluster):
    cluster.fill()
    steps = tuple([Access("ttl", key, b"3600000") for key in KEYS])
    cluster.ask("n1", Transact(steps, "two-phase"), lambda response: None, 5_000)
    cluster.run_until(lambda: cluster.states()[3].is_busy)
    untouched = cluster.disks["n2"]["p/k50"].promised
    cluster.crash("n1")
    cluster.run_for(30)
    assert not any(state.is_busy for state in cluster.states())
    assert cluster.disks["n2"]["p/k50"].promised == untouched


def test_slow_coordinator_is_not_aborted(cluster):
    cluster.fill()
    steps = tuple([Access("ttl", key, b"3600000") for key in KEYS])
    cluster.ask("n1", Transact(steps, "consensus"), lambda response: None, 60_000)
    cluster.run_until(lambda: cluster.states()[3].is_busy)
    cluster.cut |= {("n1", "n2"), ("n1", "n3")}
    cluster.run_for(2)
    assert all(state.is_busy for state in cluster.states()[1:4])


def test_recovery_leaves_running_transaction(cluster, monkeypatch):
    cluster.fill()
    carry_out, queries = cluster.carry_out, []

    def hold_up(name, effect):
        message = getattr(effect, "message", None)
        if type(message) is Query:
            queries.append(message.key)
        if getattr(message, "key", "") != "k05":
            carry_out(name, effect)

    monkeypatch.setattr(cluster, "carry_out", hold_up)
    steps = tuple([Access("ttl", key, b"3600000") for key in KEYS])
    cluster.ask("n1", Transact(steps, "consensus"), lambda response: None, 60_000)
    cluster.run_for(10)
    assert cluster.states()[4].is_busy
    assert not queries


def test_ballot_waits_for_large_promises(cluster):
    cluster.call("n1", Put("k", VALUE, LIN))
    cluster.run_for(1)
    node = cluster.nodes["n2"]
    effects = node.step(FromClient(99, Request(1, 5_000, Put("k", b"v", LIN))), node.now, node.wall)
    effects += node.step(TimerFired(0), node.now + 500 * MS, node.wall)
    assert (
        len({sent.message for sent in effects if type(sent) is Send and type(sent.message) is Prepare}) == 1
    )


def test_keys_expire_together(cluster):
    cluster.fill(ttl_ms=5_000)
    for name in cluster.names:
        cluster.clock_lag[name] = -(10**10)
        cluster.restart(name)
    cluster.run_for(20)
    assert all(state.is_deleted for state in cluster.states())


def watched_keys(cluster, cursor):
    keys = set()
    while (watched := cluster.call("n2", Watch("k", False, "", cursor, 0), 5_000)).items:
        frame(watched)
        keys.update(dict(watched.items))
        cursor = watched.cursor
    return keys


def test_watch_without_one_replica(cluster):
    cluster.stop("n3")
    cursor = cluster.call("n2", Watch("k", False, "", b"", 0), 5_000).cursor
    cluster.fill()
    assert watched_keys(cluster, cursor) == {*KEYS}


def test_watch_of_longest_keys():
    cluster = ScriptedDriver(5)
    cursor = cluster.call("n2", Watch("k", False, "", b"", 0)).cursor
    keys = [f"k{number}".ljust(KEY_BYTES_MAX) for number in range(300)]
    for key in keys:
        cluster.call("n1", Put(key, bytes(12_000), LIN))
    assert watched_keys(cluster, cursor) == {*keys}


def test_longest_keys_that_expire():
    queue = due_keys.DueKeys()
    for number in range(20_000):
        queue.add(str(number).ljust(KEY_BYTES_MAX), number)
        assert len(queue) * KEY_BYTES_MAX <= 8 << 20
    assert not queue.needs_refill
    assert int(queue.take(20_000, 20_000)[0]) == 0
    assert queue.needs_refill
