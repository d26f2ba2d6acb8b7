"""Calls the methods of a scenario with the arguments that they ask for, and notes what goes wrong."""

from __future__ import annotations

import inspect
import re
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from random import Random
from types import SimpleNamespace
from typing import Any, Final, Literal, NamedTuple

from stormcellar.checkers.history import Incident
from stormcellar.checkers.op_errors import MISTAKE_PREFIX
from stormcellar.harness.core.interfaces.calls import Undecided
from stormcellar.harness.core.runner.client_exceptions import Place, code_of, message, place_in
from stormcellar.harness.definitions.database.node import Node
from stormcellar.harness.definitions.scenario.assertions import Explained, explain_helpers, explaining
from stormcellar.harness.definitions.scenario.declarations import Scenario, marked_methods
from stormcellar.harness.definitions.scenario.history import History, Operation
from stormcellar.harness.definitions.scenario.http_statuses import (
    SERVER_ERROR,
    on_server_error,
    watch_clients,
)
from stormcellar.harness.definitions.scenario.snapshots import Snapshot, is_http_client
from stormcellar.harness.definitions.scenario.tracebacks import explain_exception, failed_assertion
from stormcellar.harness.definitions.scenario.unawaited import on_unawaited, watch_coroutines
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

CHOICES: Final = ("choice", "choices", "sample", "randint", "randrange", "random", "uniform")
"""The methods of `random` whose results are recorded."""
FEW: Final = 1000
PLAIN: Final = (str, bytes, int, float, dict, tuple, type(None))
"""What a namespace may hold beside HTTP clients, if two threads are to share it."""
NAMED_MAX: Final = 12
WITHOUT_ASSERTIONS: Final = (
    f"{MISTAKE_PREFIX}cannot check anything, because Python leaves out all assertions with -O or "
    "PYTHONOPTIMIZE; run the test without that option"
)


class MethodCall(NamedTuple):
    """One call of a method. `given` has the results of other operations, and the service's nodes and
    placeholders, by parameter."""

    name: str
    id: str
    client: int
    given: Mapping[str, Any]
    is_final: bool = False
    choices: str = ""
    """Operations with the same `choices` get the same results from `random`, as far as chance allows that."""
    client_of: int | None = None
    """The client whose namespace it gets instead of its own, if two threads can use that at once."""


class Context(NamedTuple):
    """The connection of one call to the journal: `operations` lists them, `chosen` takes each random value,
    and `noted` each incident."""

    operations: Callable[[], list[Operation]]
    chosen: Callable[[Any], None]
    noted: Callable[[Incident], None]


class _RecordingRandom(Random):
    """With `shared`, choices among a few values follow that seed. The others never do, because a scenario may
    rely on a large random number being unique."""

    def __init__(self, seed: str, chosen: Callable[[Any], None], shared: str = "") -> None:
        super().__init__(seed)
        own = Random(f"choices of {seed}")  # a second one, because its methods call each other
        common = Random(f"shared choices {shared}")

        def recording(name: str) -> Callable[..., Any]:
            def record(*arguments: Any, **keywords: Any) -> Any:
                source = common if shared and _is_among_few(name, arguments, keywords) else own
                chosen(value := getattr(source, name)(*arguments, **keywords))
                return value

            return record

        for name in CHOICES:
            setattr(self, name, recording(name))


def _is_among_few(method: str, arguments: tuple[Any, ...], keywords: Mapping[str, Any]) -> bool:
    """Whether two operations of a long search could make this choice alike by chance."""
    try:
        match method, arguments:
            case "choice", (options,):
                return len(options) <= FEW
            case "sample" | "choices", (options, *rest):
                count = keywords.get("k", rest[0] if rest and method == "sample" else 1)
                return bool(len(options) ** count <= FEW)
            case "randint" | "randrange", _:
                return len(range(*arguments)) <= FEW
    except (TypeError, ValueError, OverflowError):  # the method itself will say what is wrong
        pass
    return False


