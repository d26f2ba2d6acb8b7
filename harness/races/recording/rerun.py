"""Runs tests on the private database, and leaves a copy at each wanted request and call.

Usually these tests have already run in the user's command. With `--races-once`, this is their only run.

That single run measures no coverage and has no time limit. It only keeps as many requests as a batch
holds, and no direct calls, so some tests still run twice. Tables that the tests expect but do not create
come from their file of SQLite, or else from the models.
"""

from __future__ import annotations

import os
import pickle
import re
import runpy
import signal
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext, suppress
from functools import partial
from importlib import import_module
from itertools import count
from types import FrameType
from typing import Any, NamedTuple

from stormcellar.escape import one_line
from stormcellar.harness.races.frameworks import clients, for_django, hook, hook_faults, orm_hooks, redis_hook
from stormcellar.harness.races.frameworks.calls import Call
from stormcellar.harness.races.frameworks.for_redis import RedisRedirection
from stormcellar.harness.races.frameworks.for_sqlalchemy import (
    Redirection,
    flush_async_sessions,
    flush_sessions,
)
from stormcellar.harness.races.frameworks.migrations import (
    fill_existing,
    migrate_for_early_queries,
    reuse_migrations,
)
from stormcellar.harness.races.frameworks.schemas import GuardReader, Schemas
from stormcellar.harness.races.model import pickles
from stormcellar.harness.races.model.clocks import Clock
from stormcellar.harness.races.model.messages import Capture, Executed
from stormcellar.harness.races.model.operations import RequestId
from stormcellar.harness.races.model.reruns import (
    BEGUN,
    SCHEMA,
    WATCHED,
    Rerun,
    WatchedRun,
    begun_tests,
    in_one_line,
)
from stormcellar.harness.races.model.statement import REDIS, Statement
from stormcellar.harness.races.recording.call_tracer import CallTracer
from stormcellar.harness.races.recording.observer import Numbering, Observer
from stormcellar.harness.races.recording.senders import place_of_call
from stormcellar.harness.races.recording.stacks import is_logging
from stormcellar.harness.races.recording.temporary_files import TemporaryFiles
from stormcellar.harness.races.replay.copies import leave_copy
from stormcellar.harness.races.replay.direct_call import DirectCall
from stormcellar.harness.races.replay.instances import remember_stored_values
from stormcellar.harness.races.sandbox.guard import guard_tests
from stormcellar.harness.races.sandbox.reachable import take_detours
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)


class _OpenCall(NamedTuple):
    """A direct call whose capture ends when `capturing` is closed."""

    id: RequestId
    call: DirectCall
    capturing: ExitStack


