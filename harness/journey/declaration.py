"""`@journey`, which turns a function into a scenario whose operations are the function's requests."""

from __future__ import annotations

import inspect
import os
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from typing import Any, Final, Protocol, overload

import msgspec

from stormcellar.duration import positive_seconds
from stormcellar.harness.datastores.base import State
from stormcellar.harness.journey.differences import Noise
from stormcellar.harness.journey.judge import Judge, Sent
from stormcellar.harness.journey.recording import Recorder, Survey
from stormcellar.harness.journey.rows import Contents
from stormcellar.harness.journey.stage import NO_RESPONSE, Stage
from stormcellar.harness.journey.transports import SocketTransport
from stormcellar.harness.scenario.declarations import Scenario, is_scenario, marked_methods, operation, set_up
from stormcellar.harness.systems.database import parameter_name
from stormcellar.harness.systems.function_session import service_values
from stormcellar.harness.systems.node import Node

OWN_PARAMETERS: Final = ("node", "set_up")
SETTLE_S: Final = {True: 60.0, False: 5.0}
"""The time that workers get after a crash, in the simulator and on real processes."""
LATE_JOBS: Final = 10
"""Jobs get this many times their usual time before their work counts as missing."""
HOLDS_S: Final = 2.0
"""The result must still be right this much later, because a restarted worker may repeat a job."""


class HasState(Protocol):
    def state(self, node: Node) -> State[Any] | None: ...


@dataclass(frozen=True)
class Options:
    """The arguments of `journey`."""

    ignore: tuple[str, ...] = ()
    compare: tuple[str, ...] = ()
    accepted: Path | None = None
    settle_s: float | None = None
    strict: bool = False
    rules: type[Scenario] | None = None


@dataclass(frozen=True)
class Parts:
    """What a journey must know of its service. `compared` names the databases and fakes whose contents
    count."""

    servers: Mapping[str, HasState] = field(default_factory=dict)
    fakes: Sequence[str] = ()
    compared: Sequence[str] = ()
    has_workers: bool = False


