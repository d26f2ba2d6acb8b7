"""The commands of MySQL and MariaDB, for the current database. An older server refuses some.

Every table has the columns `k1`, `v1`, `s1`, `t1` and `j1`, so that most commands fit most tables. It also
uses InnoDB and has a primary key, because Galera and Group Replication require both. Each node repeats a
change of a definition by itself, so none of those fills a column with values that the node would choose.

A command with several statements has a session of its own, which ends at the first error. All commands go to
one primary, because MySQL does not support DDL while another member changes the table. A dump has the
definitions and a checksum of each row, and asserts that `CHECK TABLE` finds no damage, and that the plain
B-tree indexes find the same rows as a scan. The next `AUTO_INCREMENT` value may differ between replicas and
after a restart, and a view that no longer works may be missing after a restore.
"""

from typing import Any

from stormcellar.systems import Templates

CHANGES = """
<INSERT|INSERT IGNORE|REPLACE> INTO <t> <rows>
INSERT INTO <t> <rows> ON DUPLICATE KEY UPDATE <v1 = 1|s1 = 'again'|k1 = 777>
<INSERT|INSERT IGNORE|REPLACE> INTO <t> (k1, v1, s1, j1) VALUES (<n>, <n>, <word>, <json>)
INSERT INTO <t> (v1) VALUES (<n>), (<n>), (NULL)
<INSERT IGNORE|REPLACE> INTO <t> (k1, v1, s1, t1, j1) SELECT k1 + <0|1|500>, v1, s1, t1, j1 FROM <t> <where>
UPDATE <IGNORE||> <t> SET <assignment> <where> <limit?>
UPDATE <t> SET <x1|x2> = <<n>|DEFAULT|NULL> <where>
UPDATE t1 a JOIN <t2|p1> b ON a.k1 = b.k1 SET a.v1 = b.v1 + 1<, b.s1 = a.s1|>
DELETE <IGNORE||> FROM <t> <where> <limit?>
DELETE <a|a, b> FROM t1 a JOIN <t2|p1> b ON a.k1 = b.<k1|v1>
SELECT count(*) FROM <t> <where> <FOR UPDATE|LOCK IN SHARE MODE>
"""
TRANSACTIONS = """
BEGIN; <change>; <change>; <COMMIT|COMMIT|ROLLBACK>
BEGIN; <change>; SAVEPOINT s1; <change>; <ROLLBACK TO|RELEASE SAVEPOINT> s1; <change>; <COMMIT|ROLLBACK>
BEGIN; <change>; <TRUNCATE <t>|CREATE INDEX i2 ON <t> <index>>; <change>; <COMMIT|ROLLBACK>
SET TRANSACTION ISOLATION LEVEL READ <COMMITTED|UNCOMMITTED>; BEGIN; <change>; <change>; COMMIT
"""
DEFINITIONS = """
CREATE TABLE <t2|t3> <<columns> <storage?>|LIKE <t>|(PRIMARY KEY (k1)) AS SELECT * FROM <t>>
DROP TABLE <IF EXISTS|> <t><, t3||>
TRUNCATE <t>
RENAME TABLE <<t> TO <t2|t3>|t1 TO t9, t2 TO t1, t9 TO t2>
ALTER TABLE <t> <<storage>|FORCE|ENGINE = InnoDB|AUTO_INCREMENT = <1|5000>|COMMENT = 'it''s'><how>
ALTER TABLE <t> CONVERT TO CHARACTER SET <latin1|utf8mb4|utf8mb4 COLLATE utf8mb4_bin>
ALTER TABLE <t> ADD <x1|x2> <column> <place?><how>
ALTER TABLE <t> ADD <x1|x2> <column> <place?><how>
ALTER TABLE <t> ADD <x1|x2> int AS (<k1 % 7|v1 % 2|length(t1)>) <VIRTUAL|STORED><, ADD INDEX i3 (x1)|><how>
ALTER TABLE <t> <DROP <x1|x2>|RENAME COLUMN x1 TO x2|DROP x1, ADD x1 <column>><how>
ALTER TABLE <t> MODIFY <v1 <int|bigint|decimal(20, 2)> <NOT NULL|>|x1 <column>> <place?><how>
ALTER TABLE <t> MODIFY s1 <varchar(<40|60|300>)|char(50)|varbinary(60)> <place?><how>
ALTER TABLE <t> ALTER <v1|s1|x1> <SET DEFAULT '1'|DROP DEFAULT>
ALTER TABLE <t> DROP PRIMARY KEY, ADD PRIMARY KEY (<k1|k1 DESC|k1, v1>)<how>
ALTER TABLE <t> ADD CONSTRAINT <c1|c2> CHECK (<v1 != 7|v1 BETWEEN 0 AND 100>)
ALTER TABLE <t2|t2|t3|t1> ADD CONSTRAINT <f1|f2> <foreign_key>
ALTER TABLE <t1|t2|t2|t3> DROP <CONSTRAINT c1|FOREIGN KEY f1>
CREATE INDEX <i1|i2> ON <t> <index>
ALTER TABLE <t> ADD INDEX <i1|i2> <index><how>
ALTER TABLE <t> ADD UNIQUE <i1|i2> (<k1, v1|s1|v1|s1(10), k1>)<how>
CREATE FULLTEXT INDEX <i1|i2> ON <t> (<s1|t1>)
ALTER TABLE <t> <DROP INDEX <i1|i2>|RENAME INDEX i1 TO i2|DROP INDEX i1, ADD INDEX i1 <index>><how>
ALTER TABLE <p1|p1|t2> <<partitions>|<partitions>|REMOVE PARTITIONING>
ALTER TABLE p1 <ADD PARTITION <(PARTITION r3 VALUES LESS THAN (9000))|PARTITIONS 2>|COALESCE PARTITION 1>
ALTER TABLE p1 <DROP|TRUNCATE|REBUILD|OPTIMIZE|ANALYZE|CHECK|REPAIR> PARTITION <r1|r2>
ALTER TABLE p1 REORGANIZE PARTITION r1, r2 INTO (<PARTITION r1 VALUES LESS THAN (2), |><last_range>)
DROP TABLE IF EXISTS t3; CREATE TABLE t3 LIKE p1; ALTER TABLE t3 REMOVE PARTITIONING; <exchange>
CREATE OR REPLACE <ALGORITHM = TEMPTABLE||> VIEW w1 AS SELECT k1, v1 FROM <t> <where> <WITH CHECK OPTION|>
<UPDATE w1 SET v1 = 2|INSERT INTO w1 VALUES (<n>, 1)|DELETE FROM w1|DROP VIEW w1>
<trigger>
DROP TRIGGER <g1|g2>
CREATE PROCEDURE u1() <change>
<CALL u1()|CALL u1()|DROP PROCEDURE u1>
CREATE FUNCTION u2(a1 int) RETURNS int DETERMINISTIC RETURN a1 % 3
<UPDATE <t> SET v1 = u2(k1)|DROP FUNCTION u2>
"""
OPERATIONS = """
<OPTIMIZE|ANALYZE|CHECK|CHECKSUM|REPAIR> TABLE <t>
<CHECK|CHECKSUM> TABLE <t> <EXTENDED|QUICK>
FLUSH <LOCAL|> TABLES <t>
SHOW <TABLE STATUS|INDEX FROM <t>|FULL COLUMNS FROM <t>|TRIGGERS|OPEN TABLES LIKE 'p1'>
SHOW <ENGINE INNODB STATUS|GLOBAL STATUS|FULL PROCESSLIST>
SELECT * FROM information_schema.<PARTITIONS|STATISTICS|KEY_COLUMN_USAGE> WHERE table_schema = database()
EXPLAIN <FORMAT = JSON|> SELECT * FROM <t> <where>
"""
ONLY_MYSQL = """
CREATE INDEX <i1|i2> ON <t> (<(k1 % 9)|(CAST(j1 AS SIGNED ARRAY))>)
ALTER TABLE <t> ALTER <INDEX i1|COLUMN x1 SET> <INVISIBLE|VISIBLE>
ALTER TABLE <t> ALTER CHECK c1 <NOT|> ENFORCED
ANALYZE TABLE <t> <UPDATE|DROP> HISTOGRAM ON v1, s1
SET binlog_row_value_options = PARTIAL_JSON; UPDATE <t> SET j1 = <json_change> <where>
SET <binlog_row_image = <MINIMAL|NOBLOB>|binlog_transaction_compression = ON>; <change>
"""
ONLY_MARIADB = """
CREATE <OR REPLACE|> SEQUENCE q1 <START WITH 5|MINVALUE -5|> <MAXVALUE 6 CYCLE|> NOCACHE
<ALTER SEQUENCE q1 <RESTART|INCREMENT BY <2|-1>|MAXVALUE 100>|DROP SEQUENCE q1>
<SELECT <NEXTVAL(q1)|SETVAL(q1, <n>)>|INSERT INTO <t> (k1, v1) VALUES (NEXTVAL(q1) + 600, 1)>
CREATE OR REPLACE TABLE <t2|t3> <<columns>|LIKE t1|(PRIMARY KEY (k1)) AS SELECT * FROM t1>
ALTER IGNORE TABLE <t> ADD UNIQUE <i1|i2> (<v1|s1>)
ALTER TABLE <t> ADD UNIQUE <i1|i2> (<t1|s1>) USING HASH
ALTER TABLE <t> <ALTER INDEX i1 <NOT|> IGNORED|PAGE_COMPRESSED = <0|1>|MODIFY t1 mediumtext COMPRESSED>
ALTER TABLE <t> ADD <x1|x2> <uuid|inet6 DEFAULT '::1'|int DEFAULT (k1 % 3)>, ALGORITHM = <NOCOPY|COPY>
ALTER TABLE <t1|t2> <ADD|ADD|DROP> SYSTEM VERSIONING
ALTER TABLE p1 CONVERT <PARTITION r1 TO TABLE t3|TABLE t3 TO PARTITION r3 VALUES LESS THAN (9000)>
<DELETE FROM <t> <where>|REPLACE INTO <t> (k1, v1) VALUES (<n>, 1)> RETURNING k1, v1
"""
OPENING = """
CREATE TABLE t1 <columns> <storage?>
CREATE TABLE t2 <columns>
CREATE TABLE p1 <columns> <partitions>
<CREATE INDEX i1 ON <t1|t1|p1> <index>|>
<ALTER TABLE t2 ADD CONSTRAINT f1 <foreign_key>|<trigger>|>
<CREATE VIEW w1 AS SELECT k1, v1 FROM t1|CREATE PROCEDURE u1() <change>||>
INSERT INTO t1 <rows>
<ALTER TABLE t1 ADD x1 <column> <place?>|>
INSERT IGNORE INTO <t2|p1> <rows>
"""
ROWS = (
    "(k1, v1, s1, t1, j1) WITH RECURSIVE g (n) AS (SELECT <1|1|-5|30> UNION ALL SELECT n + 1 FROM g "
    "WHERE n != <31|40|300>) SELECT n, n % 5, <md5(n)|n|NULL>, <text>, JSON_ARRAY(n % 3, n) FROM g"
)
VALUES: dict[str, Any] = {
    "change": CHANGES.strip().splitlines(),
    "t": "t1 t1 t1 t1 t1 t2 t2 p1 p1 t3",
    "n": "0 1 2 5 50 -1 2147483647 -2147483648",
    "columns": [
        "(k1 int <AUTO_INCREMENT|> PRIMARY KEY, v1 int <DEFAULT 7|>, s1 varchar(40), t1 mediumtext, j1 json)"
    ],
    "column": [
        "<int|tinyint unsigned DEFAULT 255|bigint NOT NULL DEFAULT -1|bit(9) DEFAULT 257|int INVISIBLE>",
        "<double DEFAULT <1e-300|0.1>|decimal(65, 30) DEFAULT 0.5|year DEFAULT 2155>",
        "<datetime(6) DEFAULT '9999-12-31 23:59:59.999999'|time(3) DEFAULT '-838:59:59'|date>",
        "<enum('a1', '') NOT NULL|set('a1', 'b1') DEFAULT 'b1'|binary(3) DEFAULT 'a'|blob|char(0)>",
        "varchar(<5|300>) <CHARACTER SET latin1|> NOT NULL DEFAULT '<|a |1>'",
    ],
    "place": ["FIRST", "AFTER k1"],
    "how": ["", "", ", ALGORITHM = <INSTANT|INPLACE|COPY>", ", ALGORITHM = INPLACE, LOCK = <NONE|SHARED>"],
    "storage": ["ROW_FORMAT = <REDUNDANT|COMPACT|DYNAMIC|COMPRESSED>", "KEY_BLOCK_SIZE = <1|4>"],
    "index": ["(<v1|v1 DESC, k1|s1|s1(3), v1|t1(20)|x1>)"],
    "partitions": [
        "PARTITION BY RANGE (k1) (PARTITION r1 VALUES LESS THAN (20), <last_range>)",
        "PARTITION BY RANGE (k1) (PARTITION r1 VALUES LESS THAN (20), <last_range>)",
        "PARTITION BY LIST (abs(k1 % 3)) (PARTITION r1 VALUES IN (0), PARTITION r2 VALUES IN (1, 2))",
        "PARTITION BY <HASH|LINEAR HASH|KEY> (k1) PARTITIONS 2",
    ],
    "last_range": ["PARTITION r2 VALUES LESS THAN (2000)"],
    "exchange": ["ALTER TABLE p1 EXCHANGE PARTITION <r1|r2> WITH TABLE t3"],
    "foreign_key": ["FOREIGN KEY (<k1|v1>) REFERENCES t1 (k1) <ON <DELETE|UPDATE> <CASCADE|SET NULL>|>"],
    "trigger": [
        "CREATE TRIGGER <g1|g2> BEFORE <INSERT|UPDATE> ON <t> FOR EACH ROW SET NEW.v1 = NEW.v1 + 1",
        "CREATE TRIGGER <g1|g2> AFTER <DELETE|UPDATE> ON t1 FOR EACH ROW "
        "REPLACE INTO <t2|p1> (k1, v1) VALUES (OLD.k1, OLD.v1)",
    ],
    "rows": [ROWS],
    "text": [
        *("''", "NULL", "repeat(md5(n), 20)", "concat('word', n, ' common')"),
        "CASE WHEN n % 30 = 1 THEN repeat(md5(n), <300|3000>) END",
    ],
    "word": ["''", "NULL", "'1'", "'A '", "'it''s'", r"'\\\n\0\Z'", "_utf8mb4 x'f09f9880'"],
    "json": ["NULL", "'null'", "'[]'", "'[1, 1]'", """'{"a1": [1.5, "b1"]}'"""],
    "json_change": ["JSON_SET(j1, '$[<0|5>]', <n>)", "JSON_REMOVE(j1, '$[0]')"],
    "assignment": [
        *("v1 = v1 + 1", "v1 = DEFAULT", "k1 = k1 + 1000", "k1 = -k1", "s1 = <word>", "j1 = <json_change>"),
        "t1 = <NULL|repeat(md5(k1), <1|300>)|concat(t1, 'x')>",
    ],
    "where": ["", "WHERE <condition>", "WHERE <condition>", "WHERE <condition>"],
    "condition": ["k1 % 2 = 0", "k1 > <n>", "k1 < <n>", "v1 = 1", "v1 BETWEEN 0 AND 2", "s1 IS NULL"],
    "limit": ["ORDER BY k1 <DESC|> LIMIT 3"],
}
CONTENDED = """
<DROP TABLE t1|CREATE TABLE t1 <columns>|CREATE TABLE t1 <columns>|TRUNCATE t1>
ALTER TABLE t1 <ADD x1 <column>|DROP x1|ADD INDEX i1 <index>|DROP INDEX i1><how>
<change>
"""
SHARED = CHANGES + CHANGES + TRANSACTIONS + DEFINITIONS + OPERATIONS

script = Templates(SHARED + ONLY_MYSQL, opening=OPENING, length=20, **VALUES).with_contention(CONTENDED)
mariadb_script = Templates(
    SHARED + ONLY_MARIADB, opening=f"{OPENING}<CREATE SEQUENCE q1 NOCACHE||>", length=20, **VALUES
).with_contention(CONTENDED)
