"""The commands for PostgreSQL's richer types with their indexes, and for routines, rules and users' types.

Their objects have other names than those of `postgresql.py`, because both kinds of script may meet in one
schema."""

from stormcellar.systems import Templates

script = Templates(
    """
    <insert>
    <insert>
    UPDATE d1 SET <assignment> <where>
    UPDATE d1 SET <assignment> <where>
    DELETE FROM d1 <where>
    CREATE INDEX <j1|j2|j3> ON d1 USING <index>
    CREATE INDEX <j1|j2|j3> ON d1 USING <index>
    <DROP INDEX <j1|j2>|REINDEX TABLE d1|VACUUM <FULL|ANALYZE|> d1>
    ALTER TABLE d1 ADD <x1|x2> <column>
    ALTER TABLE d1 <DROP <x1|x2>|DETACH PARTITION d3>
    <own_type>
    ALTER DOMAIN o1 <SET DEFAULT 2|ADD CONSTRAINT c3 CHECK (VALUE != <1|7>)|DROP CONSTRAINT c3>
    ALTER TYPE o2 <ADD ATTRIBUTE f3 date|DROP ATTRIBUTE f2|RENAME ATTRIBUTE f1 TO f4>
    DROP TYPE <o1|o2|o3> CASCADE
    <function>; CREATE TRIGGER g2 BEFORE <INSERT|UPDATE> ON d1 FOR EACH ROW EXECUTE FUNCTION u1()
    <procedure>
    <CALL u2()|CALL u2()|ALTER ROUTINE <u1|u2> SET work_mem = 64|DROP ROUTINE <u1|u2> CASCADE>
    <CREATE OR REPLACE RULE l1 AS ON DELETE TO d1 DO INSTEAD <NOTHING|<marking>>|DROP RULE l1 ON d1>
    """,
    opening="""
    <table>
    <own_type>
    <<procedure>|>
    CREATE INDEX j1 ON d1 USING <index>
    <insert>
    """,
    length=16,
    table=["CREATE TABLE d1 (k1 int PRIMARY KEY, v1 int, <columns>) <<by_list>|<by_hash>||>"],
    columns=["a1 int[], doc1 jsonb, words1 tsvector, point1 point, host1 inet"],
    by_list=[
        "PARTITION BY LIST (k1); CREATE TABLE d2 <part> DEFAULT; CREATE TABLE d3 <part> FOR VALUES IN (1, 3)"
    ],
    by_hash=["PARTITION BY HASH (k1); CREATE TABLE d2 <part> <half> 0); CREATE TABLE d3 <part> <half> 1)"],
    part=["PARTITION OF d1"],
    half=["FOR VALUES WITH (MODULUS 2, REMAINDER"],
    insert=[
        "INSERT INTO d1 SELECT g, g % 5, ARRAY[g % 3], jsonb_build_object('f1', g % 3, 'f2', ARRAY[g]), "
        "to_tsvector('english', concat('running w', g % 3, ' w', g)), point(g % 20, g / 20), "
        "inet '10.0.0.0' + g FROM generate_series(1, <3|40|40|400>) g ON CONFLICT DO NOTHING"
    ],
    assignment=[
        "doc1 = <jsonb_set(doc1, '{f2,0}', '1')|doc1 - 'f1'|jsonb_path_query_first(doc1, '$ ? (@.f1 == 1)')>",
        "<doc1['f1'] = '1'|a1[<0|3>] = 1|a1[1:2] = '{1,2}'|a1 = array_remove(a1, 1)>",
        "words1 = <words1 <bar><bar> 'w1:3'|setweight(words1, 'A')|ts_delete(words1, 'w1')|NULL>",
        "<point1 = point1 <+|*> point(0, 1)|host1 = <set_masklen(host1, 24)|'::1'>|x1 = DEFAULT|k1 = -k1>",
    ],
    where=["WHERE k1 % <2|3> = 0", "WHERE k1 > 20", ""],
    index=[
        "gin (<doc1|doc1 jsonb_path_ops|words1|a1, words1>) <WITH (fastupdate = off)|>",
        "<gist (<words1|point1|host1 inet_ops>)|spgist (<point1|point1 kd_point_ops|host1>)>",
        "brin (<<k1|v1> int4_minmax_multi_ops|v1 int4_bloom_ops|host1>) WITH (pages_per_range = 1)",
        "<btree|hash> (<doc1|host1>)",
    ],
    column=[
        "<o1|o1[] DEFAULT '{1}'|o2; UPDATE d1 SET x1 = '(1,a)'|o3 DEFAULT '[1.5,2)'>",
        "<int4multirange DEFAULT '{[1,3),[5,)}'|interval DEFAULT '1 mon -1 s'|date DEFAULT '0001-01-01 BC'>",
        "<xml DEFAULT '<lt>a/<gt>'|varbit DEFAULT B'101'|uuid DEFAULT gen_random_uuid()>",
    ],
    own_type=[
        "CREATE DOMAIN o1 AS int DEFAULT 1 <CHECK (VALUE <gt> 0)|>",
        "CREATE TYPE o2 AS (f1 int, f2 text)",
        "CREATE TYPE o3 AS RANGE (subtype = numeric)",
    ],
    function=[
        "CREATE OR REPLACE FUNCTION u1() RETURNS trigger LANGUAGE plpgsql "
        "AS 'BEGIN NEW.v1 = NEW.k1 % <2|7>; RETURN NEW; END'"
    ],
    procedure=[
        "CREATE OR REPLACE PROCEDURE u2() LANGUAGE plpgsql "
        "AS 'BEGIN UPDATE d1 SET v1 = v1 + 1; <COMMIT|ROLLBACK>; DELETE FROM d1 <where>; END'"
    ],
    marking=["UPDATE d1 SET v1 = -1 WHERE k1 = OLD.k1"],
).with_contention("<DROP TABLE d1|<table>|<table>|<insert>>")
