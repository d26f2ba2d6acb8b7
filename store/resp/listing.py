"""The commands that go through all keys. They read a page at a time, so they see no snapshot."""

from __future__ import annotations

import random
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Final, NamedTuple

from stormcellar.store.client.operations import LEVEL
from stormcellar.store.core.data.streams import split_chunk_key
from stormcellar.store.core.messages import BATCH_MAX, Delete, Done, Scan, Scanned
from stormcellar.store.resp.arguments import integer_of
from stormcellar.store.resp.backend import Conflict
from stormcellar.store.resp.connection import Connection
from stormcellar.store.resp.errors import SYNTAX, CommandError, Refused, uncertain
from stormcellar.store.resp.patterns import Pattern
from stormcellar.store.resp.wire import Reply, Words

COUNT: Final = 100
CURSORS_MAX: Final = 4_096
"""Clients take a cursor for a number, which cannot hold a key. So the node remembers its latest cursors."""
CURSOR_END: Final = 1 << 53
"""JavaScript would round larger numbers."""


class Page(NamedTuple):
    keys: list[bytes]
    through: str
    """The next page begins after this key. It is empty on the last page."""


async def _page(connection: Connection, pattern: Pattern, after: str, limit: int) -> Page:
    connection.backend.begin()
    scanned = await connection.backend.ask(Scan(pattern.prefix, after, limit, LEVEL, resumes=True), Scanned)
    # The older events of a stream are part of its key.
    listed = [key.encode() for key, _ in scanned.items if split_chunk_key(key) is None]
    through = (scanned.through or scanned.items[-1][0]) if scanned.more else ""
    return Page(list(filter(pattern.matches, listed)), through)


async def _all_keys(connection: Connection, pattern: Pattern) -> AsyncGenerator[bytes, None]:
    after = ""
    while True:
        listed, after = await _page(connection, pattern, after, BATCH_MAX)
        for key in listed:
            yield key
        if not after:
            return


async def keys(connection: Connection, words: Words) -> Reply:
    found = []
    async with aclosing(_all_keys(connection, Pattern(words[1]))) as listed:
        async for key in listed:
            connection.results.take(len(key))
            found.append(key)
    return found


async def scan(connection: Connection, words: Words) -> Reply:
    cursors = connection.port.cursors
    if not words[1].isdigit() or len(words[1]) > 20:
        raise CommandError("ERR invalid cursor")
    cursor = int(words[1])
    if cursor and cursor not in cursors:
        raise Refused("UNSUPPORTED invalid cursor: it is too old, or of another node; begin again with 0")
    options = dict(zip(map(bytes.upper, words[2::2]), words[3::2], strict=False))
    limit = integer_of(options[b"COUNT"]) if b"COUNT" in options else COUNT
    if len(words) % 2 or limit < 1 or not options.keys() <= {b"MATCH", b"COUNT", b"TYPE"}:
        raise CommandError(SYNTAX)
    if options.get(b"TYPE", b"string").lower() != b"string":
        return [b"0", []]
    pattern = Pattern(options.get(b"MATCH", b"*"))
    page = await _page(connection, pattern, cursors.get(cursor, ""), min(limit, BATCH_MAX))
    connection.results.take(sum(map(len, page.keys)))
    if not page.through:
        return [b"0", page.keys]
    cursor = random.randrange(1, CURSOR_END)
    cursors[cursor] = page.through
    if len(cursors) > CURSORS_MAX:
        del cursors[next(iter(cursors))]
    return [b"%d" % cursor, page.keys]


async def flush(connection: Connection, words: Words) -> Reply:
    if [word.upper() for word in words[1:]] not in ([], [b"SYNC"], [b"ASYNC"]):
        raise CommandError(SYNTAX)
    if not connection.port.allows_flush:
        raise Refused(
            "NOPERM this would delete the linearizable keys of all programs; "
            "use 'kv delete --prefix', or set redis_flush = true in the node's configuration"
        )
    deleted = 0
    try:
        async with aclosing(_all_keys(connection, Pattern(b"*"))) as listed:
            async for key in listed:
                connection.backend.begin()
                await connection.backend.ask(Delete(key.decode(), LEVEL), Done, writes=True)
                deleted += 1
    except (Refused, Conflict):
        if deleted:
            raise uncertain(f"a request failed after {deleted:,} deletions, so keys may be left") from None
        raise
    return "OK"
