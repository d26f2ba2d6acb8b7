"""What statements have committed, and which tables they treat as logs."""

import random
import sqlite3

import pytest

from stormcellar.harness.statements.commits import committed_tables, logs_among, logs_of_deliveries
from tests.support.seeds import seeds
from tests.support.steps import step

TABLES = ("a", "b", "c")
ENTRY, PRINT = "INSERT INTO log VALUES ('picked')", "INSERT OR IGNORE INTO printed VALUES (1)"
GUARD, FINISH = "SELECT state FROM orders", "UPDATE orders SET state = 'paid' WHERE id = 1"


@pytest.mark.parametrize("seed", seeds(40))
def test_commits_agree_with_sqlite(seed):
    chance, db, steps = random.Random(seed), sqlite3.connect(":memory:", isolation_level=None), []
    for table in TABLES:
        db.executescript(f"CREATE TABLE {table} (n int UNIQUE); INSERT INTO {table} VALUES (0)")

    def send(text):
        try:
            result, error = ("no rows" if db.execute(text).rowcount == 0 else "ok"), ""
        except sqlite3.IntegrityError:
            result, error = "error", "23505"
        steps.append(step(text, result, error=error, is_in_transaction=db.in_transaction, answered_ns=1))

    def write():
        texts = "UPDATE {} SET n = n + 1", "UPDATE {} SET n = 1 WHERE n < 0", "INSERT INTO {} VALUES (0)"
        send(chance.choice(texts).format(chance.choice(TABLES)))

    write()
    send("BEGIN")
    write()
    send("SAVEPOINT s")
    write()
    if chance.random() < 0.5:
        send("ROLLBACK TO SAVEPOINT s")
    send("RELEASE SAVEPOINT s")
    send(chance.choice(["COMMIT", "COMMIT", "ROLLBACK"]))
    changed = [table for table in TABLES if db.execute(f"SELECT n FROM {table}").fetchall() != [(0,)]]
    db.close()
    assert committed_tables(steps) == tuple(changed)


def test_procedure_hides_its_commits():
    assert committed_tables([step("CALL pay(1)", answered_ns=1)]) is None
    assert committed_tables([]) is None


def test_log_is_never_read():
    assert logs_among(map(step, [ENTRY, PRINT, "INSERT INTO orders VALUES (1)", GUARD])) == ("log",)


@pytest.mark.parametrize(
    ("texts", "is_regardless"),
    [
        ([ENTRY, ENTRY, PRINT], True),
        ([ENTRY, ENTRY, GUARD, FINISH], True),
        ([ENTRY, ENTRY, f"{FINISH} AND state = 'new'"], True),
        ([GUARD, FINISH, ENTRY, GUARD, ENTRY], True),
        ([GUARD, ENTRY, GUARD, ENTRY, FINISH], False),
        ([ENTRY, ENTRY, FINISH], False),
        ([ENTRY, ENTRY], False),
    ],
)
def test_entry_of_every_delivery(texts, is_regardless):
    assert bool(logs_of_deliveries([*map(step, texts)], ["log"])) == is_regardless
