"""The requests of a run as commands for a shell, or else as calls of the description's client."""

from __future__ import annotations

import inspect
from collections.abc import Iterable, Sequence
from contextlib import closing, suppress
from textwrap import dedent
from typing import Any, Final

import msgspec

from stormcellar.checkers.dumps.records import Executed
from stormcellar.checkers.history import Op, OpPair
from stormcellar.harness.core.interfaces.calls import Call
from stormcellar.harness.core.interfaces.commands import Namespace
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.definitions.database.database import Database
from stormcellar.harness.servers.reproducer.markdown import comment
from stormcellar.harness.servers.reproducer.nodes import ShellNodes

VALUE_CHARS_MAX: Final = 300


class Requests:
    """The writer of a bug report's requests. `sources` has the code of each method that has been shown as a
    call."""

    def __init__(self, system: object, workload: Workload, nodes: ShellNodes) -> None:
        self.sources: dict[str, str] = {}
        self._system = system
        self._workload = workload
        self._nodes = nodes

    def in_shell(self, method: str, arguments: Sequence[Any] = (), node: str | None = None) -> str:
        """Empty if the description does not know the command."""
        if not (isinstance(self._system, Database) and self._nodes.is_scripted):
            return ""
        nodes = list(self._nodes.by_name.values())
        at = self._nodes.by_name.get(node or "", nodes[0])
        try:
            return str(self._system.request_in_shell(method, arguments, at, nodes) or "")
        except Exception as error:  # user code
            return comment(f"{_as_call(method, arguments)}, for which request_in_shell has raised {error!r}")

    def of_system(self, method: str, node: str | None = None) -> str:
        """For a method of the description itself, such as one of its faults."""
        return self.in_shell(method, (), node) or self._called(type(self._system), method, (), node)

    def set_up(self) -> list[str]:
        """The command for `once` stands for `form_cluster`, too."""
        if command := self.in_shell("once"):
            return [] if command == ":" else [command]
        kind = type(self._system)
        methods = ("form_cluster", "once") if isinstance(self._system, Database) else ()
        return [
            self.of_system(name) for name in methods if getattr(kind, name) is not getattr(Database, name)
        ]

    def health_checks(self) -> list[str]:
        if getattr(type(self._system), "healthy", Database.healthy) is Database.healthy:
            return []
        return [self.of_system("healthy", node) for node in self._nodes.by_name]

    def commands(self, space: str, executed: Iterable[Executed], node: str | None = None) -> list[str]:
        lines = []
        for each in executed:
            line = self._of_client("execute", (Namespace(space), each.command), node)
            lines.append(line if each.outcome == "ok" else _remarked(line, f"{each.outcome}: {each.error}"))
        return lines

    def dump(self, space: str) -> list[str]:
        return [self._of_client("dump", (Namespace(space),), node) for node in self._nodes.by_name]

    def operation(self, operation: OpPair, is_timed: bool) -> str:
        op, done = operation.invoke, operation.completion
        is_read, node = self._workload.is_read_only(op), (done and done.via) or op.node
        call = _first_call(self._workload, op)
        if call is None or (call.method == "read" and not is_read):  # it takes several requests
            line = comment(f"{op.f} {op.key or ''} {_shown(op.value)} at {node}")
        else:
            arguments = call.arguments if call.key is None else (call.key, *call.arguments)
            line = self._of_client(call.method, arguments, node)
        if done is None or done.type != "ok":
            outcome = "failed" if operation.outcome == "fail" else "unknown outcome"
            outcome += f": {done.error}" if done and done.error else ""
        else:
            outcome = (
                f"returned {_shown(done.value)}" if is_read or done.value != op.value else "acknowledged"
            )
        if is_timed:
            until = f" to {done.time / 1e9:.3f}" if done else ""
            outcome = f"client {op.process}, {op.time / 1e9:.3f}{until} s: {outcome}"
        return _remarked(line, outcome)

    def _of_client(self, method: str, arguments: Sequence[Any], node: str | None) -> str:
        client = getattr(self._system, "client", None)
        return self.in_shell(method, arguments, node) or self._called(client, method, arguments, node)

    def _called(self, owner: object, method: str, arguments: Sequence[Any], node: str | None) -> str:
        self._add_source(owner, method)
        return comment(_as_call(method, arguments) + (f" at {node}" if node else ""))

    def _add_source(self, owner: object, method: str) -> None:
        """Includes the methods and the functions of its module that it calls."""
        waiting = [getattr(owner, method, None)]
        for function in waiting:
            if inspect.isfunction(function) and function.__qualname__ not in self.sources:
                with suppress(OSError):
                    self.sources[function.__qualname__] = dedent(inspect.getsource(function))
                    for name in function.__code__.co_names:
                        beside = function.__globals__.get(name)
                        if getattr(beside, "__module__", "") == function.__module__:
                            waiting.append(beside)
                        elif f"self.{name}(" in self.sources[function.__qualname__]:
                            waiting.append(getattr(owner, name, None))


class _Intercepted(BaseException):
    """The end of an operation at its first request. Its argument is a `Call`."""


class _Interceptor:
    async def call(self, call: Call) -> Any:
        raise _Intercepted(call)


def _first_call(workload: Workload, op: Op) -> Call | None:
    """Only the workload knows which keys and values its client gets for an operation."""
    target: Any = _Interceptor()
    try:
        with suppress(Exception), closing(workload.perform(op, target)) as performing:
            performing.send(None)
    except _Intercepted as intercepted:
        call: Call = intercepted.args[0]
        return call
    return None


def _as_call(method: str, arguments: Sequence[Any]) -> str:
    return f"{method}({', '.join(map(repr, arguments))})"


def _remarked(line: str, remark: str) -> str:
    """A command of several lines may end with a here-document."""
    return f"{line}\n{comment(remark)}" if "\n" in line else f"{line}  {comment(remark)}"


def _shown(value: Any) -> str:
    text = msgspec.json.encode(value).decode()
    return text if len(text) <= VALUE_CHARS_MAX else f"{text[:VALUE_CHARS_MAX]}..."
