"""Leases: keys with a TTL, which a client prolongs on condition that they still have the revisions that it
wrote. The nodes know only the keys.

If a `put` ends with an unknown outcome, such as `Lost`, and the write did take effect, the lease does not
know the key's new revision. A key that it already had then counts as lost at the next renewal, and a new key
expires.

If you cancel a task while it acquires or holds a lock or a lease, the client releases it. That includes
timeouts, anyio's cancel scopes, and ctrl-C in blocking code. A write that has been sent cannot be called
back, so the client first waits for its outcome, for up to `timeout_s`. On trio and in blocking code, that
delays the cancellation. On asyncio it continues in the background if need be, and closing the client waits
for it. If the cluster cannot be reached, the keys are left to expire.
"""

from __future__ import annotations

import logging
import math
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from stormcellar.store.client.errors import LeaseLost, Mismatch, OtherCluster, StoreError
from stormcellar.store.client.loops import Writes
from stormcellar.store.client.values import Data
from stormcellar.store.core.messages import TRANSACTION_MAX, TTL_MS_MAX, Access

if TYPE_CHECKING:
    from stormcellar.store.client.operations import Operations

_log = logging.getLogger(__name__)

TTL_S: Final = 10.0
TTL_S_MIN: Final = 0.1
KEYS_MAX: Final = TRANSACTION_MAX // 2
"""A renewal is one transaction, with two steps for each key."""
RENEWALS: Final = 5
"""The number of renewals within one TTL, so that several may fail."""
TRUSTED: Final = 0.9
"""The share of the TTL that a holder relies on. The rest allows for differences between the clocks."""
CHECK_S: Final = 0.05
"""How often `wait_lost` checks the lease, which takes no request."""
_REVOKED: Final = "the lease has been revoked"


class _Held(NamedTuple):
    revision: int
    until: float


