"""The large values in commands: `<large_5000>` stands for a word of 5,000 letters and digits.

Histories, schedules and reports keep the short form, and only the client and a finding's script spell it out.
The word is `x5000x5001x5002...`, so it needs no quoting in any protocol, a shell can make it with `seq`, and
a part that has moved or belongs to another value changes its checksum.
"""

from __future__ import annotations

import re
from functools import lru_cache
from random import Random
from typing import Final

BYTES_MAX: Final = 16 << 20
USUAL_POWERS: Final = (8, 16)
SHORT_FORM: Final = re.compile(r"<large_([1-9][0-9]*)>")


def random_short_form(random: Random) -> str:
    """Half of the sizes are next to a power of two, where buffers, pages and length fields end."""
    if random.random() < 0.5:
        return f"<large_{2 ** random.randint(*USUAL_POWERS) + random.randint(-1, 1)}>"
    return f"<large_{round(2 ** random.uniform(*USUAL_POWERS))}>"


def sizes_in(command: str) -> list[int]:
    """Raises ValueError for one above the limit."""
    sizes = [int(size) for size in SHORT_FORM.findall(command)]
    if max(sizes, default=0) > BYTES_MAX:
        raise ValueError(f"<large_{max(sizes)}> is too large; allowed: 1 to {BYTES_MAX} bytes")
    return sizes


def spelled_out(command: str) -> str:
    for size in sizes_in(command):
        command = command.replace(f"<large_{size}>", _word(size))
    return command


def abbreviated(text: str, command: str) -> str:
    """The text with the short form of each of the command's large values."""
    for size in sorted(sizes_in(command), reverse=True):
        if size > len(short_form := f"<large_{size}>"):
            text = text.replace(_word(size), short_form)
    return text


@lru_cache(maxsize=32)
def _word(size: int) -> str:
    count = size // len(f"x{size}") + 1
    return "".join([f"x{number}" for number in range(size, size + count)])[:size]
