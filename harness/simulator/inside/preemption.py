"""Threads of a simulated program that lose the processor in the middle of their work, as real ones do.

A thread may stop before any line. In the program's own code it may also stop after a call within a line,
where CPython switches threads too: `sums[key] = sums.get(key, 0) + amount` can stop between read and write.
For each short span of time the seed chooses some of these places. Each thread stops at the first of them that
it reaches, so that others run into the state that it leaves. The main thread never stops.

Python code that a C library calls while it holds a real lock must not hand over, because the next thread
would block for real. That is why an import is never interrupted.
"""

from __future__ import annotations

import dis
import sys
import sysconfig
from collections import Counter
from collections.abc import Callable
from itertools import pairwise
from pathlib import Path
from types import CodeType, FrameType
from typing import Any

from stormcellar import marks
from stormcellar.harness.simulator.inside.kernel import kernel
from stormcellar.harness.simulator.inside.known_libraries import KNOWN_LIBRARIES
from stormcellar.harness.simulator.inside.priority import SPAN_NS, priorities, priority_of
from stormcellar.harness.simulator.inside.scheduler import Strand, scheduler
from stormcellar.harness.simulator.inside.shared_variables import Watcher
from stormcellar.harness.simulator.protocol import events
from stormcellar.trace_context import parse, traceparent

LINES_ONE_IN = 8
RARER_MAX = 10
"""Half of the threads stop at fewer lines, by up to this power of 2. Otherwise all would stop in the
framework that calls the program's own functions."""
STOP_MAX_S = 0.1
_LINES, _THREADS, _CALL = 1 << 32, 1 << 33, 1 << 34
"""Offsets for the numbers of lines, threads and calls, so that each kind gets its own random choices."""
_CALLS = ("CALL", "CALL_KW", "CALL_FUNCTION_EX")
_LAST = ("POP_TOP", "RETURN_VALUE", "STORE_FAST")
"""A stop before one of these instructions is no different from a stop before the next line."""
_SIMULATION = (str(Path(__file__).parent), marks.__file__)
"""The simulator's own modules, where a stop would break its locks and lose events."""
_PER_REQUEST = (
    *(
        "sqlalchemy.sql.",
        "sqlalchemy.orm.",
        "sqlalchemy.engine.",
        "sqlalchemy.dialects.",
        "sqlalchemy.event.",
    ),
    *(
        "sqlalchemy.util.langhelpers.",
        "django.db.models.",
        "django.template.",
        "django.urls.",
        "django.utils.",
    ),
    *(
        "h11.",
        "pydantic.",
        "httpx._models.",
        "httpx._urls.",
        "httpx._urlparse.",
        "psycopg._queries.",
        "psycopg.adapt.",
    ),
)
"""Modules that run thousands of lines for each request, on objects of that request alone. A stop inside them
is no different from a stop in their caller, and tracing them would double the cost of a run."""
_BY_LINES = ("django.", "gunicorn.", "celery.", "kombu.")
"""Further libraries that stop only between lines, as those in `KNOWN_LIBRARIES` do."""
_STANDARD = (sysconfig.get_path("stdlib"), sysconfig.get_path("platstdlib"), "<")
_LIBRARIES = (sysconfig.get_path("purelib"), sysconfig.get_path("platlib"))


_ordered: list[events.Stop] = []
"""The stops that the harness has asked for, and that no thread has reached yet."""
_watcher: Watcher | None = None


def begin() -> None:
    """Turns on preemption for all threads that start from now on, with a trace function. `monitoring.py` is
    faster."""
    sys._getframe().f_trace_opcodes = True  # Python 3.12 traces none unless a frame asks before `settrace`
    scheduler.retrace = _retrace


def choose_from(seed: int) -> None:
    """Lets the seed choose the order of threads and their stops. With 0, the process is calm."""
    global _watcher
    priorities.seed, _watcher = seed, None
    _ordered.clear()
    _refresh()


def spare(is_spared: bool) -> None:
    """Handles the event `Spare`."""
    seed = priorities.seed or priorities.suspended
    priorities.seed, priorities.suspended = (0, seed) if is_spared else (seed, 0)
    _refresh()


def order_stop(*fields: Any) -> None:
    """Handles the event `Stop`."""
    _ordered.append(events.Stop(*fields))
    _refresh()


def watch_variables() -> None:
    """Handles the event `WatchVariables`."""
    global _watcher
    _watcher = Watcher()
    _refresh()


def _refresh() -> None:
    scheduler.may_preempt = bool(priorities.seed or _ordered or _watcher)
    lines.until = 0


def _retrace(me: Strand) -> None:
    """Turns tracing on or off for the current thread, including in functions that are already running."""
    frame: FrameType | None = sys._getframe()
    while me.is_traced and frame is not None:
        frame.f_trace = trace(frame, "call", None)
        frame = frame.f_back
    sys.settrace(trace if me.is_traced else None)


def trace(frame: FrameType, event: str, value: Any) -> Any:
    """The global trace function, as `sys.settrace` takes it."""
    if (file := frame.f_globals.get("__file__")) in _untraced:
        return None
    code = frame.f_code
    if (known := _tracers.get(key := id(code))) is None:
        calls = places_in(frame)
        if calls is None and file == code.co_filename:
            _untraced.add(file)
        known = _tracers[key] = code, None if calls is None else _tracer(calls) if calls else _trace_lines
    tracer = known[1]
    if tracer is not _trace_lines and tracer is not None:
        frame.f_trace_opcodes = True
    return tracer


