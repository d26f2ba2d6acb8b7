"""Faults that a `Database` or a `Scenario` declares as methods: the decorator, and the calls."""

from __future__ import annotations

import inspect
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from functools import partial, update_wrapper
from typing import Any, Final, NamedTuple, TypeVar, overload

import trio

from stormcellar.harness.core.interfaces.calls import Refused
from stormcellar.harness.core.interfaces.cluster import ClusterError, Evidence, listed
from stormcellar.harness.core.interfaces.fault import OwnFault
from stormcellar.harness.core.runner.client_exceptions import described
from stormcellar.harness.definitions.database.node import Node
from stormcellar.harness.definitions.database.node_control import PARAMETER

Method = TypeVar("Method", bound=Callable[..., Any])

CALL_S: Final = 20.0
CONTROLLING_S: Final = 60.0
"""The time limit of a method that may wait for nodes to start, or that works through all namespaces."""
NAMESPACES: Final = "namespaces"
UNDO_TRIES: Final = 3
UNDO_PAUSE_S: Final = 2.0
"""An undo often comes right after other faults have ended, when the system has no leader yet."""
_ATTRIBUTE: Final = "_stormcellar_fault"


@overload
def fault(method: Method, /) -> Method: ...
@overload
def fault(
    *,
    undo: str = "",
    only_if_asked: bool = False,
    exits: bool = False,
    at_rest: bool = False,
    needs_peers: bool = False,
) -> Callable[[Method], Method]: ...
def fault(
    method: Any = None,
    /,
    *,
    undo: str = "",
    only_if_asked: bool = False,
    exits: bool = False,
    at_rest: bool = False,
    needs_peers: bool = False,
) -> Any:
    """Marks a method of a `Database` or a `Scenario` as a fault, such as a compaction or a change of members.
    Its name in `faults` is the method's, with hyphens for underscores.

    The method runs where the clients run, and may be plain or `async`. It can ask for the `node` that it
    targets, for all `nodes`, and for nodes and placeholders by their names. The fault has taken effect if the
    method returns, and a text that it returns goes into the fault ledger. Raise `Refused` or return False if
    it did nothing. An `assert` that fails in the method or in its `undo` makes the run invalid.

    `undo` names the method that ends the fault, which gets the same `node`. With `only_if_asked`, runs and
    searches leave the fault out unless `faults` names it. With `exits`, the fault makes a database's node
    exit on purpose, as a failpoint does. The node is started again, and its exit is no violation until the
    fault is healed. With `needs_peers`, a search leaves the fault out on a single node, which has no
    leadership to hand over.

    A fault `at_rest` would lose concurrent changes, as a backup with its restore does. It is only for those
    rounds of the workload `dumps` in which nobody writes, and it can ask for their `namespaces`.

    A method that asks for `node_control` gets a `NodeControl`, with which it can stop, wipe and start
    nodes. A method may take 20 seconds, or 60 if it asks for `node_control` or `namespaces`. Maelstrom's
    programs and the simulated bundled store cannot have such faults, because their nodes have no
    addresses."""
    if not isinstance(undo, str):
        raise TypeError(f"undo is {undo!r}; give the name of a method as a text")

    if at_rest and only_if_asked:
        raise TypeError("a fault at_rest is always part of a search of dumps; leave out only_if_asked")

    def mark(method: Method) -> Method:
        if not inspect.isfunction(method):
            raise TypeError(f"@fault marks a method, not {method!r}; give options by keyword")
        own = OwnFault(
            "", undo, only_if_asked or at_rest, exits=exits, at_rest=at_rest, needs_peers=needs_peers
        )
        setattr(method, _ATTRIBUTE, own)
        return method

    return mark if method is None else mark(method)


def declared_faults(kind: type, of_scenario: bool = False) -> tuple[OwnFault, ...]:
    """A method that overrides a fault is one too, and `name = None` removes it. Raises ValueError."""
    marks = dict(mark for base in reversed(kind.__mro__) for mark in _marks(base))
    faults = [
        mark._replace(method=name, of_scenario=of_scenario)
        for name, mark in marks.items()
        if getattr(kind, name)
    ]
    for own in faults:
        for name in own.methods:
            method = getattr(kind, name, None)
            if not callable(method):
                raise ValueError(f"{kind.__name__} has no method {name!r} for the fault {own.name}")
            if inspect.isgeneratorfunction(method) or inspect.isasyncgenfunction(method):
                raise ValueError(
                    f"{kind.__name__}.{name} contains yield, so calling it would not run its body"
                )
    return tuple([own._replace(controls_nodes=_asks_for_control(kind, own)) for own in faults])


