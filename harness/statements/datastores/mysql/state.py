"""The contents of all databases of a MySQL or MariaDB server.

The server computes a digest of each table. Only the tables whose digest has changed are fetched, and only the
rows that differ are rewritten.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from stormcellar.checkers.serial.changes import Change
from stormcellar.harness.statements.datastores.base import Login
from stormcellar.harness.statements.datastores.catalog import Catalog
from stormcellar.harness.statements.datastores.mysql.client import MySQLClient, Row, identifier, quoted
from stormcellar.harness.statements.datastores.mysql.schema import (
    IS_OWN,
    Layout,
    Name,
    Structure,
    read_facts,
    read_structure,
)
from stormcellar.harness.statements.datastores.pairing import Keyed, key_of, paired
from stormcellar.harness.statements.datastores.patience import PATIENCE_S, Patience
from stormcellar.harness.statements.datastores.sequences import SequenceState, Shifts

_MODE: Final = "SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES'"
_SESSION: Final = (
    _MODE,
    "SET NAMES utf8mb4",
    "SET autocommit = 1, foreign_key_checks = 0, sql_safe_updates = 0, time_zone = '+00:00'",
    "SET lock_wait_timeout = 0, innodb_lock_wait_timeout = 0",
    "SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ",
)
"""The session waits for locks as briefly as the server allows, so that it causes no deadlocks."""
_DEFINITIONS: Final = "SHOW GLOBAL STATUS WHERE Variable_name RLIKE '^Com_(alter|create|drop|rename)_'"
_DEFINING: Final = (
    "SELECT 'running', COUNT(*) FROM information_schema.processlist WHERE info RLIKE '^ "
    "*(alter|create|drop|rename) '"
)
_NEXT_IDS: Final = (
    f"SELECT table_schema, table_name, auto_increment FROM information_schema.tables WHERE "
    f"table_schema {IS_OWN}"
)
_WRITER: Final = re.compile(
    r"^---TRANSACTION (\S+), ACTIVE.*\n(?:mysql tables.*\n)?.*(?: [1-9]\d* row lock|undo log entries)",
    re.MULTILINE,
)


class Stored(NamedTuple):
    """A table or a sequence. `next_id` is None if it generates no ids."""

    layout: Layout
    rows: tuple[Row, ...] = ()
    next_id: int | None = None


class MySQLContents(NamedTuple):
    databases: Mapping[str, str]
    tables: Mapping[Name, Stored]
    programs: Mapping[str, Any] = {}
    """The views and routines of each database. Only the state of `pytest --races` reads and restores them."""


class MySQLState:
    """Implements `State` and `HasCatalog`. A table outside the login's database is called
    `database.table`."""

    def __init__(self, login: Login, patience_s: float = PATIENCE_S, shifts: Shifts | None = None) -> None:
        """With `shifts`, it is one of several states that share them, and only covers the login's
        database."""
        self._is_one_of_several = shifts is not None
        self._login = login
        self._patience = Patience("MySQL", patience_s, self.close)
        self._connection: MySQLClient | None = None
        self._structure = Structure()
        self._definitions: int | None = None
        """How many statements of DDL the server had counted when `_structure` was right."""
        self._rows: dict[Name, tuple[Row, ...]] = {}
        self._digests: dict[Name, str] = {}
        self._shifts = shifts or Shifts()

    def read(self) -> MySQLContents:
        return self._patience.complete(self._read)

    def changes(self, before: MySQLContents, after: MySQLContents) -> list[Change]:
        found: list[Change] = []
        for name in sorted({*before.tables, *after.tables}):
            old, new = (side.tables.get(name, Stored(Layout(""))) for side in (before, after))
            if old.rows != new.rows:
                gone, added = _keyed(old.layout, _only(old, new)), _keyed(new.layout, _only(new, old))
                found += paired(self._public_name(name), gone, added)
        return found

    def restore(self, contents: MySQLContents, *, shift_ids: bool | Collection[str] = False) -> None:
        if shift_ids:
            tables = {name: self._shifted(name, table, shift_ids) for name, table in contents.tables.items()}
            contents = contents._replace(tables=tables)
        self._patience.complete(lambda: self._restore(contents))

    def columns(self) -> Mapping[str, Sequence[str]]:
        return {
            self._public_name(name): [field.name for field in table.layout.fields]
            for name, table in self.read().tables.items()
        }

    def rows(self, contents: MySQLContents, table: str) -> list[Keyed]:
        stored = [own for name, own in contents.tables.items() if self._public_name(name) == table]
        return [row for own in stored for row in _keyed(own.layout, own.rows)]

    def expired(self, before: MySQLContents, after: MySQLContents) -> MySQLContents:
        return after

    def is_busy(self) -> bool:
        return bool(self._patience.complete(self._writers))

    def catalog(self) -> Catalog:
        return self._patience.complete(lambda: Catalog([read_facts(self._client)]))

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()
        self._connection = self._definitions = None

    @property
    def _client(self) -> MySQLClient:
        if self._connection is None:
            self._connection = MySQLClient(self._login)
            own = (
                "check_constraint_checks"
                if self._connection.is_mariadb
                else "information_schema_stats_expiry"
            )
            self._connection.run(*_SESSION, f"SET {own} = 0")
        return self._connection

    def _public_name(self, name: Name) -> str:
        return name[1] if name[0] == self._login.database else ".".join(name)

    def _shifted(self, name: Name, table: Stored, tables: bool | Collection[str]) -> Stored:
        if table.next_id is None or table.layout.bounds is None:
            return table
        moved = self._shifts.shifted(name, SequenceState(table.next_id, False, table.layout.bounds))
        is_meant = isinstance(tables, bool) or self._public_name(name) in tables
        return table._replace(next_id=moved.value) if is_meant else table

    def _writers(self) -> set[str]:
        """The table `innodb_trx` would be simpler, but it is not refreshed while somebody polls it."""
        [[_, _, status]] = self._client.texts("SHOW ENGINE INNODB STATUS")
        return set(_WRITER.findall(status))

    def _learn_structure(self) -> None:
        """The server counts a statement when it begins, so the count says nothing while one is running."""
        definitions = sum(int(count) for _, count in self._client.texts(_DEFINITIONS))
        if definitions != self._definitions:
            [[_, running]] = self._client.texts(_DEFINING)
            self._structure, self._rows, self._digests = read_structure(self._client), {}, {}
            if self._is_one_of_several:
                self._structure = self._structure.of(self._login.database)
            self._definitions = None if int(running) else definitions

    def _read(self) -> MySQLContents:
        self._learn_structure()
        databases, layouts = self._structure
        queries = [_digest(name, layout) for name, layout in layouts.items()]
        rows = self._client.texts("START TRANSACTION WITH CONSISTENT SNAPSHOT", *_united(queries), _NEXT_IDS)
        digests = {(database, table): digest for database, table, digest in rows[: len(queries)]}
        next_ids = {(database, table): id for database, table, id in rows[len(queries) :]}
        changed = [
            name for name in layouts if layouts[name].fields and digests[name] != self._digests.get(name)
        ]
        results = self._client.run(*(_select(name, layouts[name]) for name in changed), "COMMIT")
        self._rows.update(zip(changed, map(tuple, results), strict=True))
        self._digests = digests
        tables = {}
        for name, layout in layouts.items():
            next_id = next_ids.get(name) if layout.fields else digests[name]
            tables[name] = Stored(
                layout, self._rows.get(name, ()), int(next_id or 1) if layout.bounds else None
            )
        return MySQLContents(databases, tables)

    def _restore(self, wanted: MySQLContents) -> None:
        self._patience.wait_for(self._writers)
        now = self._read()
        if statements := list(_reshaping(now, wanted)):
            self._client.run(*statements)
            now = self._read()
        pairs = {
            name: (now.tables[name], table)
            for name, table in wanted.tables.items()
            if table != now.tables[name]
        }
        before, after = _around_rows(pairs)
        if pairs:
            self._write(pairs, before, after)

    def _write(
        self, pairs: Mapping[Name, tuple[Stored, Stored]], before: list[str], after: list[str]
    ) -> None:
        """The rows are read again under locks, because a worker may have changed them meanwhile. If DDL is
        needed, whole tables are locked, so that the application never meets one without its triggers."""
        tables = {name: wanted for name, (_, wanted) in pairs.items() if wanted.layout.fields}
        if before or after:
            before = [f"LOCK TABLES {', '.join(f'{identifier(*name)} WRITE' for name in pairs)}", *before]
        queries = [f"{_select(name, table.layout)} FOR UPDATE" for name, table in tables.items()]
        results = self._client.run("SET autocommit = 0", *before, *queries)
        statements: list[str] = []
        for (name, table), rows in zip(tables.items(), results, strict=True):
            statements += _rewrite(name, table._replace(rows=tuple(rows)), table)
        self._client.run(*statements, "COMMIT")
        for statement in after:  # Oracle's server would keep a semicolon as a part of a trigger
            self._client.run(statement)
        self._client.run("UNLOCK TABLES", "SET autocommit = 1")
        is_same_structure = all(now.layout == wanted.layout for now, wanted in pairs.values())
        if self._definitions is not None and is_same_structure:
            self._definitions += sum(
                text.startswith(("ALTER", "CREATE", "DROP")) for text in (*before, *after)
            )


def _united(queries: Sequence[str]) -> list[str]:
    return [" UNION ALL ".join(queries)] if queries else []


def _digest(name: Name, layout: Layout) -> str:
    """For a sequence, this is its next value. `CHECKSUM TABLE` often misses that two rows have swapped a
    value."""
    digest = "next_not_cached_value"
    if layout.fields:
        row = ", ".join(f"IFNULL(HEX(CAST({field.text} AS BINARY)), '-')" for field in layout.fields)
        digest = f"SUM(CAST(CONV(LEFT(SHA2(CONCAT_WS(',', {row}), 256), 15), 16, 10) AS UNSIGNED))"
    return f"SELECT {quoted(name[0])}, {quoted(name[1])}, {digest} FROM {identifier(*name)}"


def _select(name: Name, layout: Layout) -> str:
    return f"SELECT {', '.join(field.text for field in layout.fields)} FROM {identifier(*name)} USE INDEX ()"


def _only(table: Stored, other: Stored) -> list[Row]:
    return list((Counter(table.rows) - Counter(other.rows)).elements())


def _keyed(layout: Layout, rows: Iterable[Row]) -> Iterator[Keyed]:
    names = [field.name for field in layout.fields]
    key = [field.name for field in layout.fields if field.is_key]
    for row in rows:
        values = {field.name: field.shown(text) for field, text in zip(layout.fields, row, strict=True)}
        yield key_of(key or names, values), values


def _reshaping(now: MySQLContents, wanted: MySQLContents) -> Iterator[str]:
    """A table whose definition differs is made again."""
    present, needed = (
        {name: table.layout.create for name, table in side.tables.items()} for side in (now, wanted)
    )
    for name, _ in sorted(present.items() - needed.items()):
        yield f"DROP TABLE {identifier(*name)}"
    for database in sorted(now.databases.keys() - wanted.databases.keys()):
        yield f"DROP DATABASE {identifier(database)}"
    for database in sorted(wanted.databases.keys() - now.databases.keys()):
        yield wanted.databases[database]
    for name, create in sorted(needed.items() - present.items()):
        yield from (f"USE {identifier(name[0])}", create)


def _around_rows(pairs: Mapping[Name, tuple[Stored, Stored]]) -> tuple[list[str], list[str]]:
    """The DDL before and after the rows are written. Nothing turns a trigger off, so it is dropped."""
    before, after = [], []
    for name, (now, wanted) in pairs.items():
        before += [f"DROP TRIGGER {identifier(name[0], trigger.name)}" for trigger in now.layout.triggers]
        for trigger in wanted.layout.triggers:
            after += [
                f"USE {identifier(name[0])}",
                f"SET sql_mode = '{trigger.sql_mode}'",
                trigger.create,
                _MODE,
            ]
        if now.next_id != wanted.next_id and wanted.layout.fields:
            after.append(f"ALTER TABLE {identifier(*name)} AUTO_INCREMENT = {wanted.next_id}")
        elif now.next_id != wanted.next_id:
            after.append(f"ALTER SEQUENCE {identifier(*name)} RESTART {wanted.next_id}")
    return before, after


def _rewrite(name: Name, now: Stored, wanted: Stored) -> Iterator[str]:
    """A table without a key is rewritten as a whole, which keeps the order of its rows."""
    fields = wanted.layout.fields

    def columns(places: Sequence[int]) -> str:
        return ", ".join(identifier(fields[place].name) for place in places)

    def values(rows: Iterable[Row], places: Sequence[int]) -> str:
        return ", ".join(
            f"({', '.join(fields[place].literal(row[place]) for place in places)})" for row in rows
        )

    key = [place for place, field in enumerate(fields) if field.is_key]
    if not key:
        yield f"DELETE FROM {identifier(*name)}"
    elif extra := _only(now, wanted):
        yield f"DELETE FROM {identifier(*name)} WHERE ({columns(key)}) IN ({values(extra, key)})"
    if missing := _only(wanted, now) if key else wanted.rows:
        every = range(len(fields))
        yield f"INSERT INTO {identifier(*name)} ({columns(every)}) VALUES {values(missing, every)}"
