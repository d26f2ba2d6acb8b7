"""A call that a test makes into the project, in a form that can be made again.

A replay does what the caller would do in production. It commits SQLAlchemy's sessions after the call, or
rolls them back after an exception. It opens Django's `atomic` if the function locks rows without a
transaction of its own, if its test or its caller has one, or if the project uses `ATOMIC_REQUESTS`.
"""

from __future__ import annotations

import contextvars
import re
import sys
from asyncio import AbstractEventLoop
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import cache
from importlib import import_module
from inspect import CO_COROUTINE, getargvalues
from types import CellType, FrameType, FunctionType
from typing import Any, Final
from weakref import WeakSet

from stormcellar.checkers.serial.statuses import CALL, FAILED, RAISED, RETURNED
from stormcellar.harness.overlaps.messages import RecordedRequest, Response
from stormcellar.harness.races.frameworks import for_django, for_sqlalchemy
from stormcellar.harness.races.frameworks.calls import Call, event_loop, response_of_django
from stormcellar.harness.races.model.messages import CallFacts, Frame
from stormcellar.harness.races.model.statement import Statement
from stormcellar.harness.races.replay.arguments import Arguments
from stormcellar.harness.races.replay.instances import is_stored_by_django
from stormcellar.harness.races.servers import sockets

_BUGS: Final = (AttributeError, TypeError, NameError, LookupError, ArithmeticError, AssertionError, OSError)
_FAILURES: Final = re.compile(
    r"(Database|Interface|SQLAlchemy|Postgres|Redis)Error|MultipleObjectsReturned|Stop(Async)?Iteration"
)
_RESULTS: Final = {
    "celery.result.EagerResult": "_result",
    "click.testing.Result": "exception",
    "typer.testing.Result": "exception",
}
"""The classes of results that may hold an exception, each with the attribute for it."""


class DirectCall(Call):
    """A direct call, made from its frame as it begins.

    Its status says whether it has returned or raised an exception, unless it returns a real response. No
    other result is compared, because `True` may just as well mean "look for more work"."""

    def __init__(self, frame: FrameType) -> None:
        super().__init__(CALL, "", "", ())
        code, (names, more, keywords, values) = frame.f_code, getargvalues(frame)
        cells = tuple(CellType(values[name]) if name in values else CellType() for name in code.co_freevars)
        self._function = FunctionType(code, frame.f_globals, closure=cells)
        self._positional, self._named = names[: code.co_argcount], names[code.co_argcount :]
        self._more, self._keywords = more or "", keywords or ""
        self._arguments = Arguments({name: values[name] for name in filter(None, (*names, more, keywords))})
        self.context = contextvars.copy_context()
        self._sessions = for_sqlalchemy.PresentSessions()
        self._depths = for_django.depths_of_transactions()
        self._atomic = for_django.transactions_of_test()
        self.body = self._arguments.body
        self.error: BaseException | None = None
        """The exception with which its last replay has ended."""

    # In its test -------------------------------------------------------------------------------------

    def note(self, statement: Statement) -> None:
        """A call that locks rows outside of any transaction of its own expects one from its caller."""
        alias = getattr(statement.owner, "alias", None)
        is_in_callers = alias in self._depths and self._depths[alias] == len(statement.owner.savepoint_ids)
        if is_in_callers and statement.kind.lock == "transaction":
            self._atomic.add(statement.owner.alias)

    def end(
        self, route: str, function: Frame | None, is_job: bool, result: object, error: BaseException | None
    ) -> None:
        """Notes how the call has ended in its test. With `ATOMIC_REQUESTS`, whatever is no task or command
        gets a transaction from its request."""
        error = error or _swallowed(result)
        self.request = self.request._replace(target=route.partition(" ")[2])
        self.status = RAISED if error else _status_of(result)
        if not is_job:
            self._atomic.update(for_django.atomic_requests())
        self.facts = CallFacts(function, tuple(sorted(self._atomic)), type(error).__name__, self.status)

    def _view(self) -> str:
        return self.request.target

    @property
    def _is_async(self) -> bool:
        return bool(self._function.__code__.co_flags & CO_COROUTINE)

    # In a worker -------------------------------------------------------------------------------------

    def replay(self, request: RecordedRequest) -> Response:
        """Makes the call again. A call is not made if the row of an argument has gone, because its caller
        would not find it."""
        assert self.facts is not None
        _revive_portals()
        self.error = None
        try:
            values = self._arguments.restore(request.body)
        except ValueError:
            return Response(RAISED, (), b"")
        try:
            if not for_sqlalchemy.run(self._sessions.reading, self._arguments.read_instances):
                return Response(RETURNED if self.facts.status in (RETURNED, RAISED) else 404, (), b"")
            result = self._call(values, self.facts.atomic)
            if error := _swallowed(result):
                raise error
        except (Exception, SystemExit) as error:
            self.error = error
            is_expected = type(error).__name__ == self.facts.exception
            return Response(RAISED if is_expected or _is_refusal(error) else FAILED, (), b"")
        return _response_of(result)

    def _call(self, values: dict[str, Any], atomic: tuple[str, ...]) -> object:
        arguments = [*(values[name] for name in self._positional), *values.get(self._more, ())]
        keywords = {name: values[name] for name in self._named} | values.get(self._keywords, {})

        def call() -> Any:
            for_django.leave_async_test()
            self._sessions.enter_scope()
            with ExitStack() as transactions:
                for alias in atomic if for_django.is_in_use() and not self._is_async else ():
                    transactions.enter_context(import_module("django.db.transaction").atomic(alias))
                return self._function(*arguments, **keywords)

        async def await_call() -> Any:
            return await call()

        return event_loop().run_until_complete(await_call()) if self._is_async else call()


