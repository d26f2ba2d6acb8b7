"""The signals of a simulated process, which the simulator sends."""

from __future__ import annotations

import errno
import os
import signal

from stormcellar.harness.simulator.inside.endpoints import Endpoint
from stormcellar.harness.simulator.inside.kernel import kernel
from stormcellar.harness.simulator.inside.polling import open_files
from stormcellar.harness.simulator.inside.scheduler import scheduler

_wakeup_fd = -1


def install() -> None:
    signal.set_wakeup_fd = _set_wakeup_fd
    signal.pause = scheduler.wait
    os.kill = _kill
    os.killpg = lambda group, number: _kill(0, number)
    kernel.handlers["signal"] = _arrived


def _set_wakeup_fd(fd: int, *, warn_on_full_buffer: bool = True) -> int:
    global _wakeup_fd
    before, _wakeup_fd = _wakeup_fd, fd
    return before


def _kill(pid: int, number: int) -> None:
    """As `os.kill`, for the process itself. Real processes may have the simulated numbers of others."""
    if pid not in (0, os.getpid()):
        raise ProcessLookupError(errno.ESRCH, os.strerror(errno.ESRCH))
    if number:
        _arrived(number)


def _arrived(number: int) -> None:
    """Python runs the handler in the main thread, and writes to the socket of an event loop."""
    end = open_files.get(_wakeup_fd)
    if isinstance(end, Endpoint) and end.other is not None:
        end.other.received.append(number)
        end.other.changed()
    signal.raise_signal(number)
    scheduler.wake(scheduler.main)
