"""Locks and elections.

The nodes know neither. A lock is a lease on one key that was absent, and that key's revision is the fencing
token. An election is a lock whose value names the leader.
"""

from __future__ import annotations

import logging
import math
import re
import secrets
from collections.abc import Callable
from contextlib import AsyncExitStack, suppress
from functools import partial
from types import TracebackType
from typing import TYPE_CHECKING, Final, NamedTuple

from stormcellar.marks import sometimes
from stormcellar.store.client.errors import LeaseLost, Locked, Mismatch, NotAdmitted, StoreError, WrongKind
from stormcellar.store.client.leases import Lease
from stormcellar.store.client.lock_queue import LockQueue, Ticket
from stormcellar.store.client.loops import Writes
from stormcellar.store.client.tokens import Token
from stormcellar.store.client.watches import RETRY_S, WAIT_S, Changes, Entry

if TYPE_CHECKING:
    from stormcellar.store.client.operations import Operations

_log = logging.getLogger(__name__)

TURN_S: Final = 0.5
"""The time for which a free lock is left to the first client in its queue, which may have crashed."""
PLACE_S: Final = 0.005
PLACE_READS: Final = 3
"""A waiter pauses for each client ahead of it, so that a release does not wake the whole queue. The pause
lasts `PLACE_S`, or as long as so many reads if the cluster is slower. A turn takes about twice as many."""
OVERDUE_S: Final = 1.0
"""How often a waiter reads a lock that should have expired by its own clock."""
PATIENCE_S: Final = 30.0
"""A waiter gives up after this time if the nodes have never admitted it, because that is no outage."""
_HOLDER: Final = re.compile(rb"lock [0-9a-f]{16} (.*)", re.DOTALL)


class Leader(NamedTuple):
    """The holder of a lock or the winner of an election, by the value that it gave, and its fencing token."""

    value: bytes
    token: int


def leader_of(entry: Entry) -> Leader | None:
    """None if the lock is free. Raises `WrongKind` if the key has other data."""
    if entry.value is None:
        return None
    found = _HOLDER.fullmatch(entry.value)
    if found is None:
        raise WrongKind(f"{entry.key!r:.100} holds a value, not a lock; use another name for the lock")
    return Leader(found[1], entry.revision)


class Lock:
    """Made by `Operations.lock` and `Operations.election`. `async with` acquires it, gives the fencing token,
    renews it in the background and releases it. One task at a time may use an instance."""

    def __init__(
        self, store: Operations, name: str, value: bytes, ttl_s: float, wait_s: float, timeout_s: float
    ) -> None:
        if not wait_s >= 0:
            raise ValueError(f"wait_s is 0 or more seconds, not {wait_s}")
        self._store = store
        self._name = name
        self._value = value
        self._wait_s = wait_s
        self._timeout_s = timeout_s
        self._new_lease = partial(Lease, store, ttl_s, timeout_s)
        self._new_lease()  # checks the arguments
        self._lease: Lease | None = None
        self._block = AsyncExitStack()
        self._is_used = False

    @property
    def is_held(self) -> bool:
        """See `Lease.is_held`."""
        return self._lease is not None and self._lease.is_held

    async def wait_lost(self, timeout_s: float = math.inf) -> bool:
        """See `Lease.wait_lost`."""
        return self._lease is None or await self._lease.wait_lost(timeout_s)

    async def __aenter__(self) -> Token:
        number = await self.acquire()
        return Token.of(number, await self._block.enter_async_context(self._acquired().kept()))

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        try:
            await self._block.__aexit__(kind, error, traceback)
        finally:
            self._lease, self._is_used = None, False

    async def acquire(self) -> int:
        """Waits for the lock, and returns the fencing token. Raises `Locked` after `wait_s`. Without a `with`
        block, call `renew` within each TTL, and `release` at the end."""
        if self._is_used:
            raise RuntimeError(f"this object for {self._name!r:.100} is in use; make one for each holder")
        self._is_used = True
        try:
            waiter = _Waiter(self._store, self._name, self._value, self._new_lease, self._timeout_s)
            token, self._lease = await waiter.wait(self._wait_s)
        finally:
            self._is_used = self._lease is not None
        return token

    async def renew(self) -> None:
        """Raises `LeaseLost`."""
        await self._acquired().renew()

    async def release(self) -> None:
        """Raises `LeaseLost` if the lock has not lasted until now."""
        lease, self._lease, self._is_used = self._acquired(), None, False
        await lease.revoke()

    def _acquired(self) -> Lease:
        if self._lease is None:
            raise RuntimeError(f"the lock {self._name!r:.100} has not been acquired")
        return self._lease


