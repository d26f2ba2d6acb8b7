"""Remembers how far the engine's log has been synced, so that a start notices if its end is gone.

A log that has lost its end looks just like one that was never longer, and the engine also opens without a
word if a whole log has been deleted. So after each sync, its sequence number goes into a small file of its
own. That file is not synced, which would double the time of a commit. After a power failure it may therefore
be some seconds behind, but it is never ahead.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from struct import Struct
from typing import Final
from zlib import crc32

from stormcellar.store.persistence.files import PRIVATE_FILE

_NAME: Final = "SYNCED"
_CONTENT: Final = Struct("<QI")
"""The sequence number, and its checksum."""


def synced_sequence(directory: Path) -> int:
    """The number that was last noted in the engine's `directory`; 0 if the file is missing or damaged."""
    try:
        content = (directory / _NAME).read_bytes()
    except FileNotFoundError:
        return 0
    sequence = int.from_bytes(content[:8], "little")
    return sequence if content == _packed(sequence) else 0


class SyncedSequence:
    """The open file. Raises `OSError`."""

    def __init__(self, directory: Path) -> None:
        self._file = os.fdopen(os.open(directory / _NAME, os.O_RDWR | os.O_CREAT, PRIVATE_FILE), "r+b", 0)
        self._file.truncate(_CONTENT.size)

    def note(self, sequence: int) -> None:
        with suppress(OSError):  # the file is then only behind, and the commit has succeeded
            os.pwrite(self._file.fileno(), _packed(sequence), 0)

    def close(self) -> None:
        self._file.close()


def _packed(sequence: int) -> bytes:
    return _CONTENT.pack(sequence, crc32(sequence.to_bytes(8, "little")))
