"""MariaDB is restored exactly, and journeys work on it in both places."""

import sys
from contextlib import closing
from pathlib import Path

import httpx
import pymysql
import pytest

from stormcellar import MySQL, Scenario, Service, invariant, journey, operation, run, set_up
from stormcellar.harness.statements.footprints import footprint
from stormcellar.harness.statements.recording import read_recording
from tests.support import programs
from tests.support.servers import ChosenMySQL, running
from tests.support.steps import step

pytestmark = [pytest.mark.real, pytest.mark.slow, pytest.mark.needs("linux", "mariadbd")]
TABLE = "CREATE TABLE t (id serial, v int); INSERT INTO t (v) VALUES (1), (2)"
TRIGGER = f"""{TABLE}; CREATE TABLE Log (v int);
CREATE TRIGGER noting AFTER INSERT ON t FOR EACH ROW INSERT INTO Log VALUES (NEW.v)"""
TYPES = """CREATE TABLE `a``b` (id binary(2) PRIMARY KEY, f float, d double, b bit(9), j json, at
timestamp(6), e enum('2', '1'), l text CHARSET latin1, p point, nothing blob, twice double AS (2 * d));
INSERT INTO `a``b` VALUES (0x00ff, 1.2345678, 0.1, 300, '{"a": "é"}', now(6), '1', 'ü', point(1, 2),
'', DEFAULT)"""
CHILD = "CREATE TABLE c (t bigint unsigned, FOREIGN KEY (t) REFERENCES t (id) ON DELETE CASCADE)"
CASES = {
    "types": (TYPES, "UPDATE `a``b` SET f = 1.2345679", {"a`b"}),
    "swap": (TABLE, "UPDATE t SET v = 3 - v", {"t"}),
    "trigger": (TRIGGER, "INSERT INTO t (v) VALUES (3); DELETE FROM t WHERE id = 1", {"t", "Log"}),
    "cascade": (f"{TABLE}; {CHILD}; INSERT INTO c VALUES (1), (1)", "UPDATE t SET v = NULL", {"t"}),
    "new column": (TRIGGER, "ALTER TABLE t ADD more int", {"t"}),
    "new database": (TABLE, "CREATE DATABASE app2; CREATE TABLE app2.t SELECT 1 AS v", {"app2.t"}),
}


@pytest.fixture(scope="module")
def place():
    server = ChosenMySQL(user="shop", password="it's\\;")
    with running(server) as node:
        yield server, node


@pytest.fixture
def state(place):
    server, node = place
    with closing(server.state(node)) as state:
        empty = state.read()
        yield state
        state.restore(empty)


@pytest.fixture
def send(place, state):
    server, node = place
    login = {"user": server.user, "password": server.password, "database": server.database}
    with (
        pymysql.connect(host=node.host, port=node.port, autocommit=True, **login) as db,
        db.cursor() as cursor,
    ):

        def send(statements):
            for statement in statements.split(";"):
                cursor.execute(statement)
            return cursor.fetchall()

        yield send


def dump(send):
    found = [trigger[:5] for trigger in send("SHOW TRIGGERS")]
    for [database] in send("SHOW DATABASES LIKE 'app%'"):
        for [table] in send(f"SHOW TABLES FROM {database}"):
            name = f"{database}.`{table.replace('`', '``')}`"
            found += [send(f"SHOW CREATE TABLE {name}"), send(f"SELECT * FROM {name}")]
    return found


@pytest.mark.parametrize("case", CASES)
def test_restore_goes_both_ways(state, send, case):
    schema, request, tables = CASES[case]
    points = []
    for statements in (schema, request):
        send(statements)
        points.append((dump(send), state.read()))
    for expected, contents in [*points, points[0]]:
        state.restore(contents)
        assert dump(send) == expected
        assert state.changes(contents, state.read()) == []
    assert {change.table for change in state.changes(points[0][1], points[1][1])} == tables


