"""The queue of the clients that wait for a lock.

It is one key beside the lock, with a line for each client: its ticket. Each ticket has a lease, which is
another key that the waiter keeps from expiring. So a slow waiter can be told from one that has crashed.

The queue only decides whose turn it is, and the lock's own key excludes other holders. So a queue that is
outdated or lost costs fairness, never safety.

A waiter puts a ticket into the lock's queue. Nobody who asks after that passes it, however slow its network
is. The first waiter gets the lock within a few round trips of a release, or about one TTL after the holder
has crashed. A free lock is reserved for it, so a call with `wait_s=0` raises `Locked` even then.

Each ticket has a lease, which its waiter renews. A waiter only loses its place if that lease expires, and one
that has crashed holds up the others until then. The lease is as long as the lock's TTL, but at least one
second or ten round trips, and at most 10 seconds. The queue and the leases are keys that begin with
`stormcellar-lock-`, so you may see them in a scan of all keys, and a waiter needs a majority of their
replicas, too.

Clients of release 0.1.0 share the queue, but their tickets have no leases. They pass a waiter, and are passed
themselves, after a lock has been free for half a second. So the order only holds once you have upgraded all
clients.
"""

from __future__ import annotations

import hashlib
import math
import re
from collections.abc import Collection
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from stormcellar.marks import sometimes
from stormcellar.store.client.errors import Mismatch, StoreError
from stormcellar.store.client.leases import RENEWALS, TTL_S
from stormcellar.store.client.loops import Writes
from stormcellar.store.client.watches import Entry
from stormcellar.store.core.messages import Access

if TYPE_CHECKING:
    from stormcellar.store.client.operations import Operations

PREFIX: Final = "stormcellar-lock-"
"""The start of the keys that belong to locks. They lie outside the lock's own prefix, which users watch."""
TTL_MS: Final = 3_600_000
"""A queue that nobody has prolonged for so long is deleted, in case all of its clients have crashed."""
TIMEOUT_S: Final = 1.0
"""The time for removing a ticket. If that fails, its lease ends it."""
FORMAT: Final = b"0002"
"""The start of a waiter's id. In format 1, all 16 digits were random, and tickets had no leases."""
LEASE_MIN_S: Final = 1.0
LEASE_ROUND_TRIPS: Final = 10
"""A ticket's lease is as long as the lock's, but no shorter than these two, and no longer than `TTL_S`."""
_LINE: Final = re.compile(rb"^([0-9]{1,19}) ([0-9a-f]{16})\n", re.MULTILINE)


def key_beside(name: str, purpose: str) -> str:
    """A key that belongs to the lock `name`. It has a digest, because `name` may be as long as any key."""
    return f"{PREFIX}{purpose}-{hashlib.sha256(name.encode(errors='replace')).hexdigest()[:32]}"


class Ticket(NamedTuple):
    """`since` is the token of the first holder that the `waiter` has seen. Tokens only grow, so they order
    the waiters without a clock, and a waiter that has been dropped from the queue gets its place back."""

    since: int
    waiter: bytes

    @property
    def has_lease(self) -> bool:
        return self.waiter.startswith(FORMAT)

    def line(self) -> bytes:
        return b"%d %s\n" % self


class LockQueue:
    def __init__(self, store: Operations, name: str, timeout_s: float) -> None:
        self.key = key_beside(name, "queue")
        self._store = store
        self._timeout_s = timeout_s

    def lease_key(self, waiter: bytes) -> str:
        return f"{self.key}-{waiter.decode()}"

    async def tickets(self) -> list[Ticket]:
        """The tickets in the order of their turns."""
        value = await self._store.get(self.key, timeout_s=self._timeout_s)
        return sorted(_parsed(value), key=lambda ticket: ticket.since)

    async def join(self, ticket: Ticket) -> None:
        steps = [Access("append", self.key, ticket.line()), self._prolonging()]
        await self._store.transact(steps, timeout_s=self._timeout_s)

    async def prolong(self) -> None:
        with suppress(Mismatch):
            await self._store.transact([self._prolonging()], timeout_s=self._timeout_s)

    async def remove(self, waiters: Collection[bytes], patience_s: float = TIMEOUT_S) -> None:
        """Tries again for `patience_s` while others change the queue. A failure is not reported, because the
        next waiter removes what is left."""
        store, timeout_s = self._store, min(self._timeout_s, TIMEOUT_S)
        deadline = store.loop.now() + min(patience_s, timeout_s)
        with suppress(StoreError):
            while waiters and store.loop.now() < deadline:
                value = await store.get(self.key, timeout_s=timeout_s)
                rest = b"".join([each.line() for each in _parsed(value) if each.waiter not in waiters])
                if rest == (value or b""):
                    return
                steps = [Access("expect", self.key, value), Access("write", self.key, rest or None)]
                if rest:
                    steps.append(self._prolonging())
                with suppress(Mismatch):
                    await store.transact(steps, timeout_s=timeout_s)
                    return
                await store.loop.back_off(0.005)

    def _prolonging(self) -> Access:
        return Access("ttl", self.key, b"%d" % TTL_MS)


