"""Reads programs and libraries for x86-64, with the standard library alone. See elf(5)."""

from __future__ import annotations

import mmap
import struct
from typing import NamedTuple, Union

Image = Union[bytes, mmap.mmap]  # Python 3.8 has no `|` for types

_PT_LOAD, _PF_W, _SHT_DYNSYM = 1, 2, 11


class Segment(NamedTuple):
    """A part of the memory of a loaded image."""

    start: int
    end: int
    is_writable: bool


def is_x86_64(image: Image) -> bool:
    """The other functions only take images of which this is true."""
    return image[:6] == b"\x7fELF\x02\x01" and image[18:20] == b"\x3e\x00"


def entry(image: Image) -> int:
    return int(struct.unpack_from("<Q", image, 24)[0])


def segments(image: Image) -> list[Segment]:
    (first,) = struct.unpack_from("<Q", image, 32)
    size, count = struct.unpack_from("<HH", image, 54)
    found = []
    for index in range(count):
        kind, flags, start, length = struct.unpack_from("<II8xQ16xQ", image, first + index * size)
        if kind == _PT_LOAD:
            found.append(Segment(start, start + length, bool(flags & _PF_W)))
    return found


def symbol(image: bytes, name: bytes) -> int | None:
    """The address of an exported symbol, or None if it cannot be found."""
    (first,) = struct.unpack_from("<Q", image, 40)
    size, count = struct.unpack_from("<HH", image, 58)
    if first + count * size > len(image):
        return None
    sections = [struct.unpack_from("<4xI16xQQI", image, first + index * size) for index in range(count)]
    for kind, offset, length, names in sections:
        if kind == _SHT_DYNSYM:
            for place, address in struct.iter_unpack("<I4xQ8x", image[offset : offset + length]):
                if image.startswith(name + b"\0", sections[names][1] + place):
                    return int(address)
    return None
