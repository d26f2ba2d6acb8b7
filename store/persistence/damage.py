"""What becomes of damaged records: they stay in place until the cluster has agreed to rebuild their node.

A node that cannot read its records marks them, and exits. The mark only makes the next start read everything,
because a read may fail for a moment. If that fails too, the node must not vote with those records again, as
it may have lost promises. But they may still be the best that the cluster has. So the node starts a
*successor*, which is a new instance in a folder of its own, and asks the others to remove the old one.

Only when they have done so do the damaged records move to a quarantine, where they stay for inspection. Each
folder is moved by a single rename. A crash between the two leaves an empty node, which is rebuilt as well.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import date
from itertools import count
from pathlib import Path
from typing import Final

from stormcellar.store.persistence.files import RECORDS, SUCCESSOR, sync_directory
from stormcellar.store.persistence.storage import StorageError, check_unused

QUARANTINES_MAX: Final = 3
"""More damage than this needs an operator, and should not fill the disk."""

_MARK: Final = "DAMAGED"


def mark_damaged(directory: Path, reason: str) -> None:
    """Has the next start read all records in `directory`. If the disk does not even take the mark, that start
    detects the damage itself, or works."""
    mark = directory / RECORDS / _MARK
    with suppress(OSError):
        with mark.open("w", encoding="utf-8") as file:
            file.write(reason)
            file.flush()
            os.fsync(file.fileno())
        sync_directory(mark.parent)


def damage_mark(directory: Path) -> str | None:
    """The reason with which an earlier run marked the records; None: they are not marked."""
    try:
        return (directory / RECORDS / _MARK).read_text(encoding="utf-8", errors="replace")
    except OSError:
        return None


def keep_records(directory: Path) -> None:
    """Removes the mark from records that are readable, and their successor. Raises `StorageError`."""
    with _failing_as(directory, "cannot be cleared of an earlier failure"):
        if (directory / SUCCESSOR).exists():
            shutil.rmtree(directory / SUCCESSOR)
        (directory / RECORDS / _MARK).unlink(missing_ok=True)


def empty_successor(directory: Path) -> Path:
    """The data directory for a new successor. An earlier one has had nothing worth keeping, and may be
    damaged itself. Raises `StorageError`."""
    with _failing_as(directory, "cannot be cleared of an earlier failure"), suppress(FileNotFoundError):
        shutil.rmtree(directory / SUCCESSOR / RECORDS)
    return directory / SUCCESSOR


def quarantines(directory: Path) -> list[Path]:
    return sorted(directory.glob("quarantine-*"))


def check_room_for_quarantine(directory: Path) -> None:
    """Raises `StorageError` if there are too many."""
    held = quarantines(directory)
    if len(held) >= QUARANTINES_MAX:
        raise StorageError(
            f"data directory {directory}: holds {len(held)} quarantines already, the oldest {held[0].name}, "
            "and no more are made; check the disk, then move them away"
        )


def quarantine(directory: Path, today: date) -> Path:
    """Moves the records aside, puts those of the successor in their place, and returns the quarantine. Raises
    `NotOwned` if another process uses them, and `StorageError` if they cannot be moved."""
    check_room_for_quarantine(directory)
    check_unused(directory)
    with _failing_as(directory, "the damaged records cannot be moved aside"):
        names = (directory / f"quarantine-{today:%Y-%m-%d}-{number}" for number in count(1))
        aside = next(name for name in names if not name.exists())
        (directory / RECORDS).rename(aside)
        sync_directory(directory)
        if (successor := directory / SUCCESSOR).exists():
            (successor / RECORDS).rename(directory / RECORDS)
            sync_directory(directory)
            successor.rmdir()
    return aside


@contextmanager
def _failing_as(directory: Path, what: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise StorageError(f"data directory {directory}: {what}: {error.strerror}") from error
