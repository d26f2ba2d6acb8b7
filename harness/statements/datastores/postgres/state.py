"""The contents of all databases of a PostgreSQL server."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import TypeVar

from stormcellar.checkers.serial.changes import Change
from stormcellar.harness.statements.datastores.catalog import Catalog
from stormcellar.harness.statements.datastores.pairing import Keyed, paired
from stormcellar.harness.statements.datastores.patience import PATIENCE_S, Patience
from stormcellar.harness.statements.datastores.postgres.catalog import read_facts
from stormcellar.harness.statements.datastores.postgres.client import Login, identifier
from stormcellar.harness.statements.datastores.postgres.reader import Reader
from stormcellar.harness.statements.datastores.postgres.rows import DatabaseContents, Row
from stormcellar.harness.statements.datastores.postgres.schema import Relation
from stormcellar.harness.statements.datastores.postgres.writer import write
from stormcellar.harness.statements.datastores.sequences import Shifts

PostgresContents = Mapping[str, DatabaseContents]
"""By the names of the databases."""
T = TypeVar("T")


class PostgresState:
    """Implements `State`. It connects again after a crash of the server, and waits up to `patience_s` for
    the application's transactions."""

    def __init__(self, login: Login, patience_s: float = PATIENCE_S, shifts: Shifts | None = None) -> None:
        """With `shifts`, it is one of several states that share them, and only covers the login's
        database."""
        self._is_one_of_several = shifts is not None
        self._login = login
        self._patience = Patience("PostgreSQL", patience_s, self.close)
        self._main = Reader(login)
        self._readers = {login.database: self._main}
        self._in_use: set[str] = set()
        """The databases to which the application is connected."""
        self._stamp = ""
        self._contents: PostgresContents = {}
        """What was read when the server had this `_stamp`."""
        self._apart: set[str] = set()
        self._shifts = shifts or Shifts()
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
            self._public_name(name, self._root(table.relation)): table.relation.columns
            for name, database in self.read().items()
            for table in database.tables.values()
        }

    def rows(self, contents: PostgresContents, table: str) -> list[Keyed]:
        found = []
        for name, database in contents.items():
            for own in database.tables.values():
                if self._public_name(name, self._root(own.relation)) == table:
                    found += [Row(own.relation, record).parsed() for record in own.rows]
        return found

    def expired(self, before: PostgresContents, after: PostgresContents) -> PostgresContents:
        return after

    def is_busy(self) -> bool:
        return bool(self._patiently(self._main.writers))

    def keep_apart(self, names: Collection[str]) -> None:
        self._apart = {*names, *(name.rpartition(".")[0] for name in names)}

    def catalog(self) -> Catalog:
        return self._patiently(
            lambda: Catalog(read_facts(self._readers[name].client) for name in self._read())
        )

    def close(self) -> None:
        self._stamp = ""
        for reader in self._readers.values():
            reader.reset()

    def _patiently(self, work: Callable[[], T]) -> T:
        try:
            return self._patience.complete(work)
        finally:
            self._leave_unused()

    def _leave_unused(self) -> None:
        """Our connection would keep the application from dropping or copying a database."""
        for name, reader in self._readers.items():
            if name not in (self._login.database, "postgres", *self._in_use):
                reader.disconnect()

    def _read(self) -> PostgresContents:
        stamp, databases = self._main.poll()
        if self._is_one_of_several:
            databases = databases[:1]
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
                    gone[self._root(old[name].relation)].append(Row(old[name].relation, record))
                for record in only_new.elements():
                    added[self._root(new[name].relation)].append(Row(new[name].relation, record))
            for root in sorted({*gone, *added}):
                yield from paired(
                    self._public_name(database, root),
                    map(Row.parsed, gone[root]),
                    map(Row.parsed, added[root]),
                )

    def _root(self, table: Relation) -> str:
        return table.name if table.name.replace('"', "") in self._apart else table.root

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
        self._patience.wait_for(self._main.writers)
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
