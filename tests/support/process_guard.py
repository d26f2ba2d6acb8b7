"""A pytest plugin that fails a test which starts a process without having the marker `real`.

The plugin only watches, and fails the test afterwards. An exception at the start of the process would not do,
because the code under test may catch it.
"""

from __future__ import annotations

import platform
import sys
from collections.abc import Generator
from multiprocessing.process import BaseProcess

import pytest

EVENTS = {"subprocess.Popen": 1, "os.posix_spawn": 1, "os.system": 0, "os.fork": None, "os.forkpty": None}
"""Python's audit events for a new process, each with the position of the command among its arguments."""

_started: list[str] = []


def _audit(event: str, arguments: tuple[object, ...]) -> None:
    if event in EVENTS:
        position = EVENTS[event]
        _started.append(event if position is None else str(arguments[position]))


def pytest_configure(config: pytest.Config) -> None:
    platform.platform()  # every run records this; only the first call starts a process, `uname`
    sys.addaudithook(_audit)
    start = BaseProcess.start

    def watched_start(process: BaseProcess) -> None:
        """The start methods `spawn` and `forkserver` raise no audit event."""
        _started.append(f"multiprocessing: {process.name}")
        start(process)

    patch = pytest.MonkeyPatch()
    patch.setattr(BaseProcess, "start", watched_start)
    config.add_cleanup(patch.undo)


def pytest_runtest_logstart() -> None:
    _started.clear()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None]:
    """Also sees the processes that the test's fixtures have started."""
    yield
    if _started and not item.get_closest_marker("real"):
        pytest.fail(
            f"this test starts a process, so it needs @pytest.mark.real: {_started[0]}", pytrace=False
        )
