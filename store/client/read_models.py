"""Read models: the result of a function over all events of some streams.

A model has rows, each a key with any JSON value. A transaction writes the rows that some events of one stream
change, together with the position in that stream. So a restart neither loses nor repeats an event.

The rows belong to a generation. `rebuild` computes a new one beside the present one, and then replaces it.
The keys of the model NAME are these, where \\0 is a zero byte:

    NAME                 the number of the present generation; 1 if the key is absent
    NAME/7/ROW           a row of generation 7
    NAME/7/\\0STREAM      the version of the last event of STREAM that generation 7 contains
    NAME/7/\\0            the version of the function that generation 7 was rebuilt with
    NAME/\\0claimed       the highest number that a rebuild has taken, so that no two share a generation
    NAME/\\0restored      exists from `kv load` until the next rebuild

Every write has the condition that NAME is unchanged, and NAME only grows. So nobody writes to the generations
below it any more, and they can be removed.
"""

from __future__ import annotations

import inspect
import logging
import math
import re
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress
from functools import partial
from hashlib import blake2b
from typing import Any, Final

import msgspec

from stormcellar.store.client.errors import Mismatch
from stormcellar.store.client.operations import Operations
from stormcellar.store.client.streams import ChangedStreams, events_after, latest_events
from stormcellar.store.core.data.streams import Event
from stormcellar.store.core.messages import RESERVED, TRANSACTION_MAX, Access

_log = logging.getLogger(__name__)

RESTORED: Final = f"/{RESERVED}restored"
"""The end of the key that marks a model as restored from a dump."""
_POSITION_KEY: Final = re.compile(rf"([^{RESERVED}]+)/[0-9]+/{RESERVED}[^/]+/.*", re.DOTALL)

PAGE: Final = 100
IDLE_S: Final = 1.0
"""How often an idle `project` checks whether its model has been rebuilt."""
ROWS_MAX: Final = TRANSACTION_MAX // 4
EVENTS_MAX: Final = 100
ROWS_BYTES_MAX: Final = 128 << 10
"""After so many rows, events or bytes, the changes are written. A single event may touch
`ROWS_MAX` - 2 rows."""

Update = Callable[["Rows", str, Event], Awaitable[None]]
"""Changes the rows for an event of the named stream."""


class Rows:
    """The rows of a model during a transaction."""

    def __init__(self, store: Operations, prefix: str) -> None:
        self._store = store
        self._prefix = prefix
        self._found: dict[str, bytes | None] = {}
        self._changed: dict[str, bytes | None] = {}

    async def get(self, row: str, default: Any = None) -> Any:
        if row not in self._found:
            self._found[row] = await self._store.get(self._prefix + row)
        value = self._changed.get(row, self._found[row])
        return default if value is None else msgspec.json.decode(value)

    def put(self, row: str, value: Any) -> None:
        """None removes the row."""
        self._changed[row] = None if value is None else msgspec.json.encode(value)

    def __len__(self) -> int:
        return len(self._found | self._changed)

    def size_bytes(self) -> int:
        """The size of the values that the transaction compares and writes."""
        return sum([len(value or b"") for value in (*self._found.values(), *self._changed.values())])

    def accesses(self) -> list[Access]:
        expected = [Access("expect", self._prefix + row, value) for row, value in self._found.items()]
        return expected + [Access("write", self._prefix + row, value) for row, value in self._changed.items()]


async def project(
    store: Operations, prefix: str, model: str, update: Update, *, until_idle: bool = False, version: str = ""
) -> None:
    """Keep `model` up to date with the events of all streams with `prefix`. `until_idle`: return when there
    are no more events now. Several programs may do so at the same time.

    Logs a warning and returns if `rebuild` replaces the model using another function, because this one would
    make it wrong again. Functions are compared by `version`, or else by their names and source text. With a
    `version`, it also returns if that happened before this call.

    A model that `kv load` has restored is rebuilt first, because a dump is not a snapshot: its rows, its
    positions and the streams are from different moments."""
    own = _version(update, version)
    present: _Projection | None = None
    changed = ChangedStreams(store, prefix)
    while True:
        generation = await store.get(model)
        if present is None or present.generation != generation:
            number = _number(generation)
            if (version or present) and await store.get(_version_key(model, number)) not in (None, own):
                _log.warning("read model %r was rebuilt with another function, so this one stops", model)
                return
            if await store.get(model + RESTORED) is not None:
                await rebuild(store, prefix, model, update, version=version)
                continue
            present = _Projection(store, model, generation, number, update)
            changed.restart()
        taken = await present.advance(latest_events(store, prefix) if until_idle else changed.look(IDLE_S))
        if until_idle and not taken and not present.was_overtaken:
            return


async def rebuild(store: Operations, prefix: str, model: str, update: Update, *, version: str = "") -> None:
    """Compute `model` again from the first event, and replace it. The new one contains at least all events
    from before the call; `project` adds the rest. `version` is as for `project`.

    Several programs may do so at the same time. The result of the call that began last is the one that stays,
    and each call returns once the model is its own or that of a later one."""
    own, number = _version(update, version), await _claim(store, model)
    is_restored = await store.get(model + RESTORED) is not None
    await _clear(store, model, number)  # an earlier release or a restored backup may have left rows
    while (replaced := _number(generation := await store.get(model))) < number:
        following = _Projection(store, model, generation, number, update)
        behind = math.inf
        while (
            0 < (taken := await following.advance(latest_events(store, prefix))) < behind
        ):  # as long as it is catching up
            behind = taken
        if following.was_overtaken:
            continue
        steps = [
            Access("expect", model, generation),
            Access("write", model, b"%d" % number),
            Access("write", _version_key(model, number), own),
            *[Access("delete", model + RESTORED)] * is_restored,
        ]
        with suppress(Mismatch):
            await store.transact(steps)
            for old in range(replaced, number):
                await _clear(store, model, old)
            return


