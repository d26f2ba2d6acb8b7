"""The commands of PostgreSQL, for a schema that is alone in the `search_path`. An older server refuses some.

Every table has the columns `k1`, `v1`, `s1`, `a1` and `r1`, so that most commands fit most tables.

A dump has the schema's definitions and a checksum of each row, and asserts that the indexes find the same
rows as a scan. Unlogged data and the position of a sequence may differ between replicas and after a crash,
and the rows of a materialized view and invalid indexes after a restore. The error "tuple concurrently
updated" (or "deleted") counts as a refusal, although its SQLSTATE is XX000.
"""

from random import Random

from stormcellar.systems import Templates
from stormcellar.systems.commands import postgresql_types

CHANGES = """
<insert>
<insert>
UPDATE <only?> <t> SET <v1 = v1 + 1|v1 = DEFAULT|k1 = k1 + 1000|k1 = -k1|s1 = <text>|a1 = '{1,7}'> <where>
DELETE FROM <only?> <t> <where>
INSERT INTO <t> (k1, v1, r1) VALUES (<n>, <n>, '<empty|(,)|[0,1]>') <upsert?>
MERGE INTO <t> t USING generate_series(1, <size>) g ON k1 = g <matched> <unmatched>
COPY <t> (k1) FROM PROGRAM 'seq <501 503|601 900>'
SELECT FROM <t> <where> FOR <UPDATE|NO KEY UPDATE|SHARE|KEY SHARE>
TRUNCATE <only?> <t> <RESTART IDENTITY|> <cascade?>
"""
DEFINITIONS = """
CREATE <unlogged?> TABLE <t2|t3> <<columns>|(LIKE <t> INCLUDING ALL)|AS TABLE <t>|() INHERITS (t1<, t2||>)>
CREATE TABLE p3 PARTITION OF p1 <bound> <PARTITION BY HASH (k1)|||>
DROP TABLE <t> <cascade?>
ALTER TABLE <t> RENAME TO <t2|t3>
ALTER TABLE <t> SET <LOGGED|UNLOGGED|UNLOGGED|(<storage>)|WITHOUT CLUSTER>
ALTER TABLE <t> ADD <x1|x2> <column>
ALTER TABLE <t> ADD <x1|x2> <column>
ALTER TABLE <only?> <t> <DROP <x1|x2> <cascade?>|RENAME x1 TO x2>
ALTER TABLE <only?> <t> ALTER x1 <DROP EXPRESSION|SET EXPRESSION AS (k1 % 3)>
ALTER TABLE <t> ALTER <<k1|v1> TYPE <int|bigint|numeric>|s1 TYPE <varchar|text COLLATE "C">|x1 TYPE text>
ALTER TABLE <only?> <t> ALTER <c> <SET NOT NULL|DROP NOT NULL|SET DEFAULT '1'|DROP DEFAULT>
ALTER TABLE <only?> <t> ALTER s1 SET <STORAGE <EXTERNAL|MAIN|PLAIN>|COMPRESSION <pglz|lz4>|STATISTICS <0|5>>
ALTER TABLE <t> ALTER <k1|v1> <ADD <identity>|DROP IDENTITY|RESTART WITH <n>|SET INCREMENT 3>
ALTER TABLE <only?> <t> ADD <named> CHECK (<condition>) <NO INHERIT||> <unchecked?>
ALTER TABLE <only?> <t> ADD <named> NOT NULL <c> <NO INHERIT||> <NOT VALID|>
ALTER TABLE <only?> <t> ADD <named> <UNIQUE|PRIMARY KEY> <(k1)|(k1, v1)|USING INDEX i1> <deferrable?>
ALTER TABLE <t> ADD <named> EXCLUDE USING <gist (r1 WITH &&)|hash (k1 WITH =)> <deferrable?>
ALTER TABLE <t> ADD <named> FOREIGN KEY (k1) REFERENCES <t> (k1) <action?> <deferrable?> <unchecked?>
ALTER TABLE <only?> <t> <DROP CONSTRAINT c1|VALIDATE CONSTRAINT c1|RENAME CONSTRAINT c1 TO c2>
ALTER TABLE <t> ALTER CONSTRAINT c1 <<deferrable>|NOT DEFERRABLE|<NOT|> ENFORCED|<NO|> INHERIT>
ALTER TABLE p1 <ATTACH PARTITION <t> <bound>|DETACH PARTITION <p2|p2|p3|t1>>
ALTER TABLE <t2|t2|t3> <NO INHERIT|INHERIT> t1
ALTER TABLE <t> <REPLICA IDENTITY <FULL|NOTHING|USING INDEX i1>|<ENABLE|FORCE> ROW LEVEL SECURITY>
CREATE INDEX <i1|i2|> ON <only?> <t> <index> <where?>
CREATE INDEX <i1|i2|> ON <t> <index>
CREATE UNIQUE INDEX <i1|i2> ON <t> (k1<, v1|>) <INCLUDE (v1)||> <NULLS NOT DISTINCT||> <where?>
ALTER INDEX i1 <RENAME TO i2|SET (fillfactor = 10)|RESET (fillfactor)|ATTACH PARTITION i2>
DROP INDEX <i1|i2>
REINDEX <TABLE <t>|INDEX i1>
CLUSTER <t1|t2> USING <i1|i2|t1_pkey>
CREATE <unlogged?> SEQUENCE q1 <sequence?> <sequence?>
<ALTER SEQUENCE q1 <<sequence>|RESTART|SET UNLOGGED>|DROP SEQUENCE q1 CASCADE>
SELECT <nextval('q1')|setval('q1', <n>, <true|false>)>
CREATE MATERIALIZED VIEW m1 AS SELECT k1, v1, s1, a1, r1 FROM <t> <where> <WITH NO DATA||>
<REFRESH|REFRESH|DROP> MATERIALIZED VIEW m1
<CREATE OR REPLACE VIEW w1 AS SELECT k1, v1 FROM <t> <where> <WITH CHECK OPTION|>|DROP VIEW w1>
<CREATE TYPE e1 AS ENUM ('a1', 'b1')|ALTER TYPE e1 <ADD VALUE 'c1' BEFORE 'b1'|RENAME VALUE 'a1' TO 'd1'>>
<trigger>
<ALTER TABLE <only?> <t> <DISABLE|ENABLE ALWAYS|ENABLE REPLICA> TRIGGER g1|DROP TRIGGER g1 ON <t>>
<<CREATE|CREATE|ALTER> POLICY y1 ON <t> USING (<condition>)|DROP POLICY y1 ON <t>>
<CREATE STATISTICS z1 <(ndistinct)|(mcv)|> ON k1, v1 FROM <t>|DROP STATISTICS z1>
COMMENT ON <TABLE <t>|COLUMN <t>.v1|INDEX i1|CONSTRAINT c1 ON <t>> IS <'it''s'|E'a\\nb'|NULL>
<GRANT <privilege> ON <t> TO PUBLIC|REVOKE <privilege> ON <t> FROM PUBLIC>
"""
OUTSIDE_OF_TRANSACTIONS = """
BEGIN; <definition>; <change>; <COMMIT|COMMIT|ROLLBACK>
BEGIN; <change>; SAVEPOINT s1; <<change>|<definition>>; <ROLLBACK TO|RELEASE> s1; <change>; <COMMIT|ROLLBACK>
BEGIN; TRUNCATE t1; COPY t1 (k1) FROM PROGRAM 'seq <size>' <(FREEZE)|>; <change>; COMMIT
VACUUM <FULL|FREEZE|ANALYZE|(INDEX_CLEANUP off)|(TRUNCATE off)|> <t>
VACUUM <t>
CREATE <UNIQUE INDEX CONCURRENTLY i1 ON <t> (<k1|v1>)|INDEX CONCURRENTLY <i1|i2> ON <t> <index>>
<REINDEX TABLE CONCURRENTLY <t>|DROP INDEX CONCURRENTLY <i1|i2>>
ALTER TABLE p1 DETACH PARTITION p2 <CONCURRENTLY|CONCURRENTLY|FINALIZE>
"""
ROWS = (
    "(k1, v1, s1, a1, r1) SELECT k1, k1 % 5, <text>, ARRAY[k1 % 3, k1], int4range(k1, k1 + 1) "
    "FROM generate_series(<1, 3|1, 40|-5, 5|30, 60|100, 400>) k1 <ON CONFLICT DO NOTHING|>"
)
TOASTED = "(SELECT string_agg(md5(j::text), '') FROM generate_series(1, 200) j)"

