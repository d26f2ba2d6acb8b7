"""A private MariaDB or MySQL."""

from __future__ import annotations

import pickle
import re
import signal
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from importlib import import_module
from typing import Any, Final

from stormcellar.harness.core.interleaving.gate import LockProbe
from stormcellar.harness.definitions.service.mysql import MySQL
from stormcellar.harness.races.replay import sockets
from stormcellar.harness.races.replay.databases.base import (
    REPLAYS,
    Mixing,
    fetch,
    mixed_rows,
)
from stormcellar.harness.races.replay.databases.server import PrivateServer
from stormcellar.harness.races.replay.hook import Statement
from stormcellar.harness.statements.datastores.errors import NotRestorable
from stormcellar.harness.statements.datastores.mysql.client import TIMEOUT_S, MySQLClient, Row, identifier
from stormcellar.harness.statements.datastores.mysql.schema import IS_OWN, Layout, read_structure
from stormcellar.harness.statements.datastores.mysql.state import MySQLContents, MySQLState, Stored
from stormcellar.harness.statements.datastores.mysql.store import MYSQL
from stormcellar.harness.statements.datastores.pairing import Keyed, key_of

_INSERT: Final = re.compile(r'INSERT (?:IGNORE )?INTO ((?:"[^"]+"|[\w.])+)', re.IGNORECASE)
_WAITERS: Final = (
    "SHOW GLOBAL STATUS LIKE 'Innodb_row_lock_current_waits'",
    "SELECT 'others', COUNT(*) FROM information_schema.processlist WHERE state RLIKE '^(User|Wait).* lock'",
)
_BEYOND_TABLES: Final = (
    f"SELECT 1 FROM information_schema.views WHERE table_schema {IS_OWN}",
    f"SELECT 1 FROM information_schema.routines WHERE routine_schema {IS_OWN}",
    f"SELECT 1 FROM information_schema.events WHERE event_schema {IS_OWN}",
)
"""Finds what the contents of a `MySQLState` lack."""


class PrivateMySQL(PrivateServer[MySQLContents]):
    name, title, store = "mysql", "MySQL", MYSQL
    drivers, async_drivers = ("pymysql", "MySQLdb"), ("asyncmy", "aiomysql")
    driver_advice = "pip install mysqlclient, or asyncmy for asynchronous code"
    programs_advice = "`apt install mariadb-server-core` or `conda install -c conda-forge mysql-server`"
    stop_signal = signal.SIGKILL

    @classmethod
    def server(cls) -> MySQL:
        return MySQL(
            innodb_flush_log_at_trx_commit=0,
            innodb_lock_wait_timeout=20,
            lock_wait_timeout=20,
            max_connections=300,
            default_time_zone="+00:00",
        )

    def clear(self, source: str = "") -> None:
        with self._client() as client:
            names = client.texts(
                f"SELECT schema_name FROM information_schema.schemata WHERE schema_name {IS_OWN}"
            )
            client.run(
                "SET foreign_key_checks = 0", *(f"DROP DATABASE {identifier(name)}" for [name] in names)
            )

    def state(self) -> MySQLState:
        return MySQLState(self.login)

    @contextmanager
    def watching_locks(self) -> Iterator[LockProbe]:
        with self._client() as client:
            yield lambda: lambda step: any(int(count) for _, count in client.texts(*_WAITERS))

    def sizes(self, contents: MySQLContents) -> dict[str, int]:
        return {name: len(table.rows) for (_, name), table in contents.tables.items()}

    def rows(self, contents: MySQLContents, table: str) -> list[Keyed]:
        layout, rows, _ = contents.tables[REPLAYS, table]
        key = [field.name for field in layout.fields if field.is_key]
        named = [dict(zip((field.name for field in layout.fields), row, strict=True)) for row in rows]
        return [(key_of(key, values), values) for values in named]

    def mixed(self, contents: MySQLContents, other: MySQLContents, mixing: Mixing) -> MySQLContents:
        tables = dict(contents.tables)
        for name, table in tables.items():
            if how := mixing.get(name[1]):
                rows = mixed_rows(table.rows, other.tables[name].rows, how, partial(_key, table.layout))
                tables[name] = table._replace(rows=rows)
        return contents._replace(tables=tables)

    def create(self, name: str) -> None:
        with self._client() as client:
            client.run(f"CREATE DATABASE IF NOT EXISTS {identifier(name)}")

    def django_settings(self, name: str) -> dict[str, Any]:
        """Django only knows PyMySQL under the name of mysqlclient."""
        try:
            import_module("MySQLdb")
        except ImportError:
            with suppress(ImportError):
                import_module("pymysql").install_as_MySQLdb()
        return super().django_settings(name)

    def connect(self, dialect: Any, name: str, options: dict[str, Any], is_swapped: bool) -> Any:
        return dialect.connect(
            **self._with_login(options), **{"db" if dialect.is_async else "database": name}
        )

    def act_like_sqlite(self, statement: Statement) -> None:
        """Resetting the table's counter would commit the test's transaction."""
        if insert := _INSERT.match(statement.shape):
            next_id = _next_id(statement.connection, insert[1].replace('"', "`"))
            fetch(statement.connection, f"SET insert_id = {next_id or 0}")

    def dump(self, connection: Any) -> bytes:
        own = self.name_of(connection)
        if any(fetch(connection, query) for query in _BEYOND_TABLES):
            return b""
        with closing(self._state_of(own)) as state:
            return pickle.dumps(
                {name: table for name, table in state.read().tables.items() if name[0] == own}
            )

    def load(self, connection: Any, dump: bytes) -> None:
        with closing(self._state_of(self.name_of(connection))) as state:
            empty = state.read()
            try:
                state.restore(empty._replace(tables={**empty.tables, **pickle.loads(dump)}))
            except NotRestorable:
                state.restore(empty)
                raise

    def _state_of(self, name: str) -> MySQLState:
        return MySQLState(self.login._replace(database=name))

    def name_of(self, connection: Any) -> str:
        return str(fetch(connection, "SELECT DATABASE()")[0][0])

    def seen_by(self, connection: Any) -> MySQLContents:
        """Tables are always committed, so any connection can read their definitions."""
        with self._client() as client:
            layouts = read_structure(client).layouts
        own, tables = self.name_of(connection), {}
        for (database, name), layout in layouts.items():
            table = identifier(name)
            if database == own and layout.fields:
                texts = ", ".join(f"CAST({field.text} AS CHAR)" for field in layout.fields)
                rows = tuple(fetch(connection, f"SELECT {texts} FROM {table}"))
                tables[REPLAYS, name] = Stored(layout, rows, _next_id(connection, table))
            elif database == own:
                [[next_id]] = fetch(connection, f"SELECT next_not_cached_value FROM {table}")
                tables[REPLAYS, name] = Stored(layout, (), next_id)
        return MySQLContents({REPLAYS: f"CREATE DATABASE {REPLAYS}"}, tables)

    def _client(self) -> closing[MySQLClient]:
        return closing(MySQLClient(self.login, connected=sockets.connect(self.login, TIMEOUT_S)))


def _next_id(connection: Any, table: str) -> int | None:
    """Is None if the table generates no ids."""
    columns = fetch(connection, f"SHOW COLUMNS FROM {table} WHERE Extra RLIKE 'auto_increment'")
    if not columns:
        return None
    [[highest]] = fetch(connection, f"SELECT MAX({identifier(columns[0][0])}) FROM {table}")
    return int(highest or 0) + 1


def _key(layout: Layout, row: Row) -> Row:
    return tuple(value for field, value in zip(layout.fields, row, strict=True) if field.is_key) or row
