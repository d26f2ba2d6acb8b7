"""Each database's statements are read in its own dialect, and no decoration hides a write."""

import random

import pytest

from stormcellar.harness.statements.datastores.mysql.store import MYSQL
from stormcellar.harness.statements.datastores.postgres.store import POSTGRES
from stormcellar.harness.statements.datastores.sqlite.store import SQLITE
from stormcellar.harness.statements.sql import text as sql_text
from tests.support.seeds import seeds

STORES = [POSTGRES, MYSQL, SQLITE]
COMMENTS = {
    POSTGRES: ["/* it's ; */", "-- SELECT ';\n", "/* a /* nested */ one */"],
    MYSQL: ["/* it's ; */", "-- SELECT ';\n", "/* not /* nested */", "# it's `\r;\n"],
    SQLITE: ["/* it's ; */", "-- SELECT '\r;\n", "/* not /* nested */"],
}
NAMES = {
    POSTGRES: ["t", '"t"', "public.T"],
    MYSQL: ["t", "`t`", "shop.t"],
    SQLITE: ["T", "`t`", "[t]", '"T"'],
}
WRITES = [
    "UPDATE {} SET a = 'x;' WHERE id = 1",
    "DELETE FROM {} WHERE a IN ( SELECT a FROM u )",
    "INSERT INTO {} ( a ) VALUES ( '--' )",
    "WITH c AS ( SELECT 1 ) DELETE FROM {}",
]


def uses(store, sql):
    return ", ".join(
        sorted({f"{access.use} {access.name}" for access in store.accesses(store.standard(sql))})
    )


@pytest.mark.parametrize("seed", seeds(30))
def test_decorations_hide_no_write(seed):
    rng = random.Random(seed)
    store = rng.choice(STORES)
    write = rng.choice(WRITES)
    before = rng.choice(["", "SELECT 1 ;", "BEGIN ;", "SAVEPOINT s ;"])
    words = f"{before} {write.format(rng.choice(NAMES[store]))}".split()
    sql = "".join(f" {rng.choice([*COMMENTS[store], '', ''])} {word}" for word in words)
    assert uses(store, sql) == uses(store, write.format("t")), sql
    assert "*" not in uses(store, sql)


@pytest.mark.parametrize("store", STORES)
@pytest.mark.parametrize(
    "sql",
    [
        "CALL pay(1)",
        "SELECT pay(1)",
        "SELECT transform(1, 2)",
        "SELECT a FROM flatten(1)",
        "SELECT shop.lower('A')",
        "SELECT pay(a) FROM pay",
        "UPDATE 2fa SET a = 1",
        "EXPLAIN ANALYZE UPDATE t SET a = 1",
        "BEGIN NOT ATOMIC UPDATE t SET a = 1; END",
        "COMMIT PREPARED 'a'",
        "SELECT 'never closed",
    ],
)
def test_doubt_writes_everything(store, sql):
    assert "write *" in uses(store, sql)


@pytest.mark.parametrize(
    ("store", "sql", "expected"),
    [
        (
            POSTGRES,
            "WITH g AS (DELETE FROM t RETURNING a) INSERT INTO u SELECT a FROM g",
            "delete t, insert u",
        ),
        (POSTGRES, 'UPDATE "a;b" SET "f(x)" = 1', "update a;b"),
        (POSTGRES, "SELECT $$; DELETE FROM u$$, a::numeric(4, 2), DATE '2020-01-01' FROM t", "read t"),
        (POSTGRES, "SELECT count(*) FILTER (WHERE a ? 'k') FROM t, unnest(b) AS x(y)", "read t"),
        (POSTGRES, "DELETE FROM t USING t AS other WHERE t.a = other.a", "delete t, read t"),
        (POSTGRES, "SELECT a AT TIME ZONE 'UTC' + interval '1 day' FROM t WHERE b @> '{}'::jsonb", "read t"),
        (MYSQL, r"UPDATE t SET a = 'it\'s'; DELETE FROM U", "delete U, update t"),
        (MYSQL, "UPDATE t JOIN u ON t.a = u.a SET u.b = 1", "write t, write u"),
        (MYSQL, "UPDATE t, u SET u.b = 1", "write t, write u"),
        (MYSQL, "DELETE x FROM t JOIN u AS x", "write t, write u"),
        (MYSQL, "DELETE FROM t USING t JOIN u", "write t, write u"),
        (MYSQL, "UPDATE LOW_PRIORITY IGNORE t SET a = JSON_EXTRACT(b, '$.c')", "update t"),
        (MYSQL, "/*!40000 UPDATE t SET a = 1 */", "update t"),
        (MYSQL, "SET @a = pay(1)", "write *"),
        (MYSQL, "SELECT a FROM t WHERE b LIKE BINARY 'x' AND c > NOW() - INTERVAL 1 DAY", "read t"),
        (SQLITE, "UPDATE OR IGNORE t SET a = django_date_extract('year', b)", "update t"),
        (SQLITE, "REPLACE INTO t SELECT * FROM u", "read u, write t"),
        (SQLITE, r"SELECT a FROM t WHERE b LIKE ? ESCAPE '\' AND c REGEXP ? LIMIT -1 OFFSET 2", "read t"),
        (SQLITE, "INSERT INTO t (a) VALUES (?) ON CONFLICT(a) DO UPDATE SET b = 1 RETURNING a", "write t"),
    ],
)
def test_statement_in_its_dialect(store, sql, expected):
    assert uses(store, sql) == expected


def test_or_of_mysql_widens_rows():
    [access] = MYSQL.accesses("SELECT a FROM t WHERE id = 1 AND b = 2 || c = 3")
    assert not access.rows


def test_chatter_hides_no_write():
    assert sql_text.is_chatter("SELECT pg_advisory_unlock_all(); CLOSE ALL; UNLISTEN *; RESET ALL;")
    assert not sql_text.is_chatter("SET TIME ZONE 'UTC'; CALL pay(1)")
    assert not sql_text.is_chatter("WITH gone AS (DELETE FROM t) SELECT oid FROM pg_type")
