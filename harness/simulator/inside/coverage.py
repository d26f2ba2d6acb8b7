"""Notes the lines that a simulated process runs, for pytest-cov.

A thread has only one trace function, and the simulator needs it to preempt and to kill. So ours takes its
place, and passes on exactly the events that the simulator's would have got. A seed then gives the same
history with and without coverage.
"""

from __future__ import annotations

import fcntl
import json
import os
import sys
import threading
from collections.abc import Callable
from types import FrameType
from typing import Any

from stormcellar.harness.simulator.inside.files import preloaded
from stormcellar.harness.simulator.inside.scheduler import scheduler
from stormcellar.harness.statements.call_stacks.covered_lines import VARIABLE, FrameLines, Recorder

FIRST_FD = 900
"""The file stays out of the way of the program's descriptors."""

_settrace = sys.settrace
_recorder: Recorder


class _Thread(threading.local):
    trace: Any = None
    """The trace function that the thread has asked for."""


_thread = _Thread()


class _Both(FrameLines):
    """Also calls the frame's `other` trace function, unless the thread has turned tracing off."""

    def __init__(self, frame: FrameType, other: Any, is_entered: bool) -> None:
        super().__init__(_recorder, frame, is_entered)
        self.other = other

    def __call__(self, frame: FrameType, event: str, value: Any) -> Any:
        super().__call__(frame, event, value)
        if self.other is not None and _thread.trace is not None:
            self.other = self.other(frame, event, value) or self.other
        return self


def _local(frame: FrameType, other: Any, is_entered: bool) -> Any:
    """The trace function for a frame, given the one that it would have without coverage."""
    other = other.other if isinstance(other, _Both) else other
    is_needless = not _recorder.path_of(frame) and (other is None or _thread.trace is not None)
    return other if is_needless else _Both(frame, other, is_entered)


def _trace(frame: FrameType, event: str, value: Any) -> Any:
    if frame.f_globals is globals():
        return None
    asked = _thread.trace
    return _local(frame, (asked and asked(frame, event, value)) or frame.f_trace, is_entered=True)


def _ask_for(trace: Any) -> None:
    """Replaces `sys.settrace`. The simulator calls it after it has changed those of running frames."""
    _settrace(None)
    _thread.trace = trace
    frame: FrameType | None = sys._getframe()
    while frame is not None:
        if frame.f_globals is globals():
            frame.f_trace = None
        elif not isinstance(frame.f_trace, _Both):
            frame.f_trace = _local(frame, frame.f_trace, is_entered=False)
        frame = frame.f_back
    _settrace(_trace)


def begin() -> None:
    """Call it before the process is kept away from the user's files."""
    global _recorder
    if VARIABLE not in os.environ:
        return
    order, start = json.loads(os.environ[VARIABLE]), scheduler.start
    opened = os.open(order["file"], os.O_WRONLY | os.O_APPEND)
    fd = fcntl.fcntl(opened, fcntl.F_DUPFD_CLOEXEC, FIRST_FD)
    os.close(opened)
    library = preloaded()

    def write(data: bytes) -> None:
        library.sim_exempt(1)  # from a full disk, and from the countdown of a kill
        library.write(fd, data, len(data))
        library.sim_exempt(0)

    def start_traced(run: Callable[[], None]) -> Any:
        def traced() -> None:
            _ask_for(_thread.trace)
            run()

        return start(traced)

    _recorder = Recorder(order["roots"], write)
    scheduler.start = start_traced  # type: ignore[method-assign]
    sys.settrace, sys.gettrace = _ask_for, lambda: _thread.trace
    _ask_for(None)
