"""The operations of the store as methods over one abstract `request`, which `connection.py` implements for
one connection, `pool.py` for a cluster, and `bridge.py` for callers outside trio."""

from __future__ import annotations

import math
import os
import socket
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, MutableMapping, Sequence
from contextlib import AbstractAsyncContextManager
from functools import cached_property
from typing import Any, Final, TypeVar

from msgspec.structs import replace

from stormcellar.store.client.deletion import PrefixDeletion
from stormcellar.store.client.errors import (
    BadRequest,
    Lost,
    NotServed,
    StoreError,
    WrongKind,
    is_temporary,
    refusal,
)
from stormcellar.store.client.known_cluster import KnownCluster
from stormcellar.store.client.leases import TTL_S, Lease
from stormcellar.store.client.locks import Leader, Lock, leader_of
from stormcellar.store.client.loops import TRIO, Loop
from stormcellar.store.client.values import Data, as_bytes, as_elements
from stormcellar.store.client.watches import Changes, Entry, watch
from stormcellar.store.core.messages import (
    BATCH_MAX,
    Access,
    Admin,
    Body,
    Cas,
    ChangeElements,
    ChangeFields,
    CommitWay,
    Delete,
    Done,
    Failed,
    Found,
    FoundCopies,
    FoundCount,
    FoundElements,
    FoundFields,
    FoundMany,
    FoundSiblings,
    Get,
    Increment,
    Inspect,
    Locate,
    Located,
    MultiGet,
    Put,
    ReadResponse,
    Report,
    Response,
    Scan,
    Scanned,
    Status,
    Transact,
    Transacted,
)
from stormcellar.store.core.ownership.layout import Placement, union

TIMEOUT_S: Final = 5.0
LEVEL: Final = "linearizable"
MERGED: Final = "quorum"
"""The default level of data without a linearizable level: siblings, counters, sets and maps."""

LOCKED_PAUSE_S: Final = 0.01
LOCKED_PAUSE_MAX_S: Final = 0.5
"""The most that a request waits at first, and at all, before it is sent again to a locked key."""


def usual_level(place: Placement | None, key: str) -> str:
    """The default level for the bucket of `key`."""
    return LEVEL if place is None or place.bucket(key).conflict in ("lww", "stream") else MERGED


R = TypeVar("R", bound=Response)

KINDS: Final[dict[type, str]] = {
    Found: "one value",
    FoundSiblings: "siblings",
    FoundCount: "a counter",
    FoundElements: "a set",
    FoundFields: "a map",
}


async def ask_unlocked(
    ask: Callable[[Body, float], Awaitable[Response]], body: Body, timeout_s: float, loop: Loop = TRIO
) -> Response:
    """The response to `body`. While that is `locked`, which has no effect, asks again after a random
    pause, if the time that is left is long enough for a definite answer."""
    asked_at = loop.now()
    deadline, left_s, pause_s = asked_at + timeout_s, timeout_s, LOCKED_PAUSE_S
    while True:
        response = await ask(body, left_s)
        if type(response) is not Failed or response.code != "locked":
            return response
        now = loop.now()
        if deadline - now < 2 * (pause_s + now - asked_at):
            return response
        await loop.back_off(pause_s)
        pause_s = min(2 * pause_s, LOCKED_PAUSE_MAX_S)
        asked_at = loop.now()
        left_s = deadline - asked_at


