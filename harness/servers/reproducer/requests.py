"""The requests of a run as commands for a shell, or else as calls of the description's client."""

from __future__ import annotations

import inspect
import re
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from enum import StrEnum
from shlex import quote
from textwrap import dedent
from typing import Any, Final

import msgspec

from stormcellar.checkers.dumps.records import Executed
from stormcellar.checkers.history import Op, OpPair
from stormcellar.harness.core.interfaces.calls import Call
from stormcellar.harness.core.interfaces.commands import Namespace
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.runner.masking import Masking
from stormcellar.harness.definitions.database.database import Database
from stormcellar.harness.definitions.database.large_values import large_values_of
from stormcellar.harness.definitions.database.long_words import abbreviated, spelled_out
from stormcellar.harness.servers.reproducer.markdown import ReportStep, comment
from stormcellar.harness.servers.reproducer.nodes import PASSWORD, ShellNodes
from stormcellar.passwords import MASK

VALUE_CHARS_MAX: Final = 300
SEND: Final = "Send these requests."
SET_UP: Final = "Prepare the system for its clients."
MUST_WORK: Final = "|| refused"
_QUOTED: Final = re.compile(r"""\\.|'[^']*'|"(?:\\.|[^"\\])*\"""")


class Demand(StrEnum):
    """What a script demands of a request. Each is a function of `runtime.sh`."""

    SUCCESS = "succeeds"
    REFUSAL = "fails"
    RESPONSE = "responds"
    NOTHING = "may_fail"


class Requests:
    """The writer of a bug report's requests. `sources` has the code of each method that has been shown as a
    call."""

    def __init__(
        self, system: object, workload: Workload, nodes: ShellNodes, masking: Masking | None = None
    ) -> None:
        self._masking = masking or Masking()
        self.sources: dict[str, str] = {}
        self._system = system
        self._workload = workload
        self._nodes = nodes

    def in_shell(self, method: str, arguments: Sequence[Any] = (), node: str | None = None) -> str:
        """Empty if the description does not know the command."""
        if not isinstance(self._system, Database):
            return ""
        match method, *arguments:
            case "execute", Namespace() as space, str(command):
                whole = self._asked(
                    self._system.request_in_shell, method, (space, spelled_out(command)), node
                )
                short = abbreviated(whole, command)
                return whole if short == whole else f"with_large_values <<'REQUEST'\n{short}\nREQUEST"
        return self._asked(self._system.request_in_shell, method, arguments, node)

    def dump(self, space: str, path: Sequence[str], node: str) -> str:
        """The command that prints the part of a namespace around this path, or an empty string."""
        if not isinstance(self._system, Database):
            return ""
        return self._asked(self._system.dump_in_shell, Namespace(space), path, node)

    def reading(self, op: Op, node: str) -> str:
        """The command that prints the result of a read, or an empty string."""
        call = _first_call(self._workload, op)
        return self.in_shell(call.method, _arguments_of(call), node) if call else ""

    def of_system(self, text: str, method: str, node: str | None = None, suffix: str = "") -> ReportStep:
        """For a method of the description itself, such as one of its faults."""
        return self._step(text, type(self._system), method, (), node, suffix)

    def set_up(self) -> list[ReportStep]:
        """The command for `once` stands for `form_cluster`, too."""
        if command := self.in_shell("once"):
            return [] if command == ":" else [ReportStep(SET_UP, [_followed(command, MUST_WORK)])]
        kind = type(self._system)
        methods = ("form_cluster", "once") if isinstance(self._system, Database) else ()
        return [
            self.of_system(SET_UP, name)
            for name in methods
            if getattr(kind, name) is not getattr(Database, name)
        ]

    def command(self, space: str, executed: Executed, node: str | None, demand: Demand) -> ReportStep:
        suffix = f"& {demand}"
        if executed.outcome != "ok":
            suffix += "  " + comment(f"{executed.outcome}: {executed.error}")
        return self._step(SEND, self._client, "execute", (Namespace(space), executed.command), node, suffix)

    def operation(
        self, operation: OpPair, plan: Plan, demand: Demand, is_counted: bool, is_timed: bool
    ) -> ReportStep:
        """If it `is_counted`, the script notes whether the server has acknowledged its element."""
        op, done = operation.invoke, operation.completion
        is_read, node = self.is_read(operation), (done and done.via) or op.node
        call, outcome = _first_call(self._workload, op), _outcome(operation, is_read, is_timed)
        if call is None or (call.method == "read" and not is_read):  # it takes several requests
            method, arguments = op.f, tuple([each for each in (op.key, op.value) if each is not None])
        else:
            method, arguments = call.method, _arguments_of(call)
        ending = f"&& acknowledged {quote(str(op.value))}" if is_counted else " " + comment(outcome)
        suffix = f"& {demand} {ending}"
        step = self._step(SEND, self._client, method, arguments, node, suffix)
        if step.obstacle:
            return step._replace(commands=[f"{step.commands[0]}  {comment(outcome)}"])
        if not is_read and (padding := self._padding(str(op.value), plan)) is not None:
            return step._replace(commands=[f"padding={padding}; {step.commands[0]}"])
        return step

    def is_read(self, operation: OpPair) -> bool:
        return self._workload.is_read_only(operation.invoke)

    @property
    def _client(self) -> object:
        return getattr(self._system, "client", None)

    def _padding(self, value: str, plan: Plan) -> int | None:
        """The number of characters that the client has added to a value, or None in a run without any."""
        if plan.value_size:
            return max(0, plan.value_size - len(value))
        large_values = large_values_of(self._system)
        if large_values is not None and large_values.name in plan.behaviours:
            return len(large_values.pad(value)) - len(value)
        return None

    def _asked(
        self, ask: Callable[..., str], subject: str, arguments: Sequence[Any], node: str | None
    ) -> str:
        """Asterisks only stand for a password if they do not come from the request itself."""
        if not self._nodes.is_scripted:
            return ""
        nodes = list(self._nodes.by_name.values())
        command = str(ask(subject, arguments, self._nodes.by_name.get(node or "", nodes[0]), nodes) or "")
        self._masking.learn_from_request(command, " ".join(map(str, arguments)))
        if MASK in repr(arguments):
            return command
        return self._masking.without_known(command).replace(MASK, PASSWORD)

    def _step(
        self, text: str, owner: object, method: str, arguments: Sequence[Any], node: str | None, suffix: str
    ) -> ReportStep:
        if command := self.in_shell(method, arguments, node):
            return ReportStep(text, [_followed(command, suffix)])
        return ReportStep(text, [self._called(owner, method, arguments, node)], obstacle=no_command(method))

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


