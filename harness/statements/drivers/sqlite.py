"""Reports a program's statements for a `SQLite()` to that node, so that they become steps like any others.

The program still executes each statement itself, with its own functions, locks and transactions. It only
waits for the node before and afterwards (`statements/datastores/sqlite/wire.py`). The hook lies in the module
`sqlite3`, because many programs use that without an ORM, and because a hold above aiosqlite would stop the
event loop.

This file runs in the program's own interpreter, so it uses only the standard library.
"""

from __future__ import annotations

import json
import os
import sqlite3
import sys
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar, copy_context
from functools import cache, partial
from itertools import islice
from socket import socket  # before gevent replaces it, because no greenlet runs while SQLite works
from typing import Any
from urllib.parse import unquote, urlsplit

ROWS_SHOWN = 5
ROWS_READ = 1_000
"""So many rows of a result are read at once, to count them."""
LOCK_WAIT_MS = 30_000
"""A connection that waits for locks at all waits at least this long, because their owner may be held."""

_Connection: Any = sqlite3.Connection
_Cursor: Any = sqlite3.Cursor
_connect: Any = sqlite3.connect
_HARNESS = os.path.dirname(os.path.dirname(os.path.dirname(__file__)))
_LIBRARIES = (os.path.dirname(os.__file__), _HARNESS, "<")
_databases: list[tuple[str, str, int]] = []
_protected: list[str] = []
_caller: ContextVar[tuple[str, int, str] | None] = ContextVar("caller", default=None)


class _Line:
    """The way from one connection to its node. Threads that share the connection each take a socket."""

    def __init__(self, host: str, port: int) -> None:
        self._address = host, port
        self._idle: list[socket] = []
        self._pid = os.getpid()

    def take(self) -> socket:
        if self._pid != os.getpid():
            self.close()
            self._pid = os.getpid()
        with suppress(IndexError):
            return self._idle.pop()
        new = socket()
        new.settimeout(None)
        new.connect_ex(self._address)
        return new

    def give_back(self, used: socket) -> None:
        self._idle.append(used)

    def close(self) -> None:
        while self._idle:
            self._idle.pop().close()

    __del__ = close


def _report(node: socket, fields: dict[str, Any]) -> None:
    with suppress(OSError):  # no fault hits the node, so the run is over
        node.sendall(json.dumps(fields, ensure_ascii=False).encode(errors="replace") + b"\n")
        node.recv(1)


@contextmanager
def _as_step(connection: Any, sql: str, parameters: Any = ()) -> Iterator[dict[str, Any]]:
    """The block executes the statement, and adds its outcome to the dictionary."""
    outcome: dict[str, Any] = {}
    if (line := _line_of(connection)) is None:
        yield outcome
        return
    node = line.take()
    _report(node, {"sqlite": str(sql), "literals": _literals(parameters), "place": _place()})
    try:
        yield outcome
    except Exception as error:
        outcome["error"] = str(error) or type(error).__name__
        raise
    finally:
        _report(node, {**outcome, "is_in_transaction": connection.in_transaction})
        line.give_back(node)
    if "busy_timeout" in sql.lower():
        _wait_longer(connection)


class Cursor(_Cursor):  # type: ignore[misc]
    __rows: Any = ()
    """Those that were read for the report, and that the program has yet to fetch."""

    def execute(self, sql: str, parameters: Any = (), /) -> Any:
        return self.__run(partial(super().execute, sql, parameters), sql, parameters)

    def executemany(self, sql: str, rows: Any, /) -> Any:
        return self.__run(partial(super().executemany, sql, rows), sql)

    def executescript(self, sql: str, /) -> Any:
        with _as_step(self.connection, sql):
            return super().executescript(sql)

    def __run(self, execute: Callable[[], Any], sql: str, parameters: Any = ()) -> Any:
        self.__rows = deque()
        if _line_of(self.connection) is None:
            return execute()
        with _as_step(self.connection, sql, parameters) as outcome:
            execute()
            if self.description:
                self.__read_ahead()
                rows = [_literals(row) for row in islice(self.__rows, ROWS_SHOWN)]
                columns = [column[0] for column in self.description]
                outcome.update(count=len(self.__rows), columns=columns, rows=rows)
            else:
                outcome.update(count=self.rowcount, new_id=self.lastrowid or 0)
        return self

    def __read_ahead(self) -> None:
        factory: Any = self.row_factory  # type: ignore[has-type]
        self.row_factory = None
        try:
            self.__rows.extend(super().fetchmany(ROWS_READ))
        finally:
            self.row_factory = factory

    def __take(self, count: int) -> list[Any]:
        rows = [self.__rows.popleft() for _ in range(min(count, len(self.__rows)))]
        factory: Any = self.row_factory
        return rows if factory is None else [factory(self, row) for row in rows]

    def __next__(self) -> Any:
        return self.__take(1)[0] if self.__rows else super().__next__()

    def fetchone(self) -> Any:
        return self.__take(1)[0] if self.__rows else super().fetchone()

    def fetchmany(self, size: int | None = None) -> Any:
        size = self.arraysize if size is None else size
        rows = self.__take(size)
        return rows if len(rows) == size else rows + super().fetchmany(size - len(rows))

    def fetchall(self) -> Any:
        return self.__take(len(self.__rows)) + super().fetchall()

    def close(self) -> None:
        self.__rows = deque()
        super().close()


