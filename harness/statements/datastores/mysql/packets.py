"""The packets of MySQL's client/server protocol, and the values in them."""

from __future__ import annotations

import struct
from collections.abc import Iterator
from typing import Final, NamedTuple

from stormcellar.harness.statements.datastores.mysql.dialect import string

PAYLOAD_MAX: Final = 0xFF_FFFF
"""A packet of this size is continued by the next one."""
OK, MORE_LOGIN, NULL, END, ERROR = b"\x00", b"\x01", b"\xfb", b"\xfe", b"\xff"
IN_TRANSACTION, MORE_RESULTS, HAS_CURSOR, NO_BACKSLASH_ESCAPES = 0x1, 0x8, 0x40, 0x200
"""Flags of the server's status."""
_INTEGER_BYTES: Final = {1: 1, 2: 2, 3: 4, 8: 8, 9: 4, 13: 2}
_FLOAT, _DOUBLE, _TIMESTAMP, _DATE, _TIME, _DATETIME = 4, 5, 7, 10, 11, 12
_NUMBERS: Final = (*_INTEGER_BYTES, _FLOAT, _DOUBLE, 0, 246)


class Column(NamedTuple):
    """A column of a result, or a parameter. `kind` is the number of its type."""

    kind: int
    is_unsigned: bool = False
    name: str = ""


class Payload:
    """Reads a packet from left to right. The methods raise ValueError at its end."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._start = 0

    def take(self, size: int) -> bytes:
        self._start += size
        if self._start > len(self._data):
            raise ValueError("the packet is too short")
        return self._data[self._start - size : self._start]

    def rest(self) -> bytes:
        return self.take(len(self._data) - self._start)

    def number(self, size: int) -> int:
        return int.from_bytes(self.take(size), "little")

    def length(self) -> int:
        first = self.number(1)
        size = {0xFC: 2, 0xFD: 3, 0xFE: 8}.get(first)
        return first if size is None else self.number(size)

    def value(self) -> bytes | None:
        """A value in the text format."""
        if self._data[self._start : self._start + 1] == NULL:
            self._start += 1
            return None
        return self.take(self.length())

    def binary_value(self, column: Column) -> bytes | None:
        """Returns it in the text format."""
        if size := _INTEGER_BYTES.get(column.kind):
            return b"%d" % int.from_bytes(self.take(size), "little", signed=not column.is_unsigned)
        if column.kind == _FLOAT:
            return b"%.7g" % struct.unpack("<f", self.take(4))[0]
        if column.kind == _DOUBLE:
            return (b"%r" % struct.unpack("<d", self.take(8))).removesuffix(b".0")  # as for ids from Node
        value = self.take(self.length())
        if column.kind == _TIME:
            is_negative, days, hours, *rest = struct.unpack_from("<BIBBBI", value + bytes(12))
            return (b"-" if is_negative else b"") + _clock(24 * days + hours, *rest)
        if column.kind in (_DATE, _DATETIME, _TIMESTAMP):
            year, month, day, *rest = struct.unpack_from("<HBBBBBI", value + bytes(11))
            date = b"%04d-%02d-%02d" % (year, month, day)
            return date if column.kind == _DATE else date + b" " + _clock(*rest)
        return value


def _clock(hours: int, minutes: int, seconds: int, microseconds: int) -> bytes:
    return (b"%02d:%02d:%02d.%06d" % (hours, minutes, seconds, microseconds)).removesuffix(b".000000")


def column_of(definition: bytes) -> Column:
    """The type is counted from the end, because MariaDB may add a field before it."""
    payload = Payload(definition)
    *_, name = (payload.value() or b"" for _ in range(5))
    kind, flags = payload.rest()[-6:-4]
    return Column(kind, bool(flags & 0x20), name.decode(errors="replace"))


def literal(value: bytes | None, column: Column) -> str:
    if value is None:
        return "NULL"
    text = value.decode(errors="surrogateescape")
    return text if column.kind in _NUMBERS and text.isascii() else string(text)


def is_end(packet: bytes) -> bool:
    """A row only begins with the same byte if it has a value of 16 MB or more."""
    return packet[:1] == END and len(packet) < PAYLOAD_MAX


def error_of(packet: bytes) -> tuple[int, str, str]:
    """The number, the SQLSTATE and the message."""
    number, text = int.from_bytes(packet[1:3], "little"), packet[3:].decode(errors="replace")
    return (number, text[1:6], text[6:]) if text.startswith("#") else (number, "HY000", text)


def take_packets(buffer: bytearray) -> Iterator[tuple[int, bytes]]:
    """Takes the complete packets out of the buffer, each with its number in the sequence."""
    parts: list[slice] = []
    start = 0
    while (end := start + 4 + int.from_bytes(buffer[start : start + 3], "little")) <= len(buffer):
        parts.append(slice(start + 4, end))
        is_last, start = end - start - 4 < PAYLOAD_MAX, end
        if is_last:
            packet = buffer[3], b"".join(buffer[part] for part in parts)
            del buffer[:end]
            parts, start = [], 0
            yield packet


def framed(payload: bytes, number: int = 0) -> bytes:
    parts = [payload[start : start + PAYLOAD_MAX] for start in range(0, len(payload) + 1, PAYLOAD_MAX)]
    return b"".join(
        len(part).to_bytes(3, "little") + bytes([own % 256]) + part for own, part in enumerate(parts, number)
    )
