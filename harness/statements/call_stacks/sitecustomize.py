"""Makes a Python program write its stacks when it gets `SIGNAL`, and note its lines for pytest-cov.

It runs in the node's own interpreter, so it uses only the standard library, in a form that older versions
accept. It then removes itself from `sys.path`, and runs the `sitecustomize` that it has hidden, if there is
one.
"""

from __future__ import annotations

import os
import sys

TYPE_CHECKING = False  # `typing` takes milliseconds to import
if TYPE_CHECKING:
    from typing import Any

PREFIX = "stormcellar: stacks: "
"""The start of the line in the log. A list of `[kind, [[file, line, function], ...]]` follows as JSON."""
SQLITE_VARIABLE = "STORMCELLAR_SQLITE"
"""If it is set, the program also reports its statements (`statements/drivers/sqlite.py`)."""
SIGNAL = 55
"""A real-time signal of Linux, which has no meaning of its own."""


def write_stacks(*_: object) -> None:
    import gc
    import json

    found = [("thread", _outer_frames(frame)) for frame in sys._current_frames().values()]
    asyncio, trio = sys.modules.get("asyncio"), sys.modules.get("trio")
    for each in gc.get_objects() if asyncio or trio else ():
        if asyncio and issubclass(type(each), asyncio.Task) and not each.done():
            found.append(("task", _awaiting_frames(each.get_coro())))
        elif trio and type(each) is trio.lowlevel.Task:
            found.append(("task", _awaiting_frames(each.coro)))
    stacks = [
        (kind, [(frame.f_code.co_filename, frame.f_lineno, frame.f_code.co_name) for frame in frames])
        for kind, frames in found
    ]
    os.write(2, ("\n" + PREFIX + json.dumps(stacks) + "\n").encode())


def _outer_frames(frame: Any) -> list[Any]:
    """The innermost first."""
    frames = []
    while frame is not None:
        frames.append(frame)
        frame = frame.f_back
    return frames


def _awaiting_frames(coroutine: Any) -> list[Any]:
    """The innermost first."""
    frames: list[Any] = []
    while getattr(coroutine, "cr_frame", None) is not None:
        frames.insert(0, coroutine.cr_frame)
        coroutine = coroutine.cr_await
    return frames


def _hook_sqlite(path: str) -> None:
    from importlib.util import module_from_spec, spec_from_file_location

    spec: Any = spec_from_file_location("stormcellar_sqlite", path)
    module = sys.modules[spec.name] = module_from_spec(spec)
    spec.loader.exec_module(module)
    module.install(os.environ[SQLITE_VARIABLE])


def _install() -> None:
    import _signal  # type: ignore[import-not-found]

    if sys.platform == "linux":
        _signal.signal(SIGNAL, write_stacks)
    if "STORMCELLAR_COVERAGE" in os.environ:
        __import__("covered_lines").begin()
    here = os.path.dirname(os.path.abspath(__file__))
    sys.path[:] = [folder for folder in sys.path if folder != here]
    if SQLITE_VARIABLE in os.environ:
        _hook_sqlite(os.path.join(os.path.dirname(here), "drivers", "sqlite.py"))
    this = sys.modules.pop(__name__)
    try:
        __import__(__name__)
    except ImportError as error:
        if error.name != __name__:
            raise
    finally:
        sys.modules.setdefault(__name__, this)


if __name__ == "sitecustomize":
    _install()
