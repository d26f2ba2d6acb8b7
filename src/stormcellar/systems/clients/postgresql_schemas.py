"""Executes commands in the schemas of one PostgreSQL server, and dumps and restores them."""

import json
import logging
import os
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any

import psycopg
from psycopg.conninfo import make_conninfo

from stormcellar.systems import MayDiffer, Namespace, Refused
from stormcellar.systems.clients.long_values import row_text

# Whenever we kill a server during a transaction, psycopg would print that it has "terminated abnormally".
logging.getLogger("psycopg").addHandler(logging.NullHandler())

FOR_COMMANDS = "SET synchronous_commit = local; SET lock_timeout = '1s'"
"""A command waits for no standby, so that one can fall behind."""
FOR_DUMPS = "SET default_transaction_isolation = 'read committed'; SET enable_seqscan = off; SET jit = off"
CONCURRENT_DEFINITIONS = ("tuple concurrently updated", "tuple concurrently deleted")
"""The server's usual refusals of two changes to one row of a catalog, although they have SQLSTATE XX000."""
RELATIONS = """SELECT relname, relkind, relpersistence = 'u', relispopulated, json_build_object(
  'persistence', relpersistence, 'options', reloptions, 'replica_identity', relreplident,
  'row_security', ARRAY[relrowsecurity, relforcerowsecurity], 'bound', pg_get_expr(relpartbound, c.oid),
  'comment', obj_description(c.oid, 'pg_class'),
  'privileges', ARRAY(SELECT privilege_type FROM aclexplode(relacl) WHERE grantee = 0 ORDER BY 1),
  'parents', ARRAY(SELECT inhparent::regclass FROM pg_inherits WHERE inhrelid = c.oid ORDER BY inhseqno),
  'definition', CASE WHEN relkind IN ('v', 'm') THEN pg_get_viewdef(c.oid)
    WHEN relkind IN ('i', 'I') THEN pg_get_indexdef(c.oid, 0, true)
    WHEN relkind = 'p' THEN pg_get_partkeydef(c.oid)
    ELSE (SELECT (to_jsonb(s) - 'seqrelid')::text FROM pg_sequence s WHERE seqrelid = c.oid) END,
  'index', (SELECT json_build_object('valid', indisvalid, 'clustered', indisclustered,
    'replica_identity', indisreplident) FROM pg_index WHERE indexrelid = c.oid),
  'columns', (SELECT json_object_agg(attname, json_build_object(
      'type', format_type(atttypid, atttypmod), 'collation', attcollation, 'not_null', attnotnull,
      'storage', attstorage, 'compression', to_jsonb(a) -> 'attcompression', 'statistics', attstattarget,
      'identity', attidentity, 'generated', attgenerated, 'privileges', attacl,
      'comment', col_description(attrelid, attnum),
      'default', (SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef
        WHERE adrelid = attrelid AND adnum = attnum)))
    FROM pg_attribute a WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped AND relkind IN ('r', 'p')),
  'column_order', ARRAY(SELECT attname FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0
    AND NOT attisdropped AND attinhcount = 0 AND relkind IN ('r', 'p') ORDER BY attnum),
  'constraints', (SELECT json_object_agg(conname, json_build_object(
      'definition', pg_get_constraintdef(oid), 'comment', obj_description(oid, 'pg_constraint')))
    FROM pg_constraint WHERE conrelid = c.oid AND NOT (contype = 'f' AND conparentid <> 0)),
  'triggers', (SELECT json_object_agg(tgname, ARRAY[pg_get_triggerdef(oid, true), tgenabled::text])
    FROM pg_trigger WHERE tgrelid = c.oid AND NOT tgisinternal),
  'policies', (SELECT json_object_agg(polname, pg_get_expr(polqual, polrelid))
    FROM pg_policy WHERE polrelid = c.oid),
  'statistics', (SELECT json_object_agg(stxname, pg_get_statisticsobjdef(oid))
    FROM pg_statistic_ext WHERE stxrelid = c.oid))
FROM pg_class c WHERE relkind != 'c' AND relnamespace = (SELECT to_regnamespace(%s)::oid)"""
"""`column_order` leaves out inherited columns, because a restore puts those first."""
ENUMS = """SELECT typname, array_agg(enumlabel::text ORDER BY enumsortorder)
FROM pg_enum JOIN pg_type t ON t.oid = enumtypid WHERE typnamespace = to_regnamespace(%s) GROUP BY typname"""
OBJECTS = """WITH own AS (SELECT to_regnamespace(%s)::oid AS space),
  members AS (SELECT classid, objid FROM pg_depend, own
    WHERE refclassid = 'pg_namespace'::regclass AND refobjid = space)
SELECT 'routines', oid::regprocedure::text, pg_get_functiondef(oid)
  FROM pg_proc JOIN members ON objid = oid AND classid = 'pg_proc'::regclass WHERE prokind != 'a'
UNION ALL SELECT 'rules', concat(ev_class::regclass, '.', rulename), pg_get_ruledef(oid, true)
  FROM pg_rewrite JOIN members ON objid = ev_class AND classid = 'pg_class'::regclass WHERE ev_type != '1'
UNION ALL SELECT 'types', typname, concat_ws('; ', nullif(typbasetype, 0)::regtype, typdefault,
    (SELECT rngsubtype::regtype FROM pg_range WHERE rngtypid = t.oid),
    (SELECT string_agg(concat(conname, ' ', pg_get_constraintdef(oid)), ', ' ORDER BY conname)
      FROM pg_constraint WHERE contypid = t.oid),
    (SELECT string_agg(concat(attname, ' ', atttypid::regtype), ', ' ORDER BY attnum)
      FROM pg_attribute WHERE attrelid = typrelid AND NOT attisdropped))
  FROM pg_type t JOIN members ON objid = oid AND classid = 'pg_type'::regclass
  WHERE typtype IN ('c', 'd', 'r')"""
