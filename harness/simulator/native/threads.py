"""Gives the turn to the threads of a real server, one at a time, until all of them wait."""

from __future__ import annotations

import os
import signal
from collections.abc import Callable, Mapping
from contextlib import suppress
from io import FileIO
from pathlib import Path
from typing import Final

from stormcellar.harness.simulator.native import linux
from stormcellar.harness.simulator.native.page import FILES, FIRST_TICKET, NEVER, Page, ThreadRequest

LOOK_S: Final = 0.02
"""The real time after which the harness checks whether the thread that has the turn is still alive."""
EXITING_LOOK_S: Final = 0.0003
BLOCKED_LOOKS: Final = 150
"""A thread that is asleep this many times in a row has blocked in a call that the library does not
replace."""
STUCK_S: Final = 60.0
KILL_S: Final = 10.0
SPINNING_S: Final = 1.5
"""A server with I/O threads counts as spinning once a turn has lasted this long, and has then used as much
processor time again."""


class Unsupported(Exception):
    """The server does something that cannot be simulated. The text completes the sentence "The server
    ..."."""


class Threads:
    """`handlers` answer the requests of threads. Each gets the thread's number, the text and the values."""

    def __init__(self, page: Page, handlers: Mapping[ThreadRequest, Callable[..., int | None]]) -> None:
        self._page = page
        self._handlers = handlers
        self.turns_left = NEVER
        """No thread runs once this is zero, because the server is about to be killed."""
        self.has_orphans = False
        """The first process has exited before some other one."""
        for semaphore in (page.harness, page.threads[0].turn):
            linux.new_semaphore(semaphore)

    def begin(self, pid: int) -> None:
        """Takes over the first process, which waits for its first turn."""
        page = self._page
        page.threads[0].pid = page.threads[0].tid = page.pids[0] = pid
        page.used = page.forks = 1
        page.due[0], page.alarms[0] = 0, NEVER

    def run(self) -> None:
        """Runs the threads that were woken, in that order, and then those whose time has come."""
        page = self._page
        while self.turns_left > 0:
            due = page.due[: page.used]
            if (first := min(due)) <= page.now:
                self.turns_left -= 1
                page.current = number = due.index(first)
                page.due[number] = NEVER
                linux.post(page.threads[number].turn)
                self._serve(number)
            elif not self._ring():
                return

    def next_time(self) -> int | None:
        page = self._page
        first: int = min(*page.due[: page.used], *page.alarms[: page.used])
        return None if first == NEVER else first

    def polling(self) -> list[int]:
        """The threads that wait for descriptors."""
        page = self._page
        return [number for number in range(page.used) if page.threads[number].key == FILES]

    def wake(self, *numbers: int) -> None:
        page = self._page
        for number in numbers:
            if page.threads[number].pid and page.due[number] >= 0:
                page.due[number] = FIRST_TICKET + page.tickets
                page.tickets += 1

    def signal_all(self, number: int) -> None:
        """Signals every process, as a service manager does."""
        for pid in self._pids():
            linux.kill(pid, number)
        self.wake(*range(self._page.used))

    def signal_process(self, pid: int, number: int) -> None:
        linux.kill(pid, number)
        self.wake(*self._of_process(pid))

    def kill_all(self) -> None:
        """Returns once all processes are dead, because a server does not start beside its old processes."""
        handles = []
        for pid in self._pids():  # before any kill, while no id can be reused
            with suppress(ProcessLookupError):
                handles.append(linux.open_process(pid))
        for handle in handles:
            with suppress(ProcessLookupError):
                linux.signal_process(handle, signal.SIGKILL)
        for handle in handles:
            linux.has_exited(handle, KILL_S)
            os.close(handle)
        self._page.forks = 0

    def _pids(self) -> list[int]:
        return [pid for pid in self._page.pids[: self._page.forks] if pid > 0]

    def _of_process(self, pid: int) -> list[int]:
        return [number for number in range(self._page.used) if self._page.threads[number].pid == pid]

    def _ring(self) -> bool:
        """Sends SIGALRM for the first timer that is due. Returns False if there is none."""
        page = self._page
        alarms = page.alarms[: page.used]
        if (first := min(alarms)) > page.now:
            return False
        thread = page.threads[number := alarms.index(first)]
        page.alarms[number] = page.now + thread.interval if thread.interval else NEVER
        self.signal_process(thread.pid, signal.SIGALRM)
        return True

    # One turn ----------------------------------------------------------------------------------------

    def _serve(self, number: int) -> None:
        """Answers the requests of the thread that has the turn, until it parks or is gone."""
        page, look_s, exits_alone = self._page, LOOK_S, False
        while self._has_request(number, look_s):
            if (request := page.request) == ThreadRequest.PARK:
                return
            text = os.fsdecode(page.text)
            if request == ThreadRequest.REFUSE:
                raise Unsupported(text)
            if request == ThreadRequest.EXIT:
                look_s, exits_alone = EXITING_LOOK_S, bool(page.values[0])
            else:
                page.values[0] = self._handlers[request](number, text, *page.values) or 0
            linux.post(page.threads[number].turn)
        self._bury(number, exits_alone)

    def _has_request(self, number: int, look_s: float) -> bool:
        """Waits for the thread. Returns False if it has exited."""
        page, asleep, waited_s, began_s = self._page, 0, 0.0, 0.0
        while not linux.take(page.harness, look_s):
            pid, tid = page.threads[number].pid, page.threads[number].tid
            if tid and (state := _state(pid, tid)) in "ZX":
                return False
            asleep = asleep + 1 if tid and state == "S" and not page.helpers else 0
            waited_s += look_s
            if asleep * look_s > BLOCKED_LOOKS * LOOK_S:
                raise Unsupported(_why_blocked(pid, tid))
            if waited_s > SPINNING_S and tid and _has_io_threads(pid):
                began_s = began_s or _processor_s(pid)
                if _processor_s(pid) - began_s > SPINNING_S:
                    raise Unsupported("waits for its I/O threads in a busy loop (set `io_threads=1`)")
            if waited_s > STUCK_S:
                raise Unsupported(f"has computed for {STUCK_S:g} s without waiting{_remedy(pid)}")
        return True

    def _bury(self, number: int, exits_alone: bool) -> None:
        """Forgets a thread or its whole process, and wakes all others, which may be waiting for that."""
        page, pid = self._page, self._page.threads[number].pid
        if not exits_alone:
            _wait_until_dead(pid)
            pids = page.pids[: page.forks]
            if pid in pids:
                page.pids[pids.index(pid)] = -pid
                self.has_orphans |= pid == pids[0] and bool(self._pids())
        for each in [number] if exits_alone else self._of_process(pid):
            page.threads[each].pid = page.threads[each].key = 0
            page.due[each] = page.alarms[each] = NEVER
        self.wake(*range(page.used))


