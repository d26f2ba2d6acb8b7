"""Makes any commands atomic, with the store's revisions and transactions.

Commands run against a draft, which reads a key when they first need it, and keeps their changes to itself. It
then commits in one transaction, on the condition that each key which it has read still has the same revision.
So all commands take effect at the moment of that transaction. After a conflict, they run again on a new
draft.

A draft that has only read one key needs no commit, and one that has only written needs no condition. So GET
and a plain SET cost one request each.
"""

from __future__ import annotations

import random
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from typing import Final, NamedTuple, TypeVar

import trio

from stormcellar.old_names import keep_attributes
from stormcellar.store.client.operations import LEVEL
from stormcellar.store.core.journal import SMALL_BYTES
from stormcellar.store.core.messages import (
    TRANSACTION_MAX,
    VALUE_BYTES_MAX,
    Access,
    Done,
    Found,
    Get,
    Put,
    Transact,
    Transacted,
)
from stormcellar.store.core.transactions.accesses import NUMBER_MAX
from stormcellar.store.resp.arguments import is_integer
from stormcellar.store.resp.backend import Backend, Conflict
from stormcellar.store.resp.errors import Refused
from stormcellar.store.resp.memory import Share

keep_attributes(__name__)

PAUSE_S: Final = 0.005
"""The longest pause after a conflict."""

T = TypeVar("T")


class Content(NamedTuple):
    """A key's value, or None. It expires at the cluster's time `expires_ms`, or `ttl_ms` after the commit, or
    never if both are 0."""

    value: bytes | None
    expires_ms: int = 0
    ttl_ms: int = 0

    @property
    def expires(self) -> bool:
        return bool(self.expires_ms or self.ttl_ms)


ABSENT: Final = Content(None)


class Version(NamedTuple):
    """What tells two states of a key apart. The revision of an absent key is 0."""

    revision: int
    expires_ms: int


def check_count(keys: int) -> None:
    if keys > TRANSACTION_MAX:
        raise Refused(f"UNSUPPORTED a command or transaction uses at most {TRANSACTION_MAX} keys; split it")


