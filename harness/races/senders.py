"""Tells from the stack who sends a statement outside of any request.

The books leave out the tests' own set-up, and count everything else. So a doubtful statement is never taken
for set-up.
"""

from __future__ import annotations

import os
import re
import sys
import threading
from collections.abc import Iterator
from functools import cache
from time import sleep
from types import FrameType
from typing import Final, Literal

from stormcellar.harness.simulator.inside.origins import is_application, waiting_frames

Sender = Literal["set-up", "call", "background"]
"""The test prepares or checks its data, the test has called the project, or the project works in a thread or
task of its own."""

LOOKS_MAX: Final = 20
LOOK_S: Final = 0.001
_TEST_FILE: Final = re.compile(r"(tests?(_.*)?|.*_tests?|conftest|factories)\.py")
_TEST_FOLDERS: Final = frozenset({"test", "tests", "testing"})
_RUNNERS: Final = frozenset({"pytest", "_pytest", "pluggy", "xdist", "execnet", "__main__"})
_FACTORIES: Final = frozenset({"factory", "model_bakery", "mixer", "polyfactory"})
_FIXTURES: Final = re.compile(
    r"(async)?(setUp|tearDown)(Class|TestData|Module)?|call_fixture_func|_teardown_yield_fixture"
    r"|_(pre_setup|post_teardown)|doCleanups|setup_databases|lifespan",
    re.IGNORECASE,
)
"""The functions within which pytest and unittest prepare a test or clean up after it, and within which an
ASGI application starts and stops."""


def present_sender(is_in_fixture: bool, test_file: str) -> Sender:
    """Who sends the statement that is about to be executed. `is_in_fixture` says that the runner is setting
    up or tearing down the present test, whose `test_file` may have any name."""
    has_project = False
    stack = list(_stack())
    if any(map(_is_set_up, stack)):
        return "set-up"
    for frame in (*stack, *reversed(_awaiting_frames())):
        if frame.f_code.co_filename == test_file or is_test_code(frame.f_code.co_filename):
            return "call" if has_project and not is_in_fixture else "set-up"
        has_project |= _is_project(frame)
    return "background" if has_project else "set-up"


@cache
def is_test_code(file: str) -> bool:
    """Whether the file holds tests or their helpers, to judge by its name and its folders."""
    *folders, name = os.path.relpath(file).split(os.sep)
    is_within = os.pardir not in folders and not any(folder.endswith("-packages") for folder in folders)
    return bool(_TEST_FILE.fullmatch(name)) or (is_within and not _TEST_FOLDERS.isdisjoint(folders))


def _stack() -> Iterator[FrameType]:
    """The frames from the inside out. Those of SQLAlchemy's greenlet continue in its parent."""
    greenlet = sys.modules["greenlet"].getcurrent() if "greenlet" in sys.modules else None
    frame: FrameType | None = sys._getframe()
    while frame is not None:
        yield frame
        frame = frame.f_back
        if frame is None and greenlet is not None and (greenlet := greenlet.parent) is not None:
            frame = greenlet.gr_frame


def _awaiting_frames() -> list[FrameType]:
    """A thread of asyncio's pool may get here before its caller has begun to await it."""
    for _ in range(LOOKS_MAX):
        if (frames := waiting_frames()) or not threading.current_thread().name.startswith("asyncio_"):
            return frames
        sleep(LOOK_S)
    return []


def _is_set_up(frame: FrameType) -> bool:
    return _package(frame) in _FACTORIES or bool(_FIXTURES.fullmatch(frame.f_code.co_name))


def _is_project(frame: FrameType) -> bool:
    package = _package(frame)
    return is_application(frame) and package not in _RUNNERS and not package.startswith("pytest_")


def _package(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__")).partition(".")[0]
