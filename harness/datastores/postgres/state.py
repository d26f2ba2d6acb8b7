"""The contents of all databases of a PostgreSQL server."""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import Final, TypeVar

from stormcellar.checkers.serial.changes import Change
from stormcellar.harness.datastores.catalog import Catalog
from stormcellar.harness.datastores.errors import NotRestorable
from stormcellar.harness.datastores.postgres.catalog import read_facts
from stormcellar.harness.datastores.postgres.client import Login, ServerError, identifier
from stormcellar.harness.datastores.postgres.reader import Reader
from stormcellar.harness.datastores.postgres.rows import DatabaseContents, Row, paired
from stormcellar.harness.datastores.postgres.sequences import Shifts
from stormcellar.harness.datastores.postgres.writer import write

PATIENCE_S: Final = 20.0
_POLL: Final = """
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

PostgresContents = Mapping[str, DatabaseContents]
"""By the names of the databases."""
T = TypeVar("T")


class PostgresState:
    """Implements `State`. It connects again after a crash of the server, and waits up to `patience_s` for
    the application's transactions. It never ends one, because the application would then fail through no
    fault of its own."""

    def __init__(self, login: Login, patience_s: float = PATIENCE_S) -> None:
        self._login = login
        self._patience_s = patience_s
        self._main = Reader(login)
        self._readers = {login.database: self._main}
        self._in_use: set[str] = set()
        """The databases to which the application is connected."""
        self._stamp = ""
        self._contents: PostgresContents = {}
        """What was read when `_POLL` returned `_stamp`."""
        self._standing: set[str] = set()
        """The transactions for which we have already waited in vain, such as one that holds a leader's
        lock."""
        self._shifts = Shifts()
        self._homes: dict[str, str] = {}
        """For each name of a table, the first database in which we have seen it."""

    def read(self) -> PostgresContents:
        return self._patiently(self._read)

    def changes(self, before: PostgresContents, after: PostgresContents) -> list[Change]:
        """The rows of a partition count as rows of the partitioned table."""
        return self._patiently(lambda: list(self._changes(before, after)))

    def restore(self, contents: PostgresContents, *, shift_ids: bool | Collection[str] = False) -> None:
        if shift_ids:
            contents = {name: self._shifted(name, database, shift_ids) for name, database in contents.items()}
        self._patiently(lambda: self._restore(contents))

    def columns(self) -> Mapping[str, Sequence[str]]:
        return {
            self._public_name(name, table.relation.root): table.relation.columns
            for name, database in self.read().items()
            for table in database.tables.values()
        }

    def expired(self, before: PostgresContents, after: PostgresContents) -> PostgresContents:
        return after

    def is_busy(self) -> bool:
        return bool(self._patiently(self._writers))

    def catalog(self) -> Catalog:
        return self._patiently(
            lambda: Catalog(read_facts(self._readers[name].client) for name in self._read())
        )

    def close(self) -> None:
        self._stamp = ""
        for reader in self._readers.values():
            reader.reset()

    def _patiently(self, work: Callable[[], T]) -> T:
        """Repeats the work while locks are in its way. It is also repeated once after any other error,
        because the server may have restarted, or a table may have been dropped just then."""
        end_s, has_failed = time.monotonic() + self._patience_s, False
        while True:
            try:
                return work()
            except (OSError, NotRestorable) as error:
                self.close()
                if isinstance(error, ServerError) and error.is_contention:
                    if time.monotonic() >= end_s:
                        raise NotRestorable(
                            f"a transaction of the application has kept its locks for {self._patience_s:g} s"
                        ) from None
                elif not has_failed:
                    has_failed = True
                elif isinstance(error, OSError):
                    raise NotRestorable(f"PostgreSQL cannot be reached: {error}") from None
                else:
                    raise
            finally:
                self._leave_unused()

    def _leave_unused(self) -> None:
        """Our connection would keep the application from dropping or copying a database."""
        for name, reader in self._readers.items():
            if name not in (self._login.database, "postgres", *self._in_use):
                reader.disconnect()

    def _read(self) -> PostgresContents:
        [stamp], *databases = self._main.client.texts(f"{_POLL}; {_DATABASES}")
        self._in_use = set()
        for name, sessions in databases:
            reader = self._readers.setdefault(name, Reader(self._login._replace(database=name)))
            if int(sessions) > int(reader.is_connected):
                self._in_use.add(name)
        if stamp != self._stamp:
            self._contents = {name: self._readers[name].read() for name, _ in databases}
            self._stamp = stamp
            for name, database in self._contents.items():
                for table in database.tables.values():
                    self._homes.setdefault(table.relation.root, name)
        return self._contents

    def _changes(self, before: PostgresContents, after: PostgresContents) -> Iterator[Change]:
        for database in {**before, **after}:
            old, new = (side.get(database, DatabaseContents()).tables for side in (before, after))
            gone, added = defaultdict[str, list[Row]](list), defaultdict[str, list[Row]](list)
            for name in {**old, **new}:
                if old.get(name) == new.get(name):
                    continue
                only_old, only_new = self._readers[database].difference(old.get(name), new.get(name))
                for record in only_old.elements():
                    gone[old[name].relation.root].append(Row(old[name].relation, record))
                for record in only_new.elements():
                    added[new[name].relation.root].append(Row(new[name].relation, record))
            for root in sorted({*gone, *added}):
                yield from paired(self._public_name(database, root), gone[root], added[root])

    def _public_name(self, database: str, table: str) -> str:
        """It only begins with the database if another one has a table of the same name."""
        name = table.replace('"', "")
        return name if self._homes.get(table, database) == database else f"{database}.{name}"

    def _shifted(
        self, name: str, database: DatabaseContents, tables: bool | Collection[str]
    ) -> DatabaseContents:
        sequences = dict(database.sequences)
        for key, sequence in database.sequences.items():
            moved = self._shifts.shifted((name, key), sequence)  # so that no distance depends on `tables`
            if isinstance(tables, bool) or any(
                self._public_name(name, fed) in tables for fed in sequence.feeds
            ):
                sequences[key] = moved
        return database._replace(sequences=sequences)

    def _restore(self, contents: PostgresContents) -> None:
        self._wait_for_writers()
        now = self._read()
        if now.keys() != contents.keys():
            for name in sorted(now.keys() - contents.keys()):
                for table in now[name].tables.values():
                    self._readers[name].all_rows(table)  # a later restore may want them back
                self._readers[name].reset()
                self._main.client.run(f"DROP DATABASE {identifier(name)}")
            for name in sorted(contents.keys() - now.keys()):
                self._main.client.run(f"CREATE DATABASE {identifier(name)}")
            now = self._read()
        for name, database in contents.items():
            if now[name] != database:
                self._stamp = ""
                write(self._readers[name], now[name], database)

    def _writers(self) -> set[str]:
        return {id for [id] in self._main.client.texts(_WRITERS)}

    def _wait_for_writers(self) -> None:
        """What an open transaction has written would otherwise appear after the restore."""
        end_s, pause_s = time.monotonic() + self._patience_s, 0.005
        awaited = self._writers() - self._standing
        while awaited and time.monotonic() < end_s:
            time.sleep(pause_s)
            pause_s = min(2 * pause_s, 0.2)
            awaited &= self._writers()
        self._standing |= awaited