async def read_row(store: Operations, model: str, row: str, default: Any = None) -> Any:
    """A row of the present generation."""
    while True:
        generation = await store.get(model)
        value = await store.get(_prefix(model, _number(generation)) + row)
        if value is not None:
            return msgspec.json.decode(value)
        if await store.get(model) == generation:
            return default


async def read_rows(store: Operations, model: str) -> AsyncIterator[tuple[str, Any]]:
    """All rows, in the order of their names. If `rebuild` replaces the model meanwhile, the remaining rows
    come from the new one."""
    generation, last, more = await store.get(model), None, True
    while more:
        prefix = _prefix(model, _number(generation))
        page = await store.scan_page(prefix, "" if last is None else prefix + last, PAGE)
        if (present := await store.get(model)) != generation:  # rows may have been removed from this page
            generation = present
            continue
        for key, held in page.items:
            last = key.removeprefix(prefix)
            if not last.startswith(RESERVED):
                yield last, msgspec.json.decode(getattr(held, "value", b"null"))
        more = page.more


def model_of(key: str) -> str | None:
    """The name of the model, if `key` holds its position in a stream."""
    found = _POSITION_KEY.fullmatch(key)
    return found[1] if found else None


class _Projection:
    """Computes the rows of generation `number`, as long as the present one is `generation`."""

    def __init__(
        self, store: Operations, model: str, generation: bytes | None, number: int, update: Update
    ) -> None:
        self.generation = generation
        self.was_overtaken = False
        """Whether the latest `advance` left events out, because another program had replaced the model."""
        self._store = store
        self._model = model
        self._prefix = _prefix(model, number)
        self._update = update
        self._position: dict[str, int] = {}

    async def advance(self, streams: AsyncIterator[tuple[str, bytes]]) -> int:
        """Take the events of `streams`, as `latest_events` yields them, and return their number."""
        taken, self.was_overtaken = 0, False
        async for stream, value in streams:
            while True:  # a watch names the stream only once, so nothing may be left for later
                if stream not in self._position:
                    self._position[stream] = int(await self._store.get(self._position_key(stream)) or 0)
                before = self._position[stream]
                try:
                    await self._take(stream, events_after(self._store, stream, value, before))
                    taken += self._position[stream] - before
                    break
                except Mismatch:
                    del self._position[stream]
                    if await self._store.get(self._model) != self.generation:
                        self.was_overtaken = True
                        return taken
        return taken

    async def _take(self, stream: str, events: AsyncIterator[Event]) -> None:
        rows, last = Rows(self._store, self._prefix), self._position[stream]
        async for event in events:
            await self._update(rows, stream, event)
            last = event.version
            is_full = len(rows) >= ROWS_MAX or rows.size_bytes() >= ROWS_BYTES_MAX
            if is_full or last - self._position[stream] >= EVENTS_MAX:
                await self._write(stream, last, rows)
                rows = Rows(self._store, self._prefix)
        if last != self._position[stream]:
            await self._write(stream, last, rows)

    async def _write(self, stream: str, last: int, rows: Rows) -> None:
        key, before = self._position_key(stream), self._position[stream]
        position = [
            Access("expect", key, b"%d" % before if before else None),
            Access("write", key, b"%d" % last),
        ]
        await self._store.transact(
            [Access("expect", self._model, self.generation), *position, *rows.accesses()]
        )
        self._position[stream] = last

    def _position_key(self, stream: str) -> str:
        return f"{self._prefix}{RESERVED}{stream}"


async def _claim(store: Operations, model: str) -> int:
    """A number for a new generation, above all that are in use."""
    key = f"{model}/{RESERVED}claimed"
    while True:
        claimed = await store.get(key)
        number = max(_number(claimed), _number(await store.get(model))) + 1
        with suppress(Mismatch):
            await store.cas(key, claimed, b"%d" % number)
            return number


def _version(update: Update, given: str) -> bytes:
    """The `given` version, or else a hash of the function's name and source text."""
    if given:
        return given.encode()
    while isinstance(update, partial):
        update = update.func
    update = getattr(update, "blocking", update)
    named: Any = update if inspect.isroutine(update) else type(update)
    text: str = named.__qualname__
    with suppress(OSError, TypeError):  # there is no source file, as in the interactive interpreter
        text += inspect.getsource(named)
    return blake2b(text.encode(errors="replace"), digest_size=16).hexdigest().encode()


def _version_key(model: str, number: int) -> str:
    return _prefix(model, number) + RESERVED


async def _clear(store: Operations, model: str, number: int) -> None:
    async for key, _ in store.scan(_prefix(model, number)):
        await store.delete(key)


def _number(generation: bytes | None) -> int:
    return int(generation or 1)


def _prefix(model: str, number: int) -> str:
    return f"{model}/{number}/"
