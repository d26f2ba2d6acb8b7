"""An `OperationalError` is a connection error only if its cause is one."""

import sqlite3

import pytest

from stormcellar.checkers.stats import REFUSAL_PREFIX
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.runner.client_exceptions import recorded
from stormcellar.harness.one_run.analysis.node_errors import node_errors

DEADLOCKS = [
    ["sqlalchemy.exc.OperationalError: (psycopg.errors.DeadlockDetected) deadlock detected"],
    [
        "psycopg2.errors.DeadlockDetected: deadlock detected",
        "django.db.utils.OperationalError: deadlock detected",
    ],
    [
        "sqlalchemy.exc.DBAPIError: (sqlalchemy.dialects.postgresql.asyncpg.Error) "
        "<class 'asyncpg.exceptions.DeadlockDetectedError'>: deadlock detected"
    ],
    ["pymysql.err.OperationalError: (1213, 'Deadlock found when trying to get lock')"],
]
RESPONSES = [
    ["sqlalchemy.exc.OperationalError: (psycopg.errors.SerializationFailure) could not serialize access"],
    ["sqlalchemy.exc.OperationalError: (psycopg.errors.QueryCanceled) canceling statement due to timeout"],
    ["sqlite3.OperationalError: database is locked", "django.db.utils.OperationalError: database is locked"],
    ["psycopg.OperationalError: connection failed: FATAL:  sorry, too many clients already"],
]
LOST = [
    ["sqlalchemy.exc.OperationalError: (psycopg.OperationalError) consuming input failed: server closed"],
    ["sqlalchemy.exc.OperationalError: (psycopg.errors.AdminShutdown) terminating connection"],
    [
        "psycopg.errors.ConnectionTimeout: connection timeout expired",
        "django.db.utils.OperationalError: expired",
    ],
    ["asyncpg.exceptions.AdminShutdownError: terminating connection due to administrator command"],
    ["ConnectionResetError: [Errno 104] reset", "kombu.exceptions.OperationalError: [Errno 104] reset"],
    ["django.db.utils.InterfaceError: connection already closed"],
]


def judged(tmp_path, *chains, forbid=("all",)):
    run = RunDir(tmp_path)
    run.nodes.mkdir(exist_ok=True)
    frame = 'Traceback (most recent call last):\n  File "driver.py", line 7, in execute\n    raise error\n'
    cause = "\nThe above exception was the direct cause of the following exception:\n\n"
    (run.nodes / "n1.log").write_text("".join(cause.join(f"{frame}{it}\n" for it in each) for each in chains))
    return node_errors(Plan(forbid_errors=forbid), run, [FaultEntry("pause", "pause", None, 1.0)])


@pytest.mark.parametrize("chain", DEADLOCKS + RESPONSES + LOST)
def test_only_lost_connections_are_normal(tmp_path, chain):
    assert judged(tmp_path, chain).verdict.status.value == ("valid" if chain in LOST else "invalid")


@pytest.mark.parametrize("chain", DEADLOCKS)
def test_deadlock_is_named(tmp_path, chain):
    found = judged(tmp_path, LOST[0], chain, forbid=())
    assert "a deadlock" in found.notes[0]
    assert "a deadlock" in found.verdict.details["remarks"][0]


@pytest.mark.parametrize("chain", DEADLOCKS[:2])
def test_wrapped_condition_can_be_forbidden(tmp_path, chain):
    assert judged(tmp_path, chain, forbid=("DeadlockDetected",)).verdict.status.value == "invalid"


def test_locked_sqlite_is_a_response(tmp_path):
    first, second = (sqlite3.connect(tmp_path / "db", timeout=0) for _ in range(2))
    first.execute("begin exclusive")
    with pytest.raises(sqlite3.OperationalError) as caught:
        second.execute("begin exclusive")
    first.close()
    second.close()
    assert recorded(caught.value).startswith(REFUSAL_PREFIX)