def _is_refusal(error: BaseException) -> bool:
    """Whether the project has probably raised it on purpose, or has not found a row."""
    names = [base.__name__ for base in type(error).__mro__]
    if "NoResultFound" in names:
        return True
    is_bug = isinstance(error, _BUGS) and type(error).__module__ == "builtins"
    return not (is_bug or any(map(_FAILURES.fullmatch, names)))


def _swallowed(result: Any) -> BaseException | None:
    """The exception that an eager task of Celery, or the runner of a command, has put into its result."""
    names = (f"{base.__module__}.{base.__name__}" for base in type(result).__mro__)
    error = next((getattr(result, _RESULTS[name]) for name in names if name in _RESULTS), None)
    return error if isinstance(error, BaseException) else None


def _status_of(result: Any) -> int:
    """The status for what a call has returned. A model may also be called a response, and have a column for a
    status."""
    kind = type(result)
    is_model = is_stored_by_django(result) or hasattr(kind, "_sa_class_manager")
    if is_model or not any("Response" in base.__name__ for base in kind.__mro__):
        return RETURNED
    status = getattr(result, "status_code", None)
    return int(status) if isinstance(status, int) else RETURNED


def _response_of(result: Any) -> Response:
    """The response for what a call has returned. A template is not rendered unless the call has done so,
    because its test may lack what it needs."""
    if (status := _status_of(result)) == RETURNED:
        return Response(status, (), b"")
    if getattr(result, "accepted_renderer", None) and result.accepted_renderer.format == "json":
        result.render()
    if hasattr(type(result), "serialize_headers") and getattr(result, "is_rendered", True):
        return response_of_django(result)
    if hasattr(result, "is_rendered"):
        return Response(status, (), b"")
    bodies = (getattr(result, name, None) for name in ("content", "body", "data"))
    body = next((body for body in bodies if isinstance(body, bytes)), b"")
    return Response(status, tuple(getattr(result, "headers", {}).items()), body)


@cache
def _revive_portals() -> None:
    """Makes the test's portals work in a worker. A test client may send through a portal of anyio, whose
    thread a fork does not have."""
    if (module := sys.modules.get("anyio.from_thread")) is None:
        return
    portal_class, living = module.BlockingPortal, WeakSet[Any]()
    usual_init, usual_call = portal_class.__init__, portal_class.call

    def __init__(portal: Any) -> None:
        usual_init(portal)
        living.add(portal)

    def call(portal: Any, function: Any, *arguments: Any) -> Any:
        async def run() -> Any:
            result = function(*arguments)
            return await result if hasattr(result, "__await__") else result

        if portal in living:
            return usual_call(portal, function, *arguments)
        if not event_loop().is_running():
            return event_loop().run_until_complete(run())
        with ThreadPoolExecutor(1) as thread:  # an asynchronous client blocks its own loop meanwhile
            return thread.submit(_second_loop().run_until_complete, run()).result()

    portal_class.__init__, portal_class.call = __init__, call


@cache
def _second_loop() -> AbstractEventLoop:
    return sockets.new_event_loop()
