"""Integers, and lists of them, as values of a register."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from typing import Final

from stormcellar.harness.core.interfaces.workload import Garbled

SHOWN_BYTES: Final = 40
_POSITIVE: Final = re.compile(rb"[1-9][0-9]{0,18}")
_INTEGER: Final = re.compile(rb"-?[0-9]{1,18}")


def int_or_text(value: object) -> int | str:
    """The positive integer that a client wrote; anything else as text, so that the checker finds it
    invalid."""
    if not isinstance(value, bytes | str | int):
        return repr(value)
    data = as_data(value)
    return int(data) if _POSITIVE.fullmatch(data) else data.decode(errors="backslashreplace")


def parse_int(value: object) -> int:
    """Raises `Garbled` for anything that no client can have written."""
    data = as_data(value)
    if _INTEGER.fullmatch(data) is None:
        raise Garbled(f"{data[:SHOWN_BYTES]!r}, which is not a number")
    return int(data)


def join_ints(items: Iterable[int]) -> str:
    return ",".join(map(str, items))


def longer_by(item: int) -> Callable[[object], tuple[str, int]]:
    """A change of a list in a register (see `workloads.level_workload.updated`), whose result is the item."""
    return lambda held: (join_ints([*split_ints(held), item]), item)


def split_ints(value: object) -> list[int]:
    """The inverse of `join_ints`; raises `Garbled`."""
    data = b"" if value is None else as_data(value)
    return [parse_int(item) for item in data.split(b",")] if data else []


def as_data(value: object) -> bytes:
    """Clients return what their database has: bytes, text or a number."""
    return value if isinstance(value, bytes) else str(value).encode()
