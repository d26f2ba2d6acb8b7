"""The node's view of its storage: records being written, on top of those that are durable.

No message that depends on a record leaves the node before that record is durable: `when_durable` holds it
back until the disk has confirmed.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

from msgspec.msgpack import Encoder

from stormcellar.store.core.machine import ROW_BYTES_MAX, DamagedRecord, Effect, Persist, Records
from stormcellar.store.core.messages import Note, PeerMessage, Record

SMALL_BYTES: Final = 4 << 10
"""Larger requests and answers count towards the memory limit, and may be refused."""
LARGE_KEYS_MAX: Final = 10_000
"""Keys of large records that are remembered, so that `is_large` need not read them again."""
_encode: Final = Encoder().encode


class Journal:
    """`emit` takes effects; `route` sends a message to a node, this one included."""

    def __init__(
        self,
        records: Records,
        emit: Callable[[Effect], None],
        route: Callable[[str, PeerMessage], None],
    ) -> None:
        self._records = records
        self._emit = emit
        self._route = route
        self._last_token = 0
        self._pending: dict[str, tuple[int, Record | None]] = {}
        self._waiting: deque[tuple[int, Callable[[], None]]] = deque()
        self.writes: deque[tuple[int, str, int]] = deque()
        """(token, key, bytes) of each write that is not durable yet."""
        self._large: dict[str, None] = {}
        self.backlog_bytes = 0
        """Their approximate size."""

    def get(self, key: str) -> Record | None:
        """The newest record, durable or not; raises `DamagedRecord`."""
        pending = self._pending.get(key)
        return self._records.get(key) if pending is None else pending[1]

    def note(self, key: str, default: Any = None) -> Any:
        """The content of the `Note` under `key`, or `default`; raises `DamagedRecord`."""
        held = self.get(key)
        return held.content if isinstance(held, Note) else default

    def readable_note(self, key: str) -> Any:
        """As `note`, but None for a damaged record. Only for state that can be worked out again."""
        with suppress(DamagedRecord):
            return self.note(key)
        return None

    def is_large(self, key: str) -> bool:
        """Whether the record under `key` is above `SMALL_BYTES`; false if it cannot be read."""
        if key not in self._large:
            with suppress(DamagedRecord):
                self._remember_size(key, size_of(self.get(key)))
        return key in self._large

    def _remember_size(self, key: str, size: int) -> None:
        if size <= SMALL_BYTES:
            self._large.pop(key, None)
        elif len(self._large) < LARGE_KEYS_MAX:
            self._large[key] = None

    def scan(self, prefix: str, after: str, limit: int) -> list[str]:
        """As `Records.scan`, with the writes that are not durable yet."""
        if not any(key.startswith(prefix) for key in self._pending):
            return self._records.scan(prefix, after, limit)
        removed = sum(record is None for _, record in self._pending.values())
        durable = self._records.scan(prefix, after, limit + removed)
        # A pending key beyond the last durable one may not be next, unless there are no more durable keys.
        last = durable[-1] if len(durable) == limit + removed else None
        found = {key for key in durable if key not in self._pending}
        found.update(
            key
            for key, (_, record) in self._pending.items()
            if record is not None and key.startswith(prefix) and key > after and (last is None or key <= last)
        )
        return sorted(found, key=str.encode)[:limit]

    def rows(self, keys: Sequence[str]) -> list[bytes | None]:
        """As `Records.rows`, with the writes that are not durable yet."""
        rows, pending = self._records.rows(keys), self._pending
        if pending.keys().isdisjoint(keys):
            return rows
        return [
            row_of(pending[key][1]) if key in pending else row for key, row in zip(keys, rows, strict=True)
        ]

    def put(self, key: str, record: Record | None) -> None:
        """Replace the record under `key`; None removes it."""
        self._last_token = token = self._last_token + 1
        self._pending[key] = token, record
        size = size_of(record)
        if key in self._large:
            self._remember_size(key, size)
        self.backlog_bytes += size
        self.writes.append((token, key, size))
        self._emit(Persist(token, key, record))

    @property
    def count(self) -> int:
        """The number of writes since the node's start."""
        return self._last_token

    def is_durable(self, key: str) -> bool:
        """Whether the disk has the present record under `key`."""
        return key not in self._pending

    def when_durable(self, key: str, peer: str, message: PeerMessage) -> None:
        """Send `message`, which depends on the present record under `key`, as soon as that is durable."""
        if key in self._pending:
            self._waiting.append((self._last_token, partial(self._route, peer, message)))
        else:
            self._route(peer, message)

    def then(self, act: Callable[[], None]) -> None:
        """Call `act` as soon as all writes so far are durable."""
        if self.writes:
            self._waiting.append((self._last_token, act))
        else:
            act()

    def send_when_all_durable(self, peer: str, message: PeerMessage) -> None:
        self.then(partial(self._route, peer, message))

    def persisted(self, token: int) -> None:
        """All writes up to and including `token` are durable."""
        writes, waiting = self.writes, self._waiting
        if token == self._last_token:
            writes.clear()
            self._pending.clear()
            self.backlog_bytes = 0
        while writes and writes[0][0] <= token:
            written, key, size = writes.popleft()
            self.backlog_bytes -= size
            if self._pending[key][0] == written:
                del self._pending[key]
        while waiting and waiting[0][0] <= token:
            waiting.popleft()[1]()


def row_of(record: Record | None) -> bytes | None:
    """The record as `Records.rows` returns it."""
    if record is None:
        return None
    row = b"" if size_of(record) > ROW_BYTES_MAX else _encode(record)
    return row if len(row) <= ROW_BYTES_MAX else b""


def size_of(message: Any) -> int:
    """The size of a record or message when it is stored or sent. This is called for every answer, so most
    registers are not encoded, and count without their history."""
    if message is None:
        return 1
    state = getattr(message, "state", None)
    if state is None or state.lock is not None or state.committed:
        return len(_encode(message))
    return len(state.value or b"")
