"""The SQL that tracks the changes of a large table, so that we never have to read its old rows.

A trigger logs each version of a row that appears, with the weight 1, and each one that disappears, with -1.
The sums say how the table differs from the moment at which its tracking began. The log is an ordinary table,
so it commits, rolls back and recovers from a crash together with the application's rows. It has no index and
no sequence, and the application never reads it, so it adds no conflict, even between serializable
transactions. It lies in `information_schema`, and the triggers are marked as internal, because ORMs,
migration tools and `pg_dump` skip those.
"""

from __future__ import annotations

from typing import Final

from stormcellar.harness.statements.datastores.postgres.client import quoted
from stormcellar.harness.statements.datastores.postgres.schema import Relation

ROWS_UNTRACKED: Final = 500
"""A table with at most this many rows is read and rewritten as a whole, which also keeps their order."""
LOG: Final = "information_schema.stormcellar_changes"
FORMATS: Final = (
    "SET TimeZone = 'UTC'",
    "SET DateStyle = 'ISO'",
    "SET IntervalStyle = 'postgres'",
    "SET extra_float_digits = 1",
    "SET bytea_output = 'hex'",
    "SET lc_monetary = 'C'",
)
"""With these, a row has the same text in every session."""
COMPACT: Final = f"""
DELETE FROM {LOG} WHERE (relation, place, record) IN
    (SELECT relation, place, record FROM {LOG} GROUP BY 1, 2, 3 HAVING sum(weight) = 0)"""


def start(table: Relation) -> str:
    """The triggers are those that `schema.py` looks for."""
    function = f"information_schema.stormcellar_track_{table.oid}"
    log = f"INSERT INTO {LOG} SELECT TG_RELID"
    all_rows = f"INSERT INTO {LOG} SELECT tableoid, -1, ctid, {table.record('t')} FROM ONLY "
    body = f"""BEGIN
        IF TG_OP = 'TRUNCATE' THEN EXECUTE {quoted(all_rows)} || TG_RELID::regclass || ' t'; END IF;
        IF TG_OP IN ('UPDATE', 'DELETE') THEN {log}, -1, OLD.ctid, {table.record("OLD")}; END IF;
        IF TG_OP IN ('UPDATE', 'INSERT') THEN {log}, 1, NEW.ctid, {table.record("NEW")}; END IF;
        RETURN NULL;
    END"""
    return f"""
    LOCK ONLY {table.name} IN SHARE ROW EXCLUSIVE MODE;
    DO $$ BEGIN IF to_regclass('{LOG}') IS NULL THEN
        CREATE TABLE {LOG} (relation oid, weight int, place tid, record text COLLATE "C");
        ALTER TABLE {LOG} REPLICA IDENTITY FULL;
    END IF; END $$;
    DELETE {entries(table)};
    DROP FUNCTION IF EXISTS {function} CASCADE;
    CREATE FUNCTION {function}() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER {" ".join(FORMATS)}
        AS {quoted(body)};
    CREATE TRIGGER stormcellar_rows AFTER INSERT OR UPDATE OR DELETE ON {table.name}
        FOR EACH ROW EXECUTE FUNCTION {function}('{table.layout}');
    CREATE TRIGGER stormcellar_truncate BEFORE TRUNCATE ON {table.name} EXECUTE FUNCTION {function}();
    ALTER TABLE {table.name}
        ENABLE ALWAYS TRIGGER stormcellar_rows, ENABLE ALWAYS TRIGGER stormcellar_truncate;
    UPDATE pg_trigger SET tgisinternal = true WHERE tgfoid = '{function}'::regproc"""


def entries(table: Relation) -> str:
    return f"FROM {LOG} WHERE relation = {table.oid}"


def net_changes(table: Relation) -> str:
    """Selects each record with the number of times that it was added, in the order of the table."""
    return (
        f"SELECT record, sum(weight) {entries(table)} GROUP BY 1 HAVING sum(weight) != 0 ORDER "
        f"BY max(place), 1"
    )


def first_rows(table: Relation) -> str:
    """Selects records with weights that add up to the table as it was when its tracking began."""
    return (
        f"SELECT {table.record('t')}, 1 FROM {table.source} t UNION ALL SELECT record, -weight "
        f"{entries(table)}"
    )
