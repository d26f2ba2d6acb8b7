"""What the tracer does when a thread gets a signal: it notes the fatal ones, and hides the ignored ones."""

from __future__ import annotations

import errno
import math
import os
import signal
import time
from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

from stormcellar.harness.hosts.agent.tracing import kernel
from stormcellar.harness.hosts.agent.tracing.executables import address_in_file, function_at, process_of
from stormcellar.harness.hosts.agent.tracing.waits import WAITING_CALLS

FATAL = (signal.SIGSEGV, signal.SIGBUS, signal.SIGILL, signal.SIGFPE, signal.SIGABRT, signal.SIGTRAP)
"""A compiler's trap, which is SIGILL on x86-64, is SIGTRAP on arm64."""
DEATHS_MAX = 100
_IGNORED_BY_DEFAULT = (signal.SIGCHLD, signal.SIGURG, signal.SIGWINCH)
_RESTART_UNLESS_HANDLED = -514
"""`ERESTARTNOHAND`, which the kernel turns into EINTR if the handler of another signal runs."""


class _Fault(NamedTuple):
    """A signal of a process, at this `address` of its `program`. `log` is its standard error, which had
    `log_size` bytes before any handler could write a report."""

    number: int
    is_child: bool
    program: str = ""
    address: int = 0
    log: str = ""
    log_size: int = 0


class FatalSignals:
    """A signal only counts once its process has died of it, because Java and Go handle theirs."""

    def __init__(self, processor: kernel.Processor, registers: kernel.Registers) -> None:
        self._counter = processor.counter
        self._registers = registers
        self._faults: dict[int, _Fault] = {}
        self._deaths: list[tuple[float, dict[str, Any]]] = []

    def on_signal(self, thread: int, number: int, first_processes: Collection[int]) -> None:
        """A handler that writes a report raises its signal once more, which does not change the place. What
        orphans do after their node was killed is no crash."""
        if number not in FATAL or not first_processes:
            return
        pid = thread
        with suppress(OSError):
            pid = process_of(thread)
        known = self._faults.get(pid)
        if known is not None and known.number == number and not kernel.is_from_processor(thread):
            return
        fault = self._faults[pid] = _Fault(number, pid not in first_processes)
        with suppress(OSError):
            self._faults[pid] = fault._replace(
                program=os.readlink(f"/proc/{thread}/exe"),
                address=address_in_file(thread, self._registers.read(thread)[self._counter]),
                log=os.readlink(f"/proc/{thread}/fd/2"),
                log_size=known.log_size if known else os.stat(f"/proc/{thread}/fd/2").st_size,
            )

    def on_exit(self, pid: int, status: int) -> None:
        fault = self._faults.pop(pid, None)
        if fault is None or not os.WIFSIGNALED(status) or os.WTERMSIG(status) != fault.number:
            return
        if len(self._deaths) < DEATHS_MAX:
            panic, lines = _last_words(fault)
            function = function_at(fault.program, fault.address)
            death = {"signal": fault.number, "is_child": fault.is_child, "function": function}
            self._deaths.append((time.monotonic(), {**death, "panic": panic, "lines": lines}))

    def take(self) -> list[dict[str, Any]]:
        """The deaths since the last call."""
        deaths, self._deaths, now_s = self._deaths, [], time.monotonic()
        return [{**death, "ago_s": now_s - at_s} for at_s, death in deaths]


def _last_words(fault: _Fault) -> tuple[str, list[str]]:
    """Returns the panic in the log, and its last lines. A panic ends in SIGABRT, so any other signal is only
    explained by the report of its own handler. Anything else must have come from another process."""
    # These are slow to load, and seldom needed.
    from stormcellar.harness.hosts.agent.failure_reports import signal_in
    from stormcellar.harness.hosts.agent.last_words import read_last_words

    if not (fault.is_child and os.path.isfile(fault.log)):
        return "", []
    panic, lines = read_last_words(Path(fault.log), 0)
    if fault.number == signal.SIGABRT:
        return panic, list(lines)
    report = read_last_words(Path(fault.log), fault.log_size).panic
    return report if signal_in(report) == fault.number else "", list(lines)