class Operations(ABC):
    """Methods raise a `StoreError` (see `store/client/errors.py`). Timeouts apply to the whole call. A value
    may be given as text, which is stored as UTF-8."""

    _where = "a node"
    loop: Loop = TRIO
    """The event loop of the callers."""
    is_closed = False

    @abstractmethod
    async def request(self, body: Body, timeout_s: float = TIMEOUT_S) -> Response:
        """Returns the response, which may be `Failed`. Raises `NotSent` (or its subclass `BadRequest`) or
        `Lost`."""

    @cached_property
    def known_cluster(self) -> KnownCluster:
        """The cluster that this client belongs to, whose `id` it has after its first response."""
        return KnownCluster()

    def _may_recover(self, error: StoreError) -> bool:
        """Whether it is worth waiting for this client to be served again."""
        return not self.is_closed and is_temporary(error)

    def _unexpected(self, body: Body, response: Response) -> StoreError:
        """The error for a response of an unexpected type."""
        return Lost(f"{self._where} answered a {type(body).__name__} with {type(response).__name__}")

    # One value ---------------------------------------------------------------------------------------

    async def get(
        self, key: str, level: str = LEVEL, timeout_s: float = TIMEOUT_S, *, stale_ms: int = 0
    ) -> bytes | None:
        """The value, or None if there is none. `stale_ms` (level linearizable only): one replica may answer
        alone, with a value that was the newest one within this time."""
        return (await self._read(key, level, Found, timeout_s, stale_ms)).value

    async def put(
        self,
        key: str,
        value: Data,
        level: str = LEVEL,
        timeout_s: float = TIMEOUT_S,
        *,
        ttl_ms: int = 0,
        context: bytes = b"",
    ) -> None:
        """Set `key`. `ttl_ms` (last-write-wins buckets only): the value expires after this time. `context`
        (buckets with siblings only): from the read whose values this replaces."""
        await self._ask(Put(key, as_bytes(value), level, ttl_ms, context), Done, timeout_s)

    async def cas(
        self,
        key: str,
        expect: Data | None,
        value: Data,
        level: str = LEVEL,
        timeout_s: float = TIMEOUT_S,
        *,
        ttl_ms: int = 0,
    ) -> None:
        """Set `key` if it holds `expect` (None: if it is absent), else raise `Mismatch`. `ttl_ms` is as for
        `put`."""
        if ttl_ms and level == LEVEL:
            await self.transact(
                [Access("expect", key, as_bytes(expect)), *_writing(key, value, ttl_ms)], timeout_s=timeout_s
            )
        else:
            await self._ask(Cas(key, as_bytes(expect), as_bytes(value), level), Done, timeout_s)

    async def delete(
        self, key: str, level: str = LEVEL, timeout_s: float = TIMEOUT_S, *, context: bytes = b""
    ) -> None:
        """Remove what a read at `level` finds, of any kind. With the `context` of an earlier read (buckets
        with siblings only), remove the values of that."""
        await self._ask(Delete(key, level, context), Done, timeout_s)

    # Revisions, watches and leases of linearizable keys ---------------------------------------------

    async def entry(self, key: str, timeout_s: float = TIMEOUT_S) -> Entry:
        """The value of `key` with its revision and expiry."""
        return Entry.of(key, _with_revision(await self._ask(Get(key, LEVEL, 0, True), Found, timeout_s)))

    async def put_if(
        self, key: str, value: Data, revision: int | None, timeout_s: float = TIMEOUT_S, *, ttl_ms: int = 0
    ) -> int:
        """Set `key` if it has this `revision` (0: if it is absent; None: in any case), else raise `Mismatch`.
        Returns the new revision."""
        steps = [*_condition(key, revision), *_writing(key, value, ttl_ms), Access("stat", key)]
        return int((await self.transact(steps, timeout_s=timeout_s))[-1] or 0)

    async def delete_if(self, key: str, revision: int, timeout_s: float = TIMEOUT_S) -> None:
        """Remove `key` if it has this `revision`, else raise `Mismatch`."""
        await self.transact([*_condition(key, revision), Access("delete", key)], timeout_s=timeout_s)

    async def expire(
        self, key: str, ttl_ms: int, timeout_s: float = TIMEOUT_S, *, revision: int | None = None
    ) -> None:
        """Let `key` expire `ttl_ms` from now, or never if that is 0. Its revision stays. Raises `Mismatch` if
        it is absent, or has another `revision` than the given one."""
        steps = [*_condition(key, revision), Access("ttl", key, b"%d" % ttl_ms)]
        await self.transact(steps, timeout_s=timeout_s)

    def watch(
        self,
        key: str,
        *,
        prefix: bool = False,
        known: MutableMapping[str, int] | None = None,
        timeout_s: float = TIMEOUT_S,
    ) -> AsyncIterator[Entry]:
        """The present entry of `key`, or of all keys with that `prefix`, and then each newer one, until
        the client is closed. Quick changes of a key may be merged into the last one, and a key that is absent
        at first has no entry. Only linearizable keys can be watched, so others are refused as `bad-request`.

        `known` has the revisions that you have handled, and is kept up to date. Pass it to a later watch to
        get only what has changed. It also gets an entry that names the cluster, with the revision 0.

        Once a watch has begun, it waits for the end of any outage. After a restore it raises `OtherCluster`,
        and so does a new watch with `known` from before."""
        changes = Changes(self, key, not prefix, timeout_s)
        return watch(changes, self, {} if known is None else known)

    def lease(self, ttl_s: float = TTL_S, timeout_s: float = TIMEOUT_S) -> AbstractAsyncContextManager[Lease]:
        """A lease for a `with` block. The keys of its `put` are deleted at the end of the block, or `ttl_s`
        after this client has crashed."""
        return Lease(self, ttl_s, timeout_s).kept()

    def lock(
        self, name: str, ttl_s: float = TTL_S, *, wait_s: float = math.inf, timeout_s: float = TIMEOUT_S
    ) -> Lock:
        """A lock under the key `name`. A `with` block waits up to `wait_s` for it, and gets its fencing
        `Token`. The lock becomes free `ttl_s` after its holder has crashed."""
        return Lock(
            self, name, os.fsencode(f"{socket.gethostname()}:{os.getpid()}"), ttl_s, wait_s, timeout_s
        )

    def election(
        self,
        name: str,
        value: Data,
        ttl_s: float = TTL_S,
        *,
        wait_s: float = math.inf,
        timeout_s: float = TIMEOUT_S,
    ) -> Lock:
        """As `lock`, but others can see the winner's `value`, such as its address, with `leader`."""
        return Lock(self, name, as_bytes(value), ttl_s, wait_s, timeout_s)

    async def leader(self, name: str, timeout_s: float = TIMEOUT_S) -> Leader | None:
        """The winner of an election or the holder of a lock, if there is one."""
        return leader_of(await self.entry(name, timeout_s))

    async def leaders(self, name: str, timeout_s: float = TIMEOUT_S) -> AsyncIterator[Leader | None]:
        """The result of `leader` now, and after each change, as by `watch`."""
        async for entry in self.watch(name, known={name: -1}, timeout_s=timeout_s):
            yield leader_of(entry)

    # Other kinds -------------------------------------------------------------------------------------

    async def read(
        self, key: str, level: str = MERGED, timeout_s: float = TIMEOUT_S, *, stale_ms: int = 0
    ) -> ReadResponse:
        """The content of `key`, of any kind; never `Failed`. `stale_ms`: as for `get`, with the age in
        `Found.age_ms`."""
        kinds: Any = tuple(KINDS)
        found: ReadResponse = await self._ask(Get(key, level, stale_ms), kinds, timeout_s)
        return found

    async def siblings(self, key: str, level: str = MERGED, timeout_s: float = TIMEOUT_S) -> FoundSiblings:
        """All concurrent values, and the context for a put or delete that replaces them."""
        return await self._read(key, level, FoundSiblings, timeout_s)

    async def count(self, key: str, level: str = MERGED, timeout_s: float = TIMEOUT_S) -> int:
        """The value of a counter; 0 if it was never changed."""
        return (await self._read(key, level, FoundCount, timeout_s)).count

    async def elements(self, key: str, level: str = MERGED, timeout_s: float = TIMEOUT_S) -> frozenset[bytes]:
        return frozenset((await self._read(key, level, FoundElements, timeout_s)).elements)

    async def fields(self, key: str, level: str = MERGED, timeout_s: float = TIMEOUT_S) -> dict[str, bytes]:
        return (await self._read(key, level, FoundFields, timeout_s)).fields

    async def incr(
        self, key: str, by: int = 1, level: str | None = None, timeout_s: float = TIMEOUT_S
    ) -> int | None:
        """Add `by`, which may be negative, to the decimal number in a linearizable key, and return the sum.
        An absent key counts as 0. In a bucket of counters the default level is `MERGED` instead, and the
        result None, because no node knows the sum."""
        kinds: Any = (Done, FoundCount)
        body = Increment(key, by, MERGED if level is None else level, or_linearizable=level is None)
        response: Done | FoundCount = await self._ask(body, kinds, timeout_s)
        return response.count if isinstance(response, FoundCount) else None

    async def change_elements(
        self,
        key: str,
        add: Iterable[Data] = (),
        remove: Iterable[Data] = (),
        level: str = MERGED,
        timeout_s: float = TIMEOUT_S,
    ) -> None:
        """Add elements to a set and remove others. An element in both stays."""
        await self._ask(ChangeElements(key, as_elements(add), as_elements(remove), level), Done, timeout_s)

    async def change_fields(
        self,
        key: str,
        fields: Mapping[str, Data | None],
        level: str = MERGED,
        timeout_s: float = TIMEOUT_S,
    ) -> None:
        """Set fields of a map; None removes a field."""
        values = {name: as_bytes(value) for name, value in dict(fields).items()}
        await self._ask(ChangeFields(key, values, level), Done, timeout_s)

    async def inspect(
        self, key: str, timeout_s: float = TIMEOUT_S, *, linearizable: bool = False
    ) -> dict[str, ReadResponse]:
        """The copy of `key` on each replica, by node: of its `linearizable` data, or else of the data that
        all other levels share."""
        deadline = self.loop.now() + timeout_s
        try:
            return (await self._ask(Inspect(key, linearizable), FoundCopies, timeout_s)).copies
        except NotServed as error:
            if error.code != "bad-request":
                raise

        def left_s() -> float:
            return max(deadline - self.loop.now(), 0.001)

        # Large copies do not fit into one response. An invalid key is simply refused again.
        copies: dict[str, ReadResponse] = {}
        for replica in union(Placement((await self.locate(left_s())).layout).replicas(key)):
            copies |= (await self._ask(Inspect(key, linearizable, replica), FoundCopies, left_s())).copies
        return copies

    # Several keys ------------------------------------------------------------------------------------

    async def multi_get(
        self, keys: Sequence[str], level: str = LEVEL, timeout_s: float = TIMEOUT_S
    ) -> dict[str, ReadResponse]:
        """The responses of separate gets (`Failed` included), not a snapshot. At most `BATCH_MAX` keys."""
        response = await self._ask(MultiGet(tuple(keys), level), FoundMany, timeout_s)
        return dict(zip(keys, response.responses, strict=True))

    async def scan_page(
        self,
        prefix: str = "",
        after: str = "",
        limit: int = BATCH_MAX,
        level: str = LEVEL,
        timeout_s: float = TIMEOUT_S,
        *,
        before: str = "",
        revisions: bool = False,
        without: Sequence[str] = (),
    ) -> Scanned:
        """Up to `limit` keys with `prefix`, in order, after the key `after` and below the key `before`, and
        the cost of the scan. With `revisions`, each `Found` has its revision. `without` names buckets
        that the node need not read. May take longer than `timeout_s` if very many of the keys are deleted."""
        cost: Counter[str] = Counter()
        while True:
            body = Scan(prefix, after, limit, level, True, before, revisions, tuple(without))
            scanned = await self._ask(body, Scanned, timeout_s)
            cost.update(scanned.cost)
            if before and max([scanned.through, *dict(scanned.items)]) >= before:  # from an earlier release
                items = tuple([item for item in scanned.items if item[0] < before])
                scanned = replace(scanned, items=items, more=False, through="")
            for _, found in scanned.items if revisions else ():
                _with_revision(found)
            if scanned.items or not scanned.through:
                return replace(scanned, cost=dict(cost))
            after = scanned.through

    async def scan_pages(
        self,
        prefix: str = "",
        level: str = LEVEL,
        timeout_s: float = TIMEOUT_S,
        *,
        after: str = "",
        limit: float = math.inf,
        page: int = BATCH_MAX,
        before: str = "",
        revisions: bool = False,
        without: Sequence[str] = (),
    ) -> AsyncIterator[Scanned]:
        """The pages of `scan`, from the key `after` on, with at most `limit` keys together."""
        more = True
        while more and limit > 0:
            size = int(min(limit, page))
            scanned = await self.scan_page(
                prefix, after, size, level, timeout_s, before=before, revisions=revisions, without=without
            )
            more = scanned.more
            if more and not scanned.items:
                raise self._unexpected(Scan(prefix, after, size, level), scanned)
            yield scanned
            after = scanned.items[-1][0] if more else after
            limit -= len(scanned.items)

    async def scan(
        self,
        prefix: str = "",
        level: str = LEVEL,
        timeout_s: float = TIMEOUT_S,
        *,
        page: int = 100,
        after: str = "",
        before: str = "",
    ) -> AsyncIterator[tuple[str, ReadResponse]]:
        """All keys with `prefix`, in order, fetched `page` at a time; not a snapshot. `after` and `before`
        are bounds, which are left out themselves. `timeout_s` applies to each page."""
        async for scanned in self.scan_pages(prefix, level, timeout_s, page=page, after=after, before=before):
            for item in scanned.items:
                yield item

    async def delete_prefix(self, prefix: str, level: str = LEVEL, timeout_s: float = TIMEOUT_S) -> int:
        """Remove all keys with `prefix`, many at a time, and return their number. That is not atomic, so
        a key that is written meanwhile may stay, and after a failure you call it again. `timeout_s` applies
        to each request."""
        if not prefix:
            raise BadRequest("an empty prefix would delete all keys; name at least one character")
        return await PrefixDeletion(self, level, timeout_s).run(prefix)

    async def transact(
        self, accesses: Iterable[Access], commit: CommitWay = "consensus", timeout_s: float = TIMEOUT_S
    ) -> tuple[bytes | None, ...]:
        """Carry out all `accesses` (see `Access`) in their order, or none, strictly serializable. Returns an
        entry for each of them: the value that a read found, the number that `Access` names, else None. Raises
        `Mismatch` if a condition does not hold."""
        steps = tuple([_with_bytes(access) for access in accesses])
        return (await self._ask(Transact(steps, commit), Transacted, timeout_s)).values

    # The node and the cluster ------------------------------------------------------------------------

    async def status(self, timeout_s: float = TIMEOUT_S) -> dict[str, Any]:
        """The status of the node, as JSON values."""
        return (await self._ask(Status(), Report, timeout_s)).status

    async def locate(self, timeout_s: float = TIMEOUT_S) -> Located:
        """The layout, and the addresses of the nodes."""
        return await self._ask(Locate(), Located, timeout_s)

    async def admin(self, action: str, timeout_s: float = TIMEOUT_S, **arguments: str) -> str:
        """Run an administrative action (`Admin`); returns a sentence about the result."""
        return (await self._ask(Admin(action, arguments), Done, timeout_s)).detail

    # ---------------------------------------------------------------------------------------------------

    async def _ask(self, body: Body, expected: type[R], timeout_s: float) -> R:
        response = await ask_unlocked(self.request, body, timeout_s, self.loop)
        if isinstance(response, expected):
            return response
        if isinstance(response, Failed):
            raise refusal(response)
        raise self._unexpected(body, response)

    async def _read(self, key: str, level: str, expected: type[R], timeout_s: float, stale_ms: int = 0) -> R:
        response = await self.read(key, level, timeout_s, stale_ms=stale_ms)
        if isinstance(response, expected):
            return response
        raise WrongKind(f"{key!r} holds {KINDS[type(response)]}, not {KINDS[expected]}")


def _condition(key: str, revision: int | None) -> list[Access]:
    return [] if revision is None else [Access("revision", key, b"%d" % revision)]


def _with_bytes(access: Access) -> Access:
    value = getattr(access, "value", None)
    return access if value is None or type(value) is bytes else replace(access, value=as_bytes(value))


def _writing(key: str, value: Data, ttl_ms: int) -> list[Access]:
    return [Access("write", key, as_bytes(value)), *[Access("ttl", key, b"%d" % ttl_ms)] * bool(ttl_ms)]


def _with_revision(found: R) -> R:
    """A node of an earlier release ignores the request for a revision."""
    if isinstance(found, Found) and found.value is not None and not found.revision:
        raise NotServed("unavailable", "all nodes must be updated first: earlier releases have no revisions")
    return found