class Performer:
    """Calls the methods of one instance. It has all that the set-up steps leave behind: the instance, and the
    namespaces of the clients."""

    def __init__(self, scenario: Scenario) -> None:
        self.scenario = scenario
        self._declared = marked_methods(type(scenario))
        self._methods = {name: explaining(getattr(type(scenario), name)) for name in self._declared}
        explain_helpers(type(scenario), self._declared)
        self._clients = defaultdict[int, SimpleNamespace](SimpleNamespace)

    def snapshot(self) -> Snapshot:
        return Snapshot([getattr(self.scenario, "__dict__", {}), self._clients])

    def _namespace(self, request: MethodCall) -> SimpleNamespace:
        other = self._clients[request.client if request.client_of is None else request.client_of]
        is_safe = all(isinstance(it, PLAIN) or is_http_client(it) for it in vars(other).values())
        return other if is_safe else self._clients[request.client]

    def call(self, request: MethodCall, node: Node, context: Context) -> Any:
        """Returns the method's result, or an awaitable of it for an `async` method. Raises its exceptions,
        and `Undecided` for a failed assertion or a mistake in the test."""
        names = [name for name, declared in self._declared.items() if declared.kind == "operation"]
        offered = {
            "node": node,
            "id": request.id,
            "client": self._namespace(request),
            "history": History(context.operations, names),
            "number": request.client,
            **request.given,
        }
        declared = self._declared[request.name]
        parameters = (*declared.parameters, *declared.of_service)
        if "random" in parameters:
            offered.setdefault(
                "random", _RecordingRandom(f"{request.name} {request.id}", context.chosen, request.choices)
            )
        method = self._methods[request.name]
        call = partial(method, self.scenario, **{name: offered[name] for name in parameters})
        return watched_call(call, request, context)


def watched_call(call: partial[Any], request: MethodCall, context: Context) -> Any:
    """Calls the user's code, and notes its incidents. The result and the exceptions are as for
    `Performer.call`."""
    if not __debug__:
        raise Undecided(WITHOUT_ASSERTIONS)
    with _watched(request, context):
        result = call()
    if inspect.isawaitable(result):
        return _awaited(result, call.func, request, context)
    return _checked(result, call.func, request, context)


async def _awaited(
    result: Awaitable[Any], method: Callable[..., Any], request: MethodCall, context: Context
) -> Any:
    with _watched(request, context):
        value = await result
    return _checked(value, method, request, context)


def _checked(result: Any, method: Callable[..., Any], request: MethodCall, context: Context) -> Any:
    """A rule that returns False has failed, also if that is NumPy's False."""
    if request.id or type(result).__name__ not in ("bool", "bool_") or result:
        return result
    code = inspect.unwrap(method).__code__
    place, said = place_in(code.co_filename, code.co_firstlineno).short, "the rule returned False"
    raise _failure(Explained(place, said, [f"E   {request.name} returned False"], []), context)


@contextmanager
def _watched(request: MethodCall, context: Context) -> Iterator[None]:
    """Notes the incidents of a method's call."""
    unanswered: list[str] = []
    forgotten: list[tuple[str, Place]] = []

    def note_server_error(sent: str) -> None:
        unanswered.append(sent)
        if len(unanswered) == 1:
            context.noted(Incident("http-500", sent))

    watch_clients()
    watch_coroutines()
    on_server_error.set(note_server_error)
    on_unawaited.set(lambda *coroutine: forgotten.append(coroutine))
    try:
        yield
    except BaseException as error:
        if (found := failed_assertion(error)) is not None:
            raise _failure(found, context) from None
        if isinstance(error, Exception) and _is_server_error(error):  # of a client that we do not wrap
            note_server_error(f"a request of {request.name} ({message(error)})")
        if isinstance(error, Exception) and request.is_final:
            context.noted(_incident("exception", explain_exception(error), context))
        raise
    finally:
        on_server_error.set(None)
        on_unawaited.set(None)
    for name, place in forgotten[:1]:
        raise Undecided(
            f"{MISTAKE_PREFIX}never awaited the coroutine {name}{place}, so it did not run: add await"
        )


def _is_server_error(error: Exception) -> bool:
    """Other protocols have a code 500, too."""
    return any("http" in str(kind).lower() for kind in type(error).__mro__) and code_of(error) == SERVER_ERROR


def _failure(found: Explained, context: Context) -> Undecided:
    context.noted(failed := _incident("assertion", found, context))
    return Undecided(failed.error)


def _incident(kind: Literal["assertion", "exception"], found: Explained, context: Context) -> Incident:
    named = _named(found, context.operations())
    return Incident(kind, found.message, found.place, tuple(found.lines), tuple(named))


def _named(found: Explained, operations: list[Operation]) -> list[str]:
    """The ids of the operations that an assertion is about, by the most direct evidence that there is: the
    operation itself, its id, or a text that it chose or returned, such as the name of an article."""
    texts = {value for value in found.values if isinstance(value, str)}
    in_message = set(re.findall(r"[\w-]+", found.message)) | texts
    given = {value.id for value in found.values if isinstance(value, Operation)}
    in_lines = set(re.findall(r"\d+", " ".join(found.lines)))

    def has_text(operation: Operation) -> bool:
        return any(
            isinstance(value, str) and value in in_message for value in (*operation.random, operation.result)
        )

    for named in (
        [each.id for each in operations if each.id in given or each.id in in_message],
        [each.id for each in operations if each.outcome != "fail" and has_text(each)],
        [each.id for each in operations if each.id in in_lines],
    ):
        if named:
            return named[-NAMED_MAX:]
    return []
