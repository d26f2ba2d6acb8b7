"""Watches on nodes without I/O."""

from __future__ import annotations

import pytest

from stormcellar.store.core.machine import FromPeer, Send
from stormcellar.store.core.messages import (
    Accept,
    Access,
    Delete,
    Get,
    Put,
    Queried,
    Subscribe,
    Transact,
    Watch,
    Watched,
)
from stormcellar.store.core.options import SECOND
from stormcellar.store.core.watch import change_logs
from tests.support.scripted_driver import ScriptedDriver


class Watching(ScriptedDriver):
    """A cluster with a client that watches `a/` through n1."""

    def __init__(self):
        self.sent, self.cursor, self.responses = 0, b"", []
        super().__init__(3)
        assert self.look().restarts

    def carry_out(self, name, effect):
        self.sent += isinstance(effect, Send)
        super().carry_out(name, effect)

    def begin(self, wait_ms):
        self.ask("n1", Watch("a/", False, "", self.cursor, wait_ms), self.responses.append, wait_ms + 2000)

    def finish(self):
        self.run_until(lambda: bool(self.responses))
        self.cursor = getattr(self.responses[0], "cursor", self.cursor)
        return self.responses.pop()

    def look(self):
        self.begin(0)
        return self.finish()

    def put(self, *keys):
        for key in keys:
            self.call("n2", Put(key, b"v", "linearizable"))

    def values(self):
        """Looks until there is nothing more."""
        found = {}
        while (watched := self.look()).items:
            found |= {key: held.value for key, held in watched.items}
        assert not watched.restarts
        return found


def test_idle_watch_only_subscribes():
    cluster = Watching()
    cluster.put("other")
    cluster.run_for(1)
    cluster.begin(20_000)
    began, sent = cluster.now, cluster.sent
    assert cluster.finish().items == ()
    assert cluster.now - began > 19 * SECOND
    assert cluster.sent - sent <= 4  # one subscription and its response for each of the other nodes


def test_change_ends_the_wait():
    cluster = Watching()
    cluster.begin(20_000)
    began = cluster.now
    cluster.put("b/1", "a/1")
    assert [key for key, _ in cluster.finish().items] == ["a/1"]
    assert cluster.now - began < SECOND


def test_changes_between_requests_are_kept(monkeypatch):
    monkeypatch.setattr(change_logs, "PAGE", 2)
    cluster = Watching()
    cluster.put("a/1", "a/2", "a/3", "a/1")
    cluster.call("n3", Transact((Access("write", "a/4", b"t"), Access("delete", "a/2"))))
    cluster.run_for(1)
    assert cluster.values() == {"a/1": b"v", "a/2": None, "a/3": b"v", "a/4": b"t"}


@pytest.mark.parametrize(
    "loses_changes",
    [
        lambda cluster: cluster.restart("n3"),
        lambda cluster: cluster.isolate("n3"),
        lambda cluster: cluster.put("a/1", "a/2", "a/3"),
        lambda cluster: cluster.run_for(70),
        lambda cluster: cluster.join("n4", "n1"),
        lambda cluster: setattr(cluster, "cursor", b"\xc1 nonsense"),
    ],
)
def test_gap_restarts_the_watch(loses_changes, monkeypatch):
    monkeypatch.setattr(change_logs, "LOG_KEYS_MAX", 2)
    cluster = Watching()
    loses_changes(cluster)
    cluster.run_for(5)
    assert cluster.look().restarts
    cluster.put("a/9")
    assert cluster.values() == {"a/9": b"v"}


def test_minority_refuses_to_watch():
    cluster = Watching()
    cluster.isolate("n1")
    assert cluster.look().code == "unavailable"


def test_unused_logs_are_dropped():
    cluster = Watching()
    cluster.run_for(70)
    assert [node.status()["watched_prefixes"] for node in cluster.nodes.values()] == [0, 0, 0]


def half_accepted():
    """The cursor lacks n3. Only n2 has accepted a put, and its message to n3 is still under way. Then n1
    can read from n3, and the responses of n2 to its reads are lost for a moment."""
    cluster = Watching()
    cluster.split(["n1", "n2"], ["n3"])
    assert cluster.look().restarts
    cluster.heal()
    late = []

    def is_lost(source, peer, message):
        if isinstance(message, Accept) and message.state.value == b"new" and source == "n2":
            late.append(message)
            return True
        if isinstance(message, Queried) and (source, peer) == ("n2", "n1"):
            return cluster.now < until
        return "n3" in (source, peer) and isinstance(message, Subscribe)

    cluster.is_lost = is_lost
    cluster.call("n2", Put("a/1", b"new", "linearizable"), 50)
    cluster.run_until(lambda: not cluster.messages)
    until = cluster.now + SECOND // 20
    return cluster, lambda: cluster.step("n3", FromPeer("n2", late[0]))


def test_read_stays_within_the_cursor():
    cluster, accept_at_n3 = half_accepted()
    seen = cluster.values()
    accept_at_n3()
    cluster.run_for(1)
    assert (seen | cluster.values()).get("a/1") == cluster.call("n1", Get("a/1", "linearizable")).value


def test_missing_replica_repeats_full_reads():
    """Other replicas may complete a change that began before the client read all keys."""
    cluster = Watching()
    cluster.isolate("n3")
    began, restarts_s = cluster.now, []
    while cluster.now < began + 100 * SECOND:
        cluster.begin(1_000)
        if cluster.finish().restarts:
            restarts_s.append(round((cluster.now - began) / SECOND, -1))
    assert restarts_s == [0, 10, 30, 70]
    cluster.heal()
    cluster.begin(1_000)
    assert cluster.finish().restarts
    for _ in range(5):
        cluster.begin(20_000)
        assert not cluster.finish().restarts


@pytest.mark.parametrize(
    ("prefix", "exact", "is_refused"),
    [
        ("votes/today", True, True),
        ("votes/", False, True),
        ("votes/lock", True, False),
        ("weak/1", True, True),
        ("weak/", False, True),
        ("weak/", True, False),
        ("weak/deleted", True, False),
        ("mixed/", False, False),
        ("future/", False, False),
    ],
)
def test_watch_of_weaker_levels(prefix, exact, is_refused):
    cluster = ScriptedDriver(3)
    cluster.admin("n1", "bucket", bucket="votes", n="3", conflict="counter")
    for key in ("weak/1", "weak/deleted", "mixed/1"):
        cluster.call("n1", Put(key, b"v", "quorum"))
    cluster.call("n1", Delete("weak/deleted", "quorum"))
    if prefix != "votes/":
        cluster.call("n1", Put("votes/lock", b"v", "linearizable"))
        cluster.call("n1", Delete("votes/lock", "linearizable"))
    cluster.call("n1", Put("mixed/2", b"v", "linearizable"))
    response = cluster.call("n2", Watch(prefix, exact, "", b"", 0))
    assert response.code == "bad-request" if is_refused else isinstance(response, Watched)
