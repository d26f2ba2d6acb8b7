"""Reads all that the store has of a namespace.

A dump has each value with its revision and expiry, and all events of each stream. It reads linearizable keys
from a majority, because their replicas may differ. At the other levels it has each replica's own copy, but
only after a scan, which repairs them. So it shows replicas that cannot be made equal, and not those that are
merely behind.
"""

from __future__ import annotations

import time
from typing import Any, Final

from stormcellar.harness.bundled_store.node_config import CONFLICTS
from stormcellar.store.client import streams
from stormcellar.store.client.errors import NotServed, StoreError, refusal
from stormcellar.store.client.operations import LEVEL, Operations
from stormcellar.store.client.read_models import RESTORED
from stormcellar.store.core.data.streams import chunks_prefix
from stormcellar.store.core.messages import (
    Failed,
    Found,
    FoundCount,
    FoundElements,
    FoundFields,
    FoundSiblings,
    ReadResponse,
    is_nothing,
)

BUCKETS: Final = ("", "late/", *[f"{conflict}/" for conflict in CONFLICTS])
"""`late` only exists once a command has created it."""
DAY_MS: Final = 86_400_000


async def dump_replicas(store: Operations, space: str) -> dict[str, dict[str, Any]]:
    """The contents by node, level and key. Raises `StoreError`.

    The replicas of a linearizable key may differ for ever, so all nodes get what a majority has. At the other
    levels, each replica gets its own copy, and the remaining nodes get the result of a read."""
    linearizable: dict[str, Any] = {}
    merged, copies = {}, {}
    for prefix in [f"{bucket}{space}/" for bucket in BUCKETS]:
        linearizable |= await _linearizable(store, prefix)
        async for key, found in store.scan(prefix, "all"):
            merged[key], copies[key] = found, await store.inspect(key)
    dumps = {}
    for owner in (await store.locate()).layout.owners:
        own = {key: copies[key].get(owner.name, found) for key, found in merged.items()}
        dumps[owner.name] = {
            LEVEL: _without(space, linearizable),
            "merged": _without(space, {key: _content(found) for key, found in own.items() if _exists(found)}),
        }
    return dumps


async def _linearizable(store: Operations, prefix: str) -> dict[str, Any]:
    """Leaves out the marks that a load adds to read models."""
    contents = {}
    async for page in store.scan_pages(prefix, revisions=True):
        for key, found in page.items:
            if not key.endswith(RESTORED):
                contents[key] = _content(found)
            if prefix.startswith("stream/") and isinstance(found, Found):
                contents[key]["value"] = await _events(store, key, found.value)
    if prefix.startswith("stream/"):
        async for key, found in store.scan(chunks_prefix(prefix).removesuffix("/")):
            contents[key] = _content(found)
    return contents


async def _events(store: Operations, stream: str, value: bytes | None) -> list[Any] | str:
    """The whole stream, or the reason why it cannot be read."""
    try:
        return [
            [event.version, event.time_ms, event.type, bytes(event.data), event.id]
            async for event in streams.events_after(store, stream, value, 0, raw=True)
        ]
    except NotServed:
        raise
    except StoreError as error:
        return str(error)


def _exists(found: ReadResponse) -> bool:
    """No command tells a counter of 0 from one that was never changed."""
    return not is_nothing(found) and not (isinstance(found, FoundCount) and found.count == 0)


def _content(found: ReadResponse) -> dict[str, Any]:
    """A load moves an expiry by the time that its request takes, so the days that are left are given, too."""
    match found:
        case Found(value=value, expires_ms=expires_ms, revision=revision):
            days_left = round((expires_ms - time.time() * 1000) / DAY_MS) if expires_ms else None
            return {"value": value, "revision": revision, "expires_ms": expires_ms, "days_left": days_left}
        case FoundSiblings(values=values):
            return {"siblings": sorted(values)}
        case FoundCount(count=count):
            return {"count": count}
        case FoundElements(elements=elements):
            return {"elements": sorted(elements)}
        case FoundFields(fields=fields):
            return {"fields": fields}
        case Failed():
            raise refusal(found)


def _without(space: str, contents: dict[str, Any]) -> dict[str, Any]:
    """Names the keys as the commands do, so that a symptom is the same in every namespace."""
    return {key.replace(f"{space}/", "NS/"): content for key, content in contents.items()}
