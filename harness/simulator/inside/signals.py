"""The signals of a simulated process: from the simulator, its relatives, itself and its timer."""

from __future__ import annotations

import _signal  # type: ignore[import-not-found]
import errno
import os
import signal
from functools import partial
from math import ceil
from typing import NoReturn

from stormcellar.harness.simulator.inside.boundary import refuse
from stormcellar.harness.simulator.inside.endpoints import Endpoint
from stormcellar.harness.simulator.inside.kernel import error, kernel, real_exit
from stormcellar.harness.simulator.inside.polling import open_files
from stormcellar.harness.simulator.inside.scheduler import scheduler
from stormcellar.harness.simulator.protocol import actions, events

_wakeup_fd = -1
_interval_ns = 0
_raise_signal = signal.raise_signal
handler_of = signal.getsignal
"""Python's own function, saved before gevent can replace it."""
HARMLESS = (signal.SIGCHLD, signal.SIGCONT, signal.SIGURG, signal.SIGWINCH)
"""The signals whose default action does not end the process."""
STOPPING = (signal.SIGSTOP, signal.SIGTSTP, signal.SIGTTIN, signal.SIGTTOU)


def install() -> None:
    signal.set_wakeup_fd = _signal.set_wakeup_fd = _set_wakeup_fd
    signal.pause = scheduler.wait
    signal.setitimer, signal.getitimer, signal.alarm = _set_timer, _get_timer, _alarm
    signal.raise_signal = _raise
    for name in ("sigwait", "sigwaitinfo", "sigtimedwait"):
        setattr(signal, name, lambda *values: refuse("waits for a signal without a handler"))
    os.kill = _kill
    os.killpg = lambda group, number: _kill(-group, number)
    os.abort = partial(die, signal.SIGABRT)
    kernel.on(events.Signal, arrived)


def _set_wakeup_fd(fd: int, *, warn_on_full_buffer: bool = True) -> int:
    global _wakeup_fd
    before, _wakeup_fd = _wakeup_fd, fd
    return before


def _kill(pid: int, number: int) -> None:
    """Replaces `os.kill`. It never reaches a real process, which may have the same id as a simulated one."""
    if not 0 <= number < signal.NSIG:
        raise error(errno.EINVAL)
    if number == signal.SIGSTOP:
        refuse("stops a process")
    if pid == kernel.pid or (pid == 0 and not kernel.has_relatives):
        _raise(number)
    elif not kernel.has_relatives and pid != -kernel.pid:
        raise error(errno.ESRCH)
    else:
        kernel.call(actions.Kill, int(pid), int(number))
        scheduler.interrupt()


def _raise(number: int) -> None:
    if number:
        arrived(number)
        scheduler.interrupt()


def die(number: int, how: type[actions.Exit | actions.Killed] = actions.Exit) -> NoReturn:
    """Ends the process by a signal. What it has sent before still reaches the simulator."""
    kernel.end(-number, how)
    _raise_signal(number)
    real_exit(1)


def after_fork() -> None:
    """A child does not inherit the timer."""
    global _interval_ns
    _interval_ns = 0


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
    arrived(signal.SIGALRM)


def arrived(number: int) -> None:
    """Python writes the number to the socket of an event loop, and runs the handler in the main thread."""
    if not callable(handler := handler_of(number)):
        is_blocked = number in signal.pthread_sigmask(signal.SIG_BLOCK, ())
        if handler != signal.SIG_IGN and number not in HARMLESS and not is_blocked:
            if number in STOPPING:
                refuse("stops its own process")
            die(int(number))
        _raise_signal(number)
        return
    end = open_files.get(_wakeup_fd)
    if isinstance(end, Endpoint):
        end.put(bytes([number]))
    scheduler.interruptions.append(partial(_raise_signal, number))
    scheduler.wake(scheduler.main)
