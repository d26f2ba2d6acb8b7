"""Writes the keys of a dump. Each step compares a key with the dump first, so it may be repeated.

A stream is kept or restored as a whole, so its events never mix with those of another stream that has the
same name. Dumps of earlier releases may contain old events of deleted streams, which are left out and counted
as expired.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from itertools import compress
from operator import attrgetter
from typing import Final, Literal, NamedTuple, get_args

import trio

from stormcellar.store.cli.dump_file import DumpedKey
from stormcellar.store.client import streams
from stormcellar.store.client.errors import BadRequest, Mismatch, NotServed, StoreError, WrongKind
from stormcellar.store.client.operations import LEVEL, MERGED, TIMEOUT_S, Operations
from stormcellar.store.client.read_models import RESTORED, model_of
from stormcellar.store.core.data.streams import Event, are_events, chunks_prefix, events_in, split_chunk_key
from stormcellar.store.core.messages import (
    BATCH_MAX,
    COUNT_MAX,
    Create,
    Created,
    Found,
    FoundCount,
    FoundElements,
    FoundFields,
    FoundSiblings,
    NewKey,
    ReadResponse,
    is_nothing,
)
from stormcellar.store.core.pages import pages

RETRY_S: Final = 0.2
CONCURRENT_KEYS: Final = 128
CONCURRENT_BYTES: Final = 4 << 20
"""The limits of the keys that are restored concurrently, each by requests of its own."""
CONCURRENT_PAGES: Final = 2
PAGE_KEYS: Final = 500
"""The limits of the keys that are created in bulk. Other clients wait while a node handles a page."""
INVALID: Final = ("bad-request", "too-large")
"""The codes of requests that fail whenever they are sent."""

Outcome = Literal["written", "kept", "expired"]
OUTCOMES: Final[tuple[Outcome, ...]] = get_args(Outcome)


class DumpedStream(NamedTuple):
    """`first_version`: the first event in the stream's own key; its chunks have those before. `is_restored`:
    the cluster has this stream, and not another one with the same name."""

    first_version: int
    is_restored: bool


class Restorer:
    """`counts`: the keys by outcome. `refused`: those that the cluster does not accept. `failed`: the first
    one that could not be written within `patience_s`.

    `replicas` returns a client for each replica of a key, which only a very large counter needs."""

    def __init__(
        self,
        store: Operations,
        overwrites: bool,
        patience_s: float,
        stream_buckets: Iterable[str] = (),
        replicas: Callable[[str], Sequence[Operations]] = lambda key: (),
    ) -> None:
        self._store = store
        self._replicas = replicas
        self._overwrites = overwrites
        self._patience_s = patience_s
        self._stream_prefixes = tuple([f"{bucket}/" for bucket in stream_buckets])
        self._streams: dict[str, DumpedStream] = {}
        """The streams so far that have chunks, by the prefix of these."""
        self._models: set[str] = set()
        """The read models so far, which have been marked as restored."""
        self.counts: Counter[Outcome] = Counter()
        self.refused: list[tuple[DumpedKey, StoreError]] = []
        self.failed: tuple[DumpedKey, StoreError] | None = None

    async def restore_all(self, entries: list[DumpedKey]) -> None:
        """Restores any number of `entries`, but chunks after the streams that they belong to."""
        entries = await self._create_new_keys(entries)
        for chunks in (False, True):
            due = [entry for entry in entries if (split_chunk_key(entry.key) is not None) == chunks]
            for window in pages(due, attrgetter("size"), CONCURRENT_KEYS, CONCURRENT_BYTES):
                if self.failed:
                    return
                async with trio.open_nursery() as nursery:
                    for entry in window:
                        nursery.start_soon(self.restore, entry)

    async def _create_new_keys(self, entries: list[DumpedKey]) -> list[DumpedKey]:
        """Writes plain linearizable values in bulk where the cluster lacks the key, and returns the other
        entries. Whatever goes wrong here is left to `restore`, which tries again and reports it."""
        new = [(index, item) for index, entry in enumerate(entries) if (item := self._as_new_key(entry))]
        timeout_s = min(TIMEOUT_S, self._patience_s)
        created: set[int] = set()
        unsent = pages(new, lambda pair: pair[1].size, PAGE_KEYS)

        async def send() -> None:
            advanced_at = self._store.loop.now()
            for page in unsent:
                indexes, items = zip(*page, strict=True)
                with suppress(StoreError):
                    response = await self._store.request(Create(items), timeout_s)
                    if isinstance(response, Created) and any(response.confirmed):
                        created.update(compress(indexes, response.confirmed))
                        advanced_at = self._store.loop.now()
                if self._store.loop.now() - advanced_at >= timeout_s:
                    return

        if new and await self._supports_bulk(timeout_s):
            async with trio.open_nursery() as nursery:
                for _ in range(CONCURRENT_PAGES):
                    nursery.start_soon(send)
        self.counts["written"] += len(created)
        return [entry for index, entry in enumerate(entries) if index not in created]

    async def _supports_bulk(self, timeout_s: float) -> bool:
        try:
            return (await self._store.locate(timeout_s)).bulk
        except StoreError:
            return False

    def _as_new_key(self, entry: DumpedKey) -> NewKey | None:
        """None unless the entry is a linearizable value that needs nothing but a write."""
        key, content = entry.key, entry.content
        if entry.level != LEVEL or not isinstance(content, Found) or content.value is None:
            return None
        if key.startswith(self._stream_prefixes) or model_of(key) is not None:
            return None
        ttl_ms = _ttl_ms(content)
        return None if ttl_ms is None else NewKey(key, content.value, ttl_ms)

    async def restore(self, entry: DumpedKey) -> None:
        """Tries again while that can help, for example until a node has restarted."""
        deadline = self._store.loop.now() + self._patience_s
        while True:
            try:
                self.counts[await self._restore(entry, min(TIMEOUT_S, self._patience_s))] += 1
                return
            except StoreError as error:
                if isinstance(error, BadRequest) or getattr(error, "code", "") in INVALID:
                    self.refused.append((entry, error))
                    return
                # An addition that was not confirmed may still come, and must not be made twice.
                is_final = isinstance(entry.content, FoundCount) and not error.definite
                if is_final or self._store.loop.now() >= deadline:
                    self.failed = self.failed or (entry, error)
                    return
            await self._store.loop.sleep(RETRY_S)

    async def _restore(self, entry: DumpedKey, timeout_s: float) -> Outcome:
        model = model_of(entry.key) if entry.level == LEVEL else None
        if model is not None and model not in self._models:
            await self._create(model + RESTORED, b"", timeout_s)
            self._models.add(model)
        if isinstance(entry.content, Found):
            if entry.level == LEVEL and entry.key.startswith(self._stream_prefixes):
                return await self._restore_events(entry.key, entry.content.value or b"", timeout_s)
            return await self._restore_value(entry.key, entry.level, entry.content, timeout_s)
        held = await self._store.read(entry.key, MERGED, timeout_s)
        is_empty = is_nothing(held) or held == FoundCount(held.id, 0)
        if not (is_empty or self._overwrites or _is_begun(held, entry.content)):
            return "kept"
        await self._change(entry.key, held, entry.content, timeout_s)
        return "written"

    async def _restore_value(self, key: str, level: str, content: Found, timeout_s: float) -> Outcome:
        ttl_ms = _ttl_ms(content)
        if ttl_ms is None or content.value is None:
            return "expired"
        if level == LEVEL and not self._overwrites:
            return await self._create(key, content.value, timeout_s, ttl_ms)
        if self._overwrites or is_nothing(await self._store.read(key, level, timeout_s)):
            await self._store.put(key, content.value, level, timeout_s, ttl_ms=ttl_ms)
            return "written"
        return "kept"

    async def _create(self, key: str, value: bytes, timeout_s: float, ttl_ms: int = 0) -> Outcome:
        try:
            await self._store.cas(key, None, value, LEVEL, timeout_s, ttl_ms=ttl_ms)
        except Mismatch:
            return "kept"
        return "written"

    async def _restore_events(self, key: str, value: bytes, timeout_s: float) -> Outcome:
        """A stream is restored or kept as a whole: its own key decides, and its chunks follow."""
        if not are_events(value):
            raise NotServed(
                "bad-request", "the key is in a bucket of streams, but its value is not a list of events"
            )
        if chunk := split_chunk_key(key):
            stream = self._streams.get(chunk[0])
            if stream is None or chunk[1] >= stream.first_version:
                return "expired"  # the stream was deleted, or its own key has these events, too
            return await self._replace(key, value, timeout_s) if stream.is_restored else "kept"
        outcome = await (self._replace if self._overwrites else self._create)(key, value, timeout_s)
        first = events_in(value, raw=True)[0]
        if first.version > 1:
            is_restored = outcome == "written" or await self._has(key, first, timeout_s)
            self._streams[chunks_prefix(key)] = DumpedStream(first.version, is_restored)
        return outcome

    async def _has(self, stream: str, event: Event, timeout_s: float) -> bool:
        """Whether the cluster's stream has this event, for example from a load that was interrupted."""
        with suppress(WrongKind):
            async for there in streams.read(self._store, stream, event.version - 1, timeout_s, raw=True):
                return there == event
        return False

    async def _replace(self, key: str, value: bytes, timeout_s: float) -> Outcome:
        """Nodes refuse to overwrite events, so other ones are deleted first."""
        held = await self._store.get(key, LEVEL, timeout_s)
        if held == value:
            return "written" if self._overwrites else "kept"
        if held is not None:
            await self._store.delete(key, LEVEL, timeout_s)
        await self._store.cas(key, None, value, LEVEL, timeout_s)
        return "written"

    async def _change(self, key: str, held: ReadResponse, wanted: ReadResponse, timeout_s: float) -> None:
        """Changes the key's content from `held` to `wanted`."""
        store = self._store
        match wanted:
            case FoundCount(count=count):
                by = count - (held.count if isinstance(held, FoundCount) else 0)
                await self._add(key, by, timeout_s)
            case FoundElements(elements=elements):
                there = held.elements if isinstance(held, FoundElements) else ()
                add, remove = sorted({*elements} - {*there}), sorted({*there} - {*elements})
                for at in range(0, max(len(add), len(remove)), BATCH_MAX):
                    some = slice(at, at + BATCH_MAX)
                    await store.change_elements(key, add[some], remove[some], MERGED, timeout_s)
            case FoundFields(fields=fields):
                present = held.fields if isinstance(held, FoundFields) else {}
                changed = [(name, fields.get(name)) for name in present | fields]
                changed = [(name, value) for name, value in changed if present.get(name) != value]
                for at in range(0, len(changed), BATCH_MAX):
                    await store.change_fields(key, dict(changed[at : at + BATCH_MAX]), MERGED, timeout_s)
            case FoundSiblings(values=values):
                context = held.context if isinstance(held, FoundSiblings) else b""
                for value in values:
                    await store.put(key, value, MERGED, timeout_s, context=context)
                    context = b""

    async def _add(self, key: str, by: int, timeout_s: float) -> None:
        """Each replica adds at most `COUNT_MAX` to a counter, so a larger amount is shared among them."""
        for store in [self._store, *self._replicas(key)]:
            if not by:
                return
            part = max(-COUNT_MAX, min(by, COUNT_MAX))
            try:
                await store.incr(key, part, MERGED, timeout_s)
                by -= part
            except NotServed as error:
                if error.code != "too-large":
                    raise
        if by:
            raise NotServed("too-large", f"the replicas of the counter have no room for its last {by:,}")


def _ttl_ms(content: Found) -> int | None:
    """The time that a value has left; 0 if it never expires, and None if it has expired."""
    if not content.expires_ms:
        return 0
    left_ms = content.expires_ms - time.time_ns() // 1_000_000
    return left_ms if left_ms > 0 else None


def _is_begun(held: ReadResponse, wanted: ReadResponse) -> bool:
    """Whether `held` may be from an interrupted load: it is a part of `wanted`, which takes several
    requests."""
    match held, wanted:
        case FoundCount(count=part), FoundCount(count=whole):
            return part % COUNT_MAX == 0 and (0 < part < whole or whole < part < 0)
        case FoundSiblings(values=some), FoundSiblings(values=all):
            return {*some} < {*all}
        case FoundElements(elements=some), FoundElements(elements=all):
            return len(all) > BATCH_MAX and {*some} < {*all}
        case FoundFields(fields=fields), FoundFields(fields=all_fields):
            return len(all_fields) > BATCH_MAX and fields.items() < all_fields.items()
    return False
