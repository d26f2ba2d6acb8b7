"""Decides whether this machine has room for another run.

Runs on real servers mostly wait, but how much they need depends on the system, and on what else the machine
is doing. So the search measures that, instead of counting cores.

A run may wait for half a minute, and then keep ten threads busy. If each calm moment admitted another run,
they would later all work at once. So every run is expected to be as heavy as the runs of the last minutes,
or of the last seconds if those were heavier.
"""

from __future__ import annotations

import os
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from stormcellar.harness.hosts.agent.linux.memory import memory
from stormcellar.harness.hosts.agent.linux.proc import processor_ticks, runnable_threads
from stormcellar.harness.hosts.netns import state
from stormcellar.harness.hosts.netns.layout import RUNTIME, LabError, directory_of
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

RUNS_PER_CORE_MAX: Final = 3
WINDOW_S: Final = 8.0
"""The processors are watched this long after each start, because a run works and waits in turn."""
BUSY_MAX: Final = 0.8
"""Including the share that one more run would need. Beyond it, elections time out, and rounds take longer."""
LOAD_MAX: Final = 4.0
"""The search's own runnable threads for each core, including those of one more run."""
SAMPLE_S: Final = 1.0
MEMORY_S: Final = 120.0
AVAILABLE_MIN: Final = 0.25
"""The share of the memory that must be available."""


def available_memory() -> float:
    """As a share of all memory."""
    found = memory()
    return found.available / found.total


def own_load() -> int:
    """The runnable threads of the search. The nodes of `netns` do not descend from it, so all labs of this
    machine count, too."""
    parents = {os.getpid()}
    with suppress(OSError):  # only root has labs
        for name in state.names(RUNTIME):
            with suppress(LabError):
                if (lab := state.read(directory_of(name, RUNTIME))) and lab.is_up:
                    parents.add(lab.init.pid)
    return runnable_threads(parents)


def usable_cores() -> int:
    return len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1


class Admission:
    """The gate that keeps a search from overloading its machine. `most` is the largest number of runs at
    once."""

    def __init__(
        self,
        clock: Callable[[], float] = time.monotonic,
        ticks: Callable[[], tuple[int, int]] = processor_ticks,
        available: Callable[[], float] = available_memory,
        runnable: Callable[[], int] = own_load,
    ) -> None:
        self._clock, self._ticks, self._available = clock, ticks, available
        self._since_s, self._before = clock(), ticks()
        self._is_measured = self._before != (0, 0)  # only Linux tells
        self._cores = cores = usable_cores()
        self.most = RUNS_PER_CORE_MAX * cores if self._is_measured else max(1, cores // 2)
        self._runnable, self._sampled_s = runnable, clock()
        self._samples = deque[float](maxlen=round(MEMORY_S / SAMPLE_S))
        """The runnable threads of one run."""

    def watch(self, running: int) -> None:
        """Called all along, also while no further run is wanted."""
        if running and self._is_measured and self._clock() - self._sampled_s >= SAMPLE_S:
            self._sampled_s = self._clock()
            self._samples.append(self._runnable() / running)

    @property
    def _load_of_run(self) -> float:
        samples, window = list(self._samples), round(WINDOW_S / SAMPLE_S)
        return max(sum(samples[-window:]) / window, sum(samples) / max(window, len(samples)))

    def admits(self, running: int) -> bool:
        """Whether another run may begin beside those that are `running`. One run always may. The load of
        other programs only counts beyond one run for each core, because a round mostly waits."""
        if not self._is_measured:
            return True
        if running and (running + 1) * self._load_of_run > LOAD_MAX * self._cores:
            return False
        if running < self._cores and self._available() >= AVAILABLE_MIN:
            self._since_s, self._before = self._clock(), self._ticks()
            return True
        if running and self._clock() - self._since_s < WINDOW_S:
            return False
        (busy_before, all_before), (busy, everything) = self._before, self._ticks()
        self._since_s, self._before = self._clock(), (busy, everything)
        is_calm = (busy - busy_before) * (running + 1) <= BUSY_MAX * (everything - all_before) * running
        return not running or (is_calm and self._available() >= AVAILABLE_MIN)