class Connection(_Connection):  # type: ignore[misc]
    _stormcellar_line: _Line | None = None

    def __init__(self, database: Any, *arguments: Any, **keywords: Any) -> None:
        _check_access(os.fsdecode(database))
        super().__init__(database, *arguments, **keywords)
        self._stormcellar_line = _line_to(os.fsdecode(database))
        if self._stormcellar_line is not None:
            _wait_longer(self)

    def cursor(self, factory: Any = Cursor) -> Any:
        return super().cursor(_based_on(Cursor, factory))

    def execute(self, *arguments: Any) -> Any:
        return super().cursor(Cursor).execute(*arguments)

    def executemany(self, *arguments: Any) -> Any:
        return super().cursor(Cursor).executemany(*arguments)

    def executescript(self, *arguments: Any) -> Any:
        return super().cursor(Cursor).executescript(*arguments)

    def commit(self) -> None:
        self.__end("COMMIT", super().commit)

    def rollback(self) -> None:
        self.__end("ROLLBACK", super().rollback)

    def __exit__(self, kind: Any, *details: Any) -> Any:
        return self.__end("ROLLBACK" if kind else "COMMIT", partial(super().__exit__, kind, *details))

    def __end(self, sql: str, end: Callable[[], Any]) -> Any:
        if not self.in_transaction:
            return end()
        with _as_step(self, sql):
            return end()

    def close(self) -> None:
        super().close()
        if self._stormcellar_line is not None:
            self._stormcellar_line.close()
        self._stormcellar_line = None


def connect(*arguments: Any, **keywords: Any) -> Any:
    if len(arguments) < 6:  # the sixth one is the factory
        keywords["factory"] = _based_on(Connection, keywords.get("factory", Connection))
    return _connect(*arguments, **keywords)


def install(settings: str) -> None:
    """Takes the result of `service/sqlite.py:hook_variables`."""
    fields = json.loads(settings)
    _databases.extend(fields["databases"])
    _protected.extend(fields["protected"])
    for module in (sqlite3, sqlite3.dbapi2):
        vars(module).update(connect=connect, Connection=Connection, Cursor=Cursor)


def adapt_aiosqlite(module: Any) -> None:
    """Lets the thread of a connection know for which request and for which line it works."""
    usual = module.Connection._execute

    def execute(connection: Any, /, *arguments: Any, **keywords: Any) -> Any:
        context = copy_context()
        context.run(_caller.set, _place())
        return usual(connection, context.run, *arguments, **keywords)

    module.Connection._execute = execute


@cache
def _based_on(ours: type, factory: Any) -> Any:
    """Puts our class below one that was defined before `install`, as the simulator's fork server may do."""
    if not isinstance(factory, type) or issubclass(factory, ours):
        return factory
    return ours if issubclass(ours, factory) else type(factory.__name__, (factory, ours), {})


def _line_of(connection: Any) -> _Line | None:
    return getattr(connection, "_stormcellar_line", None)


def _line_to(database: str) -> _Line | None:
    return next((_Line(host, port) for path, host, port in _databases if _leads_to(database, path)), None)


def _check_access(database: str) -> None:
    for path in _protected:
        if _leads_to(database, path) and "mode=ro" not in database:
            raise sqlite3.OperationalError(
                f"{path} is your own database, and not the run's; let your settings take the URL or the path "
                f"of the SQLite() from env, or allow this file with outside={[os.path.basename(path)]}"
            )


def _leads_to(database: str, path: str) -> bool:
    file = unquote(urlsplit(database).path) if database.startswith("file:") else database
    try:
        return os.path.samefile(file, path)
    except OSError:
        return False


def _wait_longer(connection: Any) -> None:
    [[timeout_ms]] = _Cursor(connection).execute("PRAGMA busy_timeout")
    if 0 < timeout_ms < LOCK_WAIT_MS:
        _Cursor(connection).execute(f"PRAGMA busy_timeout = {LOCK_WAIT_MS}").close()


def _place() -> tuple[str, int, str] | None:
    """The innermost line that is not part of an installed package."""
    frame = sys._getframe()
    while frame.f_back is not None:
        file = frame.f_code.co_filename
        if not (file.startswith(_LIBRARIES) or "-packages/" in file or frame.f_code.co_name == "<module>"):
            return file, frame.f_lineno, frame.f_code.co_name
        frame = frame.f_back
    return _caller.get()


def _literals(values: Any) -> list[str] | dict[str, str]:
    if isinstance(values, dict):
        return {str(name): _literal(value) for name, value in values.items()}
    return [_literal(value) for value in values] if hasattr(values, "__len__") else []


def _literal(value: Any) -> str:
    if value is None:
        return "NULL"
    if isinstance(value, int):
        return str(int(value))
    if isinstance(value, float):
        return str(value)
    if type(value) in (bytes, bytearray, memoryview):
        return f"X'{value.hex()}'"
    text = value if isinstance(value, str) else str(value)
    return "'" + text.replace("'", "''") + "'"
