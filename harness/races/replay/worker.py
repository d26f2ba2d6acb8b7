"""A process that replays one request or call of a test, as often as the search tells it to."""

from __future__ import annotations

import os
import sys
import threading
import traceback
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from multiprocessing.connection import Connection
from types import CodeType, FrameType
from typing import Final

from stormcellar.checkers.serial.statuses import FAILED, RETURNED
from stormcellar.harness.overlaps.messages import RecordedRequest, Response
from stormcellar.harness.races.frameworks import (
    clients,
    for_django,
    for_huey,
    for_redis,
    hook,
    hook_faults,
    orm_hooks,
    row_hooks,
    task_hooks,
)
from stormcellar.harness.races.frameworks.assignments import Assignments
from stormcellar.harness.races.frameworks.calls import Call
from stormcellar.harness.races.frameworks.effect_hooks import EffectLog
from stormcellar.harness.races.frameworks.for_sqlalchemy import PresentSessions, Replaying
from stormcellar.harness.races.frameworks.frames import application_frames
from stormcellar.harness.races.frameworks.posts import PostLog
from stormcellar.harness.races.model.messages import (
    LOG_IN,
    Answered,
    Commanded,
    Ended,
    Frame,
    Order,
    Replied,
    Sent,
)
from stormcellar.harness.races.model.statement import Statement
from stormcellar.harness.races.replay import sessions
from stormcellar.harness.races.replay.background import Background
from stormcellar.harness.races.replay.direct_call import DirectCall
from stormcellar.harness.races.replay.loans import Loans
from stormcellar.harness.races.sandbox import guard
from stormcellar.harness.races.servers.site import Site
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

_STATES: Final = {
    "1062": "23505",
    "1213": "40P01",
    "1205": "55P03",
    "UNIQUE constraint failed": "23505",
    "3819": "23514",
    "4025": "23514",
    "CHECK constraint failed": "23514",
    "database is locked": "40P01",
}
"""The SQLSTATEs for the errors of MySQL and SQLite. No hold lasts as long as SQLite waits, so it only reports
a lock to avoid a deadlock."""
_BYPASSED: Final = "a driver or a program tried to reach PostgreSQL without the ORM during its replay"


