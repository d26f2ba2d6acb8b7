"""Recognizes the databases that the harness has not started, and so can neither compare nor restore."""

from __future__ import annotations

import os
import stat
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

SERVER_PROGRAMS: Final = frozenset(
    {"postgres", "postmaster", "pgbouncer", "mysqld", "mariadbd", "mongod", "redis-server", "valkey-server"}
)
SERVER_USERS: Final = ("postgres", "mysql", "mongodb", "redis", "valkey")
USUAL_PORTS: Final = frozenset({5432, 5433, 6432, 3306, 3307, 27017, 6379, 6380})
SQLITE_HEADER: Final = b"SQLite format 3\0"
PROJECT_DEPTH: Final = 3
_NOT_DATA: Final = ("node_modules", "vendor", "site-packages", "__pycache__", "runs", "nodes")
_OF_TOOLS: Final = (".coverage", ".testmondata", "celerybeat-schedule")
"""These are databases of SQLite, but hold nothing of the application's."""


class SqliteFiles:
    """Finds the databases of SQLite that change after it is made. It searches all of the `own` files and
    folders, and the upper levels of the `projects`."""

    def __init__(self, own: Collection[Path], projects: Collection[Path] = ()) -> None:
        self._own, self._projects = own, projects
        self._before = stamps_in(self._own, self._projects)

    def present(self) -> list[Path]:
        return _databases_among(self._before)

    def changed(self) -> list[Path]:
        return _databases_among(stamps_in(self._own, self._projects) - self._before)


def stamps_in(own: Collection[Path], projects: Collection[Path]) -> set[tuple[str, int, int]]:
    """The path, the time of the last change and the size of each file that `SqliteFiles` searches."""
    return set(_stamps(_files(own, projects)))


def _files(own: Collection[Path], projects: Collection[Path]) -> Iterator[str]:
    for top in own:
        yield from (str(top), f"{top}-wal")
        for folder, _, names in os.walk(top):
            yield from (os.path.join(folder, name) for name in names)
    for top in projects:
        for folder, inner, names in os.walk(top):
            yield from (os.path.join(folder, name) for name in names)
            is_deepest = len(Path(folder).relative_to(top).parts) == PROJECT_DEPTH
            inner[:] = [name for name in inner if not (is_deepest or name[0] == "." or name in _NOT_DATA)]


def _databases_among(stamps: Iterable[tuple[str, int, int]]) -> list[Path]:
    files = {Path(path.removesuffix("-wal")) for path, _, size in stamps if size}
    return sorted(file for file in files if not file.name.startswith(_OF_TOOLS) and _is_sqlite(file))


def _stamps(paths: Iterable[str]) -> Iterator[tuple[str, int, int]]:
    for path in paths:
        with suppress(OSError):
            found = os.stat(path)
            if not stat.S_ISDIR(found.st_mode):
                yield path, found.st_mtime_ns, found.st_size


def _is_sqlite(path: Path) -> bool:
    with suppress(OSError), path.open("rb") as file:
        return file.read(len(SQLITE_HEADER)) == SQLITE_HEADER
    return False