def _asks_for_control(kind: type, own: OwnFault) -> bool:
    return any(PARAMETER in inspect.signature(getattr(kind, name)).parameters for name in own.methods)


def _marks(kind: type) -> Iterator[tuple[str, OwnFault]]:
    for name, member in vars(kind).items():
        function = member.__func__ if isinstance(member, staticmethod | classmethod) else member
        if inspect.isfunction(function) and hasattr(function, _ATTRIBUTE):
            yield name, getattr(function, _ATTRIBUTE)


class _Outcome(NamedTuple):
    """A method whose assertion has failed counts as done, because a second call might hide the violation."""

    is_done: bool
    detail: str
    failed_assertion: str = ""


class OwnFaultCalls:
    """Calls the methods during one run, and remembers what has to be undone. `call` runs a function where the
    clients are, and `values` returns what a method can ask for."""

    def __init__(
        self,
        call: Callable[[float, Callable[[], Any]], Awaitable[Any]],
        values: Callable[[Node], Mapping[str, Any]],
    ) -> None:
        self._call = call
        self._values = values
        self._struck = defaultdict[OwnFault, list[str]](list)

    async def inject(self, own: OwnFault, owner: object, nodes: Sequence[Node]) -> Evidence:
        """Raises `ClusterError`. The fault may then have had an effect, so it is undone like any other."""
        took_effect, details, struck = False, [], self._struck[own]
        for node in nodes:
            if node.name in struck:
                details.append(f"{node.name}: it has not been undone since the last time")
                continue
            if own.undo:
                struck.append(node.name)
            is_done, detail, failed_assertion = await self._attempt(getattr(owner, own.method), node)
            if own.undo and not is_done:
                struck.remove(node.name)
            took_effect |= is_done
            details.append(f"{node.name}: {detail}")
            if failed_assertion:
                return Evidence(True, "; ".join(details), failed_assertion=failed_assertion)
        return Evidence(took_effect, "; ".join(details), begun=took_effect or bool(struck))

    async def undo(self, own: OwnFault, owner: object, node_named: Callable[[str], Node]) -> Evidence:
        """Raises `ClusterError`, and leaves the nodes at which it has failed for the next call."""
        struck, problem, failed_assertion = self._struck[own], "", ""
        detail = f"undone at {listed(struck)}" if struck else ""
        for attempt in range(UNDO_TRIES):
            if attempt and struck:
                await trio.sleep(UNDO_PAUSE_S)
            for name in struck.copy():
                try:
                    outcome = await self._attempt(getattr(owner, own.undo), node_named(name))
                except ClusterError as error:
                    outcome = _Outcome(False, str(error))
                failed_assertion = failed_assertion or outcome.failed_assertion
                if outcome.is_done:
                    struck.remove(name)
                else:
                    problem = outcome.detail
        if struck:
            detail = f"{own.undo} failed at {listed(struck)}: {problem}"
            if not failed_assertion:
                raise ClusterError(detail)
        return Evidence(False, detail, failed_assertion=failed_assertion)

    async def _attempt(self, method: Callable[..., Any], node: Node) -> _Outcome:
        values = self._values(node)
        asked = {name: values[name] for name in inspect.signature(method).parameters if name in values}
        limit_s = CONTROLLING_S if PARAMETER in asked or NAMESPACES in asked else CALL_S
        try:
            result = await self._call(limit_s, update_wrapper(partial(method, **asked), method))
        except ClusterError as error:
            if isinstance(error.__cause__, Refused):
                return _Outcome(False, f"refused: {error.__cause__}")
            if isinstance(error.__cause__, AssertionError):
                failure = f"{method.__name__} failed at {node.name} with {described(error.__cause__)}"
                return _Outcome(True, "an assertion failed", failure)
            raise
        if result is False:
            return _Outcome(False, "it returned False")
        return _Outcome(True, result if isinstance(result, str) else "done")
