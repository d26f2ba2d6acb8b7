"""The process between `kv` and its program, which owns the program and the deadline of its lease.

`kv` reports each renewal. The supervisor needs nothing else from it, so the program also ends in time if `kv`
is frozen or killed. On Linux it adopts the program's orphans, so no descendant escapes by leaving its process
group. It exits when the last of them is gone.

It runs as a script and imports only the standard library, because the lease is already running.

It cannot guarantee that the work never overlaps with that of the next holder. If the whole machine is paused,
the program may run for a moment when both continue. If the supervisor itself is killed, only the program's
process group is ended.
"""

from __future__ import annotations

import ctypes
import math
import os
import select
import signal
import subprocess
import sys
import time
from collections import defaultdict
from contextlib import suppress
from enum import StrEnum

KILL_S = 1.0
"""The longest wait for processes that survive SIGKILL, once there is no lease left to keep for them."""
CHECK_S = 0.02
WAIT_MAX_S = 3600.0
_PR_SET_PDEATHSIG = 1
_PR_SET_CHILD_SUBREAPER = 36


class Order(StrEnum):
    """A line from `kv` has one of these words, and a number."""

    DEADLINE = "deadline"
    """The lease is safe until this time of the monotonic clock."""
    SIGNAL = "signal"
    END = "end"
    """Sends SIGTERM now, and SIGKILL after so many seconds."""


class Report(StrEnum):
    """A line to `kv` has one of these words, and a number."""

    STARTED = "started"
    """With the program's process group."""
    NOT_STARTED = "not-started"
    """With the `errno`."""
    STOPPED = "stopped"
    """With the signal."""
    EXITED = "exited"
    """With the status, as a shell reports it."""
    OVERDUE = "overdue"
    """The program is ended, or was not started, because of the deadline."""
    DONE = "done"
    """With 1 if a process has survived SIGKILL, and 0 otherwise."""


class Family:
    """The program and all that it has started."""

    def __init__(self, words: list[str]) -> None:
        _prctl(_PR_SET_CHILD_SUBREAPER, 1)
        self.leader = subprocess.Popen(
            words,
            process_group=0,
            preexec_fn=lambda: _prctl(_PR_SET_PDEATHSIG, signal.SIGKILL),  # no threads
        )
        self._has_group = self._has_children = True

    def send(self, number: int) -> None:
        self._send_to_group(number)
        for process, group in _descendants():
            if group != self.leader.pid:
                with suppress(ProcessLookupError, PermissionError):
                    os.kill(process, number)

    def _send_to_group(self, number: int) -> None:
        try:
            if self._has_group:
                os.killpg(self.leader.pid, number)
        except ProcessLookupError:
            self._has_group = False  # its number may be used again
        except PermissionError:
            pass

    def reap(self) -> list[tuple[Report, int]]:
        """Waits for the children that have exited, and returns what has happened to the program itself."""
        reports = []
        try:
            while (change := os.waitpid(-1, os.WNOHANG | os.WUNTRACED))[0]:
                process, status = change
                if process == self.leader.pid and os.WIFSTOPPED(status):
                    reports.append((Report.STOPPED, os.WSTOPSIG(status)))
                elif process == self.leader.pid:
                    self.leader.returncode = code = os.waitstatus_to_exitcode(status)
                    reports.append((Report.EXITED, code if code >= 0 else 128 - code))
        except ChildProcessError:
            self._has_children = False
        return reports

    def is_gone(self) -> bool:
        self._send_to_group(0)
        return not (self._has_children or self._has_group)


