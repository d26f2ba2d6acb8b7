"""Keeps a test's ORM away from the developer's own database while the nodes are real processes.

The clients then run in the process of the test, whose settings were read long before the run's database
existed. Django opens a connection for each thread, so it can be given those of the run. An engine of
SQLAlchemy has its URL for good, so one that leads elsewhere is refused. The simulator needs none of this,
because its clients are a new process that cannot reach anything outside.
"""

from __future__ import annotations

import os
import pickle
import subprocess
import sys
import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cache, wraps
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Final, NoReturn
from weakref import WeakSet

from stormcellar.harness.definitions.database.client_session import THREAD_NAME
from stormcellar.harness.definitions.database.node import Node

READ_SETTINGS: Final = (
    "import os, pickle; out = os.fdopen(os.dup(1), 'wb'); os.dup2(2, 1); from django.conf import settings; "
    "pickle.dump({alias: dict(own) for alias, own in settings.DATABASES.items()}, out); out.close()"
)
READ_S: Final = 60.0

_guards: list[OrmGuard] = []
"""The guard of the current run, if there is one."""
_abandoned = WeakSet[threading.Thread]()
"""The threads of clients that were still busy at the end of their run."""


class ForeignDatabase(Exception):
    """A client has tried to use a database that is not part of the run."""


class OrmGuard:
    """Is in force for the whole process from its creation to `close`. `env` and `cwd` are those with which
    the project's settings lead to the `nodes`. `refusals` has the reason if a client was refused."""

    def __init__(self, nodes: Sequence[Node], env: Mapping[str, str], cwd: Path | None) -> None:
        self.refusals: list[str] = []
        self._nodes, self._env, self._cwd = nodes, env, cwd
        self._lock = threading.Lock()
        self._databases: dict[str, Any] | None = None
        self._own = threading.local()
        self._connections: list[Any] = []
        _install()
        _guards.append(self)

    def close(self) -> None:
        _abandoned.update(thread for thread in threading.enumerate() if thread.name == THREAD_NAME)
        _guards.remove(self)
        for connection in self._connections:
            with suppress(Exception):  # its server has stopped
                connection.inc_thread_sharing()
                connection.close()

    def check(self, host: str | None, port: object, name: object, who: str, remedy: str) -> None:
        """Raises `ForeignDatabase` unless the database is a node, or a file in a node's directory."""
        if host:
            is_own = any((node.host, str(node.port)) == (host, str(port)) for node in self._nodes)
        else:
            is_own = any(Path(str(name)).absolute().is_relative_to(node.home) for node in self._nodes)
        if not is_own:
            place = f"{name} at {host}" if host else name
            self._refuse(f"{who} would use the database {place}, which is not part of the run; {remedy}")

    def django_connection(self, handler: Any, alias: str) -> Any:
        """The connection of this thread. Raises `ForeignDatabase` only when it is opened."""
        if alias not in vars(self._own):
            settings = self._django_settings(handler).get(alias) or self._refuse(
                f"Django's settings have no database {alias!r} in the environment of the service"
            )
            backend = import_module("django.db.utils").load_backend(settings["ENGINE"])
            connection = vars(self._own)[alias] = backend.DatabaseWrapper(settings, alias)

            def ensure_connection() -> None:
                """Takes the place of the class's method, which pytest-django blocks."""
                if connection.connection is None:
                    remedy = "let the settings take the address of a Postgres() from env"
                    self.check(settings["HOST"], settings["PORT"], settings["NAME"], "Django's ORM", remedy)
                    with connection.wrap_database_errors:
                        connection.connect()

            connection.ensure_connection = ensure_connection
            self._connections.append(connection)
        return vars(self._own)[alias]

    def _django_settings(self, handler: Any) -> dict[str, Any]:
        """`DATABASES` as a new process finds it in the environment of the service."""
        with self._lock:
            if self._databases is None:
                path = os.pathsep.join(map(os.path.abspath, sys.path))
                env = {**os.environ, **self._env, "PYTHONPATH": path}
                words = [sys.executable, "-c", READ_SETTINGS]
                done = subprocess.run(
                    words, capture_output=True, check=False, cwd=self._cwd, env=env, timeout=READ_S
                )
                if done.returncode:
                    why = done.stderr.decode(errors="replace").strip().rpartition("\n")[2]
                    self._refuse(f"Django's settings cannot be read in the environment of the service: {why}")
                self._databases = handler.configure_settings(pickle.loads(done.stdout))
                for settings in self._databases.values():
                    # Django would use the developer's pool of that alias.
                    settings["OPTIONS"].pop("pool", None)
            return self._databases

    def _refuse(self, reason: str) -> NoReturn:
        self.refusals = self.refusals or [f"a client was stopped, because {reason}"]
        raise ForeignDatabase(reason)


def _guard() -> OrmGuard | None:
    if threading.current_thread() in _abandoned:
        raise ForeignDatabase("the run of this client is over")
    return _guards[-1] if _guards else None


@cache
def _install() -> None:
    """The hooks stay, because of the abandoned threads. They change nothing for others outside of a run."""
    if find_spec("django"):
        _hook_django(import_module("django.db.utils").ConnectionHandler)
    if find_spec("sqlalchemy"):
        _hook_sqlalchemy(import_module("sqlalchemy.engine").Engine)


def _hook_django(handler_class: Any) -> None:
    usual = handler_class.__getitem__

    def connection(handler: Any, alias: str) -> Any:
        guard = _guard()
        return usual(handler, alias) if guard is None else guard.django_connection(handler, alias)

    handler_class.__getitem__ = connection


def _hook_sqlalchemy(engine_class: Any) -> None:
    usual = engine_class.raw_connection

    def check(url: Any) -> None:
        is_in_memory = url.get_backend_name() == "sqlite" and url.database in (None, "", ":memory:")
        if (guard := _guard()) is not None and not is_in_memory:
            remedy = (
                "create the engine in a @set_up step from a placeholder such as db_url, or use --chaos-sim"
            )
            guard.check(url.host, url.port, url.database, "an engine of SQLAlchemy", remedy)

    @wraps(usual)
    def raw_connection(engine: Any, *arguments: Any, **keywords: Any) -> Any:
        check(engine.url)
        return usual(engine, *arguments, **keywords)

    engine_class.raw_connection = raw_connection
    # A fixture may have opened its connection before the run.
    listen = import_module("sqlalchemy.event").listen
    listen(engine_class, "before_cursor_execute", lambda connection, *_: check(connection.engine.url))