class Journey(Scenario):
    """The result of `@journey`. Its set-up records the function's requests. A try then restores the contents
    before one of them, sends some of them again, and compares the outcome with those of the serial orders.

    The id of a request is its number in the journey, followed by a letter if a try sends it more than
    once."""

    def __init__(self, function: Callable[..., Any], options: Options, parts: Parts = Parts()) -> None:
        super().__init__()
        self.function = function
        self.options = options
        self.parts = parts
        self._base: int | None = None
        self._began_s = 0.0
        self._sent: list[Sent] = []
        self._events = count()
        self._has_crashed = False
        self._at_crash: Contents | None = None

    def __reduce__(self) -> tuple[Any, ...]:
        return made, (self.function, self.options, self.parts)

    def __repr__(self) -> str:
        return f"<the journey {self.function.__name__}>"

    @property
    def of_service(self) -> list[str]:
        """The nodes, fakes and placeholders that the function asks for."""
        parameters = inspect.signature(self.function).parameters.values()
        return [it.name for it in parameters if it.name not in OWN_PARAMETERS and it.default is it.empty]

    @set_up
    def prepare(self, node: Node) -> None:
        values = service_values.get()()
        found = {name: it.state(values[parameter_name(name)]) for name, it in self.parts.servers.items()}
        states = {name: state for name, state in found.items() if state is not None}
        states |= {name: values[parameter_name(name)] for name in self.parts.fakes}
        self._stage = Stage(node, states, self.parts.compared)
        _check_ignored(self.options.ignore, self._stage.columns(), self.parts.compared)
        self._recorder = Recorder(self._stage, self.parts.has_workers)
        self._recorder.wait_for_workers()

    @set_up
    def walk(self) -> Any:
        values = {"node": self._recorder.proxy.node, "set_up": self._recorder.setting_up()}
        values = {**service_values.get()(), **values}
        asked = [name for name in inspect.signature(self.function).parameters if name in OWN_PARAMETERS]
        return self.function(**{name: values[name] for name in (*asked, *self.of_service)})

    @set_up
    def learn(self) -> None:
        self._survey: Survey = self._recorder.finish()
        noise = Noise([*self.options.ignore, *self._survey.bookkeeping])
        self._judge = Judge(self._stage, self._recorder.stops, noise)

    @operation
    def survey(self) -> Any:
        return msgspec.to_builtins(self._survey)

    @operation
    def restore(self, id: str) -> None:
        """Puts back the contents before a request."""
        self._stage.restore(self._judge.stops[self._position(id)].before)
        self._base, self._began_s = self._position(id), time.time()

    @operation
    def request(self, node: Node, id: str) -> int:
        position, began, status = self._position(id), next(self._events), NO_RESPONSE
        try:
            status = SocketTransport(node).send(self._judge.stops[position].request).status
            return status
        finally:
            self._sent.append(Sent(position, status, began, next(self._events)))
            if status == NO_RESPONSE:
                self._at_crash = self._stage.read()

    @operation
    def settle(self, node: Node) -> None:
        """Waits for the jobs of the requests, which take longer than usual if they have queued up."""
        self._stage.wait_for_jobs()
        if self._judge.is_judged(self._in_order(), has_crashed=False):
            self._wait_until_explained(LATE_JOBS * self._stage.pause_s + 1, holds_s=0.0)

    @operation
    def recover(self, node: Node) -> None:
        """Waits after a crash until the workers have repaired what they can."""
        self._has_crashed = True
        limit_s = self.options.settle_s or (SETTLE_S[node.is_simulated] if self.parts.has_workers else 0.0)
        self._stage.wait_for_jobs()
        self._wait_until_explained(limit_s, HOLDS_S)

    def _wait_until_explained(self, limit_s: float, holds_s: float) -> None:
        end_s, pause_s, has_held = time.monotonic() + limit_s, 0.05, False
        while self._base is not None and time.monotonic() < end_s:
            is_explained = self._judge.is_explained(self._base, self._in_order(), self._began_s)
            if is_explained and (has_held or not holds_s):
                return
            has_held, pause_s = is_explained, min(2 * pause_s, max(HOLDS_S, limit_s / 20))
            left_s = max(0.0, end_s - time.monotonic())
            end_s += self._stage.sleep(holds_s if is_explained else min(pause_s, left_s))

    @operation
    def compare(self) -> Any:
        """Returns the finding, if there is one, the tables that have turned out not to repeat, and those that
        a restart has changed by itself."""
        found = None
        if self._base is not None and self._sent:
            found = self._judge.finding(
                self._base, self._in_order(), self._began_s, self._has_crashed, self._at_crash
            )
        left_out = {
            "unsteady": sorted(self._judge.noise.unsteady),
            "of_restart": sorted(self._judge.of_restart),
        }
        return msgspec.to_builtins({"finding": found, **left_out})

    def disconnect(self) -> None:
        """Closes the connections to the databases, if the set-up has opened them."""
        if hasattr(self, "_stage"):
            self._stage.close()

    def _in_order(self) -> list[Sent]:
        return sorted(self._sent, key=lambda each: each.began)

    def _position(self, id: str) -> int:
        number = int(id.rstrip("abcdefgh"))
        if not 1 <= number <= len(self._judge.stops):
            raise LookupError(f"the journey no longer has a request {number}")
        return number - 1


def made(function: Callable[..., Any], options: Options, parts: Parts = Parts()) -> Journey:
    """Each journey has a class of its own, which bears its name and inherits the rules."""
    rules = options.rules
    others = (
        {name: None for name, it in marked_methods(rules).items() if it.kind == "operation"} if rules else {}
    )
    unused = {name: None for name in others if name not in vars(Journey)}
    kind = type(function.__name__, (Journey, *[rules] * bool(rules)), unused)  # type: ignore[arg-type]
    journey: Journey = kind(function, options, parts)
    return journey


