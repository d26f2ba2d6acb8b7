"""What the tables of a binary say about its functions, whatever its language."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple


class Symbol(NamedTuple):
    """A function. Its `lines` are pairs of an address and the line that begins there. They leave out the code
    that was inlined from other files, and can only be read once."""

    name: str
    file: str
    address: int
    size: int
    lines: Iterable[tuple[int, int]] = ()


class Symbols(NamedTuple):
    """The server's `own` functions, and the names of all `callees` by address. Those of a shared library have
    the address of their stub or their slot. The other fields are as in `CodeTable`."""

    own: Sequence[Symbol]
    callees: Mapping[int, str]
    barriers: tuple[int, ...] = ()
    guesses_files: bool = False


def text_at(data: bytes, offset: int) -> str:
    return data[offset : data.index(0, offset)].decode(errors="replace")


def read_varint(data: bytes, offset: int) -> tuple[int, int]:
    """Returns an unsigned LEB128 number, and the offset behind it."""
    number = shift = 0
    while (byte := data[offset]) & 0x80:
        number |= (byte & 0x7F) << shift
        offset, shift = offset + 1, shift + 7
    return number | byte << shift, offset + 1
