"""All of a PostgreSQL server is compared and restored, whatever the application does with it."""

import os
import re
import signal
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress

import psycopg
import pytest

from stormcellar import Postgres
from stormcellar.checkers.serial.changes import Change
from stormcellar.harness.statements.datastores.base import Saved
from stormcellar.harness.statements.datastores.errors import NotRestorable
from stormcellar.harness.statements.datastores.postgres.client import Login, quoted
from stormcellar.harness.statements.datastores.postgres.reader import Reader
from stormcellar.harness.statements.datastores.postgres.rows import record_of
from stormcellar.harness.statements.datastores.postgres.state import PostgresState
from stormcellar.harness.statements.footprints import footprint
from tests.support.servers import running
from tests.support.steps import step

pytestmark = [pytest.mark.real, pytest.mark.slow, pytest.mark.needs("linux", "postgres")]
LARGE = (
    "CREATE TABLE t (id int, at timestamptz); INSERT INTO t SELECT n / 2, now() FROM "
    "generate_series(1, 900) n;"
)
SMALL = "CREATE TABLE t (id serial PRIMARY KEY, v int); INSERT INTO t (v) VALUES (-1), (2);"
PARTS = """CREATE TABLE t (id serial, m int CHECK (m > 0), PRIMARY KEY (id, m)) PARTITION BY LIST (m);
CREATE INDEX ON t (m); CREATE TABLE t1 PARTITION OF t FOR VALUES IN (1);"""
TENANT = """
CREATE SCHEMA "a b"; CREATE TYPE "a b".mood AS ENUM ('x', 'y');
CREATE TABLE "a b".date (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, t int REFERENCES t, n serial,
    mood "a b".mood DEFAULT 'y', name varchar(5) COLLATE "C" UNIQUE,
        twice int GENERATED ALWAYS AS (2 * t) STORED);
CREATE INDEX ON "a b".date (lower(name)); CREATE VIEW "a b".v AS SELECT id FROM "a b".date;
CREATE FUNCTION "a b".f() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NEW; END $$;
CREATE TRIGGER f BEFORE INSERT ON "a b".date FOR EACH ROW EXECUTE FUNCTION "a b".f();
ALTER TABLE "a b".date ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON "a b".date USING (t = 1);
GRANT SELECT ON "a b".date TO PUBLIC; GRANT USAGE ON SCHEMA "a b" TO PUBLIC;
INSERT INTO "a b".date (t) VALUES (1);
"""
ALWAYS = """CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.id = -NEW.id; RETURN NEW;
END $$;
CREATE TRIGGER f BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION f();
ALTER TABLE t ENABLE ALWAYS TRIGGER f"""
AUDITED = """CREATE TABLE log (id serial); CREATE PROCEDURE clear() LANGUAGE sql AS 'DELETE FROM t';
CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql
    AS 'BEGIN INSERT INTO log DEFAULT VALUES; RETURN NULL; END';
CREATE TRIGGER f AFTER INSERT OR DELETE ON t EXECUTE FUNCTION f();"""
VIEW = SMALL + "CREATE MATERIALIZED VIEW m AS SELECT sum(v) FROM t"
MIGRATED = """
CREATE SCHEMA app; SET search_path = app;
CREATE TYPE first AS ENUM ('a'); CREATE TABLE t (id int PRIMARY KEY, first first);
CREATE VIEW v AS SELECT * FROM t GROUP BY id;
CREATE TYPE later AS ENUM ('b'); CREATE DOMAIN amount AS int DEFAULT 2 CHECK (VALUE >= 0);
CREATE COLLATION plain (locale = 'C'); CREATE TYPE place AS (wing text COLLATE plain);
CREATE EXTENSION citext; CREATE TEXT SEARCH DICTIONARY stems (template = simple);
CREATE TEXT SEARCH CONFIGURATION words (COPY = simple);
ALTER TEXT SEARCH CONFIGURATION words ALTER MAPPING FOR word WITH stems;
CREATE FUNCTION twice(n int) RETURNS int IMMUTABLE RETURN 2 * n;
ALTER TABLE t ADD later later, ADD beds amount, ADD at place, ADD code citext, ADD name text COLLATE plain,
    ADD pillows int GENERATED ALWAYS AS (twice(id)) STORED;
CREATE INDEX ON t USING gin (to_tsvector('words', name));
CREATE SCHEMA other; ALTER TYPE later SET SCHEMA other; INSERT INTO t VALUES (1, 'a', 'b', 3, ROW('c'));
"""
"""As after migrations, the table is older than most of what it needs."""
CASES = {
    "teardown": (MIGRATED, "DROP SCHEMA app, other CASCADE", {"app.t"}),
    "changed type": (MIGRATED, "ALTER TYPE first ADD VALUE 'z'; DELETE FROM t", {"app.t"}),
    "materialized view": (VIEW, "UPDATE t SET v = 5; REFRESH MATERIALIZED VIEW m; DELETE FROM t", {"m", "t"}),
    "first refresh": (VIEW + " WITH NO DATA", "REFRESH MATERIALIZED VIEW m", {"m"}),
    "large object": (
        "SELECT lo_from_bytea(7, 'ab')",
        "SELECT lo_put(7, 1, 'c'), lo_create(8)",
        {"pg_largeobject"},
    ),
    "invalid row": (SMALL + "ALTER TABLE t ADD CHECK (v > 0) NOT VALID", "DELETE FROM t", {"t"}),
    "trigger for replicas": (SMALL + ALWAYS, "DELETE FROM t", {"t"}),
    "cascade and trigger": (
        SMALL + AUDITED + "CREATE TABLE c (t int REFERENCES t ON DELETE CASCADE); INSERT INTO c VALUES (1)",
        "CALL clear()",
        {"t", "c", "log"},
    ),
    "trigger of the restore": (
        LARGE + AUDITED + "ALTER TABLE t ENABLE ALWAYS TRIGGER f",
        "ALTER TABLE t DISABLE TRIGGER f; DELETE FROM t WHERE id = 1; ALTER TABLE t ENABLE ALWAYS TRIGGER f",
        {"t"},
    ),
    "name of a type": ("CREATE TABLE line (t text)", "INSERT INTO line VALUES (NULL), ('')", {"line"}),
    "new partition": (
        PARTS,
        "CREATE TABLE t2 PARTITION OF t DEFAULT; INSERT INTO t (m) VALUES (1), (2)",
        {"t"},
    ),
    "new schema": (SMALL, TENANT, {"a b.date"}),
    "new column": (SMALL + TENANT, "ALTER TABLE t ADD more int DEFAULT 3", {"t"}),
    "new index": (LARGE, "DELETE FROM t WHERE id > 0; CREATE UNIQUE INDEX ON t (id)", {"t"}),
    "new large table": ("", LARGE, {"t"}),
    "growing table": (SMALL, "INSERT INTO t (v) SELECT generate_series(1, 900)", {"t"}),
    "truncation": (LARGE, "TRUNCATE t; INSERT INTO t VALUES (1)", {"t"}),
    "one of equal rows": (LARGE, "SET TimeZone = 'Asia/Tokyo'; DELETE FROM t WHERE ctid = '(0,2)'", {"t"}),
    "moved rows": (
        LARGE + "CREATE INDEX i ON t (id); CLUSTER t USING i",
        "UPDATE t SET id = -1 WHERE id = 9; CLUSTER t USING i",
        {"t"},
    ),
}


