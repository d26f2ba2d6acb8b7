"""Reads the contents of one database of a server. It only fetches the tables that have changed."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Final, cast

from stormcellar.harness.statements.datastores.errors import NotRestorable
from stormcellar.harness.statements.datastores.postgres import tracking
from stormcellar.harness.statements.datastores.postgres.client import (
    Login,
    PostgresClient,
    ServerError,
    quoted,
)
from stormcellar.harness.statements.datastores.postgres.rows import DatabaseContents, Table
from stormcellar.harness.statements.datastores.postgres.schema import (
    FINGERPRINT,
    VERSION,
    Relation,
    Schema,
    read_schema,
)
from stormcellar.harness.statements.datastores.sequences import SequenceState

_STAMP: Final = """
SELECT pg_current_snapshot() || ' ' || (
    SELECT coalesce(sum(hashtext(seqrelid || ' ' || pg_sequence_last_value(seqrelid))), 0) FROM pg_sequence
    WHERE (SELECT relpersistence FROM pg_class WHERE oid = seqrelid) != 't')"""
"""The snapshot changes whenever a transaction ends that has written to any database. Only a sequence can move
without one."""
_DATABASES: Final = """
SELECT datname, pg_stat_get_db_numbackends(oid) FROM pg_database WHERE datallowconn AND NOT datistemplate
ORDER BY datname != current_database(), datname"""
_WRITERS: Final = """
SELECT backend_xid FROM pg_stat_get_activity(NULL) WHERE backend_type = 'client backend'
    AND backend_xid IS NOT NULL
