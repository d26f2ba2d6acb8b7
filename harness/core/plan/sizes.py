"""Numbers of bytes as people write them, such as `100`, `64KiB` or `1MB`."""

from __future__ import annotations

import argparse
import re
from fractions import Fraction
from typing import Final

KIB: Final = 1 << 10
MIB: Final = 1 << 20
GIB: Final = 1 << 30
UNITS: Final = {"GiB": GIB, "GB": 10**9, "MiB": MIB, "MB": 10**6, "KiB": KIB, "KB": 10**3, "B": 1}


def parse_size(text: str) -> int:
    """Raises `ArgumentTypeError`."""
    factors = {"": 1} | {unit.lower(): factor for unit, factor in UNITS.items()}
    match = re.fullmatch(r"(\d+(?:\.\d+)?) ?([a-z]*)", text.lower())
    if match is None or match[2] not in factors:
        raise argparse.ArgumentTypeError(f"{text!r} is not a size; write it as in 100, 64KiB or 1MB")
    return round(Fraction(match[1]) * factors[match[2]])


def size_text(size: int) -> str:
    """The exact size, in the largest unit that divides it."""
    if not size:
        return "0"
    unit = next(unit for unit, factor in UNITS.items() if size % factor == 0)
    return f"{size // UNITS[unit]}{unit}"
