"""What statements and commands read and write, and which of them conflict."""

import pytest

from stormcellar.harness.statements.footprints import conflict, footprint
from tests.support.steps import step


def uses(text):
    return sorted((each.use, each.name, dict(each.rows)) for each in footprint(step(text)).accesses)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("BEGIN", []),
        ("SELECT stock FROM Items WHERE name = 'it''s'", [("read", "items", {"name": ("it's",)})]),
        (
            'SELECT 1 FROM "T" t WHERE (t.a IN (1, -2) AND b > 3) FOR UPDATE OF t',
            [("lock", "T", {"a": ("1", "-2")})],
        ),
        ("SELECT a FROM t WHERE a = 1 OR b = 2", [("read", "t", {})]),
        ("SELECT a FROM t WHERE a = ANY('{1,\"x y\"}'::text[])", [("read", "t", {"a": ("1", "x y")})]),
        ("SELECT a FROM t WHERE b = 'x'::varchar(5) LIMIT 21", [("read", "t", {"b": ("x",)})]),
        (
            "SELECT 1 FROM t JOIN u ON t.a = u.a WHERE u.b = 1 AND c = 2",
            [("read", "t", {}), ("read", "u", {"b": ("1",)})],
        ),
        ("UPDATE t SET s = 'done' -- b = 7\nWHERE s = 'new'", [("update", "t", {"s": ("new", "done")})]),
        ("UPDATE t SET n = n + 1 WHERE n = 1 AND id = 2", [("update", "t", {"id": ("2",)})]),
        ("INSERT INTO t (a, b) VALUES (1, now()), (2, now())", [("insert", "t", {"a": ("1", "2")})]),
        ("INSERT INTO t VALUES ('x') ON CONFLICT DO NOTHING", [("insert", "t", {"#1": ("x",)})]),
        (
            "INSERT INTO t (a, b) VALUES (1, 2) ON CONFLICT (a) DO UPDATE SET b = 3",
            [("write", "t", {"a": ("1",)})],
        ),
        (
            "WITH j AS (SELECT id FROM t FOR UPDATE SKIP LOCKED) DELETE FROM u USING j WHERE u.id = j.id",
            [("delete", "u", {}), ("lock", "t", {})],
        ),
        ("BEGIN; LOCK TABLE public.t IN SHARE MODE", [("lock", "t", {})]),
        ("SELECT pg_advisory_xact_lock(7)", [("lock", "advisory lock", {"#1": ("7",)})]),
        ("SELECT take_job('mail')", [("write", "*", {})]),
        ("SELECT make_order(1)", [("write", "*", {})]),
        ("SELECT make_interval(secs => 1), clock_timestamp()", []),
        ("WITH t AS (INSERT INTO t DEFAULT VALUES RETURNING a) SELECT a FROM t", [("insert", "t", {})]),
        ("WITH t AS (SELECT a FROM t), u AS (SELECT a FROM t) SELECT a FROM u", [("read", "t", {})]),
        ("WITH t AS (SELECT 1) SELECT a FROM public.t", [("read", "t", {})]),
        ("WITH RECURSIVE t AS (SELECT 1 UNION SELECT a FROM t) SELECT a FROM t", []),
        (
            "WITH d AS (SELECT 1 a) MERGE INTO t USING d ON t.a = d.a WHEN MATCHED THEN DELETE",
            [("write", "t", {})],
        ),
        (
            "MERGE INTO t USING u ON t.a = u.a WHEN MATCHED THEN UPDATE SET b = 1",
            [("read", "u", {}), ("write", "t", {})],
        ),
        ("SELECT a FROM (SELECT a FROM t) s FOR UPDATE", [("lock", "t", {})]),
        ("SELECT a FROM (TABLE t) s", [("write", "*", {})]),
        ("SELECT 1 INTO t", [("write", "*", {})]),
        ("CALL pay(1)", [("write", "*", {})]),
        ("SELECT FROM WHERE (", [("write", "*", {})]),
        ("redis: MGET a 'b c'", [("read", "a", {}), ("read", "b c", {})]),
        ("redis: BRPOP a b 1", [("write", "a", {}), ("write", "b", {})]),
        ("redis: EVALSHA 0a1b 1 key argument", [("write", "*", {}), ("write", "key", {})]),
        ("redis: XREADGROUP GROUP g c STREAMS s >", [("write", "s", {})]),
        ("redis: JSON.SET a . 1", [("write", "*", {})]),
    ],
)
def test_accesses_of_a_step(text, expected):
    assert uses(text) == expected


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        ("SELECT a FROM t WHERE id = 1", "SELECT a FROM t", False),
        ("SELECT a FROM t WHERE id = 1", "UPDATE t SET a = 2 WHERE id = '1'", True),
        ("SELECT a FROM t WHERE id = 1", "UPDATE t SET a = 2 WHERE id = 2", False),
        ("SELECT a FROM t WHERE id = 1", "UPDATE t SET id = 1 WHERE id = 2", True),
        ("SELECT a FROM t WHERE id = 1", "DELETE FROM t WHERE name = 'x'", True),
        ("SELECT a FROM t WHERE id = 1", "DELETE FROM u", False),
        ("SELECT a FROM t FOR UPDATE", "SELECT a FROM t FOR UPDATE", True),
        ("INSERT INTO t (id, mail) VALUES (1, 'a')", "INSERT INTO t (id, mail) VALUES (2, 'a')", True),
        ("INSERT INTO t (id, mail) VALUES (1, 'a')", "INSERT INTO t (id, mail) VALUES (2, 'b')", False),
        ("TRUNCATE t", "SELECT a FROM u", True),
        ("TRUNCATE t", "redis: GET t", False),
        ("redis: INCR a", "redis: GET a", True),
        ("redis: INCR a", "redis: GET b", False),
    ],
)
def test_conflicts_are_symmetric(first, second, expected):
    one, other = footprint(step(first)), footprint(step(second))
    assert conflict(one, other) == conflict(other, one) == expected


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("redis: SET lock EX NX PX 1500", (1.5,)),
        ("redis: EXPIRE a 60", (60,)),
        ("SET LOCAL lock_timeout = 200", (0.2,)),
        ("SELECT set_config('statement_timeout', '2s', true)", (2,)),
        ("UPDATE t SET until = now() + interval '1 minute 30 seconds'", (90,)),
        ("UPDATE t SET until = now() + '0:00:30'::interval", (30,)),
        ("UPDATE t SET day = '2024-01-01 10:00:00'", ()),
    ],
)
def test_timeouts_are_found(text, seconds):
    assert footprint(step(text)).timeouts_s == seconds


def test_commits_are_recognized():
    texts = ("COMMIT", "UPDATE t SET a = 1; commit", "redis: EXEC", "ROLLBACK", "SELECT '; COMMIT'")
    assert [footprint(step(text)).is_commit for text in texts] == [True, True, True, False, False]