class Supervisor:
    """`channel` is the socket to `kv`. SIGTERM comes `notice_s` before the deadline, and SIGKILL at it."""

    def __init__(self, channel: int, notice_s: float) -> None:
        self._channel = channel
        self._notice_s = notice_s
        self._wakeup = _wake_at_signals()
        self._sources = [channel, self._wakeup]
        self._unread = b""
        self._deadline = 0.0
        self._kill_at = math.inf
        self._family: Family | None = None
        self._is_ending = self._is_paused = False

    def run(self, words: list[str]) -> None:
        self._listen(0)  # `kv` has sent the first deadline before it started this process
        self._end_if_overdue()
        try:
            if not self._is_ending:
                self._family = Family(words)
        except OSError as error:
            self._report(Report.NOT_STARTED, error.errno or 0)
        is_gone = self._family is None or self._supervise(self._family)
        self._report(Report.DONE, 0 if is_gone else 1)

    def _supervise(self, family: Family) -> bool:
        """Returns whether all processes are gone."""
        self._report(Report.STARTED, family.leader.pid)
        give_up_at = math.inf
        while True:
            now = time.monotonic()
            for report, number in family.reap():
                if not (report is Report.STOPPED and self._is_paused):
                    self._report(report, number)
            if family.is_gone():
                return True
            if now >= give_up_at:
                return False
            self._end_if_overdue()
            if now >= min(self._deadline, self._kill_at):
                family.send(signal.SIGKILL)  # again in each round, because a process may just have forked
            if now >= self._deadline:
                give_up_at = min(give_up_at, time.monotonic() + KILL_S)
            self._listen(self._pause_s())

    def _pause_s(self) -> float:
        left_s = self._deadline - time.monotonic()
        if self._is_ending:
            return left_s if 0 < left_s < CHECK_S else CHECK_S
        return min(max(left_s - self._notice_s, 0), WAIT_MAX_S)

    def _end_if_overdue(self) -> None:
        if not self._is_ending and time.monotonic() >= self._deadline - self._notice_s:
            self._report(Report.OVERDUE, 0)
            self._end()

    def _end(self) -> None:
        if not self._is_ending and time.monotonic() < self._deadline:
            self._send(signal.SIGTERM)
            self._send(signal.SIGCONT)
        self._is_ending = True

    def _send(self, number: int) -> None:
        self._is_paused = number == signal.SIGSTOP
        if self._family is not None:
            self._family.send(number)

    def _listen(self, most_s: float) -> None:
        """Waits for a signal or for orders, and carries those out."""
        ready, _, _ = select.select(self._sources, [], [], most_s)
        if self._wakeup in ready:
            os.read(self._wakeup, 4096)
        if self._channel not in ready:
            return
        data = b""
        with suppress(ConnectionError):
            data = os.read(self._channel, 1 << 20)
        if not data:  # `kv` has been killed
            self._sources.remove(self._channel)
            self._deadline = 0.0
        *lines, self._unread = (self._unread + data).split(b"\n")
        for line in lines:
            word, number = line.decode().split()
            self._obey(Order(word), float(number))

    def _obey(self, order: Order, number: float) -> None:
        match order:
            case Order.DEADLINE:
                self._deadline = number
            case Order.SIGNAL:
                self._send(int(number))
            case Order.END:
                self._kill_at = min(self._kill_at, time.monotonic() + number)
                self._end()

    def _report(self, report: Report, number: int) -> None:
        with suppress(ConnectionError, BlockingIOError):  # it must never wait for `kv`
            os.write(self._channel, f"{report} {number}\n".encode())


def _wake_at_signals() -> int:
    """A pipe that becomes readable when a child changes. Signals that are meant for `kv` or the program, as
    when a service manager sends them to every process, do nothing else either."""
    readable, writable = os.pipe()
    os.set_blocking(writable, False)
    signal.set_wakeup_fd(writable, warn_on_full_buffer=False)
    signal.signal(signal.SIGCHLD, lambda *_: None)
    for number in not_ignored(signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT, signal.SIGTSTP):
        signal.signal(number, lambda *_: None)
    return readable


def not_ignored(*signals: signal.Signals) -> list[signal.Signals]:
    """A signal that is ignored, as under `nohup`, has to stay so."""
    return [each for each in signals if signal.getsignal(each) is not signal.SIG_IGN]


def _descendants() -> list[tuple[int, int]]:
    """The descendants of this process with their groups, if `/proc` shows the processes of its namespace."""
    if not os.path.islink("/proc/self") or os.readlink("/proc/self") != str(os.getpid()):
        return []
    children = defaultdict(list)
    for name in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError, ValueError), open(f"/proc/{name}/stat", "rb") as stat:
            _, parent, group, *_ = stat.read().rpartition(b")")[2].split()
            children[int(parent)].append((int(name), int(group)))
    found, parents = [], [os.getpid()]
    while parents:
        for child in children.pop(parents.pop(), []):
            found.append(child)
            parents.append(child[0])
    return found


def _prctl(option: int, value: int) -> None:
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(option, int(value), 0, 0, 0)


if __name__ == "__main__":
    descriptor = os.dup(int(sys.argv[1]))  # a low number, as `select` needs
    os.set_blocking(descriptor, False)
    Supervisor(descriptor, float(sys.argv[2])).run(sys.argv[3:])
