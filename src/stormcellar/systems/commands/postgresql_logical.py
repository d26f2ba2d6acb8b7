"""The commands for PostgreSQL's logical replication, in a schema that is alone in the `search_path`.

A command goes to the publisher, unless it begins with `SUBSCRIBERS:`. Definitions are not replicated, so both
sides create their own tables, which differ in the order of their columns, their partitions and their indexes.

A conflict would stop the subscription for all namespaces, so no sequence of these commands may cause one. The
name of a table therefore decides its key on both sides: `f1` has none, and all others have a unique `k1`.
`p1` has the same partitions everywhere, whereas `q1` can only be published through its root.

Before `ALTER PUBLICATION ... ADD TABLE`, the client refreshes each subscription and truncates the
subscriber's table, because its first copy would otherwise conflict with old rows. The publisher's dump has a
checksum of each row that it publishes, and a subscriber must have exactly those once a heartbeat has arrived.
"""

from stormcellar.systems import Templates

AT_SUBSCRIBERS = "SUBSCRIBERS: "
CHANGES = """
INSERT INTO <t> <rows>
INSERT INTO <t> <rows>
INSERT INTO <keyed> (k1, v1, s1) VALUES (<n>, <n>, 'one') <upsert?>
UPDATE <t> SET <v1 = <v1 + 1|NULL|v1>|s1 = <text>|a1 = '[0:1]={1,NULL}'|j1 = <json>|n1 = <number>> <where>
UPDATE <t> SET <k1 = k1 + 1000|k1 = -k1|k1 = k1 + 1> <where>
DELETE FROM <t> <where>
DELETE FROM f1 WHERE ctid = (SELECT max(ctid) FROM f1)
MERGE INTO <keyed> USING generate_series(1, <3|300>) g ON k1 = g <matched> <unmatched>
COPY <t> (k1) FROM PROGRAM 'seq <501 503|601 1500>'
TRUNCATE <t><, t2|>
"""
DEFINITIONS = """
<publish>
<publish>
ALTER PUBLICATION <by_leaf|by_root> DROP TABLE <t>
ALTER TABLE <t1|t2> REPLICA IDENTITY <DEFAULT|FULL|FULL|NOTHING>
<identity_index>
ALTER TABLE f1 REPLICA IDENTITY <FULL|FULL|NOTHING>
ALTER TABLE <t> ALTER s1 SET <STORAGE <EXTERNAL|MAIN|EXTENDED>|COMPRESSION <pglz|lz4>>
ALTER TABLE <t> ADD x1 int
ALTER TABLE <t1|t2> DROP n1
DROP TABLE <t2|f1>
<table>
<VACUUM <FULL|FREEZE|ANALYZE>|REINDEX TABLE> <t>
CLUSTER t1 USING t1_pkey
SELECT pg_logical_emit_message(<true|false>, 'm1', repeat('x', <1|100000>))
SELECT * FROM <pg_stat_replication|pg_replication_slots|pg_stat_replication_slots>
"""
TRANSACTIONS = """
BEGIN; <change>; <change>; <change>; <COMMIT|COMMIT|ROLLBACK>
BEGIN; <change>; SAVEPOINT s1; <change>; <ROLLBACK TO|RELEASE> s1; <change>; <COMMIT|COMMIT|ROLLBACK>
BEGIN; <large>; SAVEPOINT s1; <large>; SAVEPOINT s2; <change>; ROLLBACK TO <s1|s2>; <change>; COMMIT
BEGIN; <large>; <ALTER TABLE <t> ADD x1 int|CLUSTER t1 USING t1_pkey|TRUNCATE <t>>; <change>; COMMIT
"""
SUBSCRIBERS = """
SUBSCRIBERS: ALTER SUBSCRIPTION everything REFRESH PUBLICATION
SUBSCRIBERS: CREATE INDEX ON <t> <index>
SUBSCRIBERS: <VACUUM <FULL|FREEZE|ANALYZE>|REINDEX TABLE> <t>
SUBSCRIBERS: ALTER TABLE <t> <ADD y1 int DEFAULT 7|DROP y1>
SUBSCRIBERS: SELECT * FROM <pg_stat_subscription|pg_replication_origin_status>
"""
ROWS = (
    "(k1, v1, s1, a1, j1) SELECT k1, k1 % 5, <text>, ARRAY[k1 % 3, k1], <json> "
    "FROM generate_series({}) k1 ON CONFLICT DO NOTHING"
)
TOASTED = "(SELECT string_agg(md5(j::text), '') FROM generate_series(1, 200) j)"
HALVES = (
    "PARTITION BY RANGE (k1); CREATE TABLE {0}2 PARTITION OF {0}1 FOR VALUES FROM (MINVALUE) TO (20); "
    "CREATE TABLE {0}3 PARTITION OF {0}1 DEFAULT"
)

