"""Runs a command three times while every core is busy. `make durations` does this with new slow tests.

CI runs more tests at once than it has cores, so a test that assumes a fast machine would fail there now and
then. It is cheaper to find that out when the test is written.
"""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager

RUNS = 3
BUSY_PER_CORE = 2
BUSY_LOOP = "import os, sys\nwhile os.getppid() == int(sys.argv[1]): pass"
"""It exits by itself if its parent is killed."""


@contextmanager
def busy_cores() -> Iterator[None]:
    cores = len(os.sched_getaffinity(0)) if sys.platform == "linux" else os.cpu_count() or 1
    command = [sys.executable, "-c", BUSY_LOOP, str(os.getpid())]
    with ExitStack() as stack:
        for _ in range(BUSY_PER_CORE * cores):
            process = stack.enter_context(subprocess.Popen(command))
            stack.callback(process.kill)
        yield


def main(command: Sequence[str]) -> int:
    """Stops at the first failure, and returns its exit code."""
    with busy_cores():
        for number in range(1, RUNS + 1):
            print(f"== Run {number} of {RUNS} under load", flush=True)
            if exit_code := subprocess.call(command):
                print(f"Run {number} of {RUNS} failed. A new slow test must also pass on a busy machine.")
                return exit_code
    return 0


if __name__ == "__main__":
    raise SystemExit(main(sys.argv[1:]))
