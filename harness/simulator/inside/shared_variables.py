"""Watches which lines use a variable that several threads share, so that the search can stop threads there.

A variable is an attribute of one object, a global, a variable of a closure, or the contents of one list,
dictionary or set. Each operation counts as a thread of its own, because a pool may give it to any thread.
Looking at a line runs none of the program's code, so a property is only seen through its own lines.
"""

from __future__ import annotations

import linecache
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass, field
from inspect import getattr_static
from types import FrameType, MemberDescriptorType, ModuleType
from typing import Any, Final

from stormcellar.harness.simulator.inside.kernel import kernel
from stormcellar.harness.simulator.inside.line_accesses import LineAccess, accesses_by_line
from stormcellar.harness.simulator.inside.scheduler import scheduler
from stormcellar.harness.simulator.protocol import actions
from stormcellar.trace_context import traceparent

COLLECTIONS: Final = (list, dict, set, deque, bytearray)
VISITS_MAX: Final = 4
VISITS_NS: Final = 1_000_000_000
"""Only `VISITS_MAX` visits of one thread to one place are looked at in this time, so that loops are cheap."""
CONTENTS: Final = "[]"


@dataclass
class _Variable:
    """Keeps its `owner` alive, so that no other object gets the same id."""

    owner: object
    number: int
    threads: set[tuple[str, int]] = field(default_factory=set)
    is_changed: bool = False
    unreported: list[actions.Used] = field(default_factory=list)


class Watcher:
    def __init__(self) -> None:
        self._variables: dict[tuple[int, str], _Variable] = {}
        self._accesses: dict[str, dict[int, list[LineAccess]]] = {}
        self._visits: dict[tuple[object, ...], int] = {}

    def see(self, frame: FrameType, line: int, call: int) -> None:
        """Called when the current thread is at a place where it could stop."""
        file, context, number = frame.f_code.co_filename, traceparent.get(), scheduler.current.number
        visit = (context, number, file, line, call, kernel.now // VISITS_NS)
        self._visits[visit] = self._visits.get(visit, 0) + 1
        if self._visits[visit] > VISITS_MAX:
            return
        for access in self._accesses_in(file).get(line, ()):
            for owner, name, changes in _variables_of(access, frame):
                variable = self._variables.setdefault(
                    (id(owner), name), _Variable(owner, len(self._variables))
                )
                key = (kernel.pid, variable.number)
                _report(variable, actions.Used(context, number, kernel.now, file, line, call, key, changes))

    def _accesses_in(self, file: str) -> dict[int, list[LineAccess]]:
        if file not in self._accesses:
            try:
                self._accesses[file] = accesses_by_line("".join(linecache.getlines(file)))
            except SyntaxError:  # code that was compiled from a template
                self._accesses[file] = {}
        return self._accesses[file]


def _report(variable: _Variable, use: actions.Used) -> None:
    """Most variables are constant or belong to one request, and the simulator never hears of those."""
    variable.threads.add((use.traceparent, use.thread))
    variable.is_changed |= use.changes
    variable.unreported.append(use)
    if variable.is_changed and len(variable.threads) > 1:
        for unreported in variable.unreported:
            kernel.act(actions.Used, *unreported)
        variable.unreported.clear()


def _variables_of(access: LineAccess, frame: FrameType) -> Iterator[tuple[object, str, bool]]:
    """Yields the owner and the name of each variable, and whether the access changes it."""
    name, *attributes = access.path
    owner, value = _look_up(name, frame)
    for name in attributes:
        owner = vars(value) if type(value) is ModuleType else value
        value = _attribute(value, name)
    if owner is not None:
        yield owner, name, access.assigns
    if issubclass(type(value), COLLECTIONS):
        yield value, CONTENTS, access.mutates


def _look_up(name: str, frame: FrameType) -> tuple[object, Any]:
    """The owner and the value of a name. A local variable has no owner. A frame does not show its cells, so
    the variables of closures are only told apart by their module and their name."""
    code = frame.f_code
    if name in code.co_freevars:
        return frame.f_globals, frame.f_locals.get(name)
    if name in code.co_varnames or name in code.co_cellvars:
        return None, frame.f_locals.get(name)
    return frame.f_globals, frame.f_globals.get(name)


def _attribute(owner: object, name: str) -> Any:
    value = getattr_static(owner, name, None)
    if type(value) is not MemberDescriptorType:
        return value
    try:
        return value.__get__(owner)
    except (AttributeError, TypeError):  # the slot is empty, or the owner is the class itself
        return None