class Capturer(Numbering):
    def __init__(self, rerun: Rerun) -> None:
        super().__init__()
        self.rerun = rerun
        self._journal = rerun.journal.open("ab")
        self._begun = begun_tests(rerun.journal).open("ab", buffering=0)
        self._rows: dict[str, Any] | None = None
        self._sources: dict[str, str] = {}
        self._connections: set[int] = set()
        self._executed: list[Executed] = []
        self._unfetched: tuple[int, Any] | None = None
        """The position among them and the cursor of a write whose outcome is still open."""
        self._copies: dict[RequestId, int] = {}
        """The process of each."""
        self._numbers = count(1)
        self._fault = ""
        """The first fault of our hooks in the present test."""
        self._temporary_files = TemporaryFiles() if rerun.site.has_sandbox else None
        rerun.site.database.provide_driver()
        self._schemas = Schemas(
            rerun.site,
            rerun.originals,
            rerun.makes_tables,
            rerun.takes_second_way,
            partial(self._append, SCHEMA),
        )
        for_django.use_database(
            rerun.site.database, not rerun.site.redis.lack, rerun.site.relay_log.note_names
        )
        reuse_migrations(self._schemas)
        fill_existing(self._schemas)
        migrate_for_early_queries(self._schemas, rerun.site.database)
        self._redirection = Redirection(rerun.site, self._schemas)
        self._redis = RedisRedirection(rerun.site.redis)
        hook_faults.listen(self._note_fault)
        clients.watch(self)
        hook.listen(self._listen)
        redis_hook.listen(self._before_command)
        self._with_calls = {id.test for id in rerun.wanted if id.is_call}
        """The tests in which calls are wanted."""
        self._open: _OpenCall | None = None
        self._tracer = CallTracer(self._begin_call, self._end_call) if self._with_calls else None
        if self._with_calls:
            remember_stored_values()
            orm_hooks.listen(self._calls)

    def begin(self, test: str, phase: str) -> None:
        self._close_call()
        if self._tracer:
            self._tracer.stop()
        if test != self.test:
            self._redis.begin_test()
            if test:
                self._begun.write(f"{one_line(test)}\n".encode(errors="replace"))
            self._fault = ""
        super().begin(test, phase)
        self._append(BEGUN, test)
        if self._tracer and self._numbers_calls:
            self._tracer.start()

    def _file_of(self, test: str) -> str:
        return self.rerun.tests.get(test, "")

    def note_failure(self, test: str, error: str) -> None:
        if self.rerun.site.database.has_ended_sessions and re.search("closed|terminat", error):
            error += " (the search had ended a session whose open transaction blocked a change of the schema)"
        self._append(test, in_one_line(error))

    def _note_fault(self, fault: hook_faults.HookFault) -> None:
        """The test continues, and probably fails for want of what the hook should have done. But this
        error comes first, so it is the one that the user reads."""
        if not self._fault:
            self._fault = in_one_line(fault.reason)
            self.note_failure(self.test, fault.reason)

    def needs_body(self, call: Call) -> bool:
        return not self.is_in_request and self._is_wanted(self.next_id(call))

    def _is_wanted(self, id: RequestId) -> bool:
        return id in self.rerun.wanted

    async def prepare(self, call: Call) -> None:
        if not self.is_in_request and self.next_id(call) in self.rerun.flushing:
            with self._unattributed():
                await flush_async_sessions()

    @contextmanager
    def _unattributed(self) -> Iterator[None]:
        """What we send ourselves belongs to no call."""
        self._calls.is_paused = True
        try:
            yield
        finally:
            self._calls.is_paused = False

    @contextmanager
    def during(self, call: Call) -> Iterator[None]:
        if self.is_in_request:
            yield
            return
        if self.next_id(call) in self.rerun.flushing:
            with self._unattributed():
                flush_sessions()
        self._close_call()
        with (
            self.numbered(call) as id,
            self._capturing(id, call) if self._is_wanted(id) else nullcontext(),
        ):
            yield

    @contextmanager
    def _capturing(self, id: RequestId, call: Call) -> Iterator[None]:
        address, caches = f"{self.rerun.journal}.{next(self._numbers)}", for_django.read_caches()
        call.route  # noqa: B018 -- loads the views, which each worker would otherwise do
        call.test_file, clock = self._calls.test.file, clock_of_test()
        if self._temporary_files:
            self._temporary_files.keep()
        self._copies[id] = leave_copy(call, self.rerun.site, address)
        self._redis.begin_request()
        self._rows, self._sources, self._connections, self._executed = {}, {}, set(), []
        traffic = self.rerun.site.relay_log.traffic()
        try:
            yield
        finally:
            self._settle_unfetched()
            rows, self._rows = self._rows, None
            found = rows, caches, self._sources, self._redis.end_request()
            capture = Capture(address, call.request, call.route, call.status, *found, self._executed)
            bypasses_orm = self.rerun.site.relay_log.traffic() != traffic
            capture = capture._replace(cache_tables=for_django.cache_tables(), hook_fault=self._fault)
            self._keep(id, capture._replace(facts=call.facts, clock=clock, bypasses_orm=bypasses_orm))

    def _keep(self, id: RequestId, capture: Capture) -> None:
        if id.is_call and capture.facts is None:
            self._discard(id)
        else:
            self._append(id, capture)

    def _discard(self, id: RequestId) -> None:
        copy = self._copies.pop(id)
        with suppress(ProcessLookupError, ChildProcessError):
            os.kill(copy, signal.SIGKILL)
            os.waitpid(copy, 0)

    # Direct calls ------------------------------------------------------------------------------------

    @property
    def _numbers_calls(self) -> bool:
        return self.test in self._with_calls and self._phase == "call"

    def _begin_call(self, frame: FrameType) -> bool:
        """Leaves a copy at each call that will be a wanted one if it uses data. The job of a queue takes the
        place of the call that has queued it."""
        if self.is_in_request or not (place := place_of_call(frame, self._calls.test)):
            return False
        id = RequestId(self.test, self._phase, place, self._calls.next_number(place))
        is_within_other = self._open and self._open.call.facts is None and self._open.id != id
        if id not in self.rerun.wanted or is_within_other:
            return False
        with self._unattributed():
            flush_sessions()
            self._close_call()
            self._open = _OpenCall(id, DirectCall(frame), ExitStack())
            self._open.capturing.enter_context(self._capturing(id, self._open.call))
        return True

    def _end_call(self, result: object, error: BaseException | None) -> None:
        """Ends the capture of a direct call. A call that has only changed instances has not shown its rows
        yet, so it waits for the flush."""
        if self._open is None:
            return
        id, call, _ = self._open
        seen = self._calls.latest
        if seen and seen.function and (seen.place, seen.number) == (id.method, id.number):
            call.end(seen.route, seen.function.frame, seen.kind in ("task", "command"), result, error)
        if call.facts is None or self._rows or not self._calls.has_unflushed_changes:
            self._close_call()

    def _close_call(self) -> None:
        if (open_call := self._open) is not None:
            self._open = None
            open_call.capturing.close()

    # Statements --------------------------------------------------------------------------------------

    def _listen(self, statement: Statement) -> AbstractContextManager[None]:
        return nullcontext() if self._redirection.is_making_tables else self._around(statement)

    def _makes_tables(self) -> bool:
        return self.rerun.makes_tables

    @contextmanager
    def _around(self, statement: Statement) -> Iterator[None]:
        __tracebackhide__ = True
        self._settle_unfetched()
        if self._numbers_calls:
            with hook_faults.contained():
                self._calls.attribute(statement.sql)
        with self._prepare(statement):
            if self._open and self._open.call.facts is None:
                self._open.call.note(statement)
            elif self._open and self._rows:
                self._close_call()
            try:
                yield
            except Exception:
                self._note_executed(statement, has_failed=True)
                raise
        self._note_executed(statement)

    def _note_executed(self, statement: Statement, has_failed: bool = False) -> None:
        """A write that the database has refused counts as one that has changed no row."""
        if has_failed and not statement.kind.writes:
            return
        if self._rows is not None and not (statement.kind.is_query or is_logging()):
            outcome = has_failed or statement.row_count == 0, statement.leaves_transaction_open
            self._executed.append(
                Executed(id(statement.connection), statement.store.protocol, statement.template, *outcome)
            )
            if (
                statement.vendor == "sqlite"
                and statement.kind.writes
                and not has_failed
                and statement.row_count < 0
            ):
                self._unfetched = len(self._executed) - 1, statement.cursor

    def _settle_unfetched(self) -> None:
        """SQLite only ends a write with RETURNING when its rows are fetched, and may still refuse it then."""
        if self._unfetched:
            (at, cursor), self._unfetched = self._unfetched, None
            self._executed[at] = self._executed[at]._replace(is_empty=getattr(cursor, "rowcount", -1) == 0)

    def _before_command(self, connection: Any, shape: str) -> None:
        if self._redis.note(connection):
            self._note_command(shape)

    def _note_command(self, shape: str) -> None:
        if self._numbers_calls:
            self._calls.attribute()
        if self._rows is not None:
            self._executed.append(Executed(0, REDIS, shape))

    def _prepare(self, statement: Statement) -> AbstractContextManager[None]:
        """Saves the rows that a captured request finds, and prepares the private database for the statement.
        The rows are read as late as possible, because `SET TRANSACTION` must come before any query."""
        connection, private = statement.connection, self.rerun.site.database
        self._schemas.note(statement)
        if not self._makes_tables():
            self._redirection.make_tables_for(statement)
        if (
            self._rows is not None
            and id(connection) not in self._connections
            and statement.store.dialect.uses_data(statement.template)
        ):
            self._connections.add(id(connection))
            for name, own in self._databases_beside(statement).items():
                if name not in self._rows:
                    self._rows[name], self._sources[name] = private.seen_by(own), private.name_of(own)
            self._schemas.inspect(statement)
        private.act_like_sqlite(statement)
        return nullcontext()

    def _databases_beside(self, statement: Statement) -> dict[str, Any]:
        if hasattr(statement.owner, "settings_dict"):
            return for_django.open_databases(statement.owner)
        return {self._redirection.names.get(statement.owner, ""): statement.connection}

    def _append(self, key: object, value: object) -> None:
        self._journal.write(pickles.dumps((key, value)))
        self._journal.flush()


