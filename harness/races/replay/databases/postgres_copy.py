"""Reads the settings, the schema and the rows of a PostgreSQL database through a connection of its driver.

`pg_dump` would need the login, and refuses a server that is newer than itself, as one in a container often
is. So the statements come from the catalog, and whatever they cannot express is listed as an obstacle.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import Final

from stormcellar.harness.races.replay.databases.originals import ROWS_MAX, Ask, Part, Settings, too_many_rows
from stormcellar.harness.statements.datastores.postgres.client import quoted
from stormcellar.harness.statements.datastores.postgres.schema import FIRST_OID, OWN, QUERIES
from stormcellar.harness.statements.datastores.postgres.tracking import FORMATS

ICU: Final = " (ICU)"
"""Ends the name of a collation of that library."""
READING: Final = (
    "BEGIN",
    "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY",
    *(setting.replace("SET", "SET LOCAL") for setting in FORMATS),
    "SET LOCAL search_path = pg_catalog",
    "SET LOCAL lock_timeout = '2s'",
    "SET LOCAL statement_timeout = 0",
    "SET LOCAL jit = off",
)
"""With these, the server refuses any write, and each name has its schema."""

_SETTINGS: Final = """
SELECT split_part(current_setting('server_version'), ' ', 1), current_setting('transaction_isolation'),
    to_jsonb(d)::text FROM pg_database d WHERE datname = current_database()"""
_OTHER_SETTINGS: Final = """
SELECT name, setting FROM pg_settings
WHERE name IN ('search_path', 'TimeZone', 'default_text_search_config')
    AND source NOT IN ('client', 'session')
UNION SELECT name, current_setting(name) FROM pg_db_role_setting, unnest(setconfig) entry,
    split_part(entry, '=', 1) name
WHERE name ~ '[.]' AND setrole IN (0, (SELECT oid FROM pg_roles WHERE rolname = session_user))
    AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
ORDER BY 1"""
_ROLES: Final = """
SELECT rolname::text, format('CREATE ROLE %I %s %s', rolname, CASE WHEN rolsuper THEN 'SUPERUSER' END,
    CASE WHEN rolbypassrls THEN 'BYPASSRLS' END)
FROM pg_roles WHERE rolname !~ '^pg_' AND (oid = 10 OR oid IN (
    SELECT refobjid FROM pg_shdepend JOIN pg_database d ON d.oid = dbid
    WHERE datname = current_database()))"""
_RARE_OBJECTS: Final = " UNION ALL ".join(
    f"SELECT oid, pg_describe_object('{catalog}'::regclass, oid, 0) AS name FROM {catalog}"
    for catalog in ("pg_cast", "pg_event_trigger", "pg_foreign_server", "pg_opclass", "pg_operator")
)
_UNKNOWN: Final = f"""{OWN}
SELECT name FROM ({_RARE_OBJECTS}) found
WHERE oid >= {FIRST_OID} AND oid NOT IN (TABLE of_extensions) ORDER BY oid"""
_TABLES: Final = f"""{OWN}
SELECT name, has_table_privilege(oid, 'SELECT') AND has_schema_privilege(relnamespace, 'USAGE'),
    (SELECT string_agg(quote_ident(attname), ', ' ORDER BY attnum) FROM attributes
        WHERE attrelid = own.oid AND attgenerated = '')
FROM own WHERE relkind = 'r' AND pg_relation_size(oid) > 0 AND oid NOT IN (TABLE of_extensions)
ORDER BY oid"""
_AFTER_ROWS: Final = f"""{OWN}
SELECT name, format('SELECT setval(%L, %s)', name, last_value)
FROM own JOIN pg_sequences ON name = format('%I.%I', schemaname, sequencename) WHERE last_value IS NOT NULL
UNION ALL SELECT name, 'REFRESH MATERIALIZED VIEW ' || name FROM own WHERE relkind = 'm' AND relispopulated"""


def read_settings(ask: Ask) -> Settings:
    [[version, isolation, text]] = ask(_SETTINGS)
    database = json.loads(text)
    collation = database.get("datlocale") or database.get("daticulocale") or database["datcollate"]
    if database.get("datlocprovider") == "i":
        collation += ICU
    return Settings("PostgreSQL", version, isolation, collation, tuple(ask(_OTHER_SETTINGS)))


def read_uptime_s(ask: Ask) -> float:
    [[seconds]] = ask("SELECT extract(epoch FROM clock_timestamp() - pg_postmaster_start_time())::text")
    return float(seconds)


def read_parts(ask: Ask) -> Iterator[Part]:
    """Needs a connection of its own, on which it leaves a transaction open."""
    for statement in READING:
        ask(statement)
    for name, create in ask(_ROLES):
        alter = create.replace("CREATE", "ALTER", 1)
        body = f"BEGIN {create}; EXCEPTION WHEN duplicate_object THEN {alter}; END"
        yield Part(f"the role {name}", f"DO {quoted(body)}")
    yield from (_object(name, "") for [name] in ask(_UNKNOWN))
    [[definitions]] = ask(f"SELECT ({QUERIES[-1]})::text")
    for name, create, _, _ in json.loads(definitions or "[]"):
        yield _object(name, re.sub(r"^CREATE (SCHEMA|EXTENSION)", r"\g<0> IF NOT EXISTS", create))
    for table, is_readable, columns in ask(_TABLES):
        if is_readable:
            yield from _rows(ask, table, columns)
        else:
            yield Part(f"the rows of {table}", is_data=True, obstacle="the tests' user may not read them")
    yield from (Part(name, statement, is_data=True) for name, statement in ask(_AFTER_ROWS))


def _object(name: str, create: str) -> Part:
    return Part(name, create, obstacle="" if create else "this kind of object cannot be copied")


def _rows(ask: Ask, table: str, columns: str) -> Iterator[Part]:
    some = f"(SELECT * FROM ONLY {table} LIMIT {ROWS_MAX + 1}) t"
    [[count, records]] = ask(f"SELECT count(*), array_agg(ROW(t.*)::text)::text FROM {some}")
    if count > ROWS_MAX:
        yield too_many_rows(table)
    elif count:
        source = f"SELECT {columns} FROM unnest({quoted(records)}::{table}[])"
        insert = f"INSERT INTO {table} ({columns}) OVERRIDING SYSTEM VALUE {source}"
        yield Part(f"the rows of {table}", insert, is_data=True)