@pytest.fixture(scope="module")
def place():
    server = Postgres()
    with running(server) as node:
        yield server, node


def connect(place, **options):
    server, node = place
    return psycopg.connect(server.url(node), **{"autocommit": True, **options})


@pytest.fixture
def state(place):
    server, node = place
    with closing(server.state(node)) as state:
        empty = state.read()
        yield state
        state.restore(empty)


@pytest.fixture
def db(place, state):
    with connect(place) as db:
        yield db


def dump(place):
    """An independent view of the schema and the rows."""
    server, node = place
    text = subprocess.check_output([server._folder / "pg_dump", server.url(node)], text=True)
    return sorted(re.sub(r"\\(un)?restrict .*", "", text).splitlines())


@pytest.mark.parametrize("case", CASES)
def test_restore_goes_both_ways(place, state, db, case):
    schema, request, tables = CASES[case]
    points = []
    for statements in (schema, request):
        db.execute(statements)
        points.append((dump(place), state.read()))
    for expected, contents in [*points, points[0]]:
        state.restore(contents)
        assert dump(place) == expected
        assert state.changes(contents, state.read()) == []
    assert {change.table for change in state.changes(points[0][1], points[1][1])} == tables


@pytest.mark.parametrize(("count", "width"), [(5, "70"), (60, "n * 997 % 1500")], ids=["one page", "uneven"])
def test_restore_keeps_row_order(state, db, count, width):
    """In one page, the server clears away old versions between two rows, and gives their places to the
    second. With uneven rows, it puts a short one into the rest of an earlier page."""
    db.execute(
        "CREATE TABLE t (id int PRIMARY KEY, found int, place text); "
        f"INSERT INTO t SELECT n, 0, repeat('x', {width}) FROM generate_series(1, {count}) n"
    )
    before, order = state.read(), db.execute("TABLE t").fetchall()
    for replay in range(80):
        db.execute("UPDATE t SET found = 1 WHERE id = 1")
        if replay == 40:
            db.execute("VACUUM t")
        state.restore(before)
        assert db.execute("TABLE t").fetchall() == order