class Lease:
    """Keys that exist only while this client keeps renewing them. `Operations.lease` does that."""

    def __init__(self, store: Operations, ttl_s: float, timeout_s: float) -> None:
        if not TTL_S_MIN <= ttl_s <= TTL_MS_MAX / 1000:
            raise ValueError(f"ttl_s is from {TTL_S_MIN} seconds to 10 years, not {ttl_s}")
        self._store = store
        self.ttl_s = ttl_s
        self._ttl_ms = round(ttl_s * 1000)
        self._timeout_s = timeout_s
        self._keys: dict[str, _Held] = {}
        self._loss: str | None = None
        self._is_ending = False
        self._writes = Writes(store.loop)
        self._noting = threading.Lock()
        """Keeps a renewal in one thread from overwriting the revision that a put has noted in another."""

    @property
    def is_held(self) -> bool:
        """Whether the keys cannot have expired yet, by this client's monotonic clock. Once it has been false,
        the lease is lost for good, even if a late renewal succeeds. A process may be paused right after the
        check, so only a fencing token makes its work safe."""
        if self._is_ending:
            return False
        now, ends = self._store.loop.now(), [held.until for held in self._keys.copy().values()]
        if any(-math.inf < until <= now for until in ends):
            self._loss = self._loss or "the lease was not renewed in time, so somebody else may hold it now"
        return self._loss is None and -math.inf not in ends

    @property
    def held_until(self) -> float:
        """The time of the client's loop at which `is_held` becomes false unless the lease is renewed."""
        if not self.is_held:
            return -math.inf
        return min([held.until for held in self._keys.copy().values()], default=math.inf)

    async def wait_lost(self, timeout_s: float = math.inf) -> bool:
        """Waits until `is_held` is false, and returns True. Returns False if `timeout_s` passes first."""
        loop = self._store.loop
        deadline = loop.now() + timeout_s
        await loop.sleep(0)
        while self.is_held:
            if (now := loop.now()) >= deadline:
                return False
            until = min([deadline, now + CHECK_S, *[held.until for held in self._keys.copy().values()]])
            await loop.sleep(max(until - now, 0.001))
        return True

    async def put(self, key: str, value: Data, *, revision: int | None = None) -> int:
        """Sets `key` for as long as the lease lasts, and returns its new revision. `revision` is a condition,
        as for `Operations.put_if`. If the lease has had this key and lost it, it raises `LeaseLost` and
        writes nothing."""
        return await self._writes.run(key, lambda: self._put(key, value, revision))

    async def _put(self, key: str, value: Data, revision: int | None) -> int:
        self._check()
        before, began = self._keys.get(key), self._store.loop.now()
        if before is None and len(self._keys) >= KEYS_MAX:
            raise ValueError(f"a lease has at most {KEYS_MAX} keys; take another lease for more")
        if before is not None and revision not in (None, before.revision):
            raise Mismatch("mismatch", f"this lease wrote {key!r:.100} with revision {before.revision}")
        condition = revision if before is None else before.revision
        try:
            written = await self._store.put_if(key, value, condition, self._timeout_s, ttl_ms=self._ttl_ms)
        except Mismatch as error:
            if before is None:
                raise
            raise self._lose(error) from None
        except OtherCluster as error:
            if not self._keys:
                raise
            raise self._lose(error) from None
        with self._noting:
            self._keys[key] = _Held(written, began + TRUSTED * self.ttl_s)
        return written

    def adopt(self, key: str, revision: int) -> None:
        """Adds a key that has been written by other means. It counts as held after the next `renew`."""
        self._keys[key] = _Held(revision, -math.inf)

    async def renew(self) -> None:
        """Prolongs all keys by the TTL, without changing their revisions. Raises `LeaseLost`."""
        self._check()
        while True:
            began = self._store.loop.now()
            keys = {key: held for key, held in self._keys.copy().items() if key not in self._writes}
            steps = [Access("revision", key, b"%d" % held.revision) for key, held in keys.items()]
            steps += [Access("ttl", key, b"%d" % self._ttl_ms) for key in keys]
            try:
                if steps:
                    await self._store.transact(steps, timeout_s=self._timeout_s)
                break
            except Mismatch as error:
                self._check()
                if all(self._is_untouched(key, held) for key, held in keys.items()):
                    raise self._lose(error) from None
            except OtherCluster as error:
                raise self._lose(error) from None
        for key, held in keys.items():
            with self._noting:
                if self._keys.get(key) == held:
                    self._keys[key] = _Held(held.revision, began + TRUSTED * self.ttl_s)
        self._check()

    def _is_untouched(self, key: str, held: _Held) -> bool:
        """Whether this client has not written `key` since it was `held`, and is not doing so now."""
        return key not in self._writes and self._keys.get(key, held).revision == held.revision

    def _check(self) -> None:
        if self._loss is not None or self._is_ending:
            raise LeaseLost(self._loss or _REVOKED)

    def _lose(self, error: Mismatch | OtherCluster) -> LeaseLost:
        cause = (
            "has expired or was taken over" if isinstance(error, Mismatch) else "has ended with its cluster"
        )
        self._loss = f"the lease {cause}: {str(error).removeprefix(f'{error.code}: ')}"
        return LeaseLost(self._loss)

    async def revoke(self) -> None:
        """Deletes the keys that are still this lease's, even if the caller is cancelled. Raises `LeaseLost`
        if some were not."""
        self._is_ending = True
        await self._store.loop.finish(self._delete())

    async def _delete(self) -> None:
        await self._writes.ended(2 * self._timeout_s)
        for key, held in self._keys.copy().items():
            try:
                await self._store.delete_if(key, held.revision, self._timeout_s)
            except Mismatch:
                self._loss = self._loss or f"the lease on {key!r:.100} has expired or was taken over"
            except OtherCluster as error:
                self._lose(error)
            self._keys.pop(key, None)
        loss, self._loss = self._loss, self._loss or _REVOKED
        if loss is not None:
            raise LeaseLost(loss)

    @asynccontextmanager
    async def kept(self) -> AsyncIterator[Lease]:
        """Renews the lease during the block, and then revokes it. A block that has no exception of its own
        ends with `LeaseLost` unless the lease has lasted throughout."""
        try:
            async with self._store.loop.repeating(self.ttl_s / RENEWALS, self._try_renewal):
                yield self
        except BaseException:
            with suppress(LeaseLost):
                await self._end()
            raise
        await self._end()

    async def _try_renewal(self) -> None:
        if self._loss is None:
            try:
                await self.renew()
            except StoreError as error:
                _log.warning("a lease could not be renewed: %s", error)

    async def _end(self) -> None:
        now = self._store.loop.now()
        was_held = self._loss is None and all(now < held.until for held in self._keys.copy().values())
        try:
            await self.revoke()
        except LeaseLost:
            raise
        except StoreError as error:
            if not was_held:
                raise LeaseLost(self._loss or f"the lease may have expired: {error}") from None
            _log.warning("a lease could not be revoked, and is left to expire: %s", error)


def __getattr__(name: str) -> Any:
    """Earlier releases had the locks in this module."""
    if name in ("PATIENCE_S", "Leader", "Lock", "leader_of"):
        return getattr(import_module("stormcellar.store.client.locks"), name)
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
