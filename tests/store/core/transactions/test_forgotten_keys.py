"""Requests for keys that are deleted, and whose registers the collector forgets."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from msgspec.structs import replace

from stormcellar.store.core.machine import Send
from stormcellar.store.core.messages import (
    Accept,
    Accepted,
    Access,
    Body,
    Delete,
    Done,
    Found,
    Get,
    Put,
    Query,
    Response,
    Settle,
    Transact,
    Transacted,
)
from stormcellar.store.core.options import QUIET, SECOND
from tests.support.scripted_driver import ScriptedDriver, key_of

BRIEF = replace(QUIET, compare_nanos=SECOND, tombstone_grace_nanos=4 * SECOND, hint_life_nanos=SECOND)
Values = tuple[bytes | None, ...]


class Cluster(ScriptedDriver):
    """Five nodes, of which n5 owns neither of the two keys. Messages for which `is_late` holds only arrive
    when the test releases them."""

    def __init__(self) -> None:
        self.is_late: Callable[[str, object], bool] = lambda source, message: False
        self.late: list[tuple[str, str, Send]] = []
        super().__init__(5, BRIEF)
        self.keys = sorted(key_of((self.names, {"n1", "n2", third})) for third in ("n3", "n4"))

    def _arrive(self, source: str, peer: str, send: Send) -> None:
        if self.is_late(source, send.message):
            self.late.append((source, peer, send))
        else:
            super()._arrive(source, peer, send)

    def release(self) -> None:
        self.is_late = lambda source, message: False
        self.messages += self.late
        self.late = []

    def delay_reads(self, key: str, from_round: int) -> None:
        """Delays the queries with which n5 reads `key`."""
        rounds: set[int] = set()

        def is_late(source: str, message: object) -> bool:
            if not (source == "n5" and isinstance(message, Query) and message.key == key):
                return False
            rounds.add(message.rid)
            return len(rounds) >= from_round

        self.is_late = is_late

    def begin(self, node: str, body: Body) -> list[Response | None]:
        """Sends a request, and continues until one of its messages is late. The list gets the response."""
        responses: list[Response | None] = []
        self.ask(node, body, responses.append, 60_000)
        self.run_until(lambda: bool(self.late))
        return responses

    def finish(self, responses: list[Response | None]) -> Values:
        self.release()
        self.run_until(lambda: bool(responses))
        assert isinstance(responses[0], Transacted), responses
        return responses[0].values

    def writing(self, *values: bytes | None) -> Transact:
        return Transact(tuple(Access("write", *pair) for pair in zip(self.keys, values, strict=True)))

    def reading(self) -> Transact:
        return Transact(tuple(Access("read", key) for key in self.keys))

    def write(self, *values: bytes | None) -> None:
        """Commits a transaction, and lets it release its keys."""
        assert isinstance(self.call("n2", self.writing(*values)), Transacted)
        self.run_until(lambda: not self.nodes["n2"].proposer.committed)

    def put_and_delete(self, key: str) -> None:
        for body in (Put(key, b"old", "linearizable"), Delete(key, "linearizable")):
            assert isinstance(self.call("n1", body), Done)

    def has_forgotten(self, key: str) -> bool:
        return not any(f"p/{key}" in disk for disk in self.disks.values())


@pytest.mark.parametrize("is_forgotten", [False, True])
def test_deleted_first_key_commits_whole(is_forgotten: bool) -> None:
    """n1 still has the promises of its deletion. Its commit is so slow that the replicas of the second key
    look for the outcome, which they must not take for an abort."""
    cluster = Cluster()
    first, _ = cluster.keys
    cluster.put_and_delete(first)
    if is_forgotten:
        cluster.run_until(lambda: cluster.has_forgotten(first))
    cluster.is_late = lambda source, message: (
        source == "n1" and isinstance(message, Accept) and message.key == first
    )
    responses = cluster.begin("n1", cluster.writing(b"new", b"new"))
    cluster.run_for(2)
    cluster.finish(responses)
    assert getattr(cluster.call("n3", cluster.reading()), "values", None) == (b"new", b"new")


def test_read_notices_repeated_version() -> None:
    """Between the two rounds of a read, the first key is forgotten, and then reaches its old version."""
    cluster = Cluster()
    first, second = cluster.keys
    cluster.call("n1", Put(second, b"old", "linearizable"))
    cluster.put_and_delete(first)
    cluster.is_late = lambda source, message: isinstance(message, Settle) and message.forget
    cluster.run_until(lambda: len(cluster.late) == 2)
    drops, cluster.late = cluster.late, []

    cluster.delay_reads(first, from_round=2)
    responses = cluster.begin("n5", cluster.reading())
    cluster.messages += drops
    cluster.run_until(lambda: cluster.has_forgotten(first))
    cluster.write(b"new", b"new")
    assert cluster.finish(responses) in [(None, b"old"), (b"new", b"new")]


@pytest.mark.parametrize("is_frozen", [False, True])
def test_read_notices_forgotten_lifetime(is_frozen: bool) -> None:
    """Both rounds of a slow read find no first key, but it existed whenever they read the second one."""
    cluster = Cluster()
    first, second = cluster.keys
    cluster.delay_reads(second, from_round=1)
    responses = cluster.begin("n5", cluster.reading())
    cluster.write(b"both", b"both")
    cluster.release()

    cluster.delay_reads(first, from_round=1)
    cluster.run_until(lambda: bool(cluster.late))
    if is_frozen:
        cluster.run_for(0.01)
        cluster.freeze("n5")
    cluster.write(None, b"alone")
    cluster.run_until(lambda: cluster.has_forgotten(first))
    if is_frozen:
        cluster.thaw("n5")
    assert cluster.finish(responses) in [(None, None), (b"both", b"both"), (None, b"alone")]


@pytest.mark.parametrize("meanwhile", ["nothing", "removal", "restarts", "other owners"])
def test_frozen_write_does_not_return(meanwhile: str) -> None:
    """The put of n5 is chosen, but its machine is paused before it learns that. Nobody notices the pause."""
    cluster = Cluster()
    key, _ = cluster.keys
    cluster.is_late = lambda source, message: isinstance(message, Accepted)
    responses = cluster.begin("n5", Put(key, b"once", "linearizable"))
    cluster.freeze("n5")
    cluster.release()
    assert cluster.call("n1", Get(key, "linearizable")).value == b"once"
    assert isinstance(cluster.call("n1", Delete(key, "linearizable")), Done)
    if meanwhile in ("removal", "other owners"):
        assert isinstance(cluster.admin("n1", "leave", node="n5"), Done)
    cluster.run_until(lambda: cluster.has_forgotten(key))
    if meanwhile == "restarts":
        cluster.run_for(1)
        for name in cluster.names[:4]:
            cluster.crash(name)
    if meanwhile == "other owners":
        for old, new in zip(cluster.replicas(key)[:2], ("n6", "n7"), strict=True):
            assert isinstance(cluster.join(new, by="n4"), Done)
            assert isinstance(cluster.admin("n4", "leave", node=old), Done)
    cluster.thaw("n5")
    cluster.run_until(lambda: bool(responses))
    assert cluster.call("n4", Get(key, "linearizable")) == Found(cluster.last_request, None)


def test_frozen_deletion_does_not_return() -> None:
    """A deletion needs no further change to be forgotten."""
    cluster = Cluster()
    key, _ = cluster.keys
    cluster.call("n5", Put(key, b"old", "linearizable"))
    cluster.is_late = lambda source, message: isinstance(message, Accepted)
    responses = cluster.begin("n5", Delete(key, "linearizable"))
    cluster.freeze("n5")
    cluster.release()
    cluster.run_until(lambda: cluster.has_forgotten(key))
    assert isinstance(cluster.call("n1", Put(key, b"new", "linearizable")), Done)
    cluster.thaw("n5")
    cluster.run_until(lambda: bool(responses))
    assert cluster.call("n4", Get(key, "linearizable")).value == b"new"


def test_old_promises_cause_no_doubt() -> None:
    """n5 still holds the promises of its put when the key has long been deleted and forgotten."""
    cluster = Cluster()
    key, _ = cluster.keys
    cluster.call("n5", Put(key, b"first", "linearizable"))
    for _ in range(3):
        cluster.put_and_delete(key)
    cluster.run_until(lambda: cluster.has_forgotten(key))
    assert isinstance(cluster.call("n5", Put(key, b"second", "linearizable")), Done)