"""The section, the name and the definition of each routine, rule and type. Only `pg_depend` has an index by
schema."""
OBJECT_SECTIONS = ("routines", "rules", "types")
BY_NAME = ("columns", "constraints", "triggers", "policies", "statistics")
SECTIONS = {
    "r": "tables",
    "p": "tables",
    "i": "indexes",
    "I": "indexes",
    "v": "views",
    "m": "materialized_views",
    "S": "sequences",
}
LOOKUPS = {
    "k1": "k1 > 2",
    "v1": "v1 = 1",
    "s1": "s1 = '1'",
    "a1": "a1 @> '{1}'",
    "r1": "r1 && '[2,150]'",
    "doc1": """doc1 @> '{"f1": 1}'""",
    "words1": "words1 @@ 'w1'",
    "point1": "point1 <@ box '(0,0),(5,5)'",
    "host1": "host1 <<= '10.0.0.0/27'",
}
"""A condition for each of the usual columns, which an index on it can serve."""
CRASHES = ("kill",)
_UNLOGGED = "unlogged data are neither crash-safe nor replicated"
_IN_ADVANCE = "a sequence logs values in advance"
MAY_DIFFER = {
    "tables/*/unlogged": MayDiffer(_UNLOGGED, CRASHES, between_replicas=True, only="shrink"),
    "sequences/*/unlogged": MayDiffer(_UNLOGGED, CRASHES, between_replicas=True),
    "sequences/*/position/rising": MayDiffer(_IN_ADVANCE, CRASHES, between_replicas=True, only="grow"),
    "sequences/*/position/falling": MayDiffer(_IN_ADVANCE, CRASHES, between_replicas=True, only="shrink"),
    "sequences/*/position/cycling": MayDiffer(_IN_ADVANCE, CRASHES, between_replicas=True),
}
COMMIT_SEQUENCES = """SELECT pg_logical_emit_message(true, 'stormcellar', '')
WHERE pg_current_wal_insert_lsn() > pg_current_wal_flush_lsn()
AND EXISTS (SELECT FROM pg_depend JOIN pg_sequence ON seqrelid = objid
  WHERE refclassid = 'pg_namespace'::regclass
  AND refobjid = (SELECT to_regnamespace(current_schema())::oid))"""
"""A rollback does not undo the change of a sequence, but a crash may do so until the next commit. This is
such a commit, so that each position in a dump is one that the server has promised to keep."""


