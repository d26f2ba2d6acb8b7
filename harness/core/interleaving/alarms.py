"""A clock for the gate, wherever its owner already has a loop that can wait for the next alarm."""

from __future__ import annotations

import time
from bisect import insort
from collections.abc import Callable


class Alarms:
    """A `Clock` in real time. It has no thread, so its owner calls `ring` between other work."""

    def __init__(self) -> None:
        self._alarms: list[tuple[int, Callable[[], None]]] = []

    @property
    def now(self) -> int:
        return time.monotonic_ns()

    def at(self, time: int, act: Callable[[], None], /) -> None:
        insort(self._alarms, (time, act), key=lambda alarm: alarm[0])

    def wait_s(self, limit_s: float) -> float:
        """The time until the next alarm, but at most `limit_s`."""
        if not self._alarms:
            return limit_s
        return min(limit_s, max(0, self._alarms[0][0] - self.now) / 1e9)

    def ring(self) -> None:
        """Carries out what is due."""
        while self._alarms and self._alarms[0][0] <= self.now:
            _, act = self._alarms.pop(0)
            act()

    def clear(self) -> None:
        self._alarms.clear()