def test_changes_have_real_values(state, db):
    db.execute(SMALL)
    before = state.read()
    db.execute("DELETE FROM t WHERE id = 1; UPDATE t SET v = NULL; INSERT INTO t (v) VALUES (7)")
    assert state.changes(before, state.read()) == [
        Change("t", "changed", "id = 2", {"id": "2", "v": None}, {"id": "2", "v": "2"}),
        Change("t", "new", "id = 3", {"id": "3", "v": "7"}),
        Change("t", "gone", "id = 1", {}, {"id": "1", "v": "-1"}),
    ]


def test_further_databases_count(place, state, db):
    db.execute(SMALL)
    before = state.read()
    db.execute("CREATE DATABASE other")
    with connect(place, dbname="other") as other:
        other.execute(SMALL + "CREATE TABLE cards AS SELECT 1 AS points")
    after = state.read()
    assert {change.table for change in state.changes(before, after)} == {"cards", "other.t"}
    state.restore(before)
    assert not db.execute("SELECT FROM pg_database WHERE datname = 'other'").rowcount
    state.restore(after)
    with connect(place, dbname="other") as other:
        assert other.execute("TABLE cards").fetchall() == [(1,)]


def test_sequences_shift_by_own_distances(state, db):
    options = ("", "", "MAXVALUE 99 CYCLE", "MAXVALUE 99", "INCREMENT -1", "INCREMENT 50")
    for number, option in enumerate(options):
        db.execute(f"CREATE SEQUENCE s{number} {option}")

    def draw():
        return [db.execute(f"SELECT nextval('s{number}')").fetchone()[0] for number in range(len(options))]

    for _ in range(2):
        contents, plain = state.read(), draw()
        state.restore(contents, shift_ids=True)
        assert [moved - id for moved, id in zip(draw(), plain, strict=True)] == [100, 200, 49, 48, -300, 5000]
        state.restore(contents)
        assert draw() == plain


def test_restore_awaits_open_transaction(place, state, db):
    db.execute(SMALL)
    before = state.read()
    with ThreadPoolExecutor() as pool, connect(place, autocommit=False) as worker:
        worker.execute("UPDATE t SET v = 9")
        restored = pool.submit(state.restore, before)
        looking = "SELECT FROM pg_stat_activity WHERE query ~ 'writers' AND pid != pg_backend_pid()"
        while not (db.execute(looking).rowcount or restored.done()):
            time.sleep(0.01)
        worker.commit()
        restored.result()
    assert db.execute("SELECT v FROM t").fetchall() == [(-1,), (2,)]


def test_restore_reads_only_written_tables(state, db, monkeypatch):
    db.execute(SMALL + "CREATE TABLE other (v int)")
    before = state.read()
    db.execute("UPDATE t SET v = 9")
    state.read()
    monkeypatch.setattr(Reader, "scan", None)
    state.restore(before)
    monkeypatch.undo()
    assert state.read() == before


def test_commit_during_restore_is_undone(state, db, monkeypatch):
    db.execute(SMALL + "CREATE TABLE other (v int)")
    before, read_back = state.read(), Reader.read_back
    db.execute("UPDATE t SET v = 9")

    def after_a_commit(*arguments):
        db.execute("INSERT INTO other VALUES (1)")
        return read_back(*arguments)

    with monkeypatch.context() as patch:
        patch.setattr(Reader, "read_back", after_a_commit)
        state.restore(before)
    assert db.execute("TABLE other").fetchall() == []


def test_endless_lock_is_reported(place, db):
    server, node = place
    db.execute(SMALL)
    login = Login(node.host, node.port, server.user, server.password, server.database)
    with closing(PostgresState(login, patience_s=0.1)) as state:
        before = state.read()
        db.execute("UPDATE t SET v = 9")
        with db.transaction():
            db.execute("SELECT FROM t FOR UPDATE")
            with pytest.raises(NotRestorable, match="kept its locks"):
                state.restore(before)


def test_altered_large_table_is_refused(state, db):
    db.execute(LARGE)
    before = state.read()
    db.execute("ALTER TABLE t DROP at; INSERT INTO t VALUES (1)")
    with pytest.raises(NotRestorable, match="no longer known"):
        state.restore(before)
    assert db.execute("SELECT count(*) FROM t").fetchone() == (901,)


