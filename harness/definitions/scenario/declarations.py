"""`Scenario`, and the decorators that mark its operations and rules."""

from __future__ import annotations

import inspect
import math
import sys
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field, replace
from types import FrameType
from typing import Any, Final, Literal, TypeVar, overload

from stormcellar.duration import positive_seconds

Method = TypeVar("Method", bound=Callable[..., Any])

OFFERED: Final = {
    "operation": ("node", "history", "client", "id", "random"),
    "invariant": ("node", "history", "client"),
    "eventually": ("node", "history", "client"),
    "set_up": ("node",),
    "set_up_client": ("node", "client", "number"),
}
"""The parameters that each kind of method may ask for, whatever the service."""
STEPS: Final = ("set_up", "set_up_client")
SETTLE_S: Final = 1.0
_ATTRIBUTE: Final = "_stormcellar_declared"
_IN_BODY: Final = "_stormcellar_marks"
"""The attribute of a class with all that was declared in its body."""


class Scenario:
    """The operations that clients send to your service, and the rules that it must keep.

    Mark methods with `operation`, `invariant`, `eventually`, `set_up` and `set_up_client`. They may be plain
    or `async`, and they ask for what they need by the names of their parameters:

    | parameter | value |
    |---|---|
    | `node` | the `Node` that this client uses, with its `url`, `host` and `port` |
    | `history` | the `History` of the operations so far |
    | `client` | a namespace that belongs to this client alone, for example for its connection |
    | `id` | (operations only) a unique text of digits, which stays the same when the operation is retried |
    | `random` | (operations only) a `random.Random` that repeats its choices in retries and replays |
    | `number` | (`set_up_client` only) the number of the client, from 0 |
    | the name of a node or a fake, such as `db` | that `Node` or `Fake` |
    | a placeholder, such as `db_url` | its value |

    All clients of a run share one instance, and call it at the same time."""


@dataclass(frozen=True, slots=True)
class Declared:
    """What a decorator says about a method. `earlier` maps parameters to the operations whose results they
    get. `of_service` are the parameters that name a node, a fake or a placeholder, and `parameters` the
    others. `name` and `line` are those of the function that was marked."""

    kind: Literal["operation", "invariant", "eventually", "set_up", "set_up_client"]
    reads: bool = True
    retry: bool = False
    weight: float = 1.0
    within_s: float = 0.0
    earlier: Mapping[str, str] = field(default_factory=dict)
    parameters: tuple[str, ...] = ()
    holds_for_s: float = SETTLE_S
    name: str = ""
    line: int = 0
    of_service: tuple[str, ...] = ()


@overload
def operation(method: Method, /) -> Method: ...
@overload
def operation(
    *, retry: bool = False, reads: bool = False, weight: float = 1.0, **earlier: Callable[..., Any] | str
) -> Callable[[Method], Method]: ...
def operation(
    method: Any = None, /, *, retry: bool = False, reads: bool = False, weight: float = 1.0, **earlier: Any
) -> Any:
    """Marks a method that clients call at random, also during faults.

    The operation has happened if the method returns. Raise `Refused` if it definitely failed. After any other
    exception, or a timeout, its outcome is unknown. A failed `assert` makes the run invalid.

    With `retry=True`, it is sent again with the same `id` until its outcome is known, as a client with an
    idempotency key would do. `reads=True` declares that it changes nothing. `weight` makes it more or less
    frequent than the others.

    Any other keyword names a parameter and the operation whose result it gets. For example,
    `@operation(order=create)` calls `pay(self, node, order)` with a result of the same client's `create`."""
    if not (isinstance(weight, int | float) and 0 < weight < math.inf):
        raise ValueError(f"weight is {weight!r}; it must be a number greater than 0")
    for name, source in earlier.items():
        if not (isinstance(source, str) or callable(source)):
            raise TypeError(f"@operation has no option {name}={source!r}; it has retry, reads and weight")
    names = {name: source if isinstance(source, str) else source.__name__ for name, source in earlier.items()}
    declared = Declared("operation", reads, retry, weight, earlier=names)
    return _marking(declared) if method is None else _marking(declared)(method)


def invariant(method: Method, /) -> Method:
    """Marks a rule that must hold at any time. Clients evaluate it between their operations, also during
    faults, and once more at the end. State the rule with `assert`."""
    return _marking(Declared("invariant"))(method)


@overload
def eventually(method: Method, /) -> Method: ...
@overload
def eventually(
    *, within: float | str = "30s", holds_for: float | str = "1s"
) -> Callable[[Method], Method]: ...
def eventually(method: Any = None, /, *, within: float | str = "30s", holds_for: float | str = "1s") -> Any:
    """Marks a rule that must come true after the faults have ended, such as "every job has run". It is
    evaluated again and again until its assertions pass, or until `within` is over.

    It must still be true `holds_for` later. Raise that time if a job may be repeated late, for example after
    the visibility timeout of a queue."""
    within_s, holds_for_s = positive_seconds("within", within), positive_seconds("holds_for", holds_for)
    declared = Declared("eventually", within_s=within_s, holds_for_s=holds_for_s)
    return _marking(declared) if method is None else _marking(declared)(method)


def set_up(method: Method, /) -> Method:
    """Marks a step that runs once in each run, when the service is ready, and before any operation or fault.
    Use it to create the accounts and articles that the operations need, and keep their ids in `self`.

    If it raises an exception, fails an assertion or takes more than two minutes, the run has failed, which is
    not a finding."""
    return _marking(Declared("set_up"))(method)


def set_up_client(method: Method, /) -> Method:
    """Marks a step that runs once for each client, after those of `set_up`. Use it to log in, and keep the
    session with its cookies in `client`. The parameter `number` tells the clients apart."""
    return _marking(Declared("set_up_client"))(method)


