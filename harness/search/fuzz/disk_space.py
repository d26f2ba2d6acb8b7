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
    existing = next(path for path in (folder, *folder.absolute().parents) if path.exists())
    for path in (existing, Path(gettempdir())):
        total, _, free = shutil.disk_usage(path)
        if free < min(RESERVE_BYTES, RESERVE_SHARE * total):
            raise DiskAlmostFull(
                f"the search has stopped before it fills the disk of {path}, which has {free >> 20:,} MiB "
                "left (free some space, or make the system write less)"
            )