class _Waiter:
    """One wait for a lock.

    It watches the lock, and tries to take it only when it is free and nobody in the queue has waited longer.
    It joins the queue once it has been overtaken, so waiting behind a single holder writes nothing."""

    def __init__(
        self, store: Operations, name: str, value: bytes, new_lease: Callable[[], Lease], timeout_s: float
    ) -> None:
        self._store = store
        self._loop = store.loop
        self._name = name
        self._new_lease = new_lease
        self._timeout_s = timeout_s
        self._id = secrets.token_hex(8).encode()
        self._own = b"lock %s %s" % (self._id, value)
        """The value is unique, so that a write with an unknown outcome can be recognized."""
        self._changes = Changes(store, name, True, timeout_s)
        self._queue = LockQueue(store, name, timeout_s)
        self._writes = Writes(store.loop)
        self._since: int | None = None
        """The token of the first holder that it has seen."""
        self._ahead: list[bytes] = []
        self._place_s = PLACE_S
        self._free_at: float | None = None
        """Since when the lock has been free while the same client was first in the queue."""
        self._has_joined = False
        self._may_hold = False

    async def wait(self, wait_s: float) -> tuple[int, Lease]:
        """The token and the lease. After any exception, it leaves neither the lock nor a ticket behind, as
        far as the cluster can be reached."""
        try:
            held = await self._outlast_outages(self._loop.now() + wait_s)
            await self._loop.sleep(0)  # raises a cancellation that has come during the writes
        except GeneratorExit:  # nothing can be awaited any more
            raise
        except BaseException:
            await self._loop.finish(self._give_up())
            raise
        return held

    async def _outlast_outages(self, deadline: float) -> tuple[int, Lease]:
        entry, has_warned, admitted_by = None, False, self._loop.now() + PATIENCE_S
        while True:
            try:
                entry = entry or await self._store.entry(self._name, self._timeout_s)
                admitted_by = math.inf
                if await self._is_turn(entry, deadline):
                    with suppress(Mismatch, LeaseLost):
                        token, lease = await self._writes.run(self._name, partial(self._take, entry))
                        if not await self._leave_queue(self._ahead) or lease.is_held:
                            return token, lease
                    entry = None
                else:
                    entry = await self._next(entry, deadline)
                has_warned = False
            except StoreError as error:
                until = min(deadline, admitted_by) if isinstance(error, NotAdmitted) else deadline
                if not self._store._may_recover(error) or self._loop.now() >= until:
                    raise
                if not has_warned and deadline - self._loop.now() > WAIT_S:
                    _log.warning("the wait for %r continues once the cluster serves: %s", self._name, error)
                entry, has_warned = None, True
                await self._loop.back_off(RETRY_S)

    async def _is_turn(self, entry: Entry, deadline: float) -> bool:
        """Whether to take the lock now. Raises `Locked` if another client holds it at the `deadline`."""
        if entry.value == self._own:
            return True
        holder = leader_of(entry)
        if holder is None:
            first = self._ahead[:1]
            await self._find_place()
            if self._free_at is None or self._ahead[:1] != first:
                self._free_at = self._loop.now()
            return not self._ahead or self._loop.now() >= self._free_at + TURN_S
        self._free_at, self._since = None, self._since or holder.token
        if self._loop.now() >= deadline:
            who = holder.value.decode(errors="replace")
            raise Locked("locked", f"{self._name!r:.100} is held by {who!r:.100}")
        if holder.token != self._since and await self._find_place():
            sometimes("a waiter joined the queue of a lock")
            self._has_joined = True
            await self._writes.run(self._queue.key, partial(self._queue.join, Ticket(self._since, self._id)))
        return False

    async def _find_place(self) -> bool:
        """Notes the waiters that come first, and returns whether this one is missing from the queue."""
        began = self._loop.now()
        tickets = await self._queue.tickets()
        self._place_s = max(PLACE_S, PLACE_READS * (self._loop.now() - began))
        waiters = [each.waiter for each in tickets or () if each.since <= (self._since or math.inf)]
        self._ahead = waiters[: waiters.index(self._id)] if self._id in waiters else waiters
        return tickets is not None and self._id not in waiters

    async def _next(self, entry: Entry, deadline: float) -> Entry | None:
        """The lock after its next change, or None when it is time to read it again. A read deletes a lock
        that has expired, so the waiter does not depend on the nodes to notice that."""
        if self._free_at is not None:
            until = self._free_at + TURN_S
        else:
            left_s = entry.expires_ms / 1000 - self._loop.wall() if entry.expires_ms else WAIT_S
            until = min(deadline, self._loop.now() + (min(left_s, WAIT_S) if left_s > 0 else OVERDUE_S))
        if len(self._ahead) > 1:
            pause_s = min(self._place_s * (len(self._ahead) - 1), 0.8 * TURN_S, until - self._loop.now())
            await self._loop.sleep(max(pause_s, 0))
        changed = [each async for each in self._changes.look(until - self._loop.now() + 0.001)]
        return changed[-1] if changed else None

    async def _take(self, entry: Entry) -> tuple[int, Lease]:
        lease, may_have_held, self._may_hold = self._new_lease(), self._may_hold, True
        if entry.value is not None:
            lease.adopt(self._name, entry.revision)
            await lease.renew()
            return entry.revision, lease
        try:
            return await lease.put(self._name, self._own, revision=0), lease
        except StoreError as error:
            self._may_hold = may_have_held or not error.definite
            raise

    async def _leave_queue(self, others: list[bytes]) -> bool:
        """Also drops the `others` if they have left the lock free; those that are alive join again. Returns
        whether it had anything to do, which takes some of the lease's time."""
        gone = [self._id] * self._has_joined + (others if self._free_at is not None else [])
        if gone:
            await self._queue.remove(gone)
            self._has_joined, self._ahead = False, []
        return bool(gone)

    async def _give_up(self) -> None:
        await self._writes.ended(2 * self._timeout_s)
        try:
            if self._may_hold:
                entry = await self._store.entry(self._name, self._timeout_s)
                if entry.value == self._own:
                    with suppress(Mismatch):
                        await self._store.delete_if(self._name, entry.revision, self._timeout_s)
        except StoreError as error:
            _log.info("the lock %r may have been taken, and is left to expire: %s", self._name, error)
        # Otherwise a crashed waiter would keep out all callers that are cancelled within `TURN_S`.
        await self._leave_queue(self._ahead[:1])
