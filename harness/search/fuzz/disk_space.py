"""Stops a search before it fills a disk, which would harm whatever else runs on the machine."""

from __future__ import annotations

import shutil
from pathlib import Path
from tempfile import gettempdir
from typing import Final

from stormcellar.errors import Failed

RESERVE_BYTES: Final = 1 << 30
RESERVE_SHARE: Final = 0.05
"""A search leaves this much free, or this share of a small disk."""


class DiskAlmostFull(Failed):
    """A search has stopped because of that."""


def check_space(folder: Path) -> None:
    """Raises `DiskAlmostFull` for the disk of a search's `folder`, which need not exist yet, and for the one
    with the temporary files of its nodes."""
    for path, total, free in map(_disk_of, (folder, Path(gettempdir()))):
        if free < min(RESERVE_BYTES, RESERVE_SHARE * total):
            raise DiskAlmostFull(
                f"the search has stopped before it fills the disk of {path}, which has {free >> 20:,} MiB "
                "left (free some space, or make the system write less)"
            )


def _disk_of(folder: Path) -> tuple[Path, int, int]:
    """The nearest folder that exists, with the total and the free bytes of its disk. A run may remove its
    folder at any moment, so it would not help to ask first whether that exists."""
    try:
        total, _, free = shutil.disk_usage(folder)
    except FileNotFoundError:
        return _disk_of(folder.absolute().parent)
    return folder, total, free
