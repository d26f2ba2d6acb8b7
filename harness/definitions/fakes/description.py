"""Fakes as a test describes them, and as its rules see them."""

from __future__ import annotations

import inspect
import re
import sys
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass, field
from importlib import import_module
from types import ModuleType
from typing import Any, ClassVar, Final, Literal

from stormcellar.checkers.serial.changes import Change
from stormcellar.harness.definitions.fakes.effects import effects

Interface = Literal["function", "wsgi", "asgi"]

INTERFACES: Final[dict[int, Interface]] = {1: "function", 2: "wsgi", 3: "asgi"}
"""By the number of arguments."""
_HOST: Final = re.compile(r"(\*\.)?([a-z0-9_-]+\.)*[a-z][a-z0-9_-]*")


class Fake:
    """A stand-in for an outside HTTP service, for `Service(fakes={"payments": Fake(charge)})`.

    `handler` is a plain or `async` function that takes an `HttpRequest`, or any WSGI or ASGI application. A
    function returns the body (a dictionary or a list for JSON, text, bytes or None), a status, `(status,
    body)` or `(status, body, headers)`. Without a handler, every request gets an empty response with status
    200.

    `hosts` are the names that your application has hard-coded, such as `api.stripe.com` or `*.amazonaws.com`.
    In the simulator they lead to the fake, at any port, and with or without TLS.

    Raises ValueError."""

    scheme: ClassVar[str] = "http"
    port: ClassVar[int] = 80
    """The port in the simulator."""

    def __init__(self, handler: Callable[..., Any] | None = None, *, hosts: Sequence[str] = ()) -> None:
        title = type(self).__name__
        if isinstance(hosts, str) or not isinstance(hosts, Iterable):
            raise ValueError(f"{title}: hosts is {hosts!r}; it is a list of names: {[hosts]}")
        self.hosts = tuple(hosts)
        for host in self.hosts:
            if not (isinstance(host, str) and _HOST.fullmatch(host)) or host == "localhost":
                raise ValueError(
                    f"{title}: hosts has {host!r}; allowed: the name of another machine in lowercase, "
                    "without a scheme or a port, such as 'api.example.com' or '*.example.com'"
                )
        self.handler = handler
        self.interface = "function" if handler is None else _interface_of(handler)

    def __getstate__(self) -> dict[str, Any]:
        """An application holds locks and the like, so another process imports it instead of copying it."""
        is_instance = self.handler is not None and not inspect.isroutine(self.handler)
        return {**vars(self), "handler": (is_instance and _variable_of(self.handler)) or self.handler}


class FakeSmtp(Fake):
    """A mail server that accepts every message and every login, for `Service(fakes={"mail": FakeSmtp()})`.
    `hosts` are as for `Fake`."""

    scheme = "smtp"
    port = 25

    def __init__(self, *, hosts: Sequence[str] = ()) -> None:
        super().__init__(hosts=hosts)


@dataclass(eq=False, repr=False, slots=True)
class RunningFake:
    """A fake during a run, which the methods of a scenario get by its name. Nodes and clients reach it at
    `url`, or at `host` and `port`."""

    name: str
    scheme: str
    host: str
    port: int
    messages: list[Any] = field(default_factory=list)
    """The list that its server appends to."""

    @property
    def received(self) -> list[Any]:
        """Each `HttpRequest` or `Email` that has arrived so far, in order."""
        return list(self.messages)

    @property
    def address(self) -> str:
        return f"{self.host}:{self.port}"

    @property
    def url(self) -> str:
        return f"{self.scheme}://{self.address}"

    def read(self) -> tuple[Any, ...]:
        """With the methods up to `close`, this implements `State`."""
        return tuple(self.messages)

    def restore(self, saved: Sequence[Any], *, shift_ids: bool | Collection[str] = False) -> None:
        self.messages[:] = saved

    def changes(self, before: Sequence[Any], after: Sequence[Any]) -> list[Change]:
        return effects(self.name, after, since=len(before))

    def columns(self) -> dict[str, Sequence[str]]:
        return {}

    def expired(self, before: Sequence[Any], after: Sequence[Any]) -> Sequence[Any]:
        return after

    def is_busy(self) -> bool:
        return False

    def close(self) -> None:
        pass

    def placeholders(self) -> dict[str, str]:
        own = {"": self.address, "_url": self.url, "_host": self.host, "_port": str(self.port)}
        return {f"{self.name}{ending}": value for ending, value in own.items()}

    def __repr__(self) -> str:
        return f"<the fake {self.name}>"


def _interface_of(handler: Any) -> Interface:
    try:
        parameters = inspect.signature(handler).parameters.values()
    except (TypeError, ValueError):
        parameters = {}.values()
    needed = [
        each
        for each in parameters
        if each.default is each.empty and each.kind in (each.POSITIONAL_ONLY, each.POSITIONAL_OR_KEYWORD)
    ]
    if len(needed) not in INTERFACES:
        raise ValueError(
            f"Fake: the handler is {handler!r}; allowed: a function of one request, a WSGI application "
            "(environ, start_response), or an ASGI application (scope, receive, send)"
        )
    return INTERFACES[len(needed)]


@dataclass(frozen=True)
class _Variable:
    """Is unpickled as the value of a module's variable."""

    module: str
    name: str

    def __reduce__(self) -> tuple[Callable[[str, str], Any], tuple[str, str]]:
        return _value_of, (self.module, self.name)


def _value_of(module: str, name: str) -> Any:
    return getattr(import_module(module), name)


def _variable_of(value: object) -> _Variable | None:
    """Some objects in `sys.modules`, such as those of cffi, only claim to be modules."""
    for module, loaded in list(sys.modules.items()):
        if issubclass(type(loaded), ModuleType) and not module.endswith("main__"):
            for name, held in list(object.__getattribute__(loaded, "__dict__").items()):
                if held is value:
                    return _Variable(module, name)
    return None