def no_command(method: str) -> str:
    return f"the description's request_in_shell gives no command for one of its calls of {method}"


def _arguments_of(call: Call) -> tuple[Any, ...]:
    return tuple(call.arguments) if call.key is None else (call.key, *call.arguments)


def _outcome(operation: OpPair, is_read: bool, is_timed: bool) -> str:
    op, done = operation.invoke, operation.completion
    if done is None or done.type != "ok":
        outcome = "failed" if operation.outcome == "fail" else "unknown outcome"
        outcome += f": {done.error}" if done and done.error else ""
    else:
        outcome = f"returned {_shown(done.value)}" if is_read or done.value != op.value else "acknowledged"
    if not is_timed:
        return outcome
    until = f" to {done.time / 1e9:.3f}" if done else ""
    return f"client {op.process}, {op.time / 1e9:.3f}{until} s: {outcome}"


def _followed(command: str, suffix: str) -> str:
    """A command may end with a here-document or a comment, which would swallow the suffix. And it may
    have several parts, to all of which that applies."""
    if not suffix:
        return command
    if "\n" in command or " #" in command:
        return f"{{ {command}\n}} {suffix}"
    is_compound = bool(re.search(r"[;|]", _QUOTED.sub("", command)))
    return f"{{ {command.rstrip('; ')}; }} {suffix}" if is_compound else f"{command} {suffix}"


def _shown(value: Any) -> str:
    text = msgspec.json.encode(value).decode()
    return text if len(text) <= VALUE_CHARS_MAX else f"{text[:VALUE_CHARS_MAX]}..."
