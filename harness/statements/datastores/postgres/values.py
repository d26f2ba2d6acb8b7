"""Writes the values in PostgreSQL's protocol, in its text format or its binary one, as literals of SQL."""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator
from datetime import datetime, timedelta
from decimal import Decimal
from ipaddress import ip_address
from typing import Final
from uuid import UUID

BOOL: Final = 16
NUMBERS: Final = (20, 21, 23, 26, 700, 701, 1700)
FIRST_USER_TYPE: Final = 16_384
EPOCH: Final = datetime(2000, 1, 1)
DAY_US: Final = 86_400_000_000
ARRAYS: Final = (199, 651, *range(1000, 1029), 1041, 1115, 1182, 1183, 1185, 1187, 1231, 2951, 3807)
RANGES: Final = {3904: 23, 3906: 1700, 3908: 1114, 3910: 1184, 3912: 1082, 3926: 20}
"""The type of the bounds of each type of range."""


def literal(value: bytes | None, is_binary: int, kind: int) -> str:
    """`kind` is the OID of the type, or 0 if the client has left it to the server. A binary value that we
    cannot decode is shown as `<binary 0a1b>`, which nobody will mistake for its meaning."""
    if value is None:
        return "NULL"
    try:
        text = _decoded(value, kind) if is_binary else value.decode(errors="backslashreplace")
    except (ValueError, LookupError, ArithmeticError, struct.error):
        return f"<binary {value.hex()}>"
    if kind == BOOL and text in ("t", "f"):
        return "true" if text == "t" else "false"
    return text if kind in NUMBERS and text[-1:].isdigit() else "'" + text.replace("'", "''") + "'"


def _decoded(value: bytes, kind: int) -> str:
    """The text format of a binary value."""
    if kind in RANGES:
        return _range(value, RANGES[kind])
    if kind >= FIRST_USER_TYPE and (label := value.decode()).isprintable():  # an enum, or a kind of text
        return label
    return _DECODERS[kind](value)


def _integer(value: bytes) -> int:
    return int.from_bytes(value, "big", signed=True)


def _float(value: bytes) -> str:
    if len(value) == 8:
        return repr(struct.unpack("!d", value)[0])
    tries = (float(f"{struct.unpack('!f', value)[0]:.{digits}g}") for digits in range(1, 10))
    return repr(next((each for each in tries if struct.pack("!f", each) == value), float("nan")))


def _numeric(value: bytes) -> str:
    count, weight, sign, scale = struct.unpack_from("!HhHH", value)
    if sign >= 0xC000:
        return {0xC000: "NaN", 0xD000: "Infinity", 0xF000: "-Infinity"}[sign]
    digits = "".join(f"{group:04}" for group in struct.unpack_from(f"!{count}H", value, 8)) or "0"
    number = Decimal(f"{digits}e{4 * (weight + 1 - count)}")
    return f"{'-' if sign else ''}{number:.{scale}f}"


def _moment(value: bytes, unit_us: int, write: Callable[[datetime], str]) -> str:
    if abs(2 * _integer(value) + 1) == (1 << 8 * len(value)) - 1:
        return "infinity" if _integer(value) > 0 else "-infinity"
    return write(EPOCH + timedelta(microseconds=_integer(value) * unit_us))


def _interval(value: bytes) -> str:
    microseconds, days, months = struct.unpack("!qii", value)
    seconds = f"{Decimal(microseconds).scaleb(-6).normalize():f}"
    amounts = ((months, "months"), (days, "days"), (seconds if microseconds else 0, "seconds"))
    return " ".join(f"{amount} {unit}" for amount, unit in amounts if amount) or "0 seconds"


def _address(value: bytes) -> str:
    address = ip_address(value[4:])
    return str(address) if value[1] == address.max_prefixlen else f"{address}/{value[1]}"


def _elements(value: bytes, kind: int) -> Iterator[str]:
    """Reads values that each begin with their length."""
    start = 0
    while start < len(value):
        size = _integer(value[start : start + 4])
        start += 4 + max(size, 0)
        text = "NULL" if size < 0 else _decoded(value[start - size : start], kind)
        is_plain = size < 0 or (text.upper() not in ("", "NULL") and not set(text) & set('{},"\\ \t\n'))
        yield text if is_plain else '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'


def _array(value: bytes) -> str:
    dimensions, _, kind = struct.unpack_from("!III", value)
    items = list(_elements(value[12 + 8 * dimensions :], kind))
    for size in reversed(struct.unpack_from(f"!{2 * dimensions}I", value, 12)[::2]):
        items = ["{" + ",".join(items[start : start + size]) + "}" for start in range(0, len(items), size)]
    return items[0] if items else "{}"


def _range(value: bytes, kind: int) -> str:
    is_empty, has_lower, has_upper, from_infinity, to_infinity = (value[0] >> bit & 1 for bit in range(5))
    if is_empty:
        return "empty"
    bounds = list(_elements(value[1:], kind))
    lower, upper = "" if from_infinity else bounds[0], "" if to_infinity else bounds[-1]
    return f"{'(['[has_lower]}{lower},{upper}{')]'[has_upper]}"


_DECODERS: Final[dict[int, Callable[[bytes], str]]] = {
    BOOL: lambda value: "t" if any(value) else "f",
    17: lambda value: f"\\x{value.hex()}",
    **dict.fromkeys((18, 19, 25, 114, 142, 705, 1042, 1043, 2278), bytes.decode),
    **dict.fromkeys((20, 21, 23), lambda value: str(_integer(value))),
    **dict.fromkeys((26, 28, 5069), lambda value: str(int.from_bytes(value, "big"))),
    **dict.fromkeys((700, 701), _float),
    **dict.fromkeys((650, 869), _address),
    **dict.fromkeys(ARRAYS, _array),
    1082: lambda value: _moment(value, DAY_US, lambda moment: str(moment.date())),
    1083: lambda value: (
        _moment(value, 1, lambda moment: str(moment.time())) if _integer(value) < DAY_US else "24:00:00"
    ),
    1114: lambda value: _moment(value, 1, str),
    1184: lambda value: _moment(value, 1, lambda moment: f"{moment}+00"),
    1186: _interval,
    1700: _numeric,
    2950: lambda value: str(UUID(bytes=value)),
    3802: lambda value: value[1:].decode(),
}
"""By the OID of the type, as in `pg_type`."""
