"""A program must not notice the hook, so plain `sqlite3` is the oracle."""

import socket
import sqlite3
from contextlib import closing
from random import Random

import pytest

from stormcellar.harness.statements.drivers import sqlite
from tests.support.seeds import seeds


class OwnCursor(sqlite3.Cursor):
    def execute(self, sql):
        return super().execute(sql.replace("%s", "7"))


CALLS = [
    lambda cursor: cursor.execute("INSERT INTO t VALUES (%s), (8) RETURNING rowid").fetchall(),
    lambda cursor: cursor.execute("SELECT rowid FROM t").description,
    lambda cursor: cursor.execute("SELECT rowid FROM t").fetchone(),
    lambda cursor: cursor.execute("SELECT missing"),
    lambda cursor: cursor.executemany("INSERT INTO t VALUES (?)", iter([[1], [2]])).rowcount,
    lambda cursor: cursor.fetchmany(),
    lambda cursor: cursor.fetchmany(4),
    lambda cursor: cursor.fetchall(),
    lambda cursor: next(cursor, None),
    lambda cursor: cursor.connection.commit(),
]


def outcomes(connect, path, seed):
    with closing(connect(path)) as db:
        db.executescript("PRAGMA synchronous = OFF; CREATE TABLE t (a)")
        db.row_factory = sqlite3.Row
        cursor = db.cursor(OwnCursor)
        for call in Random(seed).choices(CALLS, k=100):
            try:
                yield call(cursor), db.in_transaction
            except sqlite3.Error as error:
                yield str(error)


@pytest.mark.parametrize("seed", seeds(10))
def test_results_stay_the_same(seed, tmp_path, monkeypatch):
    reports = []
    monkeypatch.setattr(sqlite, "ROWS_READ", 3)
    monkeypatch.setattr(sqlite, "_report", lambda node, fields: reports.append(fields))
    with socket.create_server(("127.0.0.1", 0)) as node:
        monkeypatch.setattr(sqlite, "_databases", [(tmp_path / "hooked", *node.getsockname())])
        hooked = list(outcomes(sqlite.connect, tmp_path / "hooked", seed))
    assert hooked == list(outcomes(sqlite3.connect, tmp_path / "plain", seed))
    assert any("(7), (8)" in report.get("sqlite", "") for report in reports)