class Draft:
    """The keys of the commands that take effect together.

    A draft that `only_reads` is for a single command, which may get a value that is `stale_ms` old if it
    names one key. `puts` counts the changes."""

    def __init__(self, backend: Backend, share: Share, only_reads: bool = False, stale_ms: int = 0) -> None:
        self.backend = backend
        self.puts = 0
        self._share = share
        self._only_reads = only_reads
        self._stale_ms = stale_ms
        self._expected: Collection[str] = ()
        self.discard()

    def discard(self) -> None:
        """Forgets all reads and changes."""
        self._versions: dict[str, Version] = {}
        self._stored: dict[str, Content] = {}
        self._changed: dict[str, Content] = {}
        self._read_ahead: dict[str, Found] = {}
        self._now_ms = 0
        self._share.resize(0)

    async def run(self, commands: Callable[[Draft], Awaitable[T]]) -> T:
        """Runs and commits `commands`, until there is no conflict or the backend's time is over."""
        while True:
            try:
                result = await commands(self)
                await self.commit()
                return result
            except Conflict:
                self.discard()
                await trio.sleep(random.uniform(0, PAUSE_S))

    def expect(self, keys: Collection[str]) -> None:
        """Makes the first read fetch all `keys` concurrently. Only those that are used become conditions."""
        self._expected = keys

    async def read_ahead(self, keys: Collection[str] = ()) -> None:
        """Fetches `keys` and the expected ones now. Only those that are used become conditions."""
        wanted, self._expected = {*keys, *self._expected}, ()
        async with trio.open_nursery() as nursery:
            for key in sorted(wanted.difference(self._versions, self._changed, self._read_ahead)):
                nursery.start_soon(self._fetch_ahead, key)

    @property
    def held_bytes(self) -> int:
        return self._share.held

    # For commands ------------------------------------------------------------------------------------

    async def get(self, key: str) -> Content:
        if key in self._changed:
            return self._changed[key]
        if key not in self._stored:
            if self._only_reads:
                found = await self.backend.ask(Get(key, LEVEL, self._stale_ms), Found)
            else:
                found = await self._read(key)
            self._share.take(len(found.value or b""))
            self._stored[key] = ABSENT if found.value is None else Content(found.value, found.expires_ms)
        return self._stored[key]

    async def values(self, keys: Sequence[str]) -> list[bytes | None]:
        """A lone read of several keys is left to the store, which finishes it however often they change."""
        if not self._only_reads or len(keys) == 1:
            return [(await self.get(key)).value for key in keys]
        check_count(len(set(keys)))
        read = await self.backend.ask(Transact(tuple([Access("read", key) for key in keys])), Transacted)
        self._share.take(sum([len(value or b"") for value in read.values]))
        return list(read.values)

    async def exists(self, key: str) -> bool:
        """Keeps no value, so that it works for many large keys."""
        if key in self._changed:
            return self._changed[key].value is not None
        return (await self.version(key)).revision > 0

    async def version(self, key: str) -> Version:
        """The version in the store, before any change by this draft."""
        if key not in self._versions:
            await self._read(key)
        return self._versions[key]

    def put(self, key: str, content: Content) -> None:
        if len(content.value or b"") > VALUE_BYTES_MAX:
            raise Refused(f"UNSUPPORTED string exceeds maximum allowed size ({VALUE_BYTES_MAX} bytes)")
        self._changed[key] = content
        self.puts += 1

    def has_changed(self, key: str) -> bool:
        return key in self._changed

    def reserve(self, size: int) -> None:
        """Reserves the memory for a result, or raises `Refused`."""
        self._share.take(size)

    def release(self, size: int) -> None:
        self._share.resize(self._share.held - size)

    def changes(self) -> dict[str, Content]:
        return dict(self._changed)

    def revert_to(self, changes: dict[str, Content]) -> None:
        """Forgets the later changes. What was read for them stays a condition of the commit."""
        self._changed = changes

    async def now_ms(self) -> int:
        """The cluster's time, which stands still during a transaction, as in Redis."""
        if not self._now_ms:
            self._now_ms = await self.backend.time_ms()
        return self._now_ms

    async def deadline_ms(self, content: Content) -> int:
        return await self.now_ms() + content.ttl_ms if content.ttl_ms else content.expires_ms

    # The store ---------------------------------------------------------------------------------------

    async def _read(self, key: str) -> Found:
        check_count(len({key, *self._versions}))
        if self._expected:
            await self.read_ahead()
        found = self._read_ahead.pop(key, None) or await self._fetch(key)
        version = Version(found.revision, found.expires_ms)
        if self._versions.setdefault(key, version) != version:
            raise Conflict
        return found

    async def _fetch(self, key: str) -> Found:
        return await self.backend.ask(Get(key, LEVEL, revisions=True), Found)

    async def _fetch_ahead(self, key: str) -> None:
        """If the key is needed after a failure, or with a large value, it is read again."""
        with suppress(Conflict, Refused):
            found = await self._fetch(key)
            if len(found.value or b"") <= SMALL_BYTES:
                self._read_ahead[key] = found

    async def commit(self, at_once: bool = False) -> None:
        """Raises `Conflict` or `Refused`. `at_once` is as for `Transact`."""
        if not self._changed and len(self._versions) <= 1:
            return
        if not self._versions and len(self._changed) == 1:
            [(key, content)] = self._changed.items()
            if content.value is not None and not content.expires_ms:
                await self.backend.ask(Put(key, content.value, LEVEL, content.ttl_ms), Done, writes=True)
                return
        # Only the keys are limited here. The limit on steps belongs to the native protocol's messages.
        check_count(len({*self._versions, *self._changed}))
        steps = [Access("revision", key, b"%d" % read.revision) for key, read in self._versions.items()]
        for key, content in self._changed.items():
            steps += await self._steps(key, content)
        await self.backend.ask(
            Transact(tuple(steps), at_once=at_once), Transacted, writes=bool(self._changed)
        )

    async def _steps(self, key: str, content: Content) -> list[Access]:
        """Even a change of the expiry alone writes the value, so that other drafts see a new revision."""
        ttl_ms = content.ttl_ms
        if content.expires_ms:
            stored = self._stored.get(key, ABSENT)
            if stored.expires_ms == content.expires_ms and (step := _in_place(key, stored, content)):
                return [step]
            ttl_ms = content.expires_ms - await self.backend.time_ms()
            if ttl_ms <= 0:
                raise Conflict  # the key is about to expire, and must not get a new lease of life
        write = Access("write", key, content.value)
        return [write, Access("ttl", key, b"%d" % ttl_ms)] if ttl_ms else [write]


def _in_place(key: str, stored: Content, content: Content) -> Access | None:
    """A step that keeps the deadline exactly, if one fits the change. Otherwise the deadline has to be sent
    as the time that is left, which moves it by the time that the commit takes."""
    old, new = stored.value or b"", content.value or b""
    if new.startswith(old):
        return Access("append", key, new[len(old) :])
    if is_integer(old) and is_integer(new) and max(abs(int(new)), abs(int(new) - int(old))) <= NUMBER_MAX:
        return Access("incr", key, b"%d" % (int(new) - int(old)))
    return None
