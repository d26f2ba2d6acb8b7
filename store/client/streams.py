"""Streams of events: an append-only list for each key of a bucket of kind `stream`."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping, MutableMapping
from typing import Any, Final

import msgspec

from stormcellar.store.client.errors import Mismatch, StoreError, WrongKind
from stormcellar.store.client.known_cluster import claim
from stormcellar.store.client.operations import TIMEOUT_S, Operations
from stormcellar.store.client.watches import WAIT_S, Changes
from stormcellar.store.core.data.streams import Event, before_streams, chunk_key, events_in
from stormcellar.store.core.messages import Access

POLL_S: Final = 0.1
"""While a node of an earlier release prevents watches, the least time between two looks for new events."""


async def append(
    store: Operations,
    stream: str,
    type: str,
    data: Any = None,
    *,
    expect_version: int | None = None,
    id: str = "",
    timeout_s: float = TIMEOUT_S,
) -> int:
    """Append an event, with any JSON value as its data, and return its version. Raises `Mismatch` if the
    stream does not have `expect_version` events.

    After an indefinite failure, call it again with the same `expect_version` and a unique `id`: if the first
    attempt has taken effect, its version is returned."""
    event = {"type": type, "data": data, "id": id}
    return await append_json(store, stream, event, expect_version, timeout_s)


async def append_json(
    store: Operations, stream: str, event: Mapping[str, Any], expect_version: int | None, timeout_s: float
) -> int:
    """As `append`. The node refuses an `event` with other fields."""
    encoded = msgspec.json.encode(event)
    steps = [Access("event", stream, encoded)]
    if expect_version is not None:
        steps.insert(0, Access("version", stream, b"%d" % expect_version))
    try:
        return int((await store.transact(steps, timeout_s=timeout_s))[-1] or 0)
    except Mismatch:
        async for there in read(store, stream, expect_version or 0, timeout_s, raw=True):
            if there.id and there.id == msgspec.json.decode(encoded).get("id"):
                return there.version
            break
        raise


async def read(
    store: Operations, stream: str, after: int = 0, timeout_s: float = TIMEOUT_S, *, raw: bool = False
) -> AsyncIterator[Event]:
    """The events after version `after` that the stream has now, in order. `timeout_s` is for each request.

    With `raw`, the data of each event are `msgspec.Raw`: the JSON that was appended, with every digit of its
    numbers."""
    value = await store.get(stream, timeout_s=timeout_s)
    async for event in events_after(store, stream, value, after, timeout_s, raw):
        yield event


async def follow(
    store: Operations,
    prefix: str,
    position: MutableMapping[str, int],
    *,
    until_idle: bool = False,
    timeout_s: float = TIMEOUT_S,
    raw: bool = False,
) -> AsyncIterator[tuple[str, Event]]:
    """The events of all streams with `prefix`, each with the name of its stream: first those after
    `position`, and then new ones as they come. Events of one stream come in order.

    `position` has the version of the last event of each stream that has been handled, and is updated before
    the next event, so that a later call continues there. It also gets an entry that names the cluster, so
    that a position from before a restore raises `OtherCluster`.

    `until_idle`: ends when there are no more events. `raw` is as for `read`."""
    changed = ChangedStreams(store, prefix, timeout_s)
    while True:
        is_idle = True
        async for stream, value in latest_events(store, prefix, timeout_s) if until_idle else changed.look():
            claim(position, store.known_cluster)
            async for event in events_after(store, stream, value, position.get(stream, 0), timeout_s, raw):
                is_idle = False
                yield stream, event
                position[stream] = event.version
        claim(position, store.known_cluster)
        if is_idle and until_idle:
            return


class ChangedStreams:
    """The streams with `prefix` that may have new events. It watches them, or polls them while the cluster
    has a node of an earlier release."""

    def __init__(self, store: Operations, prefix: str, timeout_s: float = TIMEOUT_S) -> None:
        _check_prefix(prefix)
        self._store = store
        self._prefix = prefix
        self._timeout_s = timeout_s
        self._changes = Changes(store, prefix, False, timeout_s, before_streams(prefix), revisions=False)
        self._watches = False
        self._pause_s = 0.0

    def restart(self) -> None:
        """Makes the next `look` yield all streams."""
        self._changes.cursor, self._pause_s = b"", 0.0

    async def look(self, wait_s: float = WAIT_S) -> AsyncIterator[tuple[str, bytes]]:
        """As `latest_events` at first. Later calls wait up to `wait_s` for a change, and may leave out the
        streams that have none."""
        loop = self._store.loop
        self._watches = self._watches or (await self._store.locate(self._timeout_s)).revisions
        if self._watches:
            async for entry in self._changes.look(wait_s):
                if entry.value is not None:
                    yield entry.key, entry.value
            return
        await loop.sleep(min(self._pause_s, wait_s))
        began = loop.now()
        async for stream, value in latest_events(self._store, self._prefix, self._timeout_s):
            yield stream, value
        self._pause_s = max(POLL_S, loop.now() - began)


async def latest_events(
    store: Operations, prefix: str, timeout_s: float = TIMEOUT_S
) -> AsyncIterator[tuple[str, bytes]]:
    """All streams with `prefix`, each with the value of its key. Raises `ValueError` for a prefix that names
    no bucket."""
    _check_prefix(prefix)
    async for page in store.scan_pages(prefix, timeout_s=timeout_s, after=before_streams(prefix)):
        for stream, held in page.items:
            yield stream, getattr(held, "value", b"")


def _check_prefix(prefix: str) -> None:
    if "/" not in prefix:
        raise ValueError(f"the prefix {prefix!r:.100} has to begin with a bucket, as account/")


async def events_after(
    store: Operations,
    stream: str,
    value: bytes | None,
    after: int,
    timeout_s: float = TIMEOUT_S,
    raw: bool = False,
) -> AsyncIterator[Event]:
    """The events of a stream whose key has this `value`, after version `after`."""
    latest = _events(stream, value, raw)
    while latest and after + 1 < latest[0].version:
        chunk = _events(stream, await store.get(chunk_key(stream, after + 1), timeout_s=timeout_s), raw)
        if not chunk or chunk[-1].version <= after:
            raise StoreError(f"event {after + 1} of {stream!r:.100} is missing")
        for event in chunk:
            if event.version > after:
                yield event
                after = event.version
    for event in latest:
        if event.version > after:
            yield event


def _events(stream: str, value: bytes | None, raw: bool) -> list[Event]:
    try:
        return events_in(value, raw)
    except ValueError as error:
        raise WrongKind(f"{stream!r:.100}: {error}") from None
