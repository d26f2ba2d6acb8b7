"""Watches of a linearizable key or a prefix. docs/store/coordination.md states what they promise.

While nothing changes, a watch costs one small request every five seconds, however many keys it covers. It
reads all of its keys again when it begins, when a node restarts or drops out, and when it has fallen more
than 10,000 keys or 30 seconds behind.
"""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Awaitable, MutableMapping
from contextvars import ContextVar
from typing import TYPE_CHECKING, Final, NamedTuple, TypeVar

from stormcellar.store.client.errors import OtherCluster, StoreError
from stormcellar.store.client.known_cluster import claim, is_mark
from stormcellar.store.core.messages import OTHER_CLUSTER, Found, Watch, Watched

if TYPE_CHECKING:
    from stormcellar.store.client.operations import Operations

_log = logging.getLogger(__name__)

WAIT_S: Final = 5.0
"""The time for which a node keeps a watch's request open if nothing changes. A frozen node is noticed after
that."""
RETRY_S: Final = 0.5

T = TypeVar("T")

watching: Final = ContextVar("watching", default=False)
"""Whether the present request is part of a watch, and so counts towards the budget of watches."""


async def _of_watch(request: Awaitable[T]) -> T:
    watching.set(True)
    try:
        return await request
    finally:
        watching.set(False)


class Entry(NamedTuple):
    """A linearizable key at one moment. An absent key has the value None and the revision 0. `expires_ms` is
    the time since 1970 at which the key expires, or 0 if it does not."""

    key: str
    value: bytes | None
    revision: int
    expires_ms: int = 0

    @classmethod
    def of(cls, key: str, found: Found) -> Entry:
        return cls(key, found.value, found.revision, found.expires_ms)


class Changes:
    """The keys that begin with `prefix`, or are `exact`ly that, and come after the key `after`. Without
    `revisions`, entries may lack theirs, which spares old keys a write."""

    def __init__(
        self,
        store: Operations,
        prefix: str,
        exact: bool,
        timeout_s: float,
        after: str = "",
        revisions: bool = True,
    ) -> None:
        self.cursor = b""
        """The position after the last complete `look`. If it is empty, the next one yields all keys."""
        self.restarts = False
        """Whether the latest `look` yields all keys, so that any other key is absent."""
        self._store = store
        self._prefix = prefix
        self._exact = exact
        self._timeout_s = timeout_s
        self._after = after
        self._revisions = revisions

    async def wait(self, wait_s: float) -> Watched:
        """The node's response, for a caller that reads the keys and sets `cursor` itself."""
        body = Watch(self._prefix, self._exact, self._after, self.cursor, int(max(wait_s, 0) * 1000))
        watched = await _of_watch(self._store._ask(body, Watched, body.wait_ms / 1000 + self._timeout_s))
        self.restarts = watched.restarts
        return watched

    async def look(self, wait_s: float) -> AsyncIterator[Entry]:
        """Waits up to `wait_s` for a change, and yields at least the keys that have changed since the last
        complete call. If you stop early or get an exception, the next call yields them again."""
        watched = await self.wait(wait_s)
        if watched.restarts:
            async for entry in self._all():
                yield entry
        for key, found in watched.items:
            if isinstance(found, Found):
                yield Entry.of(key, found)
            else:  # it was locked, or too large for the response
                yield await _of_watch(self._store.entry(key, self._timeout_s))
        self.cursor = watched.cursor

    async def news(self, known: MutableMapping[str, int], wait_s: float) -> AsyncIterator[Entry]:
        """As `look`, but only the keys whose revisions differ from the `known` ones. Each is noted there when
        the caller asks for the next one."""
        seen = set()
        async for entry in self.look(wait_s):
            claim(known, self._store.known_cluster)
            check_growth(entry, known.get(entry.key, 0))
            seen.add(entry.key)
            if entry.revision != known.get(entry.key, 0):
                yield entry
                if entry.revision:
                    known[entry.key] = entry.revision
                else:
                    del known[entry.key]
        claim(known, self._store.known_cluster)
        for key in sorted(known.keys() - seen) if self.restarts else ():
            if key.startswith(self._prefix) and not self._exact and not is_mark(key, known[key]):
                yield Entry(key, None, 0)
                del known[key]

    async def _all(self) -> AsyncIterator[Entry]:
        if self._exact:
            yield await _of_watch(self._store.entry(self._prefix, self._timeout_s))
            return
        pages = self._store.scan_pages(
            self._prefix, timeout_s=self._timeout_s, after=self._after, revisions=self._revisions
        )
        while page := await _of_watch(anext(pages, None)):
            for key, found in page.items:
                assert isinstance(found, Found)
                yield Entry.of(key, found)


def check_growth(entry: Entry, revision: int) -> None:
    """Raises `OtherCluster` if a client has seen a later `revision` of the key than this cluster has."""
    if 0 < entry.revision < revision:
        raise OtherCluster(
            OTHER_CLUSTER,
            f"{entry.key!r:.100} has the revision {entry.revision}, so the revision {revision} is from "
            "before a restore or from another cluster; begin a new watch",
        )


async def watch(changes: Changes, store: Operations, known: MutableMapping[str, int]) -> AsyncIterator[Entry]:
    """See `Operations.watch`."""
    has_begun = has_warned = False
    was_closed = store.is_closed
    while True:
        try:
            async for entry in changes.news(known, WAIT_S):
                has_begun = True
                yield entry
            has_begun, has_warned = True, False
        except StoreError as error:
            if store.is_closed and not was_closed:
                return
            if not (has_begun and store._may_recover(error)):
                raise
            if not has_warned:
                _log.warning("a watch is interrupted, and continues once the cluster serves again: %s", error)
            has_warned = True
            await store.loop.back_off(RETRY_S)
