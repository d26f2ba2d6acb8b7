"""Appends to streams, their division into chunks, and their deletion.

A chunk's key names its stream, but a stream may be deleted and begun again under the same name. So the
stream's own key decides which chunks are valid, and a chunk is replaced or removed only by a compare-and-set
whose expected value was read before that key.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from msgspec.structs import replace

from stormcellar.marks import sometimes
from stormcellar.store.core.component import RequestContext
from stormcellar.store.core.data.streams import (
    CHUNK,
    LATEST_MAX,
    chunk_key,
    chunks_prefix,
    full_chunks,
    split_chunk_key,
    stamped,
    version_of,
)
from stormcellar.store.core.messages import Access, Failed, Response, Scan, Scanned, Transact, Transacted
from stormcellar.store.core.options import MS
from stormcellar.store.core.procedure import Procedure, Respond, Sleep, run_all
from stormcellar.store.core.transactions import keys
from stormcellar.store.core.transactions.manager import Transactions

POLL_NANOS = 5 * MS
SWEEP_PAGE = 100

ScanKeys = Callable[[RequestContext, Scan], Procedure[Response]]


def append(
    c: RequestContext,
    transactions: Transactions,
    body: Transact,
    finish: Callable[[Response], Procedure[Response]],
) -> Procedure[Response]:
    """Carry out a transaction that appends events. Their time is the cluster's, so a single wrong clock does
    not matter. `finish` returns the client's response. Long streams are split after that."""
    while (wall := c.node.clocks.for_events()) is None:
        if c.late():
            return Failed(c.request_id, "unavailable", "too few nodes have told their time")
        yield Sleep(POLL_NANOS)
    try:
        accesses = tuple([_stamped(access, wall // MS) for access in body.accesses])
    except ValueError as error:
        return Failed(c.request_id, "bad-request", str(error))
    body = replace(body, accesses=accesses)
    [response] = yield from run_all([transactions.transact(c, body)])
    streams = {access.key for access in accesses if access.verb == "event"}
    if isinstance(response, Failed) and response.code == "too-large":
        yield from _archive(c, streams)
        [response] = yield from run_all([transactions.transact(c, body)])
    response = yield from finish(response)
    yield Respond(response)
    if isinstance(response, Transacted):
        versions = zip(accesses, response.values, strict=True)
        long = {
            access.key
            for access, version in versions
            if access.verb == "event" and int(version or 0) >= LATEST_MAX and int(version or 0) % CHUNK == 0
        }
        yield from _archive(c, long)
    return response


def _stamped(access: Access, time_ms: int) -> Access:
    if access.verb != "event":
        return access
    return replace(access, value=stamped(access.value or b"", time_ms))


def _archive(c: RequestContext, streams: Iterable[str]) -> Procedure[None]:
    """Move the first of the latest events to keys of their own. A failure does not matter, as a later append
    tries again."""
    for stream in sorted(streams):
        found = yield from keys.read(c, stream)
        if not isinstance(found, Failed) and found.value is not None:
            yield from _move(c, stream, full_chunks(found.value))


def _move(c: RequestContext, stream: str, chunks: list[tuple[int, bytes]]) -> Procedure[None]:
    """Copy all `chunks`, and then remove them in one change, because each change of the stream's key has to
    wait for its turn among the appends."""
    if not chunks:
        return
    sometimes("a long stream was split", stream)

    def shortened(held: bytes | None) -> tuple[bytes | None]:
        for _, lines in chunks:
            held = held and held.removeprefix(lines)
        return (held,)

    copy = [_copy(c, stream, version, lines) for version, lines in chunks]
    removal = [keys.change(c, stream, shortened)]
    for change in (copy, removal):
        if any(isinstance(changed, Failed) for changed in (yield from run_all(change))):
            return


def _copy(c: RequestContext, stream: str, version: int, lines: bytes) -> Procedure[Response]:
    """Write one chunk. If its key holds other events, they are left over from a deleted stream, provided that
    `lines` are still part of the present one."""
    key = chunk_key(stream, version)
    [copied] = yield from run_all(
        [keys.change(c, key, lambda held: (lines,) if held in (None, lines) else None)]
    )
    if not (isinstance(copied, Failed) and copied.code == "mismatch"):
        return copied
    other = yield from keys.read(c, key)
    latest = yield from keys.read(c, stream)
    if isinstance(other, Failed) or isinstance(latest, Failed) or lines not in (latest.value or b""):
        return copied
    return (yield from _swap(c, key, other.value, lines))


def sweep(
    c: RequestContext, scan: ScanKeys, deleted: Iterable[str], response: Response
) -> Procedure[Response]:
    """Remove the chunks of the streams that a request has `deleted`, and return its `response`."""
    if not isinstance(response, Failed):
        for stream in deleted:
            if not (yield from _sweep(c, scan, stream)):
                text = f"{stream!r:.100} is deleted, but some of its events are still stored; delete it again"
                return Failed(c.request_id, "timeout", text)
    return response


def _sweep(c: RequestContext, scan: ScanKeys, stream: str) -> Procedure[bool]:
    """Whether all chunks are gone, except those of a new stream with this name."""
    prefix, after = chunks_prefix(stream), ""
    while True:
        page = yield from scan(c, Scan(prefix, after, SWEEP_PAGE, "linearizable"))
        if not isinstance(page, Scanned):
            return False
        if page.items:
            latest = yield from keys.read(c, stream)
            if isinstance(latest, Failed):
                return False
            removals = [
                _swap(c, key, getattr(held, "value", None), None)
                for key, held in page.items
                if (chunk := split_chunk_key(key))
                and chunk[0] == prefix
                and chunk[1] > _version(latest.value)
            ]
            removed = yield from run_all(removals)
            if any(isinstance(each, Failed) and each.code != "mismatch" for each in removed):
                return False
        if not (page.more and page.items):
            return not page.more
        after = page.items[-1][0]


def _swap(c: RequestContext, key: str, old: bytes | None, new: bytes | None) -> Procedure[Response]:
    return keys.change(c, key, lambda held: (new,) if held == old else None)


def _version(value: bytes | None) -> int:
    """As `version_of`, but 0 for other data than events, which earlier releases let clients write."""
    try:
        return version_of(value)
    except ValueError:
        return 0
