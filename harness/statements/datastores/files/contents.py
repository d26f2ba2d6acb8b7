"""The contents of a file as text, which the judge can take apart.

A hash would be simpler. But a single timestamp changes all of it, so the judge would take the hash for a
generated value, and would never see a lost update. So pickles and the files of `shelve` become JSON.
"""

from __future__ import annotations

import datetime
import io
import json
import pickle
from contextlib import suppress
from decimal import Decimal
from functools import lru_cache
from hashlib import sha256
from importlib import import_module
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final
from uuid import UUID

TEXT_BYTES_MAX: Final = 64 << 10
"""A longer text is compared by the hash of its file."""
DECODED_BYTES_MAX: Final = 256 << 10
BLOCK_BYTES: Final = 512
"""`dbm.dumb` begins each value at a multiple of this size."""

_PICKLE: Final = (b"\x80\x02", b"\x80\x03", b"\x80\x04", b"\x80\x05")
_GDBM: Final = (b"\xcd\x9a\x57\x13", b"\xce\x9a\x57\x13", b"\xcf\x9a\x57\x13", b"\xd1\x9a\x57\x13")
_BERKELEY_HASH: Final = b"\x61\x15\x06\x00"


def text_of(data: bytes) -> str:
    if len(data) <= DECODED_BYTES_MAX and (text := _decoded(data)) is not None:
        return text
    return f"sha256 {sha256(data).hexdigest()}"


@lru_cache(256)
def _decoded(data: bytes) -> str | None:
    with suppress(Exception):  # a half-written pickle can raise anything, and a kind of dbm may be missing
        if data.startswith(_PICKLE):
            text = json.dumps(_unpickled(data))
        elif data.startswith(_GDBM):
            text = json.dumps(_entries(data, "dbm.gnu", ""))
        elif data.startswith(_BERKELEY_HASH, 12):
            text = json.dumps(_entries(data, "dbm.ndbm", ".db"))
        elif b"\0" not in data:
            text = data.decode()
        else:
            return None
        if len(text) <= TEXT_BYTES_MAX:
            return text
    return None


def _entries(data: bytes, module: str, ending: str) -> dict[str, str]:
    """Opens a copy, because the application may have locked its own file."""
    with TemporaryDirectory() as folder:
        Path(folder, f"copy{ending}").write_bytes(data)
        with import_module(module).open(f"{folder}/copy", "r") as database:
            return {text_of(key): text_of(database[key]) for key in sorted(database.keys())}


def _unpickled(data: bytes) -> Any:
    """Returns a list if there are several pickles, either one after another or each in its own blocks."""
    values, start = [], 0
    while start < len(data):
        if not data.startswith(_PICKLE, start):
            raise ValueError("the file has more than pickles")
        stream = io.BytesIO(data[start:])
        values.append(_plain(_HarmlessUnpickler(stream).load()))
        start += stream.tell()
        if not data.startswith(_PICKLE, start) and _may_have_blocks(data, start):
            start += -start % BLOCK_BYTES
    return values[0] if len(values) == 1 else values


def _may_have_blocks(data: bytes, start: int) -> bool:
    """Whether the rest of this block is padding, or the end of a longer pickle that has been overwritten."""
    rest = data[start : start + -start % BLOCK_BYTES].rstrip(b"\0")
    return rest[-1:] in (b"", pickle.STOP)


class _StandIn:
    """Stands for an object of any class, or for the result of any function, and only keeps what it gets."""

    parts: list[Any]

    def __new__(cls, *arguments: Any, **keywords: Any) -> _StandIn:
        made = super().__new__(cls)
        made.parts = [*arguments, *keywords.items()]
        return made

    def __call__(self, *arguments: Any) -> _StandIn:
        return _StandIn(self, *arguments)

    def __setstate__(self, state: Any) -> None:
        self.parts.append(state)

    def __setitem__(self, key: Any, value: Any) -> None:
        self.parts.append((key, value))

    def append(self, item: Any) -> None:
        self.parts.append(item)


def _moment(state: bytes, zone: Any = None) -> datetime.datetime | _StandIn:
    moment: datetime.datetime = datetime.datetime(state)  # type: ignore[call-arg, arg-type]
    if zone is None or isinstance(zone, datetime.timezone):
        return moment.replace(tzinfo=zone)
    return _StandIn(moment, zone)


def _bytes_of(text: str, _: str) -> bytes:
    """The second protocol has no bytes, so it writes them as text."""
    return text.encode("latin-1")


_HARMLESS: Final[dict[str, Any]] = {
    "datetime.datetime": _moment,
    "datetime.date": datetime.date,
    "datetime.timedelta": datetime.timedelta,
    "datetime.timezone": datetime.timezone,
    "decimal.Decimal": Decimal,
    "uuid.UUID": UUID,
    "_codecs.encode": _bytes_of,
    "builtins.set": set,
    "__builtin__.set": set,
}


class _HarmlessUnpickler(pickle.Unpickler):
    """Imports nothing and runs none of the application's code, because a pickle may name any function."""

    def find_class(self, module: str, name: str) -> Any:
        return _HARMLESS.get(f"{module}.{name}") or type(name, (_StandIn,), {})


def _plain(value: Any) -> Any:
    """The value as JSON can hold it. Raises RecursionError if it contains itself."""
    match value:
        case None | str() | int() | float():
            return value
        case dict():
            return {_key(key): _plain(member) for key, member in value.items()}
        case list() | tuple():
            return [_plain(item) for item in value]
        case set() | frozenset():
            return sorted(map(_plain, value), key=json.dumps)
        case bytes() | bytearray():
            return text_of(bytes(value))
        case _StandIn():
            return {type(value).__name__: _plain(value.parts)}
        case type():
            return value.__name__
    return str(value)


def _key(key: Any) -> str:
    plain = _plain(key)
    return plain if isinstance(plain, str) else json.dumps(plain)
