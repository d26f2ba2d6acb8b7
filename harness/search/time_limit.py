"""The time of a whole search, which includes shrinking and confirming its failures."""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from typing import Final

TRIES_PER_SUSPECT: Final = 4
"""About this many ordinary tries test the explanation of a suspect, before its own try is repeated."""
START_MARGIN: Final = 1.5
"""A start may take this many times as long as the slowest one so far, because the machine's load changes."""


class OutOfTime(Exception):
    """A suspect has to stay unconfirmed."""


class TimeLimit:
    """Every search ends with a run from a fresh start, which either confirms its worst suspect or records
    that it has passed. So the time for that start is set aside, and the start is made even if it is late.
    A try that is still under way when that start is due is dropped."""

    def __init__(self, seconds: float = math.inf, clock: Callable[[], float] = time.monotonic) -> None:
        self.suspects_s: list[float] = []
        """For each cause that is waiting to be confirmed, how long its try has taken."""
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
        owed_s = sum(own_s + TRIES_PER_SUSPECT * try_s for own_s in self.suspects_s)
        return self._end_s - self._clock() - self._start_s - owed_s

    @property
    def is_start_due(self) -> bool:
        """Whether only the time for the last start is left, without any margin."""
        return self._clock() + self._start_s / START_MARGIN >= self._end_s

    def alarm(self) -> Callable[[], bool]:
        """Says whether a job that begins now has become overdue. The first job measures a start. It is
        overdue once it has taken so long that no try could follow."""
        if self._start_s:
            return lambda: self.is_start_due
        now_s = self._clock()
        due_s = now_s + (self._end_s - now_s) / (1 + START_MARGIN)
        return lambda: self._clock() >= due_s

    def allow_repetition(self, needs_start: bool, try_s: float = 0.0) -> None:
        """Raises `OutOfTime` unless a suspect whose try takes `try_s` may be repeated now. The last start may
        be late, and then only repeats a try that is not much longer than that start."""
        if self._clock() + (self._start_s if needs_start else 0.0) + try_s <= self._end_s:
            return
        fits_without_margin = self._clock() + self._start_s / START_MARGIN + try_s <= self._end_s
        if not (self.owes_start and (fits_without_margin or try_s <= self._start_s)):
            raise OutOfTime
        self.owes_start = False
