"""Leads the engines of SQLAlchemy to the private server, and a replay out of its test's transaction."""

from __future__ import annotations

import os
import re
import sys
from functools import wraps
from importlib import import_module
from itertools import count
from pathlib import Path
from typing import Any, Final
from weakref import WeakSet

from stormcellar.harness.cluster.in_process.calls import event_loop
from stormcellar.harness.cluster.in_process.databases import create_database
from stormcellar.harness.cluster.in_process.messages import REPLAYS
from stormcellar.harness.datastores.postgres.client import Login
from stormcellar.harness.drivers.imports import after_import

_OF_SQLITE: Final = {
    re.compile(r"\s*(PRAGMA\b|BEGIN\s+DEFERRED)", re.IGNORECASE): "SELECT 1",
    re.compile(r"\s*BEGIN\s+(IMMEDIATE|EXCLUSIVE)", re.IGNORECASE): "SELECT pg_advisory_xact_lock(0)",
}
"""The statements with which applications set up SQLite, and what they mean for PostgreSQL."""

_engines = WeakSet[Any]()
_connections = WeakSet[Any]()


class Redirection:
    """Must be made before SQLAlchemy is imported. If the suite expects its tables to exist already,
    `makes_tables` creates them from the models."""

    def __init__(self, login: Login, makes_tables: bool) -> None:
        self._login = login
        self._makes_tables = makes_tables
        self._numbers = count(1)
        self._files: dict[str, Path] = {}
        """The file of SQLite for which the name in an engine's URL stands."""
        self._databases: dict[Path, str] = {}
        self._existing: set[str] = set()
        after_import("sqlalchemy.engine.create", self._hook_creation)
        after_import("sqlalchemy.engine.base", _track_connections)

    def _hook_creation(self, module: Any) -> None:
        usual = module.create_engine

        @wraps(usual)
        def create_engine(url: Any, **options: Any) -> Any:
            url = import_module("sqlalchemy.engine").make_url(url)
            is_swapped = url.get_backend_name() != "postgresql"
            for own_connections in ("creator", "pool"):
                options.pop(own_connections, None)
            if is_swapped:
                url = self._swapped(url, options)
            engine = usual(url, **options)
            if is_swapped:  # SQLite compares a number with a text, and so does PostgreSQL without casts
                engine.dialect._bind_typing_render_casts = False
            listen = import_module("sqlalchemy.event").listen
            listen(engine, "do_connect", lambda dialect, _, __, given: self._connect(dialect, url, given))
            _engines.add(engine)
            return engine

        module.create_engine = create_engine

    def _swapped(self, url: Any, options: dict[str, Any]) -> Any:
        """Each database in memory is a new one, whose sessions share a connection."""
        name, is_async = url.database, options.get("_is_async", False)
        if url.get_backend_name() == "sqlite":
            if name in (None, "", ":memory:"):
                name = f"memory_{next(self._numbers)}"
                options.setdefault("poolclass", import_module("sqlalchemy.pool").StaticPool)
            elif not name.startswith("file:"):
                name = f"file_{next(self._numbers)}"
                self._files[name] = Path(os.path.abspath(url.database))
        options["connect_args"] = {"cursor_factory": _lenient_cursor(is_async)}
        return url.create("postgresql+psycopg", database=name)

    def _connect(self, dialect: Any, url: Any, given: dict[str, Any]) -> Any:
        name = REPLAYS if Replaying.has_begun else self._database_for(url.database or "postgres")
        elsewhere = (
            "ssl",
            "hostaddr",
            "service",
            "dsn",
            "dbname",
            "database",
            "channel_binding",
            "unix_sock",
        )
        options = {key: value for key, value in given.items() if not key.startswith(elsewhere)}
        login = self._login
        options.update(host=login.host, port=login.port, user=login.user, password=login.password)
        options["dbname" if dialect.driver.startswith("psycopg") else "database"] = name
        return dialect.connect(**options)

    def _database_for(self, name: str) -> str:
        """A test that has removed SQLite's file expects an empty database."""
        if file := self._files.get(name):
            if not file.exists():
                file.touch()
                self._databases.pop(file, None)
            name = self._databases.setdefault(file, f"file_{next(self._numbers)}")
        if name not in self._existing:
            self._existing.add(name)
            create_database(self._login, name)
            if self._makes_tables:
                _make_tables(name)
        return name


