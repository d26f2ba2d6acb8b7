"""Runs some tests again on the private database, and leaves a copy at each wanted request."""

from __future__ import annotations

import os
import pickle
import runpy
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from importlib import import_module
from pathlib import Path
from typing import Any, Final, NamedTuple

from stormcellar.harness.races.operations import Numbering, RequestId
from stormcellar.harness.races.replay import clients, for_django, hook
from stormcellar.harness.races.replay.calls import Call
from stormcellar.harness.races.replay.copies import leave_copy
from stormcellar.harness.races.replay.for_sqlalchemy import Redirection
from stormcellar.harness.races.replay.messages import Capture, Site

BEGUN: Final = None
"""The key of the journal's entries that name a test as it begins."""


class Command(NamedTuple):
    """How the tests were started: by pytest, or else by a `script`. `path` is `sys.path`."""

    arguments: list[str]
    cwd: str
    path: list[str]
    script: str = ""


class Rerun(NamedTuple):
    """`tests` has the file of each test that is to run. A `Capture` for each `wanted` request, and the error
    of each test that fails, are appended to the `journal` as pickled pairs."""

    command: Command
    site: Site
    tests: dict[str, str]
    wanted: set[RequestId]
    journal: Path
    makes_tables: bool
    migrates: bool


class Capturer(Numbering):
    def __init__(self, rerun: Rerun) -> None:
        super().__init__()
        self.rerun = rerun
        self._journal = rerun.journal.open("ab")
        self._rows: dict[str, Any] | None = None
        self._connections: set[int] = set()
        self._copies = 0
        rerun.site.database.provide_driver()
        for_django.use_database(rerun.site.database, rerun.migrates)
        Redirection(rerun.site.database, rerun.makes_tables)
        clients.watch(self)
        hook.listen(self._prepare)

    def begin(self, test: str, phase: str) -> None:
        super().begin(test, phase)
        self._append(BEGUN, test)

    def note_failure(self, test: str, error: str) -> None:
        self._append(test, error)

    def needs_body(self, call: Call) -> bool:
        return not self.is_in_request and self.next_id(call) in self.rerun.wanted

    @contextmanager
    def during(self, call: Call) -> Iterator[None]:
        if self.is_in_request:
            yield
            return
        with (
            self.numbered(call) as id,
            self._capturing(id, call) if id in self.rerun.wanted else nullcontext(),
        ):
            yield

    @contextmanager
    def _capturing(self, id: RequestId, call: Call) -> Iterator[None]:
        self._copies += 1
        address, caches = f"{self.rerun.journal}.{self._copies}", for_django.read_caches()
        call.route  # noqa: B018 -- loads the views, which each worker would otherwise do
        leave_copy(call, self.rerun.site, address)
        self._rows, self._connections = {}, set()
        try:
            yield
        finally:
            rows, self._rows = self._rows, None
            self._append(id, Capture(address, call.request, call.route, call.status, rows, caches))

    def _prepare(self, statement: hook.Statement) -> AbstractContextManager[None]:
        """The rows are read as late as possible, because `SET TRANSACTION` must come before any query."""
        connection, private = statement.connection, self.rerun.site.database
        if (
            self._rows is not None
            and id(connection) not in self._connections
            and statement.store.dialect.uses_data(statement.template)
        ):
            self._connections.add(id(connection))
            if (database := private.name_of(connection)) not in self._rows:
                self._rows[database] = private.seen_by(connection)
        private.act_like_sqlite(statement)
        return nullcontext()

    def _append(self, key: object, value: object) -> None:
        pickle.dump((key, value), self._journal)
        self._journal.flush()


capturer: Capturer | None = None
"""Is only set in the process that runs the tests again."""


def main() -> None:
    global capturer
    capturer = Capturer(pickle.load(sys.stdin.buffer))
    command = capturer.rerun.command
    os.chdir(command.cwd)
    sys.path[:], sys.argv[:] = command.path, [command.script or "pytest", *command.arguments]
    if command.script:
        runpy.run_path(command.script, run_name="__main__")
    else:
        import_module("pytest").main(command.arguments)