script = Templates(
    CHANGES + CHANGES + DEFINITIONS + OUTSIDE_OF_TRANSACTIONS,
    opening="""
    CREATE TABLE t1 <columns> <WITH (<storage>)||>
    CREATE <unlogged?> TABLE t2 <columns> <INHERITS (t1)||>
    CREATE TABLE p1 <columns> PARTITION BY RANGE (k1)
    CREATE TABLE p2 PARTITION OF p1 <DEFAULT|FOR VALUES FROM (MINVALUE) TO (1000)>
    <CREATE INDEX i1 ON <t1|t1|p1> <index>|>
    <CREATE SEQUENCE q1|CREATE TYPE e1 AS ENUM ('a1', 'b1')|<trigger>|>
    <ALTER TABLE <t1|t1|p1> ADD CONSTRAINT c1 <CHECK (k1 != 7)|FOREIGN KEY (k1) REFERENCES t1> <unchecked?>|>
    INSERT INTO t1 <rows>
    """,
    length=20,
    change=CHANGES.strip().splitlines(),
    definition=DEFINITIONS.strip().splitlines(),
    t="t1 t1 t1 t1 t1 t2 t2 p1 p1 p2 t3",
    c="k1 v1 v1 s1",
    n="0 1 2 5 50 -1 2147483647 -2147483648",
    size="3 40 300",
    columns=[
        "(k1 int <PRIMARY KEY|UNIQUE|NOT NULL|>, v1 int <rule?>, s1 text, a1 int[], r1 int4range<extra?>)"
    ],
    rule=["DEFAULT 7", "NOT NULL DEFAULT 0", "CONSTRAINT c1 CHECK (v1 >= 0)", "<identity>"],
    extra=[", x1 int GENERATED ALWAYS AS (k1 % 7) STORED"],
    column=[
        "<int|serial|e1|int DEFAULT nextval('q1')|text NOT NULL DEFAULT ''|float8 DEFAULT random()>",
        "<float8|numeric> DEFAULT '<Infinity|-Infinity|NaN|-0|1e-300>'",
        "<timestamptz DEFAULT <now()|'infinity'>|jsonb DEFAULT '[null]'|bytea DEFAULT '\\x00ff'>",
        "int GENERATED ALWAYS AS <(v1 % 2) STORED|(v1 % 2) VIRTUAL|IDENTITY>",
    ],
    trigger=[
        "CREATE TRIGGER g1 BEFORE UPDATE ON <t> FOR EACH ROW "
        "EXECUTE FUNCTION suppress_redundant_updates_trigger()"
    ],
    identity=["GENERATED BY DEFAULT AS IDENTITY"],
    insert=["INSERT INTO <t> <rows>"],
    rows=[ROWS],
    text=[
        *("''", "NULL", "k1::text", "md5(k1::text)", "repeat(md5(k1::text), 20)", r"E'\\.\n\t'"),
        f"CASE WHEN k1 % 50 = 1 THEN <{TOASTED}|repeat('x', 100000)> END",
    ],
    upsert=["ON CONFLICT (k1) DO UPDATE SET v1 = excluded.v1"],
    matched=["WHEN MATCHED THEN <DELETE|UPDATE SET v1 = g>"],
    unmatched=["WHEN NOT MATCHED THEN INSERT (k1, v1) VALUES (g, 1)"],
    where=["", "WHERE <condition>", "WHERE <condition>", "WHERE <condition>"],
    condition=["k1 % 2 = 0", "k1 > <n>", "k1 < <n>", "v1 = 1", "v1 >= 0", "s1 IS NULL"],
    index=[
        "(<k1|v1|k1 DESC, v1|(k1 % 9)|s1>) <WITH (<fillfactor = 10|deduplicate_items = off>)|>",
        "USING <hash (v1)|brin (<k1|v1>) WITH (pages_per_range = 1)>",
        "USING <gin (a1) <WITH (fastupdate = off)|>|gist (r1)|spgist (<r1|s1>)>",
    ],
    bound=["DEFAULT", "FOR VALUES FROM (<MINVALUE|0|1000>) TO (<5000|MAXVALUE>)"],
    storage=["fillfactor = 10", "toast_tuple_target = 128", "autovacuum_enabled = off"],
    sequence=["<AS smallint|INCREMENT <n>|MINVALUE <n>|MAXVALUE <n>|CACHE 5|CYCLE|OWNED BY <t>.v1>"],
    named=["CONSTRAINT c1", "CONSTRAINT c1", "CONSTRAINT c2", ""],
    action=["ON <DELETE|UPDATE> <CASCADE|SET NULL|RESTRICT>"],
    deferrable=["DEFERRABLE <INITIALLY DEFERRED|>"],
    unchecked=["NOT VALID", "NOT VALID", "NOT ENFORCED"],
    privilege=["SELECT", "ALL", "UPDATE (v1)"],
    only="ONLY",
    unlogged="UNLOGGED",
    cascade="CASCADE",
).with_contention(
    """
    <DROP TABLE t1 CASCADE|CREATE TABLE t1 <columns>|CREATE TABLE t1 <columns>|TRUNCATE t1>
    <ALTER TABLE t1 <ADD x1 <column>|DROP x1>|CREATE INDEX i1 ON t1 <index>|DROP INDEX i1>
    INSERT INTO t1 <rows>
    """
)

