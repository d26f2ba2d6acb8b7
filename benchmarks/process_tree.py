"""Measures a command with all its descendants, and notes the CPU time at which it has printed each line.

`getrusage` is not enough here, because it only counts processes that have exited and were waited for, and we
also need the time while a search is running. So we read Linux's task clock, which every descendant inherits.
"""

from __future__ import annotations

import ctypes
import os
import platform
import struct
import subprocess
import threading
import time
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Final, NamedTuple

import psutil

MEMORY_POLL_S: Final = 1.0
SAMPLING_SHARE: Final = 0.02
"""A sample of many large processes takes long, so we pause until it is only this share of the time."""
PERF_EVENT_OPEN: Final = {"x86_64": 298, "aarch64": 241}
"""The number of the system call. The constants below are from `linux/perf_event.h`."""
TYPE_SOFTWARE: Final = 1
COUNT_TASK_CLOCK: Final = 1
DISABLED, INHERIT, EXCLUDE_KERNEL, ENABLE_ON_EXEC = 1 << 0, 1 << 1, 1 << 5, 1 << 12
FLAG_CLOSE_ON_EXEC: Final = 8
ATTRIBUTE_BYTES: Final = 64


class NoTaskClock(Exception):
    """This machine does not let us count the CPU time of a tree of processes."""


class Line(NamedTuple):
    """A line of output, with the CPU time that the command had used until then."""

    cpu_s: float
    text: str


class Measurement(NamedTuple):
    cpu_s: float
    memory_mb: float
    exit_code: int
    lines: list[Line]

    @property
    def output(self) -> str:
        return "\n".join(line.text for line in self.lines)


class TaskClock:
    """The CPU time of all programs that this thread starts from now on, and of their descendants."""

    def __init__(self) -> None:
        if platform.system() != "Linux" or platform.machine() not in PERF_EVENT_OPEN:
            raise NoTaskClock(f"this benchmark needs Linux on {' or '.join(PERF_EVENT_OPEN)}")
        # EXCLUDE_KERNEL spares us the need for root. The task clock counts system time all the same.
        flags = DISABLED | INHERIT | EXCLUDE_KERNEL | ENABLE_ON_EXEC
        fields = struct.pack("IIQQQQQ", TYPE_SOFTWARE, ATTRIBUTE_BYTES, COUNT_TASK_CLOCK, 0, 0, 0, flags)
        self._descriptor: int = ctypes.CDLL(None, use_errno=True).syscall(
            PERF_EVENT_OPEN[platform.machine()],
            fields.ljust(ATTRIBUTE_BYTES, b"\0"),
            0,  # this thread
            -1,  # on any processor
            -1,  # in no group
            FLAG_CLOSE_ON_EXEC,
        )
        if self._descriptor < 0:
            raise NoTaskClock(
                f"perf_event_open failed ({os.strerror(ctypes.get_errno())}); "
                "it needs root, or a value of at most 2 in the sysctl kernel.perf_event_paranoid"
            )

    def seconds(self) -> float:
        nanoseconds: int = struct.unpack("Q", os.read(self._descriptor, 8))[0]
        return nanoseconds / 1e9

    def close(self) -> None:
        os.close(self._descriptor)


class MemoryWatch(threading.Thread):
    """Samples the proportional set size of a tree of processes, in which shared pages only count once."""

    def __init__(self, pid: int) -> None:
        super().__init__(daemon=True)
        self.peak_mb = 0.0
        self._root = psutil.Process(pid)
        self._is_over = threading.Event()

    def run(self) -> None:
        cost_s = 0.0
        with suppress(psutil.NoSuchProcess):
            while not self._is_over.wait(max(MEMORY_POLL_S, cost_s / SAMPLING_SHARE)):
                began_s = time.thread_time()
                processes = [self._root, *self._root.children(recursive=True)]
                self.peak_mb = max(self.peak_mb, sum(map(_size_mb, processes)))
                cost_s = time.thread_time() - began_s

    def close(self) -> None:
        self._is_over.set()
        self.join()


def _size_mb(process: psutil.Process) -> float:
    try:
        size_bytes: int = process.memory_full_info().pss
    except psutil.NoSuchProcess:
        return 0.0
    return size_bytes / 1e6


def measure(words: Sequence[str], folder: Path, environment: Mapping[str, str]) -> Measurement:
    """Runs a command in `folder` until it exits. Its errors are mixed into its output."""
    with (
        closing(TaskClock()) as clock,
        subprocess.Popen(
            words,
            cwd=folder,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            errors="replace",
        ) as child,
    ):
        assert child.stdout is not None
        with closing(MemoryWatch(child.pid)) as memory:
            memory.start()
            lines = [Line(clock.seconds(), text.rstrip("\n")) for text in child.stdout]
        exit_code = child.wait()
        return Measurement(clock.seconds(), memory.peak_mb, exit_code, lines)
