"""Deletes all keys with a prefix, in batches of concurrent requests.

The nodes then send and store many deletions together. A page of a scan is bounded by its bytes, so a batch
never has many large values.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from threading import Semaphore
from typing import TYPE_CHECKING, Final

from stormcellar.store.client.errors import NotServed, StoreError
from stormcellar.store.core.data.streams import split_chunk_key, stamp_of
from stormcellar.store.core.messages import Found, ReadResponse

if TYPE_CHECKING:
    from stormcellar.store.client.operations import Operations

CONCURRENT_KEYS: Final = 64
_further_requests: Final = Semaphore(CONCURRENT_KEYS - 1)
"""What all calls may have in progress beyond one request each. They share this, because a node refuses too
many requests on one connection."""


class PrefixDeletion:
    """One call of `Operations.delete_prefix`."""

    def __init__(self, store: Operations, level: str, timeout_s: float) -> None:
        self._store = store
        self._level = level
        self._timeout_s = timeout_s
        self._count = 0

    async def run(self, prefix: str) -> int:
        try:
            async for page in self._store.scan_pages(prefix, self._level, self._timeout_s):
                # Older events go with their stream.
                items = [(key, held) for key, held in page.items if split_chunk_key(key) is None]
                await self._delete([key for key, held in items if not _has_chunks(held)], CONCURRENT_KEYS)
                await self._delete([key for key, held in items if _has_chunks(held)], 1)
        except StoreError as error:
            if self._count:
                text = f"{self._count:,} keys are deleted, and others may be left: {error}"
                raise NotServed("timeout", text) from None
            raise
        return self._count

    async def _delete(self, keys: Sequence[str], concurrent: int) -> None:
        """Begins no further request after a failure. Of several failures, it raises one that is not definite
        if there is one."""
        waiting = deque(keys)
        deleted: list[str] = []
        errors: list[StoreError] = []

        async def work() -> None:
            while key := _take(waiting):
                try:
                    await self._store.delete(key, self._level, self._timeout_s)
                    deleted.append(key)
                except StoreError as error:
                    errors.append(error)
                    waiting.clear()

        further = sum([_further_requests.acquire(blocking=False) for _ in keys[1:concurrent]])
        try:
            await self._store.loop.run_all([work] * (1 + further) if keys else [])
        finally:
            if further:
                _further_requests.release(further)
            waiting.clear()  # the threads of an interrupted caller stop, too
        self._count += len(deleted)
        if errors:
            raise min(errors, key=lambda error: error.definite)


def _take(keys: deque[str]) -> str | None:
    """The next key, or None. Several threads may call this at once."""
    with suppress(IndexError):
        return keys.popleft()
    return None


def _has_chunks(held: ReadResponse) -> bool:
    """Whether this is a long stream, for which the node has to delete many further keys."""
    with suppress(ValueError):
        return isinstance(held, Found) and stamp_of(held.value or b"").version > 1
    return False
