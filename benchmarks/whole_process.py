"""Measures a whole process, from its start to its exit, as the operating system accounts for it."""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Sequence
from typing import NamedTuple

import psutil

POLL_S = 0.01


class Usage(NamedTuple):
    """`exceeded` names the limit at which the process was killed, and is empty if it exited by itself."""

    cpu_s: float
    memory_mb: float
    exit_code: int
    exceeded: str


def measure(words: Sequence[str], limit_cpu_s: float, limit_mb: float = float("inf")) -> Usage:
    """Runs a command and discards its output. The limit is on CPU time, so a busy machine does not change
    whether a program finishes. Memory is sampled, because the kernel's own peak includes the memory that the
    child had as a copy of this process."""
    child = subprocess.Popen(words, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    watched, peak_mb, exceeded = psutil.Process(child.pid), 0.0, ""
    while True:
        pid, status, usage = os.wait4(child.pid, 0 if exceeded else os.WNOHANG)
        if pid:
            child.returncode = os.waitstatus_to_exitcode(status)
            return Usage(usage.ru_utime + usage.ru_stime, peak_mb, child.returncode, exceeded)
        peak_mb = max(peak_mb, watched.memory_info().rss / 1e6)
        if sum(watched.cpu_times()[:2]) > limit_cpu_s:
            exceeded = f"over {limit_cpu_s:g} s"
        elif peak_mb > limit_mb:
            exceeded = f"over {limit_mb:,.0f} MB"
        if exceeded:
            watched.kill()
        time.sleep(POLL_S)