def test_new_table_ends_kept_cluster(state, db):
    saved = Saved({"db": state})
    db.execute(SMALL)
    with pytest.raises(NotRestorable, match="schema"):
        saved.restore()


def test_tracking_adds_no_conflict(place, state, db):
    db.execute(LARGE)
    before = state.read()
    with connect(place) as other:
        for statement in ("BEGIN ISOLATION LEVEL SERIALIZABLE", "INSERT INTO t VALUES (0)", "COMMIT"):
            db.execute(statement)
            other.execute(statement)
    after = state.read()
    assert len(state.changes(before, after)) == len(after["postgres"].tables["t"].rows) == 2


def test_tracking_survives_crash(place, state, db):
    db.execute(LARGE)
    expected, before = dump(place), state.read()
    db.execute("DELETE FROM t WHERE id = 5")
    with closing(connect(place, autocommit=False)) as victim:
        victim.execute("DELETE FROM t WHERE id = 6")
        os.kill(victim.info.backend_pid, signal.SIGKILL)
    with pytest.raises(psycopg.OperationalError):
        db.execute("SELECT pg_sleep(60)")
    while True:
        with suppress(psycopg.OperationalError), connect(place):
            break
        time.sleep(0.02)
    assert [change.before["id"] for change in state.changes(before, state.read())] == ["5", "5"]
    state.restore(before)
    assert dump(place) == expected


def test_only_named_tables_shift(state, db):
    db.execute(SMALL + "CREATE TABLE u (id int GENERATED ALWAYS AS IDENTITY)")
    state.restore(state.read(), shift_ids=["u"])
    assert db.execute("SELECT nextval('t_id_seq'), nextval('u_id_seq')").fetchone() == (3, 201)


def test_catalog_completes_footprints(state, db):
    db.execute(
        PARTS
        + """
        CREATE TABLE a (id int PRIMARY KEY, v int); CREATE TABLE "L g" (v int); CREATE TABLE secrets (v int);
        CREATE TABLE b (a int REFERENCES a ON DELETE CASCADE); CREATE TABLE c (a_id int REFERENCES a);
        CREATE VIEW inner_view AS TABLE c; CREATE VIEW outer_view AS TABLE inner_view;
        CREATE FUNCTION apply(int, int) RETURNS void BEGIN ATOMIC INSERT INTO "L g" VALUES (1); END;
        CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM apply(1, 2); END';
        CREATE FUNCTION json_any(q text) RETURNS void LANGUAGE plpgsql AS 'BEGIN EXECUTE q; END';
        CREATE TRIGGER f AFTER DELETE ON b EXECUTE FUNCTION f();
        CREATE POLICY p ON secrets USING (v IN (SELECT v FROM a))"""
    )
    expected = {
        "SELECT * FROM outer_view": {"read inner_view", "read c"},
        "DELETE FROM a": {"write b", "write L g", "read c"},
        "UPDATE a SET id = 1": {"write b", "write L g", "read c"},
        "UPDATE a SET v = 1": set(),
        "SELECT * FROM b": set(),
        "SELECT apply(1, 2)": {"write L g"},
        "SELECT json_any('')": {"write *"},
        "SELECT v FROM secrets": {"read a"},
        "DELETE FROM t1": {"delete t"},
    }
    catalog = state.catalog()
    for text, implied in expected.items():
        accesses = footprint(step(text, catalog=catalog)).accesses
        assert {f"{access.use} {access.name}" for access in accesses if access.is_implied} == implied, text


def test_catalog_names_the_keys(db, state):
    db.execute(SMALL + TENANT + 'CREATE UNIQUE INDEX ON "a b".date (t, lower(name))')
    facts = state.catalog().databases
    assert [key.column for own in facts for key in own.references] == ["t"]
    assert ("date", ["t", "name"]) in [key for own in facts for key in own.unique]


def test_record_is_the_servers_own(db, state):
    fields = ["", "plain", 'a "b", (c) \\ d', "two\nlines", "é"]
    db.execute(
        f"CREATE TABLE t (a text, b int); INSERT INTO t (a) VALUES ({'), ('.join(map(quoted, fields))})"
    )
    [table] = [own for database in state.read().values() for own in database.tables.values() if own.rows]
    assert table.rows == tuple(record_of([field, None]) for field in fields)


def test_named_partition_stays_apart(state, db):
    db.execute(PARTS + "CREATE TABLE t2 PARTITION OF t DEFAULT")
    state.keep_apart(["t1.m"])
    before = state.read()
    db.execute("INSERT INTO t (m) VALUES (1), (2)")
    assert [change.table for change in state.changes(before, state.read())] == ["t", "t1"]
    assert "t1" in state.columns()