@dataclass
class _Wait:
    """A `call` that has begun again, as its number and arguments. Its thread is still in it if it has slept
    no more than `sleeps` times, which counts each stop for the tracer, too."""

    call: tuple[int, ...]
    until_s: float
    sleeps: int = 0
    is_woken: bool = False


class IgnoredSignals:
    """The kernel drops an ignored signal unless its thread is traced. It then interrupts the calls of
    `waits.py`, so we let those begin again. On arm64, their first argument is lost by then.

    A timeout would also begin again, so frequent signals would keep it from ever ending. We therefore end the
    call ourselves when its time is over. That time counts from the first signal, because we do not see when
    these calls begin. A call whose timeout we do not know fails with EINTR, as it does after a pause."""

    def __init__(self, processor: kernel.Processor, registers: kernel.Registers) -> None:
        self._processor = processor
        self._registers = registers
        self._waits: dict[int, _Wait] = {}

    def on_stop(self, thread: int) -> None:
        """Called first for each stop of a thread."""
        if thread in self._waits:
            self._waits[thread].sleeps += 1

    def on_signal(self, thread: int, number: int) -> None:
        """The pause before a SIGCONT interrupts those calls in any process."""
        if self._processor is kernel.PROCESSORS["x86_64"] and number != signal.SIGCONT:
            self._repair_call(thread, number)

    def on_interrupt(self, thread: int) -> None:
        """Called for a stop that `tick` may have asked for."""
        if thread in self._waits and self._waits[thread].is_woken:
            self._repair_call(thread, None)

    def on_exit(self, thread: int) -> None:
        self._waits.pop(thread, None)

    def tick(self) -> float:
        """Wakes the threads whose calls have timed out. Returns when the next one is due."""
        if not self._waits:
            return math.inf
        now_s, next_s = time.monotonic(), math.inf
        for thread, wait in list(self._waits.items()):
            if wait.until_s > now_s:
                next_s = min(next_s, wait.until_s)
            elif not wait.is_woken:
                self._wake(thread, wait)
        return next_s

    def _wake(self, thread: int, wait: _Wait) -> None:
        with suppress(OSError):
            if _Status.of(thread).sleeps <= wait.sleeps:
                kernel.ptrace(kernel.INTERRUPT, thread)
                wait.is_woken = True
                return
        del self._waits[thread]

    def _repair_call(self, thread: int, number: int | None) -> None:
        """Continues or ends the call that the signal `number` has interrupted, or else the tracer has."""
        processor, registers = self._processor, list(self._registers.read(thread))
        call = tuple([registers[position] for position in (processor.number, *processor.arguments)])
        wait = self._waits.pop(thread, None)
        waiting = WAITING_CALLS.get(call[0])
        if waiting is None or registers[processor.result] not in (-errno.EINTR, _RESTART_UNLESS_HANDLED):
            return
        try:
            status = _Status.of(thread)
            if number is not None and not status.ignores(number):
                return
            if wait is None or wait.call != call or status.sleeps > wait.sleeps:
                wait = _Wait(call, time.monotonic() + waiting.timeout_s(thread, call[1:]))
        except OSError:
            return
        if wait.until_s <= time.monotonic():
            registers[processor.result] = waiting.result
        else:
            registers[processor.result] = _RESTART_UNLESS_HANDLED
            if wait.until_s < math.inf:
                self._waits[thread] = _Wait(call, wait.until_s, status.sleeps + 1)
        self._registers.write(thread, registers)


class _Status(NamedTuple):
    """The masks of a thread's `ignored` and `caught` signals, and how often it has slept."""

    ignored: int
    caught: int
    sleeps: int

    @classmethod
    def of(cls, thread: int) -> _Status:
        """Raises OSError."""
        with open(f"/proc/{thread}/status", errors="replace") as file:
            fields = dict(line.partition(":")[::2] for line in file)
        sleeps = int(fields.get("voluntary_ctxt_switches", 0))
        return cls(int(fields["SigIgn"], 16), int(fields["SigCgt"], 16), sleeps)

    def ignores(self, number: int) -> bool:
        bit = 1 << (number - 1)
        return bool(self.ignored & bit) or (number in _IGNORED_BY_DEFAULT and not self.caught & bit)
