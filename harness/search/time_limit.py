"""The time of a whole search, which includes shrinking and confirming its failures."""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from typing import Final

TRIES_PER_SUSPECT: Final = 5
"""About this many tries repeat a suspect on a running cluster, and test its explanation."""
START_MARGIN: Final = 1.5
"""A start may take this many times as long as the slowest one so far, because the machine's load changes."""


class OutOfTime(Exception):
    """A suspect has to stay unconfirmed."""


class TimeLimit:
    """Every search ends with a run from a fresh start, which either confirms its worst suspect or records
    that it has passed. So the time for that start is set aside, and the start is made even if it is late."""

    def __init__(self, seconds: float = math.inf, clock: Callable[[], float] = time.monotonic) -> None:
        self.suspects = 0
        """The number of causes that are waiting to be confirmed."""
        self.owes_start = True
        """Whether the search still has no run to show."""
        self._clock = clock
        self._end_s = clock() + seconds
        self._start_s = self._tries_s = 0.0
        self._tries = 0

    def note_job(self, seconds: float, has_started: bool) -> None:
        if has_started:
            self._start_s = max(self._start_s, START_MARGIN * seconds)
        else:
            self._tries, self._tries_s = self._tries + 1, self._tries_s + seconds

    @property
    def spare_s(self) -> float:
        """What is left for anything but the last start and the confirmations."""
        try_s = self._tries_s / max(1, self._tries)
        return self._end_s - self._clock() - self._start_s - self.suspects * TRIES_PER_SUSPECT * try_s

    def allow_repetition(self, needs_start: bool) -> None:
        """Raises `OutOfTime` unless a suspect may be repeated now."""
        if self._clock() + (self._start_s if needs_start else 0.0) <= self._end_s:
            return
        if not self.owes_start:
            raise OutOfTime
        self.owes_start = False