UNION ALL SELECT transaction FROM pg_prepared_xact()"""
"""A transaction gets an id when it first writes or locks a row."""
_SESSION: Final = f"""
SET role = NONE; SET session_replication_role = replica; SET lock_timeout = '300ms';
SET statement_timeout = 0;
SET idle_in_transaction_session_timeout = 0; SET synchronous_commit = on; SET log_min_messages = fatal;
SET default_transaction_read_only = off; SET default_transaction_isolation = 'read committed';
SET max_parallel_workers_per_gather = 0; SET jit = off; SET check_function_bodies = off;
SET client_min_messages = error; {"; ".join(tracking.FORMATS)};
PREPARE fingerprint AS {FINGERPRINT}; PREPARE versions AS SELECT; PREPARE stamp AS {_STAMP};
PREPARE databases AS {_DATABASES}; PREPARE writers AS {_WRITERS}"""
"""As a replica, the session runs no triggers and checks no foreign keys. It gives up on a lock before the
server looks for deadlocks, so that the application never becomes the victim of one."""


class Reader:
    """The methods raise OSError and `NotRestorable`."""

    def __init__(self, login: Login) -> None:
        self._login = login
        self._client: PostgresClient | None = None
        self._fingerprint = ""
        self._schema = Schema()
        self._is_prepared = False
        self._tables: dict[str, Table] = {}
        self._versions: dict[str, str] = {}
        """For each of `_tables`, a value that changes with any of its rows."""
        self._snapshot = ""
        """Says which transactions had ended at the last `read`."""
        self._untrackable: set[str] = set()
        """The large tables that a transaction had locked when we wanted to track them."""
        self._first_rows: dict[int, Counter[str]] = {}

    @property
    def client(self) -> PostgresClient:
        if self._client is None:
            self._client, self._is_prepared = PostgresClient(self._login), False
            self._client.run(_SESSION)
        return self._client

    @property
    def is_connected(self) -> bool:
        return self._client is not None

    def disconnect(self) -> None:
        if self._client is not None:
            self._client.close()
        self._client = None

    def reset(self) -> None:
        """Also forgets the versions, because a server that has crashed may give them out again."""
        self.disconnect()
        self._fingerprint = ""

    def poll(self) -> tuple[str, list[list[str]]]:
        """A stamp that changes with the contents of the whole server, and each of its databases with the
        number of its sessions."""
        [stamp], *databases = self.client.texts("EXECUTE stamp; EXECUTE databases")
        return stamp, databases

    def writers(self) -> set[str]:
        """The open transactions of the whole server that have written or locked a row."""
        return {id for [id] in self.client.texts("EXECUTE writers")}

    def read(self) -> DatabaseContents:
        """Returns what was committed at one moment."""
        return self.scan("BEGIN ISOLATION LEVEL REPEATABLE READ", "COMMIT")

    def scan(self, first: str = "", last: str = "") -> DatabaseContents:
        """Reads within a transaction. The statements `first` and `last` travel with our own, because round
        trips are what costs time in the simulator."""
        versions = self._read_versions(first)
        while large := [table for table in self._schema.relations if not versions[table.name]]:
            for table in large:
                self._track(table)
            versions = self._read_versions("")
        changed = [
            table
            for table in self._schema.relations
            if versions[table.name] != self._versions.get(table.name)
        ]
        self._snapshot = self._fetch(changed, last=last)
        self._versions = versions
        sequences = {}
        for name, (bounds, feeds) in self._schema.sequences.items():
            value, is_called = versions[name].split()
            sequences[name] = SequenceState(int(value), is_called == "true", bounds, feeds)
        return DatabaseContents(dict(self._tables), sequences, self._schema.definitions)

    def read_back(self, writes: str, tables: Sequence[Relation]) -> Mapping[str, Table] | None:
        """Sends statements that write only these tables, and returns the tables as they are then. Returns
        None if the server reports that another transaction has ended since the last `read`, because that may
        have changed any table."""
        for table in tables:
            self._versions.pop(table.name, None)
        snapshot = self._fetch(tables, first=writes)
        return (
            {table.name: self._tables[table.name] for table in tables} if snapshot == self._snapshot else None
        )

    def difference(self, old: Table | None, new: Table | None) -> tuple[Counter[str], Counter[str]]:
        """The records that only the old version of a table has, and those that only the new one has."""
        if old is new:
            return Counter(), Counter()
        if old and new and old.relation.tracking == new.relation.tracking:
            before, after = old.counts(), new.counts()
        else:
            before, after = self.all_rows(old), self.all_rows(new)
        if old and new and old.relation.fields != new.relation.fields:
            return before, after
        return before - after, after - before

    def all_rows(self, table: Table | None) -> Counter[str]:
        """This reads the old rows of a tracked table once. They are only needed to compare it with a time at
        which it was small or did not exist."""
        if table is None:
            return Counter()
        id = table.relation.tracking
        if id and id not in self._first_rows:
            tracked = [relation for relation in self._schema.relations if relation.tracking == id]
            if not tracked:
                raise NotRestorable(
                    f"the application has altered or dropped {table.relation.name}, which has more than "
                    f"{tracking.ROWS_UNTRACKED} rows, so its earlier rows are no longer known"
                )
            counts = Counter[str]()
            for record, weight in self.client.texts(tracking.first_rows(tracked[0])):
                counts[record] += int(weight)
            self._first_rows[id] = counts
        return self._first_rows.get(id, Counter()) + table.counts()

    def _read_versions(self, first: str) -> dict[str, str]:
        [fingerprint] = self.client.texts(f"{first}; EXECUTE fingerprint")[-1]
        if fingerprint != self._fingerprint:
            self._schema = read_schema(self.client)
            self._fingerprint, self._is_prepared = fingerprint, False
            self._tables, self._versions = {}, {}
        if not self._is_prepared:
            queries = [self._version(table) for table in self._schema.relations]
            queries += [
                f"SELECT last_value || ' ' || is_called FROM {name}" for name in self._schema.sequences
            ]
            listed = ", ".join(f"({query})" for query in queries)
            self.client.run(
                f"DEALLOCATE versions; PREPARE versions AS SELECT array_to_string(ARRAY[{listed}], ',')"
            )
            self._is_prepared = True
        [[versions]] = self.client.texts("EXECUTE versions")
        names = [*(table.name for table in self._schema.relations), *self._schema.sequences]
        return dict(zip(names, versions.split(","), strict=True))

    def _version(self, table: Relation) -> str:
        """The query for a table's version, which is empty if the table should be tracked from now on."""
        if table.tracking:
            return f"SELECT {VERSION}::text {tracking.entries(table)}"
        if table.kind == "large objects":
            return (
                f"SELECT {VERSION} || ' ' || (SELECT {VERSION} FROM pg_largeobject) FROM "
                f"pg_largeobject_metadata"
            )
        if table.kind != "table" or table.name in self._untrackable:
            return f"SELECT {VERSION}::text FROM {table.source}"
        return (
            f"SELECT CASE WHEN count(*) > {tracking.ROWS_UNTRACKED} THEN '' ELSE {VERSION}::text END "
            f"FROM (SELECT xmin, ctid FROM {table.source} LIMIT {tracking.ROWS_UNTRACKED + 1}) t"
        )

    def _track(self, table: Relation) -> None:
        try:
            self.client.run(f"SAVEPOINT tracking; {tracking.start(table)}; RELEASE tracking")
        except ServerError as error:
            if not error.is_contention:
                raise
            self.client.run("ROLLBACK TO tracking")
            self._untrackable.add(table.name)
            self._is_prepared = False

    def _fetch(self, tables: Sequence[Relation], first: str = "", last: str = "") -> str:
        """Returns the server's snapshot. Rows that the statements `first` return are dropped."""
        queries = []
        for table in tables:
            whole = f"SELECT {table.record('t')}, 1 FROM {table.source} t"
            rows = tracking.net_changes(table) if table.tracking else whole
            queries.append(f"SELECT {quoted(table.name)}, * FROM ({rows}) found")
        added: dict[str, list[str]] = {table.name: [] for table in tables}
        removed: dict[str, list[str]] = {table.name: [] for table in tables}
        answer = self.client.run("; ".join([first, *queries, "SELECT pg_current_snapshot()", last]))
        ours = answer.results[-len(queries) - 1 - bool(last)]
        *rows_found, [snapshot] = cast(list[tuple[str, ...]], answer.rows[ours.first_row :])
        for name, record, weight in rows_found:
            side = added if int(weight) > 0 else removed
            side[name] += [record] * abs(int(weight))
        for table in tables:
            self._tables[table.name] = Table(table, tuple(added[table.name]), tuple(removed[table.name]))
        return snapshot