def _make_tables(database: str) -> None:
    engine = import_module("sqlalchemy").create_engine(f"postgresql+psycopg:///{database}")
    for registry in import_module("sqlalchemy.orm.mapper")._all_registries():
        registry.metadata.create_all(engine)
    engine.dispose()


def _lenient_cursor(is_async: bool) -> type:
    psycopg = import_module("psycopg")
    base = psycopg.AsyncClientCursor if is_async else psycopg.ClientCursor

    def execute(cursor: Any, query: Any, *arguments: Any, **keywords: Any) -> Any:
        for pattern, meaning in _OF_SQLITE.items():
            if isinstance(query, str) and pattern.match(query):
                query = meaning
        return base.execute(cursor, query, *arguments, **keywords)

    return type(base.__name__, (base,), {"execute": execute})


def _track_connections(module: Any) -> None:
    usual = module.Connection.__init__

    @wraps(usual)
    def __init__(connection: Any, /, *arguments: Any, **keywords: Any) -> None:
        usual(connection, *arguments, **keywords)
        _connections.add(connection)

    module.Connection.__init__ = __init__


class Replaying:
    """Prepares a worker. The usual fixture binds sessions to one connection, whose transaction it rolls back.
    Here, the test's sessions and connections forget their transactions without ending them, and a session
    that is bound to such a connection takes one of its own from the engine. So its commits are real."""

    has_begun = False

    def __init__(self) -> None:
        Replaying.has_begun = True
        module = sys.modules.get("sqlalchemy.orm.session")
        self._sessions = list(module._sessions.values()) if module else []
        self._connections = [connection for connection in _connections if not connection.closed]
        self._is_async = any(engine.dialect.is_async for engine in _engines)
        self._inherited = [dict(vars(owner)) for owner in (*_engines, *self._sessions, *self._connections)]
        """Keeps the test's connections from being finalized."""
        for engine in _engines:
            engine.pool = engine.pool.recreate()
        for owner in (*self._sessions, *self._connections):
            owner._transaction = owner._nested_transaction = owner._trans_context_manager = None
            for name in ("commit", "rollback"):  # some fixtures replace `commit` by `flush`
                vars(owner).pop(name, None)
        for connection in self._connections:
            connection._dbapi_connection = None
        for session in self._sessions:
            session.expire_all()
        self._loaded = [{id(row): row for row in session} for session in self._sessions]
        if module:
            self._unbind(module.SessionTransaction)

    def _unbind(self, transaction_class: Any) -> None:
        usual = transaction_class._connection_for_bind

        def _connection_for_bind(transaction: Any, bind: Any, *arguments: Any, **keywords: Any) -> Any:
            return usual(
                transaction, bind.engine if bind in self._connections else bind, *arguments, **keywords
            )

        transaction_class._connection_for_bind = _connection_for_bind

    def end_request(self, commits: bool) -> None:
        """A test that gives the application its own session has replaced the code that ends a request's
        transaction, so we end it."""
        if self._is_async:
            event_loop().run_until_complete(
                import_module("sqlalchemy.util").greenlet_spawn(self._end, commits)
            )
        else:
            self._end(commits)

    def _end(self, commits: bool) -> None:
        for owner in (*self._sessions, *self._connections):
            if owner.in_transaction():
                if commits:
                    owner.commit()
                else:
                    owner.rollback()
        for session, loaded in zip(self._sessions, self._loaded, strict=True):
            session.expire_all()
            for row in list(session):
                if id(row) not in loaded and row in session:
                    session.expunge(row)
