"""Locks and elections.

The nodes know neither. A lock is a lease on one key that was absent, and that key's revision is the fencing
token. An election is a lock whose value names the leader.
"""

from __future__ import annotations

import logging
import math
import re
from collections.abc import Callable
from contextlib import AsyncExitStack, suppress
from functools import partial
from types import TracebackType
from typing import TYPE_CHECKING, Final, NamedTuple

from stormcellar.store.client.errors import LeaseLost, Locked, Mismatch, NotAdmitted, StoreError, WrongKind
from stormcellar.store.client.leases import RENEWALS, Lease
from stormcellar.store.client.lock_queue import Place
from stormcellar.store.client.loops import Writes
from stormcellar.store.client.tokens import Token
from stormcellar.store.client.watches import RETRY_S, WAIT_S, Changes, Entry

if TYPE_CHECKING:
    from stormcellar.store.client.operations import Operations

_log = logging.getLogger(__name__)

TURN_S: Final = 0.5
"""The time for which a free lock is left to a waiter of an earlier release. Its ticket has no lease, so
nothing else shows whether it has crashed."""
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

    It takes the lock if that is free and no waiter is ahead, and otherwise joins the queue. The first waiter
    watches the lock, and each other one the waiter before it, so a release does not wake the whole queue."""

    def __init__(
        self, store: Operations, name: str, value: bytes, new_lease: Callable[[], Lease], timeout_s: float
    ) -> None:
        self._store = store
        self._loop = store.loop
        self._name = name
        self._new_lease = new_lease
        self._timeout_s = timeout_s
        self._own = b"lock %s %s" % (store.loop.unique(), value)
        """The value is unique, so that a write with an unknown outcome can be recognized."""
        self._place = Place(store, name, new_lease().ttl_s, timeout_s)
        self._watched = name
        self._changes = Changes(store, name, True, timeout_s)
        self._writes = Writes(store.loop)
        self._pass_at = math.inf
        """When to pass the waiters without leases, if only they keep this one from a free lock."""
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
                is_turn = await self._is_turn(entry, deadline)
                if is_turn and (held := await self._try_to_hold(entry)):
                    return held
                if not self._place.is_queued and self._loop.now() < deadline:
                    await self._place.join()
                    entry = None
                else:
                    entry = None if is_turn else await self._next(entry, deadline)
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
        """Whether to take the lock now. Raises `Locked` if it is another client's at the `deadline`."""
        if entry.value == self._own:
            return True
        holder, place = leader_of(entry), self._place
        if holder is not None and self._loop.now() >= deadline:
            who = holder.value.decode(errors="replace")
            self._pass_at = math.inf
            raise Locked("locked", f"{self._name!r:.100} is held by {who!r:.100}")
        first_before = place.unleased[:1]
        await place.look(entry.revision)
        now, is_open = self._loop.now(), holder is None and place.predecessor is None
        if not (is_open and place.unleased):
            self._pass_at = math.inf
        elif self._pass_at == math.inf or place.unleased[:1] != first_before:
            self._pass_at = now + TURN_S
        if holder is None and not is_open and now >= deadline:
            raise Locked("locked", f"{self._name!r:.100} is reserved for a client that has waited longer")
        return is_open and (not place.unleased or now >= self._pass_at)

    async def _next(self, entry: Entry, deadline: float) -> Entry | None:
        """Waits until the key that is in the way is gone, or it is time to look again. Returns the lock if it
        has just been read. A read deletes a key that has expired, so the waiter does not depend on the nodes
        to notice that."""
        awaited = self._place.predecessor or entry
        until = self._pass_at
        if until == math.inf:
            left_s = awaited.expires_ms / 1000 - self._loop.wall() if awaited.expires_ms else WAIT_S
            until = min(deadline, self._loop.now() + (min(left_s, WAIT_S) if left_s > 0 else OVERDUE_S))
        until = min(until, self._place.renew_at)
        if awaited.key != self._watched:
            self._watched, self._changes = (
                awaited.key,
                Changes(self._store, awaited.key, True, self._timeout_s),
            )
        while (now := self._loop.now()) < until:
            changed = [each async for each in self._changes.look(until - now + 0.001)]
            if changed and changed[-1].value != awaited.value:
                return changed[-1] if awaited is entry else None
        return None

    async def _try_to_hold(self, entry: Entry) -> tuple[int, Lease] | None:
        """Takes the lock, and leaves the queue. None if another client was faster."""
        began = self._loop.now()
        with suppress(Mismatch, LeaseLost):
            token, lease = await self._writes.run(self._name, partial(self._take, entry))
            renew_at = began + lease.ttl_s / RENEWALS
            has_left = await self._place.leave(self._passed(), renew_at - self._loop.now())
            if has_left and self._loop.now() >= renew_at:
                await lease.renew()
            return token, lease
        return None

    def _passed(self) -> list[bytes]:
        """The waiters without leases that have left the lock free. Those that are alive join again."""
        return [] if self._pass_at == math.inf else self._place.unleased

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
        await self._place.leave(self._passed()[:1])
