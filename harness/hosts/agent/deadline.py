"""Deadlines that allow for a process that is not scheduled, and a time limit on blocking code.

On a busy machine, or after a pause, much time may pass between two checks. A deadline therefore counts only a
part of each gap, so a condition is checked at least `CHECKS_MIN` times before it is given up.
"""

from __future__ import annotations

import signal
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType

CHECKS_MIN = 8


class Deadline:
    """`limit_s` on the clock `now`; at most `slice_s` of it is used up between two calls of `is_over`."""

    def __init__(self, limit_s: float, now: Callable[[], float]) -> None:
        self.left_s = limit_s
        self.slice_s = limit_s / CHECKS_MIN
        self._now = now
        self._checked = now()

    def is_over(self) -> bool:
        now = self._now()
        self.left_s -= min(now - self._checked, self.slice_s)
        self._checked = now
        return self.left_s <= 0


def wait_until(condition: Callable[[], bool], limit_s: float, poll_s: float) -> bool:
    """Whether `condition` becomes true within `limit_s`."""
    deadline = Deadline(limit_s, time.monotonic)
    while not condition():
        if deadline.is_over():
            return False
        time.sleep(poll_s)
    return True


class TimeLimitExceeded(BaseException):
    """Not an `Exception`, so that the interrupted code does not handle it as a failure of its own."""


@contextmanager
def time_limit(limit_s: float) -> Iterator[None]:
    """Interrupts the body with `TimeLimitExceeded`. Main thread only; cannot be nested."""

    def on_alarm(signum: int, frame: FrameType | None) -> None:
        raise TimeLimitExceeded(f"did not finish within {limit_s:g} s")

    before = signal.signal(signal.SIGALRM, on_alarm)
    signal.setitimer(signal.ITIMER_REAL, limit_s)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, before)
