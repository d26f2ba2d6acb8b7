"""Clients that follow changes: a watch of the shared keys, and the writers and the reader of a stream."""

from __future__ import annotations

from collections.abc import Callable
from itertools import pairwise
from typing import Final

from msgspec import msgpack

from stormcellar.store.core.data.streams import CHUNK, chunk_key, events_in
from stormcellar.store.core.messages import (
    Access,
    Body,
    Delete,
    Done,
    Found,
    Get,
    Response,
    Scan,
    Scanned,
    Transact,
    Transacted,
    Watch,
    Watched,
)
from stormcellar.store.core.replica import ACCEPTOR
from stormcellar.store.core.watch.watches import Cursor
from tests.support.mixed.cluster import Conversation, MixedCluster
from tests.support.mixed.native import LIN, outcome_of
from tests.support.mixed.shared_keys import PREFIX, SharedKeys

WAIT_MS: Final = 400
TIMEOUT_MS: Final = 3_000


class Watcher:
    """Keeps the values of all shared keys in `known`, as the client library does. Everything that it learns
    also counts as a read of that key, and so does a response without changes. It `is_idle` after a failure,
    until it is told to `follow` again."""

    def __init__(self, cluster: MixedCluster, groups: list[SharedKeys]) -> None:
        self._cluster, self._groups = cluster, groups
        self._cursor = b""
        self._checked_operations = 0
        self.known: dict[str, bytes] = {}
        self.is_idle, self.is_stopped = True, False

    def follow(self, node: str) -> Conversation:
        self.is_idle = False
        while not self.is_stopped and (yield from self._look(node)):
            pass
        self.is_idle = True

    def _look(self, node: str) -> Conversation:
        begin = self._cluster.moment()
        watched = yield node, Watch(PREFIX, False, "", self._cursor, WAIT_MS), WAIT_MS + TIMEOUT_MS
        if not isinstance(watched, Watched):
            return False
        items = list(watched.items)
        if watched.restarts:
            page = yield node, Scan(PREFIX, "", 1_000, LIN, revisions=True), TIMEOUT_MS
            if not isinstance(page, Scanned) or page.more:
                return False
            gone = self.known.keys() - dict(page.items).keys()
            items = [*page.items, *[(key, Found(0, None)) for key in sorted(gone)], *items]
        for key, item in items:
            found = item if isinstance(item, Found) else (yield node, Get(key, LIN), TIMEOUT_MS)
            if not isinstance(found, Found):
                return False
            self._learn(node, key, found.value, begin)
        shared = self._groups[-1]
        is_quiet = not (items or watched.restarts) and len(shared.operations) != self._checked_operations
        if is_quiet and self._covers_all_changes(watched.cursor, shared):
            for key in shared.keys:
                shared.note_read(f"quiet Watch at {node}", key, self.known.get(key), begin)
            self._checked_operations = len(shared.operations)
        self._cursor = watched.cursor
        return True

    def _covers_all_changes(self, cursor: bytes, shared: SharedKeys) -> bool:
        """That takes the logs of all owners, and a transaction's changes only enter those when it ends."""
        cluster = self._cluster
        held = [dict.get(disk, ACCEPTOR + key) for disk in cluster.disks.values() for key in shared.keys]
        if any(each and each.state and each.state.is_busy for each in held):
            return False
        return msgpack.decode(cursor, type=Cursor).positions.keys() == set(cluster.newest().names)

    def _learn(self, node: str, key: str, value: bytes | None, begin: int) -> None:
        if value != self.known.get(key):
            shared = next(shared for shared in self._groups if key in shared.keys)
            shared.note_read(f"Watch at {node}", key, value, begin)
        self.known.pop(key, None)
        if value is not None:
            self.known[key] = value


class Stream:
    """Each append has several events, so that the stream soon has to be split."""

    def __init__(self, cluster: MixedCluster) -> None:
        self._cluster = cluster
        self._key = f"events/{cluster.rng.randrange(10**6):06}"
        self._outcomes: dict[int, str] = {}
        self._versions: dict[int, int] = {}

    def append(self, node: str, timeout_ms: int) -> Conversation:
        rng, first = self._cluster.rng, len(self._outcomes)
        numbers = range(first, first + rng.choice((1, 5, 9)))
        self._outcomes |= dict.fromkeys(numbers, "unknown")
        accesses = [Access("event", self._key, b'{"type":"t","data":%d}' % number) for number in numbers]
        expected = max(self._versions.values(), default=0) if rng.random() < 0.3 else None
        if expected is not None:
            accesses.insert(0, Access("version", self._key, b"%d" % expected))
        response = yield node, Transact(tuple(accesses)), timeout_ms
        self._outcomes |= dict.fromkeys(numbers, outcome_of(response))
        if isinstance(response, Transacted):
            self._versions |= zip(numbers, map(int, response.values[-len(numbers) :]), strict=True)
            assert expected in (None, self._versions[first] - 1), "an append has ignored its expected version"

    def check_and_delete(self, call: Callable[[Body, type], Response]) -> None:
        """`call` repeats a request until it has a response of this type."""
        events = events_in(call(Get(self._key, LIN), Found).value)
        while events and events[0].version > 1:
            earlier = events_in(call(Get(chunk_key(self._key, events[0].version - 1), LIN), Found).value)
            assert len(earlier) == CHUNK, f"the events before {events[0].version} are missing"
            events = [*[event for event in earlier if event.version < events[0].version], *events]
        assert [event.version for event in events] == list(range(1, len(events) + 1)), "versions are skipped"
        assert all(a.time_ms <= b.time_ms for a, b in pairwise(events)), "the time of the events goes back"
        versions = {event.data: event.version for event in events}
        assert len(versions) == len(events), "an event was appended twice"
        assert self._versions.items() <= versions.items(), "an acknowledged event is lost, or has moved"
        assert all(self._outcomes[number] in ("ok", "unknown") for number in versions), (
            "a refused event exists"
        )
        call(Delete(self._key, LIN), Done)
