"""Runs the steps of a start, gives each one a deadline, and reports what every machine is doing."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import contextmanager, suppress
from itertools import filterfalse
from pathlib import Path
from typing import Final

from .settings import LOGS, Machine, Settings

POLL_S: Final = 0.1
RETRY_S: Final = 0.5
STALL_S: Final = 2.0
"""A longer time between two checks of a deadline means that the whole computer was paused."""
QUOTED_CHARACTERS: Final = 600
"""How much of a program's output an error message quotes."""
_NOISE: Final = re.compile(r"\s*$|\s*from /|/usr/.*\.rb:\d+:in `[^']*'$|\[fog\]\[WARNING\]|==> \w+:  -- ")
"""Empty lines, Ruby's backtraces, and the warning and the settings that Vagrant prints every time."""


class StepFailed(Exception):
    """The message names the machine, the step and the error."""


class Cancelled(Exception):
    """Another machine has failed, so there is no point in continuing."""


class Progress:
    """Writes the log to standard error, and the current state to `progress.json`, which the harness reads.

    Errors in writing are ignored, because saving the machines may fill the disk for a moment."""

    def __init__(self, machines: Sequence[Machine]) -> None:
        self.remark = ""
        """Is shown after every step, to explain why the start takes longer than usual."""
        self._steps = {machine.name: "waiting" for machine in machines}
        self._began = time.monotonic()
        self._lock = threading.RLock()

    def log(self, line: str) -> None:
        with self._lock, suppress(OSError):
            text = f"[{time.monotonic() - self._began:6.1f} s] {line}\n"
            os.write(sys.stderr.fileno(), text.encode(errors="replace"))

    def show(self, machine: Machine | None, step: str) -> None:
        """Without a machine, the step concerns all of them."""
        with self._lock:
            self.log(f"{machine.name if machine else 'lab'}: {step}")
            for name in [machine.name] if machine else self._steps:
                self._steps[name] = f"{step} ({self.remark})" if self.remark else step
            self._write("")

    def fail(self, message: str) -> None:
        with self._lock:
            self.log(message)
            self._write(message)

    def _write(self, failure: str) -> None:
        part = LOGS / "progress.part"
        with suppress(OSError):
            part.write_text(json.dumps({"steps": self._steps, "failure": failure}))
            part.replace(LOGS / "progress.json")


def slowdown() -> float:
    """How many processes want each processor at this moment, and at least 1."""
    runnable = int(Path("/proc/loadavg").read_text().split()[3].partition("/")[0])
    return max(1.0, (runnable - 1) / len(os.sched_getaffinity(0)))  # without the process that asks


class Deadline:
    """A deadline that leaves out the time spent waiting for a processor.

    An emulated machine is limited by processor time, so no fixed deadline suits both an idle and a busy
    computer. With six busy processes on two processors, three seconds count as one.
    """

    def __init__(self, limit_s: float) -> None:
        self._left_s = limit_s
        self._began = self._checked = time.monotonic()

    @property
    def elapsed_s(self) -> float:
        return self._checked - self._began

    def has_passed(self) -> bool:
        now = time.monotonic()
        self._left_s -= min(now - self._checked, STALL_S) / slowdown()
        self._checked = now
        return self._left_s <= 0


