"""Finds the places of `preemption.py` with `sys.monitoring`, which Python has from version 3.12 on.

A trace function is called for every call and instruction of a thread. Monitoring can be turned off for good
wherever no thread may stop, which is most code. Both report the same places in the same order.
"""

from __future__ import annotations

import sys
from _thread import get_ident
from types import CodeType, FrameType
from typing import Any, Final

from stormcellar.harness.simulator.inside.kernel import kernel
from stormcellar.harness.simulator.inside.preemption import lines, places_in, reach
from stormcellar.harness.simulator.inside.scheduler import Strand, scheduler

TOOL: Final = 4
"""An id that is reserved for neither debuggers, coverage, profilers nor optimizers."""
_monitoring: Any = getattr(sys, "monitoring", None)

_known: dict[int, tuple[CodeType, dict[int, int]]] = {}
"""The code in which threads may stop, with its places within lines. Hashing a code object is slow."""
_is_on = False


def begin() -> bool:
    """Turns on preemption for all threads that start from now on. Returns False if Python is too old, or if
    another tool has the id."""
    if _monitoring is None or _monitoring.get_tool(TOOL) is not None:
        return False
    _monitoring.use_tool_id(TOOL, "stormcellar")
    callbacks = {
        "PY_START": _enter,
        "PY_RESUME": _enter,
        "LINE": _line,
        "JUMP": _jump,
        "INSTRUCTION": _instruction,
    }
    for name, callback in callbacks.items():
        _monitoring.register_callback(TOOL, getattr(_monitoring.events, name), callback)
    scheduler.retrace = _retrace
    return True


def _retrace(me: Strand) -> None:
    """Events cannot be chosen by thread, so each callback asks which thread it is in."""
    global _is_on
    me.ident = get_ident() if me.is_traced else 0
    if _is_on != any(strand.ident for strand in scheduler.living):
        _is_on, events = not _is_on, _monitoring.events
        _monitoring.set_events(TOOL, (events.PY_START | events.PY_RESUME) * _is_on)
        for code, calls in _known.values():
            _switch(code, calls)
    frame: FrameType | None = sys._getframe()
    while me.is_traced and frame is not None:
        _learn(frame)
        frame = frame.f_back


def _enter(code: CodeType, offset: int) -> Any:
    _learn(sys._getframe(1))
    return _monitoring.DISABLE


def _learn(frame: FrameType) -> None:
    code = frame.f_code
    if id(code) not in _known and (calls := places_in(frame)) is not None:
        _known[id(code)] = code, calls
        _switch(code, calls)


def _switch(code: CodeType, calls: dict[int, int]) -> None:
    events = _monitoring.events
    wanted = events.LINE | events.JUMP | (events.INSTRUCTION if calls else 0)
    _monitoring.set_local_events(TOOL, code, wanted * _is_on)


def _may_stop() -> bool:
    """The countdown of a kill replaces the trace function, so it ends preemption here, too."""
    return scheduler.current.ident == get_ident() and scheduler.on_resume is None


def _line(code: CodeType, line: int) -> None:
    if (kernel.now >= lines.until or lines[line]) and _may_stop():
        reach(code, line)


def _jump(code: CodeType, source: int, target: int) -> Any:
    """A trace function gets a line again when a loop within it repeats."""
    if target > source:
        return _monitoring.DISABLE
    found = {line for start, end, line in code.co_lines() if start <= source < end or start <= target < end}
    line = found.pop()
    return _monitoring.DISABLE if found or line is None else _line(code, line)


def _instruction(code: CodeType, offset: int) -> Any:
    if (place := _known[id(code)][1].get(offset)) is None:
        return _monitoring.DISABLE
    if _may_stop():
        reach(code, place)
    return None