class WatchingCapturer(Capturer):
    """A capturer that also does the work of an `Observer`. Only the end of a request shows whether it writes,
    so each one gets a copy, and most copies are killed again at once.

    A test makes far too many calls for that, so the tests with calls that write have to run again."""

    def __init__(self, run: WatchedRun) -> None:
        # The observer comes first, because the hooks only call whoever is the last to listen.
        self.observer = Observer(copies_databases=False)
        self.observer.follow(run.changed_files)
        super().__init__(
            Rerun(run.command, run.site, {}, set(), run.journal, run.originals, run.makes_tables)
        )
        self.selection, self._copies_max = run.selection, run.copies_max
        self._guards = GuardReader(self.observer.suite.guards)
        self._kept: dict[RequestId, Capture] = {}
        self._signatures = Counter[str]()
        self._repetitions: dict[RequestId, int] = {}
        """For each kept request that looks like earlier ones, their number. The highest makes room first."""

    def begin(self, test: str, phase: str) -> None:
        super().begin(test, phase)
        self.observer.begin(test, phase)

    def note_failure(self, test: str, error: str) -> None:
        self.observer.suite.failures.setdefault(test, in_one_line(error))

    def _note_fault(self, fault: hook_faults.HookFault) -> None:
        super()._note_fault(fault)
        self.observer.note_fault(fault)

    def finish(self) -> None:
        """Writes the kept captures and the suite to the journal, once all tests have run."""
        for id, capture in self._kept.items():
            self._append(id, capture)
        self._append(WATCHED, self.observer.finish())

    @contextmanager
    def during(self, call: Call) -> Iterator[None]:
        with super().during(call), self.observer.during(call):
            yield

    def _is_wanted(self, id: RequestId) -> bool:
        has_room = len(self._kept) < self._copies_max or self._repetitions
        return bool(id.test and has_room)

    def _keep(self, id: RequestId, capture: Capture) -> None:
        if (operation := self.observer.operation(id)) is None:
            self._discard(id)
            return
        self._kept[id] = capture
        if earlier := self._signatures[operation.signature]:
            self._repetitions[id] = earlier
        self._signatures[operation.signature] += 1
        if len(self._kept) > self._copies_max:
            self._discard(max(self._repetitions, key=self._repetitions.__getitem__))

    def _discard(self, id: RequestId) -> None:
        self._kept.pop(id, None)
        self._repetitions.pop(id, None)
        super()._discard(id)

    def _makes_tables(self) -> bool:
        return self.rerun.makes_tables or self.observer.suite.makes_tables

    def _note_command(self, shape: str) -> None:
        self.observer.note_command(shape)
        super()._note_command(shape)

    def _prepare(self, statement: Statement) -> AbstractContextManager[None]:
        self.observer.note(statement)
        self._guards.note(statement)
        if self.test and statement.kind.writes:
            self._guards.read(statement)
        return super()._prepare(statement)


capturer: Capturer | None = None
"""Is only set in the process that runs the tests again."""


def main() -> None:
    global capturer
    run = pickle.load(sys.stdin.buffer)
    if not run.site.has_sandbox:
        guard_tests(run.site)
    take_detours(run.site.detours)
    capturer = WatchingCapturer(run) if isinstance(run, WatchedRun) else Capturer(run)
    command = run.command
    os.chdir(command.cwd)
    sys.path[:], sys.argv[:] = command.path, [command.script or "pytest", *command.arguments]
    if command.script:
        runpy.run_path(command.script, run_name="__main__")
    else:
        import_module("pytest").main(command.arguments)


def clock_of_test() -> Clock | None:
    """The time that the test has set. It is None while this process sees the real time."""
    if (freezegun := sys.modules.get("freezegun.api")) and freezegun.freeze_factories:
        return Clock("freezegun", time.time())
    if (time_machine := sys.modules.get("time_machine")) and time_machine.escape_hatch.is_travelling():
        return Clock("time_machine", time.time())
    return None