class Steps:
    """The steps of one machine, or of the whole lab, one after another. Methods that wait raise
    `StepFailed` and `Cancelled`."""

    def __init__(
        self,
        settings: Settings,
        progress: Progress,
        machine: Machine | None = None,
        cancelled: threading.Event | None = None,
    ) -> None:
        self.settings = settings
        self.progress = progress
        self.suffix = ""
        """Is added to the names of the following steps."""
        self._machine = machine
        self._who = machine.name if machine else "the lab"
        self._cancelled = cancelled or threading.Event()
        self._step = ""
        self._output: list[str] = []
        self._deadline = Deadline(settings.patience_s)

    def begin(self, step: str) -> None:
        """Starts a step, with a new deadline. `step` completes the sentence "n1 is ..."."""
        self._step, self._output = step + self.suffix, []
        self.extend()
        self.progress.show(self._machine, self._step)

    def extend(self) -> None:
        """Renews the deadline, because the step has made progress."""
        self._deadline = Deadline(self.settings.patience_s)

    def failure(self, reason: str, output: str = "") -> StepFailed:
        """An error that quotes `output`, or else what this step's programs printed, without repetitions."""
        output = output or " ".join(" ".join(dict.fromkeys(self._output)).split())
        if len(output) > QUOTED_CHARACTERS:
            output = f"{output[: QUOTED_CHARACTERS // 2]} ... {output[-QUOTED_CHARACTERS // 2 :]}"
        quoted = f": {output}" if output else ""
        return StepFailed(f"{self._who} failed while {self._step}: {reason}{quoted}")

    def run(
        self,
        *argv: str | Path,
        on_line: Callable[[str], None] = lambda line: None,
        check: Callable[[], None] = lambda: None,
    ) -> list[str]:
        """Runs a program and returns the lines of its output. `check` is called several times a second, and
        may raise an error if there is no point in waiting."""
        code, lines = self.attempt(*argv, on_line=on_line, check=check)
        if code != 0:
            ended = f"exited with status {code}" if code > 0 else f"was killed by signal {-code}"
            raise self.failure(f"{argv[0]} {ended}")
        return lines

    def retry(self, *argv: str | Path, check: Callable[[], None] = lambda: None) -> list[str]:
        """Like `run`, but runs the program again until it succeeds."""
        while True:
            code, lines = self.attempt(*argv, check=check)
            if code == 0:
                return lines
            self._cancelled.wait(RETRY_S)
            self._check()

    def attempt(
        self,
        *argv: str | Path,
        on_line: Callable[[str], None] = lambda line: None,
        check: Callable[[], None] = lambda: None,
    ) -> tuple[int, list[str]]:
        """Like `run`, but returns the exit status too, whatever it is."""
        lines: list[str] = []
        with _started(argv) as (process, read_lines):
            while True:
                with suppress(subprocess.TimeoutExpired):
                    process.wait(POLL_S)
                for line in filterfalse(_NOISE.match, read_lines()):
                    self.progress.log(f"    {self._who}, {argv[0]}: {line}")
                    lines.append(line)
                    self._output.append(line)
                    on_line(line)
                check()
                if process.returncode is not None:
                    return process.returncode, lines
                self._check()

    def wait_until(self, condition: Callable[[], bool]) -> None:
        while not condition():
            self._check()
            time.sleep(POLL_S)

    def acquire(self, lock: threading.Lock) -> None:
        """Waits for a lock. That needs no deadline, because the steps of its holder have theirs."""
        while not lock.acquire(timeout=POLL_S):
            if self._cancelled.is_set():
                raise Cancelled

    def for_each_machine(self, work: Callable[[Steps, Machine], None]) -> None:
        """Works on all machines at once. The first failure cancels the others."""
        cancelled = threading.Event()
        machines = self.settings.machines
        with ThreadPoolExecutor(len(machines)) as threads:
            futures = [
                threads.submit(work, Steps(self.settings, self.progress, machine, cancelled), machine)
                for machine in machines
            ]
            try:
                for future in as_completed(futures):
                    future.result()
            finally:
                cancelled.set()

    def _check(self) -> None:
        if self._cancelled.is_set():
            raise Cancelled
        if self._deadline.has_passed():
            raise self.failure(f"no progress for {self._deadline.elapsed_s:.0f} s")


@contextmanager
def _started(argv: Sequence[str | Path]) -> Iterator[tuple[subprocess.Popen[bytes], Callable[[], list[str]]]]:
    """A process, and a function that returns its new lines of output. If it still runs at the end, it is
    killed with its children. Its output goes to a file, because a child could keep a pipe open."""
    with tempfile.TemporaryFile(dir="/run") as output:
        process = subprocess.Popen(
            argv, stdin=subprocess.DEVNULL, stdout=output, stderr=output, process_group=0
        )
        position = 0

        def read_lines() -> list[str]:
            nonlocal position
            new = os.pread(output.fileno(), os.fstat(output.fileno()).st_size - position, position)
            if process.returncode is None:
                new = new[: new.rfind(b"\n") + 1]
            position += len(new)
            return new.decode(errors="replace").splitlines()

        try:
            yield process, read_lines
        finally:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()
