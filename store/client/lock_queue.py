"""The queue of the clients that have been overtaken while they waited for a lock.

It is one key beside the lock, with a line for each client. It only decides whose turn it is, and the lock's
own key excludes other holders. So a queue that is outdated, lost or unreachable costs fairness, never safety,
and its failures are not reported.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Collection
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

from stormcellar.store.client.errors import Mismatch, StoreError
from stormcellar.store.core.messages import Access

if TYPE_CHECKING:
    from stormcellar.store.client.operations import Operations

PREFIX: Final = "stormcellar-lock-"
"""The start of the keys that belong to locks. They lie outside the lock's own prefix, which users watch."""
TTL_MS: Final = 3_600_000
"""A queue that has not changed for so long is deleted, in case all of its clients have crashed."""
TIMEOUT_S: Final = 1.0
_LINE: Final = re.compile(rb"^([0-9]{1,19}) ([0-9a-f]{16})\n", re.MULTILINE)


def key_beside(name: str, purpose: str) -> str:
    """A key that belongs to the lock `name`. It has a digest, because `name` may be as long as any key."""
    return f"{PREFIX}{purpose}-{hashlib.sha256(name.encode(errors='replace')).hexdigest()[:32]}"


class Ticket(NamedTuple):
    """`since` is the token of the first holder that the `waiter` has seen. Tokens only grow, so they order
    the waiters without a clock, and a waiter that has been dropped from the queue gets its place back."""

    since: int
    waiter: bytes

    def line(self) -> bytes:
        return b"%d %s\n" % self


class LockQueue:
    def __init__(self, store: Operations, name: str, timeout_s: float) -> None:
        self.key = key_beside(name, "queue")
        self._store = store
        self._timeout_s = min(timeout_s, TIMEOUT_S)

    async def tickets(self) -> list[Ticket] | None:
        """The tickets in the order of their turns, or None if the queue cannot be read."""
        try:
            value = await self._store.get(self.key, timeout_s=self._timeout_s)
        except StoreError:
            return None
        return sorted(_parsed(value), key=lambda ticket: ticket.since)

    async def join(self, ticket: Ticket) -> None:
        with suppress(StoreError):
            steps = [Access("append", self.key, ticket.line()), self._prolonging()]
            await self._store.transact(steps, timeout_s=self._timeout_s)

    async def remove(self, waiters: Collection[bytes]) -> None:
        store = self._store
        deadline = store.loop.now() + self._timeout_s
        with suppress(StoreError):
            while store.loop.now() < deadline:
                value = await store.get(self.key, timeout_s=self._timeout_s)
                rest = b"".join([each.line() for each in _parsed(value) if each.waiter not in waiters])
                if rest == (value or b""):
                    return
                steps = [Access("expect", self.key, value), Access("write", self.key, rest or None)]
                with suppress(Mismatch):
                    await store.transact(steps + [self._prolonging()] * bool(rest), timeout_s=self._timeout_s)
                    return
                await store.loop.back_off(0.005)

    def _prolonging(self) -> Access:
        return Access("ttl", self.key, b"%d" % TTL_MS)


def _parsed(value: bytes | None) -> list[Ticket]:
    return [Ticket(int(since), waiter) for since, waiter in _LINE.findall(value or b"")]
