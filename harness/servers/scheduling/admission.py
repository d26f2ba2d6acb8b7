"""Decides whether this machine has room for another run.

Runs on real servers mostly wait, but how much they need depends on the system, and on what else the machine
is doing. So the search measures that, instead of counting cores.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from typing import Final

from stormcellar.harness.hosts.agent.linux.memory import memory
from stormcellar.harness.hosts.agent.linux.proc import processor_ticks
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

RUNS_PER_CORE_MAX: Final = 3
WINDOW_S: Final = 8.0
"""The processors are watched this long after each start, because a run works and waits in turn."""
BUSY_MAX: Final = 0.8
"""Including the share that one more run would need. Beyond it, elections time out, and rounds take longer."""
AVAILABLE_MIN: Final = 0.25
"""The share of the memory that must be available."""


def available_memory() -> float:
    """As a share of all memory."""
    found = memory()
    return found.available / found.total


class Admission:
    """The gate that keeps a search from overloading its machine. `most` is the largest number of runs at
    once."""

    def __init__(
        self,
        clock: Callable[[], float] = time.monotonic,
        ticks: Callable[[], tuple[int, int]] = processor_ticks,
        available: Callable[[], float] = available_memory,
    ) -> None:
        self._clock, self._ticks, self._available = clock, ticks, available
        self._since_s, self._before = clock(), ticks()
        self._is_measured = self._before != (0, 0)  # only Linux tells
        self._cores = cores = os.cpu_count() or 1
        self.most = RUNS_PER_CORE_MAX * cores if self._is_measured else max(1, cores // 2)

    def admits(self, running: int) -> bool:
        """Whether another run may begin beside those that are `running`. One run always may, and so may one
        for each core while there is memory, because a round mostly waits."""
        if not self._is_measured:
            return True
        if running < self._cores and self._available() >= AVAILABLE_MIN:
            self._since_s, self._before = self._clock(), self._ticks()
            return True
        if running and self._clock() - self._since_s < WINDOW_S:
            return False
        (busy_before, all_before), (busy, everything) = self._before, self._ticks()
        self._since_s, self._before = self._clock(), (busy, everything)
        is_calm = (busy - busy_before) * (running + 1) <= BUSY_MAX * (everything - all_before) * running
        return not running or (is_calm and self._available() >= AVAILABLE_MIN)