class Worker:
    def __init__(self, channel: Connection, call: Call, site: Site, loans: Loans) -> None:
        self._channel, self._call = channel, call
        self._order = Order(call.request)
        self._relay_log = site.relay_log
        self._lock = threading.Lock()
        self._errors: list[BaseException | None] = []
        self._open: set[int] = set()
        """The connections that are within a transaction."""
        self._has_committed = False
        self._code: dict[int, CodeType] = {}
        self._hook_fault = ""
        hook_faults.listen(self._note_fault)
        self._loans = loans
        loans.watch_instances()
        self._sqlalchemy = Replaying()
        self._assignments = Assignments(application_frames)
        self._effects = EffectLog(call.test_file, application_frames)
        self._posts = PostLog(application_frames)
        self._follows_fakes = False
        self._background = Background()
        if for_django.is_in_use():
            for_django.leave_test(site, self._errors.append)
        for_huey.leave_test(site.folder)
        self._inherited = for_redis.leave_test(self, site.redis)
        clients.watch(clients.Watcher())
        orm_hooks.listen(None)
        row_hooks.listen(None)
        task_hooks.listen(None)
        hook.listen(self._listen)

    def serve(self) -> None:
        with suppress(EOFError, OSError):
            self._channel.send(os.getpid())
            while True:
                self._order = self._channel.recv()
                context = self._call.context
                ended = self._replay() if context is None else context.copy().run(self._replay)
                with self._lock:
                    self._order = Order(self._call.request)
                    self._channel.send(ended)

    def _note_fault(self, fault: hook_faults.HookFault) -> None:
        self._hook_fault = self._hook_fault or fault.reason

    def _replay(self) -> Ended:
        self._errors.clear()
        self._code.clear()
        self._assignments.clear()
        self._effects.take()
        self._posts.take()
        self._has_committed = has_left_commit = False
        traffic = self._relay_log.traffic()
        self._call.facts, self._follows_fakes = self._order.facts, self._order.follows_fakes
        with ExitStack() as stack:
            if self._order.is_guest and for_django.is_in_use():
                stack.enter_context(for_django.trusting_sessions())
            if self._order.clock:
                stack.enter_context(self._order.clock.shown())
            if self._order.lists_code or self._follows_fakes:
                stack.enter_context(self._tracing())
            try:
                with self._background.awaited():
                    response = self._respond(self._order.request)
                has_committed_itself = self._has_committed
                self._end(response)
                has_left_commit = self._has_committed and not has_committed_itself
            except Exception as error:
                self._errors.append(error)
                response = Response(FAILED if self._call.facts else 500, (), b"")
                self._sqlalchemy.end_request(commits=False)
        code = {(code.co_filename, code.co_qualname) for code in list(self._code.values())}
        error_text = _in_words(self._errors[0]) if self._errors else ""
        mails, refusal = for_django.take_mails(), guard.first_refusal() or self._hook_fault
        if self._relay_log.traffic() != traffic:
            refusal = _BYPASSED
        effects = self._effects.take()
        if self._background.has_stragglers:  # an effect may belong to an earlier replay
            effects = [effect._replace(is_doubtful=True) for effect in effects]
        posts = self._posts.take()
        wanted = self._loans.wanted(with_scopes=not isinstance(self._call, DirectCall))
        return Ended(
            _plain(response),
            mails,
            error_text,
            code,
            refusal,
            effects,
            posts,
            has_left_commit,
            wanted,
            self._call.test_file,
        )

    def _end(self, response: Response) -> None:
        """Ends the transactions that a replay has left open. A direct call may leave the commit of any
        session to its caller."""
        if not isinstance(self._call, DirectCall):
            self._sqlalchemy.end_request(commits=response.status < 400 and not self._has_committed)
            return
        if self._call.error:
            self._errors.append(self._call.error)
        self._sqlalchemy.adopt_sessions()
        self._sqlalchemy.end_request(commits=response.status < 400)

    def _respond(self, request: RecordedRequest) -> Response:
        if request.method == LOG_IN:
            return sessions.log_in_another(request)
        if self._order.loans and not self._loans.give(self._order.loans):
            return Response(RETURNED if self._call.facts else 404, (), b"")
        return self._call.replay(request)

    @contextmanager
    def _tracing(self) -> Iterator[None]:
        def note(frame: FrameType, event: str, argument: object) -> None:
            if self._order.lists_code:
                self._code[id(frame.f_code)] = frame.f_code
            if self._follows_fakes:
                with hook_faults.contained():
                    self._effects.note_frame(frame)
            elif not self._order.lists_code:  # a pool's thread outlives the request
                sys.settrace(None)

        threading.settrace(note)
        sys.settrace(note)
        try:
            yield
        finally:
            threading.settrace(None)
            sys.settrace(None)

    @contextmanager
    def _listen(self, statement: Statement) -> Iterator[None]:
        try:
            with self._around(statement):
                yield
        except Exception:
            self._effects.note(statement, has_failed=True)
            raise
        self._effects.note(statement, has_failed=False)
        self._posts.note(statement)

    @contextmanager
    def _around(self, statement: Statement) -> Iterator[None]:
        connection, is_ending = id(statement.connection), statement.cursor is None
        self._has_committed |= statement.kind.commits and not PresentSessions.is_reading
        if not self._order.is_watched or (is_ending and connection not in self._open):
            yield
            return
        model = for_django.saved_model(sys._getframe()) if statement.kind.verb == "UPDATE" else ""
        frames = self._assignments.behind(statement.sql) or application_frames() or self._of_caller()
        sent = Sent(connection, statement.text, frames, model)
        with self._lock:
            try:
                self._channel.send(sent)
                self._channel.recv()
            except (EOFError, OSError):  # the search has gone, so the statement must not be executed
                os._exit(0)
        try:
            yield
        except Exception as error:
            self._answer(statement, f"ERROR: {error}".splitlines()[0], _sqlstate(error))
            raise
        self._answer(statement, statement.result, is_empty=statement.row_count == 0)

    def _of_caller(self) -> tuple[Frame, ...]:
        """The first line of a call's function stands for its caller, who reads the arguments and commits."""
        facts = self._order.facts
        return (facts.function,) if facts and facts.function else ()

    def before_commands(self, connection: int, data: bytes) -> None:
        with self._lock:
            if self._order.is_watched:
                self._channel.send(Commanded(connection, data, application_frames()))
                self._channel.recv()

    def after_replies(self, connection: int, data: bytes) -> None:
        with self._lock:
            if self._order.is_watched:
                self._channel.send(Replied(connection, data))

    def _answer(self, statement: Statement, result: str, error: str = "", is_empty: bool = False) -> None:
        connection = id(statement.connection)
        if statement.leaves_transaction_open:
            self._open.add(connection)
        else:
            self._open.discard(connection)
        with self._lock:
            if self._order.is_watched:
                self._channel.send(Answered(connection, result, error, is_empty, connection in self._open))


def _plain(response: Response) -> Response:
    """The response with only plain values. The search cannot load the application's subclasses of `str` and
    `int`."""
    headers = [(str.__str__(name), str.__str__(value)) for name, value in response.headers]
    return Response(int(response.status), tuple(headers), response.body)


def _sqlstate(error: BaseException) -> str:
    for source in (error, error.__cause__):
        if code := getattr(source, "sqlstate", None) or getattr(source, "pgcode", None):
            return str(code)
    if error.args and isinstance(fields := error.args[0], dict):  # pg8000 passes on the server's message
        return str(fields.get("C", "XX000"))
    return _STATES.get(str(error.args[0]).partition(":")[0], "XX000") if error.args else "XX000"


def _in_words(error: BaseException | None) -> str:
    name, colon, message = traceback.format_exception_only(error)[0].splitlines()[0].partition(":")
    return f"{name.rpartition('.')[2]}{colon}{message}"
