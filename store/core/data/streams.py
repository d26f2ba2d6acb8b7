"""Streams of events. The value of a stream's key has a line of JSON for each of its latest events. Earlier
ones are moved to further keys, `CHUNK` events to each, so that an append need not send the whole stream.

A node decodes an event's data only once, to check it on arrival. From then on it reads just the beginning of
the line, so the data stay as they were sent, and no stored event can exhaust the node's stack.

An event is stamped with the median of the nodes' clocks, but never earlier than the event before it. If only
two clocks are known, the earlier one counts, because a time in the future would be passed on to all later
events.
"""

from __future__ import annotations

import re
from contextlib import suppress
from hashlib import blake2b
from itertools import accumulate
from typing import Annotated, Any, Final, NamedTuple

import msgspec
from msgspec import Meta, Raw, Struct

from stormcellar.store.core.messages import KEY_BYTES_MAX, RESERVED

CHUNK: Final = 16
LATEST_MAX: Final = 2 * CHUNK
"""With so many events, the value of the stream's key gives away the first `CHUNK`."""
EVENT_BYTES_MAX: Final = 30_000
"""The longest line, so that `LATEST_MAX` of them fit into a value."""
DEPTH_MAX: Final = 256
"""The deepest nesting of arrays and objects in an event's data. Readers decode JSON recursively."""
NAME_KEPT: Final = 150
"""The characters of a stream's name that the keys of its chunks always contain."""


class NewEvent(Struct, frozen=True, forbid_unknown_fields=True):
    """An event of a client: its type, and any JSON value. `id` is the client's own name for it."""

    type: Annotated[str, Meta(min_length=1, max_length=256)]
    data: Raw = Raw(b"null")
    id: Annotated[str, Meta(max_length=64)] = ""


class Event(Struct, frozen=True, omit_defaults=True):
    """`version`: 1 for the first event of the stream, then one more for each. `time_ms`: the cluster's time
    at the append, never less than that of the event before."""

    version: int
    time_ms: int
    type: str
    data: Any
    id: str = ""


class Stamp(NamedTuple):
    """The beginning of an event's line."""

    version: int
    time_ms: int


_new_event: Final = msgspec.json.Decoder(NewEvent)
_event: Final = msgspec.json.Decoder(Event)
_line: Final = msgspec.json.Encoder().encode

_STRING: Final = rb'"(?:[^"\\]|\\.)*+"'
_STAMP: Final = re.compile(rb'\{"version":(\d{1,19}),"time_ms":(-?\d{1,19}),')
_LINE: Final = re.compile(_STAMP.pattern + rb'"type":(%s),"data":(.+?)(?:,"id":(%s))?\}' % (_STRING, _STRING))
_NOT_BRACKETS: Final = re.compile(_STRING + rb'|[^"\[\]{}]+')
_CHUNK_KEY: Final = re.compile(rf"([^/]*/{RESERVED}.*/)([0-9]{{8,18}})", re.DOTALL)
TOO_DEEP: Final = f"the data of an event are nested at most {DEPTH_MAX} deep"
_NOT_EVENTS: Final = "the key holds other data than events"


def stamped(given: bytes, time_ms: int) -> bytes:
    """The line of a client's event, still without its version. Raises `ValueError`."""
    try:
        new = _new_event.decode(msgspec.json.format(given, indent=-1))
        line = _line(Event(0, time_ms, new.type, new.data, new.id))
        if len(line) <= EVENT_BYTES_MAX:
            _event.decode(line)  # as readers will, who cannot decode a number such as 1e999
    except RecursionError:
        raise ValueError(TOO_DEEP) from None
    except (msgspec.MsgspecError, ValueError) as error:
        raise ValueError(f'an event is JSON like {{"type": "paid", "data": 5}}: {error!s:.200}') from None
    if len(line) > EVENT_BYTES_MAX:
        raise ValueError(f"an event has at most {EVENT_BYTES_MAX:,} bytes")
    brackets = _NOT_BRACKETS.sub(b"", bytes(new.data))
    if max(accumulate([1 if bracket in b"[{" else -1 for bracket in brackets]), default=0) > DEPTH_MAX:
        raise ValueError(TOO_DEEP)
    return line