@overload
def journey(function: Callable[..., Any], /) -> Journey: ...
@overload
def journey(
    *,
    ignore: Sequence[str] = (),
    compare: Sequence[str] = (),
    accepted: str | os.PathLike[str] | None = None,
    settle: float | str | None = None,
    strict: bool = False,
    rules: type[Scenario] | None = None,
) -> Callable[[Callable[..., Any]], Journey]: ...
def journey(
    function: Any = None,
    /,
    *,
    ignore: Sequence[str] = (),
    compare: Sequence[str] = (),
    accepted: str | os.PathLike[str] | None = None,
    settle: float | str | None = None,
    strict: bool = False,
    rules: type[Scenario] | None = None,
) -> Any:
    """Marks a function that sends ordinary HTTP requests to `node.url`, one after another. It may be plain or
    `async`. The search lets these requests overlap and crashes the service in the middle of them, and it
    reports each outcome that the same requests cannot give one at a time.

    Besides `node`, the function can ask for `set_up`, and for any node, fake or placeholder by its name. The
    requests within `with set_up:` only prepare the others, for example by logging in.

    `ignore` lists tables, and columns as `table.column`, whose contents do not matter. Beside PostgreSQL,
    Redis counts as a cache unless `compare` names its node. `accepted` is a file with the names of known
    findings, relative to the function's own file. Workers get the time `settle` to recover from a crash. With
    `strict`, lesser differences fail the test, too. The rules of the scenario `rules` are checked after each
    try."""
    for name, value in (("ignore", ignore), ("compare", compare)):
        if isinstance(value, str) or not all(isinstance(each, str) for each in value):
            raise TypeError(f"{name} is {value!r}; it is a list of names")
    settle_s = None if settle is None else positive_seconds("settle", settle)
    if rules is not None:
        _check_rules(rules)

    def mark(function: Callable[..., Any]) -> Journey:
        if not inspect.isfunction(function):
            raise TypeError(f"@journey marks a function, not {function!r}; give options by keyword")
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise TypeError(f"{function.__name__} contains yield, so calling it would not run its body")
        if "node" not in inspect.signature(function).parameters:
            raise TypeError(
                f"{function.__name__} needs the parameter node, to whose url it sends its requests"
            )
        file = None if accepted is None else Path(inspect.getfile(function)).parent / accepted
        return made(
            _reachable(function), Options(tuple(ignore), tuple(compare), file, settle_s, strict, rules)
        )

    return mark if function is None else mark(function)


def _reachable(function: Callable[..., Any]) -> Callable[..., Any]:
    """Other processes find a function by its name, which from now on is that of the journey."""
    function.__qualname__ += ".function"
    return function


def _check_rules(rules: Any) -> None:
    if not (isinstance(rules, type) and is_scenario(rules)):
        raise TypeError(f"rules is {rules!r}; it is a subclass of Scenario")
    for name, declared in marked_methods(rules).items():
        if declared.kind != "operation" and name in vars(Journey):
            raise TypeError(f"{rules.__name__}.{name} has the name of a method of journeys; rename it")
        if declared.kind != "operation" and "history" in declared.parameters:
            raise TypeError(
                f"{rules.__name__}.{name} asks for history, but a journey calls none of the scenario's "
                f"operations; leave that rule out with a subclass that says {name} = None"
            )


def _check_ignored(ignore: Sequence[str], columns: Mapping[str, Sequence[str]], nodes: Sequence[str]) -> None:
    known = {*columns, *(f"{table}.{column}" for table, own in columns.items() for column in own)}
    for name in ignore:
        if name not in known and name.partition(":")[0].partition(".")[0] not in nodes:
            raise ValueError(f"ignore has {name!r}, which is neither a table nor a column as table.column")
