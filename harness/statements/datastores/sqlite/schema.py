"""What a database of SQLite says about its tables."""

from __future__ import annotations

import re
import sqlite3
from typing import Final

from stormcellar.harness.statements.datastores.catalog import Code, Facts, Reference

_TABLES: Final = "SELECT name, sql FROM sqlite_master WHERE type = 'table' AND name NOT GLOB 'sqlite_*'"
_SHADOWS: Final = "data idx content docsize config segments segdir stat node parent rowid"
"""The endings of the tables in which full-text indexes and R-trees keep their data."""
_PRIMARY_KEY: Final = re.compile(
    r"""'[^']*'|"[^"]*"|--[^\n]*|/\*.*?\*/
    | (?P<key>\bPRIMARY\s+KEY(?:\s*\([^)]*|(?:\s+ASC)?(?:\s+ON\s+CONFLICT\s+\w+)?))""",
    re.IGNORECASE | re.DOTALL | re.VERBOSE,
)


def identifier(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def compared_tables(db: sqlite3.Connection) -> list[str]:
    """A virtual table stands for the tables behind it, whose bytes depend on the order of the writes. If we
    cannot read it, as without the application's extension, those are compared instead."""
    names = {name for name, _ in db.execute(_TABLES)}
    for name, _ in db.execute(f"{_TABLES} AND rootpage = 0").fetchall():
        try:
            db.execute(f"SELECT * FROM {identifier(name)} LIMIT 1").fetchall()
        except sqlite3.OperationalError:
            names.remove(name)
        else:
            names -= {f"{name}_{ending}" for ending in _SHADOWS.split()}
    return sorted(names)


def columns_of(db: sqlite3.Connection, table: str) -> tuple[list[str], list[str]]:
    """The columns that are not generated from others, and those of the primary key."""
    columns = db.execute("SELECT name, pk FROM pragma_table_info(?)", [table]).fetchall()
    return [name for name, _ in columns], [name for name, is_key in columns if is_key]


def last_ids(db: sqlite3.Connection) -> dict[str, int]:
    """The highest id so far of each table that generates its key. Only such a key has no index."""
    db.executescript(
        "CREATE TABLE _stormcellar (id INTEGER PRIMARY KEY AUTOINCREMENT); DROP TABLE _stormcellar"
    )
    counters = dict(db.execute("SELECT name, seq FROM sqlite_sequence"))  # which exists from now on
    found = {}
    for table, _ in db.execute(f"{_TABLES} AND rootpage > 0 ORDER BY name").fetchall():
        _, key = columns_of(db, table)
        if (
            key
            and not db.execute("SELECT 1 FROM pragma_index_list(?) WHERE origin = 'pk'", [table]).fetchall()
        ):
            [[highest]] = db.execute(f"SELECT max({identifier(key[0])}) FROM {identifier(table)}")
            found[table] = max(highest or 0, counters.get(table, 0))
    return found


def set_last_id(db: sqlite3.Connection, table: str, id: int) -> None:
    """A table only has a counter with `AUTOINCREMENT`, so that is added. Its rows are stored alike."""
    [[_, create]] = db.execute(f"{_TABLES} AND name = ?", [table])

    def with_counter(token: re.Match[str]) -> str:
        has_counter = re.search(r"(?i)\bAUTOINCREMENT\b", token[0]) or (
            create[token.end() :].lstrip().upper().startswith("AUTOINCREMENT")
        )
        return f"{token[0]} AUTOINCREMENT" if token["key"] and not has_counter else token[0]

    db.execute("PRAGMA writable_schema = ON")
    update = "UPDATE sqlite_master SET sql = ? WHERE type = 'table' AND name = ?"
    db.execute(update, [_PRIMARY_KEY.sub(with_counter, create), table])
    db.execute("DELETE FROM sqlite_sequence WHERE name = ?", [table])
    db.execute("INSERT INTO sqlite_sequence VALUES (?, ?)", [table, id])


def read_facts(db: sqlite3.Connection) -> Facts:
    tables, code, references, unique = [], [], [], []
    for kind, owner, sql in db.execute("SELECT type, tbl_name, sql FROM sqlite_master").fetchall():
        if kind in ("table", "view"):
            tables.append(owner.lower())
        if kind in ("view", "trigger"):
            code.append(Code(kind, owner.lower(), sql.removeprefix("CREATE")))
    for child in compared_tables(db):
        keys = db.execute(
            'SELECT id, "table", "to", "from" FROM pragma_foreign_key_list(?)', [child]
        ).fetchall()
        for id, parent, target, column in keys:
            single = column if [key[0] for key in keys].count(id) == 1 else ""
            columns = [target] if target else columns_of(db, parent)[1]
            spellings = frozenset({*columns, *map(str.lower, columns)})
            references.append(Reference(parent.lower(), spellings, child.lower(), True, single))
        for [index] in db.execute('SELECT name FROM pragma_index_list(?) WHERE "unique"', [child]).fetchall():
            names = db.execute("SELECT name FROM pragma_index_info(?) WHERE name NOTNULL", [index])
            unique.append((child.lower(), [name for [name] in names]))
    return Facts(tables, code, references, sequences=(), unique=unique)
