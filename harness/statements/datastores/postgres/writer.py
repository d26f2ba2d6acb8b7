"""Puts earlier contents back into one database, in one transaction, and checks the result before it
commits."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final

from stormcellar.harness.statements.datastores.errors import NotRestorable
from stormcellar.harness.statements.datastores.postgres import tracking
from stormcellar.harness.statements.datastores.postgres.client import (
    PostgresClient,
    ServerError,
    identifier,
    quoted,
)
from stormcellar.harness.statements.datastores.postgres.reader import Reader
from stormcellar.harness.statements.datastores.postgres.rows import DatabaseContents, Table, fields_of
from stormcellar.harness.statements.datastores.postgres.schema import Definition, Relation

MOVES_MAX: Final = 1000
"""How many rows of one table a restore inserts again for the sake of their order. There is a limit because
each time, a unique index checks all earlier attempts."""

Insert = Callable[[Relation, Sequence[str]], str]
"""Returns the statement that fills an empty table with these records."""


def write(reader: Reader, now: DatabaseContents, wanted: DatabaseContents) -> None:
    """`now` has just been read. Raises OSError and `NotRestorable`, after which the
    caller must disconnect."""
    if _write_rows(reader, now, wanted):
        return
    now = reader.scan()
    locked: list[Relation] = []
    while True:
        now = _attempt(reader, now, wanted)
        wrong = [
            table.relation
            for name, table in now.tables.items()
            if any(reader.difference(table, wanted.tables.get(name)))
        ]
        if not wrong:
            reader.client.run("COMMIT")
            return
        if set(wrong) <= set(locked):
            raise NotRestorable(f"the rows of {wrong[0].name} differ after they have been put back")
        # The application has committed something meanwhile, so keep it out of those tables next time.
        locked += wrong
        names = [table.name for table in locked if table.kind in ("table", "unlogged table")]
        locks = [f"LOCK ONLY {name} IN SHARE ROW EXCLUSIVE MODE" for name in names]
        now = reader.scan("; ".join(locks))


def _write_rows(reader: Reader, now: DatabaseContents, wanted: DatabaseContents) -> bool:
    """The usual case, which reads back only the tables that it writes. That is enough if the schema is right,
    no trigger or rule of those tables can reach another one, nobody else commits meanwhile, and the rows land
    in their order. Otherwise it returns False, and leaves its transaction open."""
    if _lacking(now, wanted) or _lacking(wanted, now) or now.tables.keys() != wanted.tables.keys():
        reader.client.run("BEGIN")
        return False
    differing = [table.relation for name, table in now.tables.items() if table != wanted.tables[name]]
    written = reader.read_back("; ".join(["BEGIN", *_statements(reader, now, wanted, _insert)]), differing)
    if written is None or any(table.is_guarded for table in differing):
        return False
    if not all(_is_restored(reader, table, wanted.tables[name]) for name, table in written.items()):
        return False
    reader.client.run("COMMIT")
    return True


def _is_restored(reader: Reader, now: Table, wanted: Table) -> bool:
    """The order counts wherever we know it, because it decides what a query without `ORDER BY` gets first."""
    if now.relation.tracking or wanted.relation.tracking:
        return not any(reader.difference(now, wanted))
    return now.rows == wanted.rows


def _attempt(reader: Reader, now: DatabaseContents, wanted: DatabaseContents) -> DatabaseContents:
    if _lacking(now, wanted) or _lacking(wanted, now):
        now = _reshape(reader, now, wanted)
    return reader.scan("; ".join(_statements(reader, now, wanted, _insert_in_order)))


def _statements(reader: Reader, now: DatabaseContents, wanted: DatabaseContents, insert: Insert) -> list[str]:
    """Those that write the rows and the sequences, and make the objects that need the rows."""
    statements: list[str] = []
    for name, table in wanted.tables.items():
        present = now.tables.get(name)
        if present is None or present.relation.fields != table.relation.fields:
            raise NotRestorable(f"the application has changed the schema, and {name} cannot be made again")
        if present != table:
            statements += _unguarded(present.relation, list(_rewrite(reader, present, table, insert)))
    statements += [definition.create for definition in _lacking(now, wanted)]
    statements += [
        f"SELECT setval({quoted(name)}, {sequence.value}, {sequence.is_called})"
        for name, sequence in wanted.sequences.items()
        if sequence != now.sequences.get(name)
    ]
    if any(table.relation.tracking for table in now.tables.values()):
        statements.append(tracking.COMPACT)
    return statements


def _lacking(contents: DatabaseContents, other: DatabaseContents) -> list[Definition]:
    """The objects that only the other contents have."""
    if contents.schema is other.schema:
        return []
    present = set(contents.schema)
    return [definition for definition in other.schema if definition not in present]


def _reshape(reader: Reader, now: DatabaseContents, wanted: DatabaseContents) -> DatabaseContents:
    """Drops each object that differs, with all that depends on it, and makes those that the rows need."""
    missing = _lacking(_drop_extra(reader, now, wanted), wanted)
    if lost := [definition.name for definition in missing if not definition.create]:
        raise NotRestorable(f"the application has changed the schema, and {lost[0]} cannot be made again")
    failed = _create(reader.client, [definition for definition in missing if not definition.needs_rows])
    if failed:
        # A view may rely on a primary key, for example, which we would otherwise make after the rows.
        later = [definition for definition in missing if definition.needs_rows]
        failed = _create(reader.client, [*failed, *later])
    for definition, error in failed.items():
        if not definition.needs_rows:
            raise NotRestorable(
                f"the application has changed the schema, and {definition.name} cannot be made again "
                f"({error})"
            )
    return reader.scan()


def _drop_extra(reader: Reader, now: DatabaseContents, wanted: DatabaseContents) -> DatabaseContents:
    """It takes several rounds, because a type takes its columns with it, and then their tables differ."""
    dropped: set[Definition] = set()
    while extra := [definition for definition in _lacking(wanted, now) if definition not in dropped]:
        names = {definition.name for definition in extra}
        for table in now.tables.values():
            if names & {table.relation.name, table.relation.root}:
                reader.all_rows(table)  # a later restore may want them back
        now = reader.scan("; ".join(definition.drop for definition in reversed(extra)))
        dropped.update(extra)
    return now


def _create(client: PostgresClient, definitions: Sequence[Definition]) -> dict[Definition, ServerError]:
    """Makes these objects, and returns those that the server refuses. An object may need a later one, so the
    refused ones are tried again for as long as that helps."""
    failed = {}
    for definition in definitions:
        try:
            client.run(f"SAVEPOINT creation; {definition.create}; RELEASE creation")
        except ServerError as error:
            if error.is_contention:
                raise
            client.run("ROLLBACK TO creation; RELEASE creation")
            failed[definition] = error
    return _create(client, list(failed)) if 0 < len(failed) < len(definitions) else failed


def _rewrite(reader: Reader, now: Table, wanted: Table, insert: Insert) -> Iterator[str]:
    table = now.relation
    extra, missing = reader.difference(now, wanted)
    if table.kind == "large objects":
        for oid, _, _ in map(fields_of, extra):
            yield f"SELECT lo_unlink({oid})"
        for oid, data, owner in map(fields_of, missing):
            yield (
                f"SELECT lo_from_bytea({oid}, {quoted(data or '')}); ALTER LARGE OBJECT {oid} "
                f"OWNER TO {owner}"
            )
    elif table.tracking or wanted.relation.tracking or now.rows[: len(wanted.rows)] == wanted.rows:
        if extra:
            yield _delete(table, extra)
        if missing:
            yield _insert(table, missing.elements())
    else:
        yield f"DELETE FROM {table.source}"
        yield insert(table, wanted.rows)


def _insert(table: Relation, records: Iterable[str]) -> str:
    return _insert_array(table, _array(records))


def _insert_in_order(table: Relation, records: Sequence[str]) -> str:
    """The server may put a row before the previous one: into the place of an old version that it has just
    cleared away, or into the rest of an earlier page. We delete such a row, and insert it again. The deleted
    version keeps that place until we commit, so the row ends up behind the others."""
    insert = _insert_array(table, "ARRAY[stormcellar.record]")
    body = f"""#variable_conflict use_column
    <<stormcellar>> DECLARE record text; place tid; previous tid := '(0,0)'; moves int := 0;
    BEGIN
        FOREACH record IN ARRAY {_array(records)} LOOP
            LOOP
                {insert} RETURNING ctid INTO place;
                EXIT WHEN place > previous OR moves = {MOVES_MAX};
                DELETE FROM {table.source} WHERE ctid = stormcellar.place;
                moves := moves + 1;
            END LOOP;
            previous := place;
        END LOOP;
    END"""
    return f"DO {quoted(body)}"


def _array(records: Iterable[str]) -> str:
    return f"ARRAY[{', '.join(map(quoted, records))}]"


def _insert_array(table: Relation, array: str) -> str:
    columns = ", ".join(map(identifier, table.columns))
    target = f"{table.name} ({columns})" if columns else table.name
    rows = f"unnest({array}::{table.row_type}[])"
    return f"INSERT INTO {target} OVERRIDING SYSTEM VALUE SELECT {columns} FROM {rows}"


def _delete(table: Relation, records: Counter[str]) -> str:
    """The log knows where the rows of a tracked table are, so we only search all of it if they have moved, as
    after `VACUUM FULL`."""

    def places(condition: str) -> str:
        return f"""ARRAY(SELECT place FROM (
            SELECT t.ctid AS place, extra.copies,
                row_number() OVER (PARTITION BY extra.record ORDER BY t.ctid DESC)
            FROM {table.source} t JOIN stormcellar_extra extra ON extra.record = {table.record("t")}
            WHERE {condition}) found WHERE row_number <= copies)"""

    found = places("true")
    if table.tracking:
        logged = places(f"t.ctid = ANY(ARRAY(SELECT place {tracking.entries(table)}))")
        complete = f"SELECT places FROM (SELECT {logged} AS places OFFSET 0) logged"
        found = f"coalesce(({complete} WHERE cardinality(places) = {records.total()}), {found})"
    values = ", ".join(f"({quoted(record)}, {copies})" for record, copies in records.items())
    return (
        f"WITH stormcellar_extra (record, copies) AS (VALUES {values}) "
        f"DELETE FROM {table.source} WHERE ctid = ANY({found})"
    )


def _unguarded(table: Relation, statements: Sequence[str]) -> Sequence[str]:
    """No statement writes to a materialized view, or skips a check. So the catalog calls the relation a plain
    table while we write. Nobody else sees that, because it is undone before the commit."""
    if table.kind == "materialized view":
        before, after = "relkind = 'r', relhasrules = false", "relkind = 'm', relhasrules = true"
    elif table.is_guarded:
        checks = f"SELECT count(*) FROM pg_constraint WHERE conrelid = {table.oid} AND contype = 'c'"
        triggers = f"SELECT FROM pg_trigger WHERE tgrelid = {table.oid}"
        before = f"relchecks = 0, relhastriggers = {bool(table.tracking)}"
        after = f"relchecks = ({checks}), relhastriggers = EXISTS ({triggers})"
    else:
        return statements
    first, last = (f"UPDATE pg_class SET {values} WHERE oid = {table.oid}" for values in (before, after))
    return [first, *statements, last]