def places_in(frame: FrameType) -> dict[int, int] | None:
    """The places within the lines of a frame's code, as `_calls` returns them. None if a thread stops nowhere
    in it, not even before a line."""
    file = frame.f_code.co_filename
    is_standard = file.startswith(_STANDARD) and not file.startswith(_LIBRARIES)
    if is_standard or file.startswith(_SIMULATION):
        return None
    if str(frame.f_globals.get("__package__")).startswith(("stormcellar.harness", "stormcellar.checkers")):
        return None  # it only serves an object inside the node, and a stop there shows no race
    module = f"{frame.f_globals.get('__name__')}."
    if module.startswith(_PER_REQUEST):
        return None
    return {} if _is_widespread(module) else _calls(frame.f_code)


def _is_widespread(module: str) -> bool:
    """`module` ends with a dot."""
    return module.partition(".")[0] in KNOWN_LIBRARIES or module.startswith(_BY_LINES)


def _calls(code: CodeType) -> dict[int, int]:
    """Finds the instructions that use the result of a call within a line. Returns a number for each offset,
    which depends on the line and on the calls before it, and so not on the version of Python."""
    places: dict[int, int] = {}
    counts = Counter[int]()
    for call, after in pairwise(dis.get_instructions(code)):
        line = after.positions and after.positions.lineno
        if call.opname in _CALLS and after.opname not in _LAST and line:
            counts[line] += 1
            places[after.offset] = line + counts[line] * _CALL
    return places


def _one_in(thread: int) -> int:
    draw = priority_of(_THREADS + thread, kernel.now)
    return LINES_ONE_IN << (draw >> 1) % RARER_MAX if draw & 1 else LINES_ONE_IN


class Lines(dict[int, bool]):
    """Whether any thread may stop at a line before the time `until`. Most lines are run many times by
    then."""

    until = 0

    def __missing__(self, line: int) -> bool:
        is_chosen = _watcher is not None or priority_of(_LINES + line, kernel.now) % LINES_ONE_IN == 1
        self[line] = may_stop = is_chosen or any(stop.line == line for stop in _ordered)
        return may_stop


lines = Lines()


def _tracer(calls: dict[int, int]) -> Callable[..., Any]:
    """The trace function for code that can stop before each line, and at these offsets."""

    def trace_code(frame: FrameType, event: str, value: Any) -> Any:
        if event == "line":
            if kernel.now >= lines.until or lines[frame.f_lineno]:
                reach(frame, frame.f_lineno)
        elif event == "opcode" and frame.f_lasti in calls:
            reach(frame, calls[frame.f_lasti])
        return trace_code

    return trace_code


_trace_lines = _tracer({})
_tracers: dict[int, tuple[CodeType, Callable[..., Any] | None]] = {}
"""The trace functions by the identity of their code, because hashing a code object is slow."""
_untraced: set[object] = set()
"""The files in which no thread stops. Asking a frame for its code is slow, because it runs audit hooks."""


def reach(where: FrameType | CodeType, place: int) -> None:
    """Stops the current thread if this place is one of its stops."""
    span, me = kernel.now // SPAN_NS, scheduler.current
    if kernel.now >= lines.until:
        lines.clear()
        lines.until = (span + 1) * SPAN_NS
    if _watcher is not None:
        _show(_watcher, where, place)
        return
    if _ordered and _stop_as_ordered(where, place):
        return
    if me.stopped_in == span:
        return
    draw = priority_of(_LINES + place, kernel.now)
    if draw % LINES_ONE_IN == 1 and draw % _one_in(me.number) == 1:
        me.stopped_in = span
        if not _is_importing():
            scheduler.stop(STOP_MAX_S * draw / (1 << 32), *_named(where, place))


def _show(watcher: Watcher, where: FrameType | CodeType, place: int) -> None:
    """Widespread libraries are left to the random stops, because every service would get the same tries."""
    frame = where if isinstance(where, FrameType) else sys._getframe()
    while frame is not where and frame.f_code is not where and frame.f_back is not None:
        frame = frame.f_back
    if not _is_widespread(f"{frame.f_globals.get('__name__')}.") and not _is_importing():
        watcher.see(frame, place % _CALL, place // _CALL)


def _named(where: FrameType | CodeType, place: int) -> tuple[str, int, int]:
    code = where if isinstance(where, CodeType) else where.f_code
    return code.co_filename, place % _CALL, place // _CALL


def _stop_as_ordered(where: FrameType | CodeType, place: int) -> bool:
    named, own = _named(where, place), _trace_id(traceparent.get())
    for stop in _ordered:
        is_meant = (stop.file, stop.line, stop.call) == named and _trace_id(stop.traceparent) in ("", own)
        if is_meant and not _is_importing():
            _ordered.remove(stop)
            _refresh()
            scheduler.stop(stop.duration_s, *named)
            return True
    return False


def _trace_id(header: str) -> str:
    return context.trace_id if (context := parse(header)) else header


def _is_importing() -> bool:
    """Whether the thread holds the lock of a module: a real one, for which others would wait for ever."""
    frame: FrameType | None = sys._getframe()
    while frame is not None and frame.f_code.co_filename != "<frozen importlib._bootstrap>":
        frame = frame.f_back
    return frame is not None