def test_binary_columns_show_their_text(state, send):
    before = state.read()
    send(
        "CREATE TABLE t (a binary(14), b blob, c blob); INSERT INTO t VALUES ('20200102030405', 0xFF, '0xFF')"
    )
    [change] = state.changes(before, state.read())
    assert change.values == {"a": "20200102030405", "b": "0xFF", "c": "0x30784646"}


def test_ids_shift_by_own_distances(state, send):
    send(f"{TABLE}; CREATE SEQUENCE s")
    contents = state.read()
    for shift, ids in ((True, (101, 203)), (False, (1, 3)), (["t"], (1, 203))):
        state.restore(contents, shift_ids=shift)
        assert send("INSERT INTO t VALUES (); SELECT NEXTVAL(s), LAST_INSERT_ID()") == (ids,)


def test_catalog_completes_footprints(state, send):
    send(f"{TRIGGER}; {CHILD}; CREATE VIEW w AS SELECT * FROM t")
    found = footprint(step("DELETE FROM w", protocol="mysql", catalog=state.catalog()))
    assert {access.name for access in found.writes} == {"w", "t", "c", "Log"}


@journey
def sell_out(node, set_up):
    with set_up:
        assert httpx.post(f"{node.url}/orders").status_code == 201
    assert [httpx.post(f"{node.url}/orders").status_code for _ in range(2)] == [201, 409]


@pytest.mark.needs("cc", "php")
@pytest.mark.parametrize("lock", ["", "FOR UPDATE"])
@pytest.mark.parametrize("cluster", ["sim", "local"])
def test_journey_needs_the_lock(cluster, lock, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    migrate, app = ["php", "book_shop.php"], ["php", "-S", "{address}", "book_shop.php"]
    if cluster == "sim":
        migrate = [sys.executable, "book_shop.py"]
        app = [*migrate, "{host}", "{port}"]
    env = {"DATABASE_URL": "{db_url}", "LOCK": lock, "PHP_CLI_SERVER_WORKERS": 4}
    shop = Service(
        {"app": app, "db": ChosenMySQL()}, env=env, prepare=migrate, cwd=Path(programs.__file__).parent
    )
    result = run(shop, sell_out, cluster=cluster, seed=1, keep_going=False, shrink=False)
    assert result.status == ("valid" if lock else "invalid"), result.text
    if not lock:
        steps = read_recording(result.path / "steps.jsonl").steps
        read = next(step for step in steps if step.origin and "name = 'book'" in step.text)
        assert Path(read.origin.file).stem == "book_shop"
        assert cluster == "sim" or read.result.endswith(", NULL, 9.50, '2020-01-02 03:04:05')")


def count_rows(node, password, statement):
    login = {"user": "root", "password": password, "database": "app", "ssl_disabled": True}
    with pymysql.connect(host=node.host, port=node.port, autocommit=True, **login) as db:
        return db.query(statement)


class Inserts(Scenario):
    @set_up
    def create(self, node, db_password):
        count_rows(node, db_password, "CREATE TABLE t (id serial)")

    @operation
    def add(self, node, db_password):
        count_rows(node, db_password, "INSERT INTO t VALUES ()")

    @invariant
    def none_is_lost(self, node, db_password, history):
        acknowledged = len(history.ok("add"))
        assert count_rows(node, db_password, "SELECT * FROM t") >= acknowledged


@pytest.mark.needs("cc")
@pytest.mark.parametrize(
    ("fault", "flush", "status"),
    [
        ("kill", 1, "valid"),
        ("power", 1, "valid"),
        ("power", 0, "invalid"),
    ],
)
def test_only_unsynced_commits_are_lost(fault, flush, status, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    service = Service({"db": MySQL(innodb_flush_log_at_trx_commit=flush)})
    result = run(
        service, Inserts, cluster="sim", faults=[fault], seed=1, time_limit=4, rate=10, concurrency=2
    )
    assert result.status == status, result.text
