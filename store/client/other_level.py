"""Looks for a missing key at the other level, because linearizable data are separate from all others."""

from __future__ import annotations

from stormcellar.store.client.errors import StoreError
from stormcellar.store.client.operations import KINDS, LEVEL, MERGED, Operations
from stormcellar.store.core.messages import FoundCount, ReadResponse, is_nothing


def opposite(level: str) -> str:
    return MERGED if level == LEVEL else LEVEL


def is_empty(found: ReadResponse) -> bool:
    return is_nothing(found) or (isinstance(found, FoundCount) and found.count == 0)


async def other_level(store: Operations, key: str, level: str, timeout_s: float) -> tuple[str, str] | None:
    """The opposite of `level`, and the kind of data that `key` holds there. None if it holds nothing, or
    cannot be read in time."""
    try:
        found = await store.read(key, opposite(level), timeout_s)
    except StoreError:
        return None
    return None if is_empty(found) else (opposite(level), KINDS[type(found)])