class Place:
    """One waiter's place in the queue. Until it has joined, that is the place which it would get."""

    def __init__(self, store: Operations, name: str, lock_ttl_s: float, timeout_s: float) -> None:
        self.predecessor: Entry | None = None
        """The lease of the nearest waiter ahead that is alive."""
        self.unleased: list[bytes] = []
        """The waiters ahead whose tickets have format 1."""
        self.is_queued = False
        self.renew_at = math.inf
        self._store = store
        self._loop = store.loop
        self._queue = LockQueue(store, name, timeout_s)
        self._writes = Writes(store.loop)
        self._id = FORMAT + store.loop.unique()[len(FORMAT) :]
        self._key = self._queue.lease_key(self._id)
        self._lock_ttl_s = self._lease_s = lock_ttl_s
        self._timeout_s = timeout_s
        self._since: int | None = None
        self._prolong_at = math.inf
        self._has_written = False

    async def look(self, token: int) -> None:
        """Finds out who is ahead, and removes the tickets of crashed waiters. `token` is that of the lock's
        holder, or 0."""
        await self._renew_if_due()
        began = self._loop.now()
        tickets = await self._queue.tickets()
        needed_s = LEASE_ROUND_TRIPS * (self._loop.now() - began)
        self._lease_s = min(max(self._lock_ttl_s, LEASE_MIN_S, needed_s), TTL_S)
        if self._since is None:
            self._since = token or max([ticket.since for ticket in tickets], default=0)
        own = Ticket(self._since, self._id)
        self.is_queued = own in tickets
        if self.is_queued:
            ahead = tickets[: tickets.index(own)]
        elif token:  # it has to join in any case, and should not lose time
            ahead = []
        else:
            ahead = [ticket for ticket in tickets if ticket.since <= own.since]
        self.unleased = [ticket.waiter for ticket in ahead if not ticket.has_lease]
        self.predecessor = await self._last_alive([ticket.waiter for ticket in ahead if ticket.has_lease])

    async def _last_alive(self, waiters: list[bytes]) -> Entry | None:
        alive, gone = None, []
        for waiter in reversed(waiters):
            await self._renew_if_due()
            lease = await self._store.entry(self._queue.lease_key(waiter), self._timeout_s)
            if lease.value is not None:
                alive = lease
                break
            gone.append(waiter)
        await self._queue.remove(gone, self._lease_s / RENEWALS)
        return alive

    async def join(self) -> None:
        """Call `look` before, and again by `renew_at`."""
        sometimes("a waiter joined the queue of a lock")
        await self._renew()
        self._prolong_at = self._loop.now() + TTL_MS / 1000 / RENEWALS
        await self._writes.run(self._key, partial(self._queue.join, Ticket(self._since or 0, self._id)))

    async def _renew_if_due(self) -> None:
        if self._loop.now() >= self.renew_at:
            await self._renew()
        if self._loop.now() >= self._prolong_at:
            await self._queue.prolong()
            self._prolong_at = self._loop.now() + TTL_MS / 1000 / RENEWALS

    async def _renew(self) -> None:
        """Needs no condition, because a waiter whose lease has expired may simply return."""
        began, self._has_written = self._loop.now(), True
        ttl_ms = round(self._lease_s * 1000)
        write = partial(self._store.put_if, self._key, b"waiting", None, self._timeout_s, ttl_ms=ttl_ms)
        await self._writes.run(self._key, write)
        self.renew_at = began + self._lease_s / RENEWALS

    async def leave(self, others: list[bytes], patience_s: float = TIMEOUT_S) -> bool:
        """Removes this ticket and those of the `others`, as far as the cluster can be reached. Returns
        whether there was anything to do."""
        await self._writes.ended(2 * self._timeout_s)
        gone = [self._id, *others] if self._has_written else others
        await self._queue.remove(gone, patience_s)
        if self._has_written:
            with suppress(StoreError):
                await self._store.transact(
                    [Access("delete", self._key)], timeout_s=min(self._timeout_s, TIMEOUT_S)
                )
        self._has_written = self.is_queued = False
        self.renew_at = -math.inf if gone else math.inf  # if the wait continues, its line may still be there
        return bool(gone)


def _parsed(value: bytes | None) -> list[Ticket]:
    return [Ticket(int(since), waiter) for since, waiter in _LINE.findall(value or b"")]
