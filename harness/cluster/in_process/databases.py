"""The databases of the private server, as the process of the tests sees them.

Most tests never commit, so the rows that a request has found can only be read through its own connection.
"""

from __future__ import annotations

import json
import re
from contextlib import closing
from typing import Any, Final

from stormcellar.harness.datastores.postgres.client import Login, PostgresClient, identifier, quoted
from stormcellar.harness.datastores.postgres.rows import DatabaseContents, Table
from stormcellar.harness.datastores.postgres.schema import FINGERPRINT, QUERIES, Schema, schema_of
from stormcellar.harness.datastores.postgres.tracking import FORMATS
from stormcellar.harness.datastores.sequences import SequenceState
from stormcellar.harness.drivers.hook import Statement

TEMPLATE: Final = "template1"
FUNCTIONS: Final = f"""
CREATE FUNCTION information_schema.stormcellar_value(query text, OUT value text) LANGUAGE plpgsql
    {" ".join(FORMATS)} SET search_path = public AS 'BEGIN EXECUTE query INTO value; END';
CREATE FUNCTION information_schema.stormcellar_next_ids(of_table regclass) RETURNS int LANGUAGE plpgsql AS $$
DECLARE statement text;
BEGIN
    FOR statement IN
        SELECT format('SELECT setval(%s, greatest(max(%I) + 1, %s), false) FROM %s',
            objid, attname, seqstart, refobjid::regclass)
        FROM pg_depend JOIN pg_sequence ON seqrelid = objid
        JOIN pg_attribute ON (attrelid, attnum) = (refobjid, refobjsubid)
        WHERE refclassid = 'pg_class'::regclass AND refobjid = of_table AND seqincrement = 1
            AND atttypid IN ('int2'::regtype, 'int4'::regtype, 'int8'::regtype)
    LOOP EXECUTE statement; END LOOP;
    RETURN 0;
END $$"""
"""Every database inherits these from the template."""
_INSERT: Final = re.compile(r'\s*INSERT\s+INTO\s+((?:"[^"]+"|[\w.])+)', re.IGNORECASE)
_DROP: Final = re.compile(r"\s*DROP\s+TABLE\b", re.IGNORECASE)
_END_READERS: Final = """
SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
WHERE datname = current_database() AND state LIKE 'idle in transaction%' AND pid != pg_backend_pid()"""

_schemas: dict[tuple[str, str], Schema] = {}


def create_database(login: Login, name: str) -> bool:
    """Returns False if it exists already."""
    with closing(PostgresClient(login._replace(database=TEMPLATE))) as client:
        if client.texts(f"SELECT FROM pg_database WHERE datname = {quoted(name)}"):
            return False
        client.run(f"CREATE DATABASE {identifier(name)}")
    return True


def act_like_sqlite(statement: Statement) -> None:
    """Prepares a statement of a test. In SQLite, a new id follows the highest one, even after a rollback.
    Many tests rely on that, and it gives equal fixtures equal ids, so that requests of different tests can
    meet. A forgotten reader does not keep SQLite from dropping a table either."""
    if insert := _INSERT.match(statement.sql):
        table = f"to_regclass({quoted(insert[1])})"
        _value(statement.connection, f"SELECT information_schema.stormcellar_next_ids({table})")
    elif _DROP.match(statement.sql):
        _value(statement.connection, _END_READERS)


def name_of(connection: Any) -> str:
    return _value(connection, "SELECT current_database()")


def rows_seen_by(connection: Any) -> DatabaseContents:
    """Includes what the connection has not committed, even tables."""

    def ask(query: str) -> str:
        return _value(connection, f"SELECT information_schema.stormcellar_value({quoted(query)})")

    key = name_of(connection), ask(FINGERPRINT)
    if key not in _schemas:
        _schemas[key] = schema_of(*map(ask, QUERIES))
    relations, sequences, definitions = _schemas[key]
    ids = ", ".join(str(table.oid) for table in relations)
    ask(f"SELECT sum(information_schema.stormcellar_next_ids(id)) FROM unnest(ARRAY[{ids}]::oid[]) id")
    parts = [f"(SELECT json_agg({table.record('t')}) FROM {table.source} t)" for table in relations]
    parts += [f"(SELECT json_build_array(last_value, is_called) FROM {name})" for name in sequences]
    values = json.loads(ask(f"SELECT to_json(ARRAY[{', '.join(parts)}])"))
    tables = zip(relations, values, strict=False)
    states = zip(sequences, values[len(relations) :], strict=True)
    return DatabaseContents(
        {table.name: Table(table, tuple(rows or ())) for table, rows in tables},
        {name: SequenceState(value, is_called, *sequences[name]) for name, (value, is_called) in states},
        definitions,
    )


def _value(connection: Any, query: str) -> str:
    with closing(connection.cursor()) as cursor:
        cursor.execute(query)
        return str(cursor.fetchone()[0] or "")