plain_script = Templates(
    """
    <insert>
    <insert>
    INSERT INTO <t> (k1, v1) VALUES (<n>, <n>) ON CONFLICT <DO NOTHING|(k1) DO UPDATE SET v1 = excluded.v1>
    INSERT INTO t2 (k1, v1, s1) SELECT k1, v1, s1 FROM t1 <where?>
    UPDATE <t> SET <v1 = v1 + 1|v1 = NULL|k1 = k1 + 1000|s1 = <text>> <where?>
    DELETE FROM <t> <where?>
    BEGIN; <insert>; DELETE FROM <t> <where>; <COMMIT|ROLLBACK>
    TRUNCATE <t>
    CREATE TABLE <t2|t3> <<columns>|AS SELECT * FROM t1>
    DROP TABLE <t>
    ALTER TABLE <t> RENAME TO <t2|t3>
    ALTER TABLE <t> ADD COLUMN <x1|x2> <int|text|bigint DEFAULT 7|boolean DEFAULT true|numeric DEFAULT 0.1>
    ALTER TABLE <t> <DROP COLUMN <x1|x2>|RENAME COLUMN x1 TO x2|ALTER COLUMN v1 TYPE bigint>
    CREATE <UNIQUE||> INDEX <i1|i2> ON <t> (<v1|s1|v1, k1>)
    DROP INDEX <i1|i2>
    <CREATE VIEW w1 AS SELECT k1, v1 FROM t1 <where>|DROP VIEW w1>
    """,
    opening="""
    CREATE TABLE t1 <columns>
    CREATE TABLE t2 <columns>
    INSERT INTO t1 (k1, v1, s1) VALUES (1, 1, 'a'), (2, <n>, <text>), (3, 0, <text>)
    """,
    length=16,
    t="t1 t1 t1 t2 t2 t3",
    n="0 1 2 5 50 -1 2147483647",
    text=["''", "NULL", "'b'", "'it''s'", "'<<large_300>|<large>>'"],
    columns=["(k1 int <PRIMARY KEY|PRIMARY KEY|NOT NULL|>, v1 int <DEFAULT 7|>, s1 text)"],
    insert=["INSERT INTO <t> (k1, v1, s1) VALUES (<n>, <n>, <text>)"],
    where=["WHERE <k1 = <n>|k1 <= <n>|v1 = 1|s1 IS NULL>"],
).with_contention(
    """
    <DROP TABLE t1|CREATE TABLE t1 <columns>|CREATE TABLE t1 <columns>|TRUNCATE t1>
    <ALTER TABLE t1 <ADD COLUMN x1 int|DROP COLUMN x1>|CREATE INDEX i1 ON t1 (v1)|DROP INDEX i1>
    <insert>
    """
)
"""For servers that lack PostgreSQL's own types."""


def any_script(random: Random) -> list[str]:
    return random.choice([script, script, script, postgresql_types.script])(random)