script = Templates(
    CHANGES + CHANGES + TRANSACTIONS + DEFINITIONS + SUBSCRIBERS,
    opening="""
    SUBSCRIBERS: CREATE TABLE t1 (k1 int PRIMARY KEY, <their_columns>) <|||<t_halves>>
    SUBSCRIBERS: CREATE TABLE t2 (<their_columns>, k1 int PRIMARY KEY)
    SUBSCRIBERS: CREATE TABLE f1 (<their_columns>, k1 int)
    SUBSCRIBERS: CREATE TABLE p1 (<their_columns>, k1 int PRIMARY KEY) <p_halves>
    SUBSCRIBERS: CREATE TABLE q1 (<their_columns>, k1 int PRIMARY KEY)
    CREATE TABLE t1 (k1 int PRIMARY KEY, <columns>)
    <table>
    <table>
    <INSERT INTO t1 <rows>|>
    ALTER PUBLICATION by_leaf ADD TABLE t1 <column_list?> <filter?>
    <publish>
    <publish>
    <publish>
    SUBSCRIBERS: ALTER SUBSCRIPTION everything REFRESH PUBLICATION
    INSERT INTO t1 <rows>
    """,
    length=20,
    change=CHANGES.strip().splitlines(),
    t="t1 t1 t1 t1 t2 f1 f1 p1 q1",
    keyed="t1 t1 t2 p1 q1",
    n="0 1 2 5 50 -1 2147483647",
    columns=["v1 int, s1 text, a1 int[], j1 jsonb, n1 numeric"],
    their_columns=["<<columns>|n1 numeric, j1 jsonb, a1 int[], s1 text, v1 int>, x1 int"],
    table=[
        "CREATE TABLE t2 (k1 int PRIMARY KEY, <columns>)",
        "CREATE TABLE f1 (k1 int, <columns>); ALTER TABLE f1 REPLICA IDENTITY FULL",
        "CREATE TABLE f1 (k1 int, <columns>); ALTER TABLE f1 REPLICA IDENTITY FULL",
        "CREATE TABLE p1 (k1 int PRIMARY KEY, <columns>) <p_halves>",
        "CREATE TABLE q1 (k1 int PRIMARY KEY, <columns>) <q_halves>",
    ],
    t_halves=[HALVES.replace("{0}1", "t1").format("h")],
    p_halves=[HALVES.format("p")],
    q_halves=[HALVES.format("q")],
    publish=[
        "ALTER PUBLICATION <by_leaf|by_root> ADD TABLE <t1|t2> <column_list?> <filter?>",
        "ALTER PUBLICATION by_leaf ADD TABLE f1 <WHERE (<condition>)||>",
        "ALTER PUBLICATION by_leaf ADD TABLE <f1|p1>",
        "ALTER PUBLICATION by_root ADD TABLE <p1|q1|q1> <column_list?> <filter?>",
    ],
    column_list=["(k1, <v1|s1|v1, s1, a1, j1>)"],
    filter=["WHERE (<k1 % 2 = 0|k1 != 2|k1 BETWEEN 0 AND 30>)"],
    identity_index=["CREATE UNIQUE INDEX u1 ON t1 (k1); ALTER TABLE t1 REPLICA IDENTITY USING INDEX u1"],
    rows=[ROWS.format("<1, 3|1, 40|-5, 5|30, 60|100, 400>")],
    large=["INSERT INTO <t> " + ROWS.format("<2001, 2600|2401, 3000>")],
    text=[
        *("''", "NULL", "k1::text", "repeat(md5(k1::text), 20)", r"E'\\.\n\t'"),
        f"CASE WHEN k1 % 50 IN (1, 2) THEN <{TOASTED}|repeat('x', 100000)> END",
    ],
    json=["NULL", "'null'", """'{"a1": [1.5, ""]}'"""],
    number=["'NaN'", "-0.5", "1e100", "NULL"],
    upsert=["ON CONFLICT (k1) DO UPDATE SET v1 = excluded.v1"],
    matched=["WHEN MATCHED THEN <DELETE|UPDATE SET v1 = g>"],
    unmatched=["WHEN NOT MATCHED THEN INSERT (k1, v1) VALUES (g, 1)"],
    where=["", "WHERE <condition>", "WHERE <condition>", "WHERE <condition>"],
    condition=["k1 % 2 = 0", "k1 > <n>", "k1 < <n>", "v1 = 1", "s1 IS NULL"],
    index=["(<k1|v1|v1 DESC, k1|(k1 % 9)>) <WHERE v1 = 1||>", "USING <hash (<k1|s1>)|brin (k1)|gin (a1)>"],
)