def version_of(value: bytes | None) -> int:
    """The number of events of the stream whose key has this value. Raises `ValueError` for other data."""
    return 0 if value is None else _last(value).version


def appended(value: bytes | None, line: bytes) -> tuple[bytes, int]:
    """The value with one more event, and its version. Raises `ValueError`."""
    last = Stamp(0, 0) if value is None else _last(value)
    stamp = Stamp(version=last.version + 1, time_ms=max(last.time_ms, stamp_of(line).time_ms))
    rest = line.split(b",", 2)[2]
    return b'%s{"version":%d,"time_ms":%d,%s\n' % (value or b"", *stamp, rest), stamp.version


def stamp_of(lines: bytes) -> Stamp:
    """The version and time of the first event in `lines`. Raises `ValueError` for other data."""
    found = _STAMP.match(lines)
    if found is None:
        raise ValueError(_NOT_EVENTS)
    return Stamp(int(found[1]), int(found[2]))


def events_in(value: bytes | None, raw: bool = False) -> list[Event]:
    """The events of a stream's key, or of a chunk. With `raw`, their data are not decoded, but `Raw` JSON.
    Raises `ValueError` for other data."""
    try:
        if raw:
            return [_raw_event(line) for line in (value or b"").splitlines()]
        return _event.decode_lines(value or b"")
    except RecursionError:  # earlier releases had no limit
        raise ValueError("an event is nested too deeply to be decoded; read it with raw=True") from None
    except (msgspec.MsgspecError, ValueError):
        raise ValueError(_NOT_EVENTS) from None


def _raw_event(line: bytes) -> Event:
    found = _LINE.fullmatch(line)
    if found is None:
        raise ValueError(_NOT_EVENTS)
    kind, name = msgspec.json.decode(found[3]), msgspec.json.decode(found[5] or b'""')
    return Event(int(found[1]), int(found[2]), kind, Raw(found[4]), name)


def chunk_key(stream: str, version: int) -> str:
    """The key of the chunk with this event. All chunks of a bucket come before its streams."""
    return f"{chunks_prefix(stream)}{(version - 1) // CHUNK:08}"


def chunks_prefix(stream: str) -> str:
    """The keys of the stream's chunks without their numbers. If the name leaves no room for a number, a hash
    stands for its end."""
    bucket, _, name = stream.partition("/")
    encoded = stream.encode(errors="replace")
    if len(encoded) + len(f"{RESERVED}/{0:08}") > KEY_BYTES_MAX:
        name = f"{name[:NAME_KEPT]}{RESERVED}{blake2b(encoded, digest_size=16).hexdigest()}"
    return f"{bucket}/{RESERVED}{name}/"


def split_chunk_key(key: str) -> tuple[str, int] | None:
    """The `chunks_prefix` and the first version of a chunk; None if `key` has another form."""
    found = _CHUNK_KEY.fullmatch(key)
    return None if found is None else (found[1], int(found[2]) * CHUNK + 1)


def are_events(value: bytes) -> bool:
    """Whether `value` is what appends produce: complete lines of events with consecutive versions."""
    try:
        events = events_in(value, raw=True)
        versions = [event.version for event in events]
        for event in events:
            with suppress(RecursionError):  # earlier releases had no limit
                msgspec.json.decode(event.data)
    except (msgspec.MsgspecError, ValueError):
        return False
    if not value.endswith(b"\n") or (versions[0] - 1) % CHUNK:
        return False
    return versions == list(range(versions[0], versions[0] + len(versions)))


def before_streams(prefix: str) -> str:
    """A key after all chunks, and before all streams with `prefix`."""
    return f"{prefix}{RESERVED}\U0010ffff" if prefix.endswith("/") else ""


def full_chunks(value: bytes) -> list[tuple[int, bytes]]:
    """The lines that can be moved to other keys, each chunk with its first version. The latest `CHUNK` events
    stay."""
    if not _STAMP.match(value):  # earlier releases let clients write other data
        return []
    lines = value.splitlines(keepends=True)
    first = stamp_of(value).version
    count = len(lines) // CHUNK * CHUNK - CHUNK
    return [(first + at, b"".join(lines[at : at + CHUNK])) for at in range(0, count, CHUNK)]


def _last(value: bytes) -> Stamp:
    return stamp_of(value[value.rfind(b"\n", 0, -1) + 1 :])
