"""What is particular to SQLite, beyond `test_contract.py`."""

import sqlite3
from contextlib import closing

import pytest

from stormcellar.harness.statements.datastores.errors import NotRestorable
from stormcellar.harness.statements.datastores.sqlite.state import SQLiteState
from stormcellar.harness.statements.datastores.sqlite.store import SQLITE
from stormcellar.harness.statements.datastores.sqlite.wire import standard
from stormcellar.harness.statements.sql import text as sql_text


@pytest.fixture(params=["DELETE", "WAL"])
def db(request, tmp_path):
    with closing(sqlite3.connect(tmp_path / "db", isolation_level=None)) as db:
        db.executescript(f"PRAGMA synchronous = OFF; PRAGMA journal_mode = {request.param}")
        yield db
        assert db.execute("PRAGMA journal_mode").fetchall() == [(request.param.lower(),)]
        assert db.execute("PRAGMA integrity_check").fetchall() == [("ok",)]


@pytest.fixture
def state(tmp_path):
    with closing(SQLiteState(tmp_path / "db", patience_s=0)) as state:
        yield state


@pytest.mark.parametrize(
    "columns",
    [
        "id integer NOT NULL PRIMARY KEY AUTOINCREMENT",
        "note DEFAULT 'primary key', id INTEGER PRIMARY KEY ASC ON CONFLICT FAIL NOT NULL",
        'id INTEGER NOT NULL, CONSTRAINT pk PRIMARY KEY ("id")',
        "id INTEGER, PRIMARY KEY (id AUTOINCREMENT)",
    ],
)
def test_each_kind_of_id_shifts(db, state, columns):
    db.executescript(f"CREATE TABLE a ({columns}); CREATE TABLE B ({columns}); INSERT INTO a DEFAULT VALUES")
    contents = state.read()
    for shift_ids, ids in ((True, [202, 101]), (["b"], [2, 101]), (False, [2, 1])):
        state.restore(contents, shift_ids=shift_ids)
        assert [db.execute(f"INSERT INTO {table} DEFAULT VALUES").lastrowid for table in "ab"] == ids


def test_new_tables_are_undone(db, state):
    empty = state.read()
    db.executescript("CREATE VIRTUAL TABLE words USING fts5(text); INSERT INTO words VALUES ('a')")
    assert [(change.table, change.values) for change in state.changes(empty, state.read())] == [
        ("words", {"text": "a"})
    ]
    state.restore(empty)
    assert db.execute("SELECT * FROM sqlite_master").fetchall() == []


def test_own_functions_are_not_needed(db, state):
    db.create_function("own", 1, repr, deterministic=True)
    db.create_collation("own", lambda first, second: 0)
    db.execute("CREATE TABLE t (id INTEGER PRIMARY KEY, a COLLATE own UNIQUE, b AS (own(a)))")
    before = state.read()
    db.execute("INSERT INTO t VALUES (1, x'ff')")
    assert [change.values for change in state.changes(before, state.read())] == [{"id": "1", "a": "0xFF"}]
    state.restore(before, shift_ids=True)


def test_open_writer_stops_restore(db, state):
    contents = state.read()
    db.execute("BEGIN IMMEDIATE")
    with pytest.raises(NotRestorable, match="kept its locks"):
        state.restore(contents)


def test_catalog_names_the_keys(db, state):
    db.executescript("CREATE TABLE t (id PRIMARY KEY); CREATE TABLE c (a REFERENCES t, b, UNIQUE (a, b))")
    [facts] = state.catalog().databases
    assert [key.column for key in facts.references] == ["a"]
    assert ("c", ["a", "b"]) in facts.unique


def test_catalog_follows_triggers_and_keys(db, state):
    db.executescript(
        "CREATE TABLE t (id PRIMARY KEY); CREATE TABLE Log (a); CREATE TABLE other (a);"
        "CREATE TABLE child (t REFERENCES T ON DELETE CASCADE);"
        "create trigger g AFTER DELETE ON t BEGIN INSERT INTO Log VALUES (1); END"
    )
    implied = state.catalog().implied("DELETE FROM t", SQLITE.accesses("DELETE FROM t"))
    assert {access.name for access in implied} == {"t", "log", "child"}


@pytest.mark.parametrize(
    ("sql", "values"),
    [("SELECT ?, '?', ?3, ?, ?1 AS [a?]", [5, 6, 7, 8]), ("SELECT :b, @a, :b, $a -- :c", {"a": 1, "b": 2})],
)
def test_parameters_are_bound_alike(db, sql, values):
    literals = {name: str(values[name]) for name in values} if "a" in values else list(map(str, values))
    text = sql_text.bound(*standard(sql, literals))
    assert db.execute(text).fetchall() == db.execute(sql, values).fetchall()


@pytest.mark.parametrize(
    ("sql", "use"),
    [
        ('INSERT OR IGNORE INTO "T" (a) VALUES (1)', "insert"),
        ("INSERT OR REPLACE INTO t (a) VALUES (1)", "write"),
        ("SELECT a FROM t WHERE b < datetime('now', '-5 minutes')", "read"),
    ],
)
def test_dialect_is_understood(sql, use):
    assert [(access.use, access.name) for access in SQLITE.accesses(sql)] == [(use, "t")]
