"""Reads a program's log without loading it, because a server may write gigabytes, even in a single line.

The functions raise OSError.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Final

LINE_BYTES_MAX: Final = 1 << 16
BLOCK_BYTES: Final = 1 << 20


def lines_of(log: Path, bytes_max: int = LINE_BYTES_MAX) -> Iterator[bytes]:
    """The lines with their ends. A longer one than `bytes_max` comes in several pieces."""
    with log.open("rb") as file:
        yield from iter(partial(file.readline, bytes_max), b"")


def start_of(log: Path) -> str:
    with log.open("rb") as file:
        return file.read(BLOCK_BYTES).decode(errors="replace")


def end_of(log: Path, start: int = 0) -> str:
    """The last block of what follows the byte `start`."""
    with log.open("rb") as file:
        file.seek(max(start, file.seek(0, os.SEEK_END) - BLOCK_BYTES))
        return file.read(BLOCK_BYTES).decode(errors="replace")


def offsets_of(text: bytes, log: Path) -> Iterator[int]:
    """The position of each occurrence of a text that is not empty."""
    with log.open("rb") as file:
        rest, base = b"", 0
        while block := file.read(BLOCK_BYTES):
            window, after = rest + block, 0
            while (found := window.find(text, after)) >= 0:
                yield base + found
                after = found + len(text)
            done = max(after, len(window) - len(text) + 1)
            rest, base = window[done:], base + done


def count_in(log: Path, text: str) -> int:
    return sum(1 for _ in offsets_of(text.encode(), log))


def blank_out(log: Path, text: str) -> None:
    """Overwrites each occurrence of a text with as many asterisks, so that all lines keep their positions."""
    encoded = text.encode(errors="replace")
    with log.open("r+b") as file:
        for offset in offsets_of(encoded, log):
            file.seek(offset)
            file.write(b"*" * len(encoded))
