"""Notes the lines that a node runs, for pytest-cov (`harness/api/plugin/coverage.py`).

coverage.py saves its data when a process exits, which a killed node never does. So each step from one line to
the next is appended to a file when it first happens. Like `sitecustomize.py`, this runs in the node's own
interpreter, and uses only the standard library.
"""

from __future__ import annotations

import json
import os
import sys
import threading
from opcode import opmap

TYPE_CHECKING = False  # `typing` takes milliseconds to import
if TYPE_CHECKING:
    from collections.abc import Callable
    from types import FrameType
    from typing import Any

VARIABLE = "STORMCELLAR_COVERAGE"
"""JSON: the `file` to append to, and the `roots` of the source that is measured."""
_RESUME, _YIELD = opmap.get("RESUME"), opmap["YIELD_VALUE"]


class Recorder:
    """Passes `write` a line of JSON for each new arc: `[FILE, FROM, TO]`. As in coverage.py, the entry and
    the exit of a function are the negative number of its first line."""

    def __init__(self, roots: list[str], write: Callable[[bytes], object]) -> None:
        self._roots = roots
        self._write = write
        self._paths: dict[str, str] = {}
        self._seen: set[tuple[str, int, int]] = set()

    def path_of(self, frame: FrameType) -> str:
        """Empty if the frame's file is not measured."""
        file = frame.f_code.co_filename
        if file not in self._paths:
            path = os.path.realpath(file)
            rests = [path[len(root) :] for root in self._roots if (path + os.sep).startswith(root + os.sep)]
            is_ours = str(frame.f_globals.get("__package__")).startswith("stormcellar")
            is_measured = (
                path.endswith(".py") and not is_ours and any("-packages" not in rest for rest in rests)
            )
            self._paths[file] = path if is_measured else ""
        return self._paths[file]

    def note(self, arc: tuple[str, int, int]) -> None:
        if arc not in self._seen:
            self._seen.add(arc)
            try:
                self._write((json.dumps(arc) + "\n").encode())
            except OSError:  # the test is over, which must not disturb the program
                pass

    def trace(self, frame: FrameType, event: str, value: Any) -> Any:
        """The global trace function."""
        return FrameLines(self, frame, is_entered=True) if self.path_of(frame) else None


class FrameLines:
    """The trace function of one frame. `is_entered`: the frame is being called, or resumed after a yield."""

    def __init__(self, recorder: Recorder, frame: FrameType, is_entered: bool) -> None:
        self._recorder, self._path = recorder, recorder.path_of(frame)
        code, at = frame.f_code.co_code, frame.f_lasti
        is_new = is_entered and (at < 0 or (code[at] == _RESUME and code[at + 1] & 3 == 0))
        self._line = -frame.f_code.co_firstlineno if is_new else frame.f_lineno

    def __call__(self, frame: FrameType, event: str, value: Any) -> Any:
        if self._path and event == "line":
            self._recorder.note((self._path, self._line, frame.f_lineno))
            self._line = frame.f_lineno
        elif (
            self._path and event == "return" and frame.f_code.co_code[frame.f_lasti] not in (_YIELD, _RESUME)
        ):
            self._recorder.note((self._path, self._line, -frame.f_code.co_firstlineno))
        return self


def begin() -> None:
    """Starts recording in a real process. It keeps no file open, because daemons close them all."""
    order = json.loads(os.environ[VARIABLE])

    def write(data: bytes) -> None:
        fd = os.open(order["file"], os.O_WRONLY | os.O_APPEND)
        try:
            os.write(fd, data)
        finally:
            os.close(fd)

    trace = Recorder(order["roots"], write).trace
    threading.settrace(trace)
    sys.settrace(trace)
