"""The contents of one file of SQLite.

They are copied page by page with SQLite's backup, which takes the usual locks. So the application keeps its
connections, no trigger fires, and changes of the schema are undone, too.
"""

from __future__ import annotations

import os
import sqlite3
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import closing
from pathlib import Path
from typing import Final, NamedTuple, TypeVar

from stormcellar.checkers.serial.changes import Change
from stormcellar.harness.statements.datastores.catalog import Catalog
from stormcellar.harness.statements.datastores.errors import NotRestorable
from stormcellar.harness.statements.datastores.pairing import Keyed, key_of, paired
from stormcellar.harness.statements.datastores.patience import PATIENCE_S, Patience
from stormcellar.harness.statements.datastores.sequences import Bounds, SequenceState, Shifts
from stormcellar.harness.statements.datastores.sqlite import schema

_IDS: Final = Bounds(0, 2**63 - 1, 1, cycles=False)

T = TypeVar("T")


class Table(NamedTuple):
    columns: Sequence[str] = ()
    key: Sequence[str] = ()
    rows: Sequence[tuple[object, ...]] = ()


class SQLiteContents(NamedTuple):
    """`image` has the pages of the file. The names of the tables are in lower case, as in an `Access`."""

    image: bytes
    tables: Mapping[str, Table]


class _Locked(NotRestorable):
    is_contention = True


class SQLiteState:
    """Implements `State` and `HasCatalog`. It can also restore the contents of another file."""

    def __init__(
        self, path: str | os.PathLike[str], patience_s: float = PATIENCE_S, shifts: Shifts | None = None
    ) -> None:
        self._path = Path(path)
        self._patience = Patience("SQLite", patience_s, self.close)
        self._connection: sqlite3.Connection | None = None
        self._latest = SQLiteContents(b"", {})
        self._shifts = shifts or Shifts()

    def read(self) -> SQLiteContents:
        return self._complete(self._read)

    def changes(self, before: SQLiteContents, after: SQLiteContents) -> list[Change]:
        found: list[Change] = []
        for name in sorted({*before.tables, *after.tables}):
            old, new = (side.tables.get(name, Table()) for side in (before, after))
            if old.rows != new.rows:
                found += paired(name, _only(old, new), _only(new, old))
        return found

    def restore(self, contents: SQLiteContents, *, shift_ids: bool | Collection[str] = False) -> None:
        def write() -> None:
            with _opened(contents.image) as source:
                if shift_ids:
                    self._shift(source, shift_ids)
                source.backup(self._file, progress=_refuse_to_wait)

        self._complete(write)

    def columns(self) -> Mapping[str, Sequence[str]]:
        return {name: table.columns for name, table in self.read().tables.items()}

    def rows(self, contents: SQLiteContents, table: str) -> list[Keyed]:
        return list(_only(contents.tables.get(table, Table()), Table()))

    def expired(self, before: SQLiteContents, after: SQLiteContents) -> SQLiteContents:
        return after

    def is_busy(self) -> bool:
        try:
            _translating_errors(lambda: self._file.executescript("BEGIN IMMEDIATE; ROLLBACK"))
        except _Locked:
            return True
        return False

    def catalog(self) -> Catalog:
        with _opened(self.read().image) as copy:
            return Catalog([_translating_errors(lambda: schema.read_facts(copy))])

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()
        self._connection = None

    @property
    def _file(self) -> sqlite3.Connection:
        if self._connection is None:
            self._connection = sqlite3.connect(self._path, timeout=0, check_same_thread=False)
            self._connection.execute("PRAGMA synchronous = OFF")
        return self._connection

    def _complete(self, work: Callable[[], T]) -> T:
        return self._patience.complete(lambda: _translating_errors(work))

    def _read(self) -> SQLiteContents:
        """Reads the rows from a copy, so that the file is locked as briefly as possible."""
        with _opened(b"") as copy:
            self._file.backup(copy, progress=_refuse_to_wait)
            if (image := copy.serialize()) != self._latest.image:
                tables = {name.lower(): _table(copy, name) for name in schema.compared_tables(copy)}
                self._latest = SQLiteContents(image, tables)
        return self._latest

    def _shift(self, db: sqlite3.Connection, tables: bool | Collection[str]) -> None:
        last_ids = schema.last_ids(db)
        for name in sorted(last_ids.keys() & schema.compared_tables(db)):
            moved = self._shifts.shifted(name, SequenceState(last_ids[name], True, _IDS))
            if isinstance(tables, bool) or name.lower() in tables:
                schema.set_last_id(db, name, moved.value)


def for_memory(image: bytes) -> bytes:
    """A database in memory cannot have a write-ahead log, which bytes 18 and 19 would ask for."""
    return image[:18] + b"\1\1" + image[20:]


def keyed_rows(db: sqlite3.Connection, table: str) -> list[Keyed]:
    return list(_only(_table(db, table), Table()))


def _opened(image: bytes) -> closing[sqlite3.Connection]:
    db = sqlite3.connect(":memory:", isolation_level=None)
    db.text_factory = lambda data: data.decode(errors="backslashreplace")
    if image:
        db.deserialize(for_memory(image))
    return closing(db)


def _translating_errors(work: Callable[[], T]) -> T:
    try:
        return work()
    except sqlite3.Error as error:
        is_locked = getattr(error, "sqlite_errorname", "").startswith("SQLITE_BUSY")
        raise (_Locked if is_locked else NotRestorable)(f"SQLite: {error}") from None


def _refuse_to_wait(status: int, remaining: int, total: int) -> None:
    """By itself, a backup would wait for a lock forever."""
    if status in (sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED):
        raise _Locked("SQLite: database is locked")


def _table(db: sqlite3.Connection, name: str) -> Table:
    columns, key = schema.columns_of(db, name)
    query = f"SELECT {', '.join(map(schema.identifier, columns))} FROM {schema.identifier(name)} NOT INDEXED"
    return Table(columns, key, db.execute(query).fetchall())


def _only(table: Table, other: Table) -> Iterator[Keyed]:
    for row in (Counter(table.rows) - Counter(other.rows)).elements():
        values = dict(zip(table.columns, map(_text, row), strict=True))
        yield key_of(table.key or table.columns, values), values


def _text(value: object) -> str | None:
    if isinstance(value, bytes):
        return f"0x{value.hex().upper()}"
    return None if value is None else str(value)