def _marking(declared: Declared) -> Callable[[Method], Method]:
    def mark(method: Method) -> Method:
        if not inspect.isfunction(method):
            raise TypeError(f"@{declared.kind} marks a method, not {method!r}; give options by keyword")
        if hasattr(method, _ATTRIBUTE):
            raise TypeError(f"{method.__name__} is marked twice; write one method for each decorator")
        setattr(method, _ATTRIBUTE, own := _applied(declared, method))
        _note_in_class_body(own)
        return method

    return mark


def _applied(declared: Declared, method: Callable[..., Any]) -> Declared:
    """The declaration for this function. Raises TypeError."""
    if inspect.isgeneratorfunction(method) or inspect.isasyncgenfunction(method):
        raise TypeError(f"{method.__name__} contains yield, so calling it would not run its body")
    line = inspect.unwrap(method).__code__.co_firstlineno
    own, of_service = _parameters(method, declared)
    return replace(declared, parameters=own, of_service=of_service, name=method.__name__, line=line)


def _note_in_class_body(declared: Declared) -> None:
    """Lets the class that is being defined remember the mark, because another decorator may hide it."""
    frame: FrameType | None = sys._getframe()
    while frame is not None and frame.f_code.co_flags & inspect.CO_OPTIMIZED:  # that of a function
        frame = frame.f_back
    if frame is not None and "__qualname__" in frame.f_locals:
        frame.f_locals[_IN_BODY] = (*frame.f_locals.get(_IN_BODY, ()), declared)


def _parameters(method: Callable[..., Any], declared: Declared) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """The parameters that the scenario has a value for, and those that the service must have one for. Any
    other parameter keeps its default. Raises TypeError."""
    offered = (*OFFERED[declared.kind], *declared.earlier)
    parameters = list(inspect.signature(method).parameters.values())[1:]
    own = tuple([each.name for each in parameters if each.name in offered])
    others = [each for each in parameters if each.name not in offered and each.default is each.empty]
    for each in others:
        if each.kind in (each.VAR_POSITIONAL, each.VAR_KEYWORD) or each.name in OFFERED["operation"]:
            raise TypeError(_lacking(method.__name__, each.name, offered))
    if unused := [name for name in declared.earlier if name not in own]:
        raise TypeError(f"{method.__name__} has no parameter {unused[0]!r} for the result that it is to get")
    return own, tuple([each.name for each in others])


def check_parameters(declared: Mapping[str, Declared], of_service: Collection[str]) -> None:
    """Raises ValueError if a method asks for something that the service does not have."""
    for method, each in declared.items():
        if unknown := [name for name in each.of_service if name not in of_service]:
            raise ValueError(_lacking(method, unknown[0], (*OFFERED[each.kind], *each.earlier, *of_service)))


def _lacking(method: str, parameter: str, offered: Collection[str]) -> str:
    return f"{method} asks for {parameter!r}; it can ask for {', '.join(offered)}"


def is_scenario(value: object) -> bool:
    """Whether `value` is a `Scenario` or a subclass of it."""
    return issubclass(class_of(value), Scenario)


def class_of(value: object) -> type:
    return value if isinstance(value, type) else type(value)


def declarations(scenario: Scenario | type[Scenario]) -> dict[str, Declared]:
    """Returns the marked methods by name. Raises ValueError if the scenario could not run."""
    kind = class_of(scenario)
    found = marked_methods(kind)
    waiting = {name: set(each.earlier.values()) for name, each in found.items() if each.kind == "operation"}
    if not waiting:
        raise ValueError(f"{kind.__name__} has no operations: mark a method with @operation")
    for name, sources in waiting.items():
        if unknown := sorted(sources - waiting.keys()):
            raise ValueError(f"{name} uses the result of {unknown[0]}, which is not an @operation")
    while possible := [name for name, sources in waiting.items() if sources.isdisjoint(waiting)]:
        waiting = {name: sources for name, sources in waiting.items() if name not in possible}
    if waiting:
        raise ValueError(f"{', '.join(waiting)} can never run, because each needs the result of another")
    return found


def marked_methods(kind: type) -> dict[str, Declared]:
    """A method that overrides a marked one inherits its mark, and `name = None` removes it. Raises ValueError
    for a mark that would have no effect."""
    members = {name: value for base in reversed(kind.__mro__) for name, value in vars(base).items()}
    inherited = {name: each for base in reversed(kind.__mro__) for name, each in _own_marks(base).items()}
    found = {}
    for name, member in members.items():
        if name not in inherited or member is None:
            continue
        if not inspect.isfunction(member):
            raise ValueError(
                f"{kind.__name__}.{name} overrides an @{inherited[name].kind}, but is no plain method; "
                f"to leave it out, write {name} = None"
            )
        try:
            found[name] = inherited[name] if _is_marked(member) else _applied(inherited[name], member)
        except TypeError as error:
            raise ValueError(f"{kind.__name__}.{error}") from None
    return found


def _own_marks(kind: type) -> dict[str, Declared]:
    """The marks in the body of one class. Raises ValueError if one of them is hidden."""
    own = {name: vars(value)[_ATTRIBUTE] for name, value in vars(kind).items() if _is_marked(value)}
    for each in vars(kind).get(_IN_BODY, ()):
        if each not in own.values():
            raise ValueError(
                f"{kind.__name__}.{each.name} (line {each.line}) would never be called, because another "
                f"decorator or a later definition hides it; make it a plain method with a name of its own, "
                f"and put @{each.kind} above all other decorators"
            )
    return own


def _is_marked(value: object) -> bool:
    return inspect.isfunction(value) and _ATTRIBUTE in vars(value)
