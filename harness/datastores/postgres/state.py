"""The rows and sequences of a PostgreSQL database.

Tables are copied in the text format of `COPY`, which keeps every value exactly and keeps the order of the
rows. Only the tables that have changed are read or rewritten, so a restore takes a few milliseconds.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Final, NamedTuple

from stormcellar.harness.datastores.errors import NotRestorable
from stormcellar.harness.datastores.postgres.client import Answer, Login, PostgresClient

_SESSION: Final = (
    "SET session_replication_role = replica; SET lock_timeout = '2s'; SET statement_timeout = 0;"
    "SET idle_in_transaction_session_timeout = 0; SET synchronous_commit = on; SET TimeZone = 'UTC';"
    "SET DateStyle = 'ISO'; SET default_transaction_read_only = off"
)
"""As a replica, the session runs no triggers and checks no foreign keys."""
_OWN: Final = (
    "FROM pg_class c WHERE c.oid >= 16384 AND relpersistence != 't' AND relkind IN ('r', 'S', 'i', 'v', 'p')"
)
"""Lower object ids belong to PostgreSQL itself."""
_SCHEMA: Final = (
    f"SELECT '', md5(coalesce(string_agg(c.oid || ':' || relnatts, ',' ORDER BY c.oid), '')) {_OWN}"
)
_RELATIONS: Final = f"""
SELECT c.oid::regclass::text, relkind,
    (SELECT json_agg(attname ORDER BY attnum) FROM pg_attribute
     WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped AND attgenerated = ''),
    (SELECT json_agg(attname ORDER BY attnum) FROM pg_index JOIN pg_attribute
     ON attrelid = indrelid AND attnum = ANY(indkey)
     WHERE indrelid = c.oid AND indisunique AND indpred IS NULL AND indexprs IS NULL
     GROUP BY indexrelid, indisprimary HAVING bool_and(attnotnull)
     ORDER BY indisprimary DESC, indexrelid LIMIT 1)
{_OWN} AND relkind IN ('r', 'S') ORDER BY 1"""


class Table(NamedTuple):
    """`key` has the columns of the primary key, or else of a unique index. `data` has a line for each row, as
    `COPY` writes it."""

    columns: tuple[str, ...]
    key: tuple[str, ...]
    data: bytes = b""


class PostgresContents(NamedTuple):
    """Tables and sequences by their names in SQL. A sequence's value is the arguments for `setval`. `schema`
    changes whenever a table, an index or a column is added or removed."""

    tables: Mapping[str, Table]
    sequences: Mapping[str, str]
    schema: str


class PostgresState:
    """The methods raise `NotRestorable`. They connect again after a crash of the server."""

    def __init__(self, login: Login) -> None:
        self._login = login
        self._client: PostgresClient | None = None
        self._schema = ""
        self._tables: dict[str, Table] = {}
        self._sequences: list[str] = []
        self._versions: dict[str, str] = {}
        """For each table, a value that changes with any of its rows, as of the `data` in `_tables`."""

    def read(self) -> PostgresContents:
        """Returns what is committed."""
        versions = self._read_versions()
        if changed := [name for name in self._tables if versions[name] != self._versions.get(name)]:
            copies = self._run(";".join(f"COPY {name} TO STDOUT" for name in changed)).copies
            for name, data in zip(changed, copies, strict=True):
                self._tables[name] = self._tables[name]._replace(data=data)
        self._versions = versions
        return PostgresContents(
            dict(self._tables), {it: versions[it] for it in self._sequences}, self._schema
        )

    def restore(self, saved: PostgresContents) -> None:
        now = self.read()
        if now.schema != saved.schema:
            raise NotRestorable("the application has changed the schema of its database")
        changed = {name: it.data for name, it in saved.tables.items() if it.data != now.tables[name].data}
        statements = [f"DELETE FROM ONLY {name}; COPY {name} FROM STDIN" for name in changed]
        statements += [
            f"SELECT setval({_literal(name)}, {value})"
            for name, value in saved.sequences.items()
            if value != now.sequences[name]
        ]
        if statements:
            self._run(";".join(statements), changed.values())

    def close(self) -> None:
        if self._client is not None:
            self._client.close()
        self._client, self._schema = None, ""

    def _read_versions(self) -> dict[str, str]:
        if self._schema:
            with suppress(NotRestorable):  # a table is gone, or the server was restarted
                if (versions := self._current_versions())[""] == self._schema:
                    return versions
        self._learn_schema()
        versions = self._current_versions()
        self._schema = versions[""]
        return versions

    def _current_versions(self) -> dict[str, str]:
        return {str(name): str(version) for name, version in self._run("EXECUTE versions").rows}

    def _learn_schema(self) -> None:
        """Each new version of a row has the id of its transaction in `xmin`, which only grows."""
        self.close()
        self._tables, self._sequences, self._versions = {}, [], {}
        for name, kind, columns, key in self._run(_RELATIONS).rows:
            if kind == "S":
                self._sequences.append(str(name))
            else:
                names = (tuple(json.loads(text or "[]")) for text in (columns, key))
                self._tables[str(name)] = Table(next(names), next(names))
        queries = [
            *(
                f"SELECT {_literal(it)}, count(*) || ':' || coalesce(sum(xmin::text::int8), 0) FROM ONLY {it}"
                for it in self._tables
            ),
            *(f"SELECT {_literal(it)}, last_value || ',' || is_called FROM {it}" for it in self._sequences),
        ]
        self._run(f"PREPARE versions AS {' UNION ALL '.join([_SCHEMA, *queries])}")

    def _run(self, sql: str, copies: Iterable[bytes] = ()) -> Answer:
        try:
            if self._client is None:
                self._client = PostgresClient(self._login)
                self._client.run(_SESSION)
            return self._client.run(sql, copies)
        except OSError as error:
            self.close()
            raise NotRestorable(f"PostgreSQL cannot be reached: {error}") from None


def _literal(text: str) -> str:
    return "E'" + text.replace("\\", "\\\\").replace("'", "''") + "'"
