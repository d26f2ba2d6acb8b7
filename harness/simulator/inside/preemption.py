"""Threads of a simulated program that lose the processor between two lines, as real ones may at any time.

For each short span of time the seed chooses the lines. Each thread stops at the first of them that it
reaches, so that others run into the state that it leaves. The main thread goes on.
"""

from __future__ import annotations

import sysconfig
from pathlib import Path
from types import FrameType
from typing import Any

from stormcellar import marks
from stormcellar.harness.simulator.inside.kernel import kernel
from stormcellar.harness.simulator.inside.priority import SPAN_NS, priority_of
from stormcellar.harness.simulator.inside.scheduler import scheduler

LINES_ONE_IN = 8
RARER_MAX = 10
"""Half of the threads stop at fewer lines, by up to this power of 2. Otherwise all would stop in the
framework that calls the program's own functions."""
STOP_MAX_S = 0.1
_LINES, _THREADS = 1 << 32, 1 << 33
"""Added to the numbers of lines and threads, so that each has draws of its own."""
_SIMULATION = (str(Path(__file__).parent), marks.__file__)
"""Its own modules, where a stop would break its locks and lose events."""
_STANDARD = (sysconfig.get_path("stdlib"), sysconfig.get_path("platstdlib"), "<")
_LIBRARIES = (sysconfig.get_path("purelib"), sysconfig.get_path("platlib"))


def begin() -> None:
    """For all threads that start from now on."""
    scheduler.trace = trace


def trace(frame: FrameType, event: str, value: Any) -> Any:
    """For `sys.settrace`."""
    file = frame.f_code.co_filename
    is_standard = file.startswith(_STANDARD) and not file.startswith(_LIBRARIES)
    return None if is_standard or file.startswith(_SIMULATION) else _trace_line


def _one_in(thread: int) -> int:
    draw = priority_of(_THREADS + thread, kernel.now)
    return LINES_ONE_IN << (draw >> 1) % RARER_MAX if draw & 1 else LINES_ONE_IN


def _trace_line(frame: FrameType, event: str, value: Any) -> Any:
    if event == "line":
        draw = priority_of(_LINES + frame.f_lineno, kernel.now)
        span = kernel.now // SPAN_NS
        me = scheduler.current
        if draw % LINES_ONE_IN == 1 and me.stopped_in != span and draw % _one_in(me.number) == 1:
            me.stopped_in = span
            if not _is_importing(frame):
                scheduler.sleep(STOP_MAX_S * draw / (1 << 32))
    return _trace_line


def _is_importing(frame: FrameType | None) -> bool:
    """Whether the thread holds the lock of a module: a real one, for which others would wait for ever."""
    while frame is not None and frame.f_code.co_filename != "<frozen importlib._bootstrap>":
        frame = frame.f_back
    return frame is not None
