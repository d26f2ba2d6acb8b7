"""`@journey`, which marks a function whose requests are to be searched for races."""

from __future__ import annotations

import inspect
import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, overload

from stormcellar.duration import positive_seconds
from stormcellar.harness.definitions.journey.checker import OWN
from stormcellar.harness.definitions.scenario.declarations import STEPS, Scenario, is_scenario, marked_methods
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

OWN_PARAMETERS: Final = ("node", "set_up")


@dataclass(frozen=True)
class JourneyOptions:
    """The arguments of `journey`."""

    ignore: tuple[str, ...] = ()
    compare: tuple[str, ...] = ()
    accepted: Path | None = None
    settle_s: float | None = None
    strict: bool = False
    rules: type[Scenario] | None = None
    skips_idle_reads: bool = False
    """For a script that may drive a browser, and so cannot choose its requests."""


@dataclass(frozen=True, repr=False)
class Journey:
    """The result of `@journey`."""

    function: Callable[..., Any]
    options: JourneyOptions = JourneyOptions()

    @property
    def name(self) -> str:
        return self.function.__name__

    @property
    def of_service(self) -> list[str]:
        """The nodes, fakes and placeholders that the function asks for."""
        parameters = inspect.signature(self.function).parameters
        needed = [name for name, parameter in parameters.items() if parameter.default is parameter.empty]
        return [name for name in needed if name not in OWN_PARAMETERS]

    def __repr__(self) -> str:
        return f"<the journey {self.name}>"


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

    `ignore` lists tables, and columns as `table.column`, whose contents do not matter. It can also name a
    file or a folder, as in `{data}/thumbnails`. An ignored name also covers the members of JSON responses
    that have it. Beside an SQL database, Redis counts as a cache unless `compare` names its node. `accepted`
    is a file with the names of known findings, relative to the function's own file. With `strict`, lesser
    differences fail the test, too. The rules of the scenario `rules` are checked after each try, and cannot
    ask for `history`.

    A job is awaited for at most the time `settle`, which should be at least twice the period of your workers'
    polls. The default is a minute in the simulator, and 5 seconds on real processes. For a service without
    workers, it is 5 seconds in the simulator, and half a second on real processes."""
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
        return Journey(
            _reachable(function), JourneyOptions(tuple(ignore), tuple(compare), file, settle_s, strict, rules)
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
        if declared.kind not in ("operation", *STEPS) and name in OWN:
            raise TypeError(f"{rules.__name__}.{name} has the name of an operation of journeys; rename it")
        if declared.kind != "operation" and "history" in declared.parameters:
            raise TypeError(
                f"{rules.__name__}.{name} asks for history, but a journey calls none of the scenario's "
                f"operations; leave that rule out with a subclass that says {name} = None"
            )
