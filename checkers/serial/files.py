"""The differences in files that are lesser ones, because no transaction can include a file."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from stormcellar.checkers.serial.changes import SESSION_FILES, Change, is_of_files
from stormcellar.checkers.serial.model import Difference, Row

STEM_CHARS_MIN: Final = 8
"""A shorter name without its ending could be anywhere in a row by chance."""


def is_of_session(difference: Difference) -> bool:
    return difference.table == SESSION_FILES


def is_stray_line(difference: Difference, is_answered: bool) -> bool:
    """Whether a crash explains this difference in a log. No commit includes the line, so it may be lost or
    written twice. But it must be there if the request `is_answered`, because its job may have been lost."""
    is_lost = difference.kind == "missing" and not (difference.key or is_answered)
    return is_of_files(difference.table) and (is_lost or difference.is_extra_new_row)


def is_orphan(difference: Difference, got: Sequence[Change], usual: Sequence[Change]) -> bool:
    """Whether it is an extra file that no row names, although rows usually name the files of its table. A
    correct upload is stored before its row, and removed after it, so a failure in between leaves the file.

    `got` are the changes of the try, and `usual` those of the serial orders."""
    if difference.kind != "extra" or not is_of_files(difference.table) or "line" in difference.got:
        return False
    name, table = difference.got.get("name") or "", difference.table
    if difference.key:  # the row that has named it must have let go of it
        rows = [change for change in got if change.table != table]
        was_named = _is_named(name, [row.before for row in rows])
        return was_named and not _is_named(name, [row.values for row in rows])
    if _is_named(name, [change.values for change in got if change.table != table]):
        return False
    usual_rows = [change.values for change in usual if change.table != table]
    return any(_is_named(change.key, usual_rows) for change in usual if change.place == (table, ""))


def _is_named(name: str, rows: Iterable[Row]) -> bool:
    """A row may have the name without its folder and its ending, and a UUID with or without hyphens."""
    base = name.rpartition("/")[2].replace("-", "")
    stem = base.partition(".")[0]
    wanted = stem if len(stem) >= STEM_CHARS_MIN else base
    return any(wanted in (value or "").replace("-", "") for row in rows for value in row.values())