def _state(pid: int, tid: int) -> str:
    """The letter that `ps` shows for a thread, or X if it is gone."""
    try:
        with FileIO(f"/proc/{pid}/task/{tid}/stat") as file:  # a simulated `open` may take it for its own id
            return chr(file.read().rpartition(b") ")[2][0])
    except (FileNotFoundError, ProcessLookupError):
        return "X"


def _processor_s(pid: int) -> float:
    with suppress(OSError):
        fields = Path(f"/proc/{pid}/stat").read_text(errors="replace").rpartition(") ")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
    return 0.0


def _has_io_threads(pid: int) -> bool:
    """Redis and Valkey name theirs `io_thd_1` and so on."""
    with suppress(OSError):
        return any(
            name.read_bytes().startswith(b"io_thd") for name in Path(f"/proc/{pid}/task").glob("*/comm")
        )
    return False


def _remedy(pid: int) -> str:
    """PostgreSQL waits in a busy loop until the workers of a parallel index build have begun."""
    with suppress(OSError):
        if Path(f"/proc/{pid}/comm").read_text().strip() in ("postgres", "postmaster"):
            return " (if it builds an index, set `max_parallel_maintenance_workers=0`)"
    return ""


def _wait_until_dead(pid: int) -> None:
    with suppress(ProcessLookupError):
        handle = linux.open_process(pid)
        is_dead = linux.has_exited(handle, KILL_S)
        os.close(handle)
        if not is_dead:
            raise Unsupported("has a thread that exits in an unknown way")
    # Linux reports the death a moment before it signals the parent, and this call waits for the same lock.
    linux.look_at_children()


def _why_blocked(pid: int, tid: int) -> str:
    try:
        name = Path(f"/proc/{pid}/comm").read_text().strip()
        place = Path(f"/proc/{pid}/task/{tid}/wchan").read_text().strip("0")
    except OSError:
        name = place = ""
    details = ", ".join(filter(None, [name, place and f"in the kernel's {place}"]))
    return "waits in a way that bypasses the C library's usual calls" + (details and f" ({details})")
