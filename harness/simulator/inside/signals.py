"""The signals of a simulated process: from the simulator, from the process itself, and from its timer."""

from __future__ import annotations

import errno
import os
import signal
from functools import partial
from math import ceil

from stormcellar.harness.simulator.inside.boundary import refuse
from stormcellar.harness.simulator.inside.endpoints import Endpoint
from stormcellar.harness.simulator.inside.kernel import kernel
from stormcellar.harness.simulator.inside.polling import open_files
from stormcellar.harness.simulator.inside.scheduler import scheduler

_wakeup_fd = -1
_interval_ns = 0
_raise_signal = signal.raise_signal


def install() -> None:
    signal.set_wakeup_fd = _set_wakeup_fd
    signal.pause = scheduler.wait
    signal.setitimer, signal.getitimer, signal.alarm = _set_timer, _get_timer, _alarm
    signal.raise_signal = partial(_kill, 0)
    for name in ("sigwait", "sigwaitinfo", "sigtimedwait"):
        setattr(signal, name, lambda *values: refuse("waits for a signal without a handler"))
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
        scheduler.interrupt()


def _get_timer(which: int, /) -> tuple[float, float]:
    if which != signal.ITIMER_REAL:
        refuse("uses a timer of processor time")
    left_ns = 0 if scheduler.alarm is None else max(scheduler.alarm[0] - kernel.now, 1_000)
    return left_ns / 1e9, _interval_ns / 1e9


def _set_timer(which: int, seconds: float, interval: float = 0.0, /) -> tuple[float, float]:
    global _interval_ns
    before = _get_timer(which)
    if seconds < 0 or interval < 0:
        raise signal.ItimerError(errno.EINVAL, os.strerror(errno.EINVAL))
    _interval_ns = ceil(interval * 1e9) if seconds else 0
    scheduler.alarm = (kernel.now + ceil(seconds * 1e9), _ring) if seconds else None
    return before


def _alarm(seconds: int, /) -> int:
    left, _ = _set_timer(signal.ITIMER_REAL, seconds)
    return max(round(left), 1) if left else 0


def _ring() -> None:
    if _interval_ns:
        scheduler.alarm = (kernel.now + _interval_ns, _ring)
    _arrived(signal.SIGALRM)


def _arrived(number: int) -> None:
    """Python writes the number to the socket of an event loop, and runs the handler in the main thread."""
    if not callable(signal.getsignal(number)):
        if number in (signal.SIGSTOP, signal.SIGTSTP):
            refuse("stops its own process")
        _raise_signal(number)
        return
    end = open_files.get(_wakeup_fd)
    if isinstance(end, Endpoint):
        end.put(bytes([number]))
    scheduler.interruptions.append(partial(_raise_signal, number))
    scheduler.wake(scheduler.main)