class Schemas:
    """It needs a connection of its own, because it changes the `search_path`."""

    def __init__(self, connection: Any, settings: str) -> None:
        self.connection = connection
        self._space = ""
        connection.prepare_threshold = None  # the same text means another table in each schema
        if settings:
            connection.execute(f"{settings}; SET client_encoding = 'UTF8'")  # SQL_ASCII would give bytes

    def execute(self, space: Namespace, command: str) -> None:
        if space != self._space:
            with suppress(psycopg.errors.UniqueViolation, psycopg.errors.DuplicateSchema):
                self.connection.execute(f"CREATE SCHEMA IF NOT EXISTS {space}")
            self._enter(space)
        refusal = self._refusal_of(command)
        if refusal or "ROLLBACK" in command.upper():
            self._refusal_of(COMMIT_SEQUENCES)
        if refusal:
            raise Refused(refusal)

    def dump(self, space: Namespace) -> dict[str, Any]:
        self._enter(space)
        found: dict[str, Any] = {section: {} for section in (*SECTIONS.values(), "invalid_indexes")}
        with self._asserting():
            for name, kind, is_unlogged, is_populated, facts in self.connection.execute(RELATIONS, [space]):
                facts |= {part: facts[part] or {} for part in BY_NAME}
                if is_unlogged:
                    is_readable = not self.value("SELECT pg_is_in_recovery()")
                    facts["unlogged"] = self._contents(name, kind, facts) if is_readable else {}
                elif is_populated:
                    facts |= self._contents(name, kind, facts)
                is_invalid = facts["index"] and not facts["index"]["valid"]
                found["invalid_indexes" if is_invalid else SECTIONS.get(kind, "tables")][name] = facts
            found["enums"] = dict(self.connection.execute(ENUMS, [space]).fetchall())
            return found | self._objects(space)

    def _objects(self, space: Namespace) -> dict[str, Any]:
        found: dict[str, Any] = {section: {} for section in OBJECT_SECTIONS}
        for section, name, definition in self.connection.execute(OBJECTS, [space]):
            found[section][name] = definition
        return found

    def value(self, query: str, *parameters: object) -> Any:
        return self.connection.execute(query, parameters or None).fetchone()[0]

    def rows(self, query: str) -> list[str]:
        """The rows for a dump, sorted. The values stay as the server has sent them."""
        return rows_of(self.connection.execute(query).pgresult)

    def _position(self, sequence: str, definition: dict[str, Any]) -> dict[str, int]:
        """The next value, under the direction in which the sequence moves."""
        value, is_called = self.connection.execute(f"SELECT last_value, is_called FROM {sequence}").fetchone()
        step = definition["seqincrement"]
        direction = "rising" if step > 0 else "falling"
        return {"cycling" if definition["seqcycle"] else direction: value + step if is_called else value}

    def _contents(self, name: str, kind: str, facts: dict[str, Any]) -> dict[str, Any]:
        """The indexes must find the same rows as a scan. No index has the `ctid`, so that forces a scan."""
        relation = psycopg.sql.Identifier(name).as_string(self.connection)
        if kind == "S":
            return {"position": self._position(relation, json.loads(facts["definition"]))}
        if kind not in ("r", "m"):
            return {}
        conditions = [condition for column, condition in LOOKUPS.items() if column in facts["columns"]]
        counts = [
            f", ARRAY[count(*) FILTER (WHERE {each}), (SELECT count(*) FROM ONLY {relation} WHERE {each})]"
            for each in conditions
        ]
        _, *pairs = self.connection.execute(
            f"SELECT count(ctid){''.join(counts)} FROM ONLY {relation}"
        ).fetchone()
        for condition, (scanned, indexed) in zip(conditions, pairs, strict=True):
            assert scanned == indexed, (
                f"an index of {name} finds {indexed} of {scanned} rows with {condition}"
            )
        return {"rows": self.rows(f"SELECT * FROM ONLY {relation}")}

    def _enter(self, space: Namespace) -> None:
        self.connection.execute(f"SET search_path = {space}")
        self._space = space

    def _refusal_of(self, command: str) -> str | None:
        try:
            with self._asserting():
                self.connection.execute(command)
        except psycopg.Error as error:
            if not is_refusal(error):
                raise
            return error.diag.message_primary
        finally:
            if self.connection.info.transaction_status == psycopg.pq.TransactionStatus.INERROR:
                self.connection.execute("ROLLBACK")
        return None

    @contextmanager
    def _asserting(self) -> Iterator[None]:
        """Turns an internal error into a failed assertion."""
        try:
            yield
        except psycopg.Error as error:
            if self._is_internal(error):
                raise AssertionError(error.diag.message_primary) from None
            raise

    def _is_internal(self, error: Any) -> bool:
        """A missing file counts, too."""
        state, message = error.sqlstate or "", error.diag.message_primary
        return state.startswith(("XX", "58P01")) and message not in CONCURRENT_DEFINITIONS


def rows_of(result: Any) -> list[str]:
    columns = {result.fname(column).decode(): column for column in range(result.nfields)}
    return sorted(
        row_text({name: result.get_value(row, column) for name, column in columns.items()})
        for row in range(result.ntuples)
    )


def is_refusal(error: Any) -> bool:
    """Whether the server has sent the error, and has kept the connection."""
    return bool((error.diag.severity_nonlocalized or error.diag.severity) == "ERROR")


def back_up_and_restore(connection: Any, namespaces: Sequence[Namespace]) -> str:
    """Returns what `pg_restore` has complained about. The next dumps lack whatever it has not restored."""
    info = connection.info
    path = f"/usr/lib/postgresql/{info.server_version // 10000}/bin{os.pathsep}{os.environ.get('PATH', '')}"
    pg_dump, pg_restore = (shutil.which(name, path=path) for name in ("pg_dump", "pg_restore"))
    if not (pg_dump and pg_restore):
        raise Refused("this machine lacks pg_dump or pg_restore; add those of the server's release to PATH")
    database = make_conninfo(dbname=info.dbname, hostaddr=info.hostaddr)  # this overrides PGHOSTADDR
    login = ["--no-password", "-h", info.host, "-p", str(info.port), "-U", info.user, "-d", database]
    options: Any = {"env": {**os.environ, "PGPASSWORD": info.password}, "capture_output": True}
    schemas = [f"--schema={space}" for space in namespaces]
    backup = subprocess.run([pg_dump, *login, "--format=custom", "--compress=0", *schemas], **options)
    if backup.returncode:
        raise Refused(backup.stderr.decode(errors="replace").strip())
    for space in namespaces:
        connection.execute(f"DROP SCHEMA IF EXISTS {space} CASCADE")
    restore = subprocess.run([pg_restore, *login], input=backup.stdout, **options)
    return " ".join(restore.stderr.decode(errors="replace").split())
