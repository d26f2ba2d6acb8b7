"""What the tracer does when a thread gets a signal: it notes the fatal ones, and hides the ignored ones."""

from __future__ import annotations

import errno
import os
import signal
import time
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from stormcellar.harness.hosts.agent.tracing import kernel
from stormcellar.harness.hosts.agent.tracing.executables import address_in_file, function_at, process_of

FATAL = (signal.SIGSEGV, signal.SIGBUS, signal.SIGILL, signal.SIGFPE, signal.SIGABRT)
DEATHS_MAX = 100
_IGNORED_BY_DEFAULT = (signal.SIGCHLD, signal.SIGURG, signal.SIGWINCH)
_RESTART_UNLESS_HANDLED = -514
"""`ERESTARTNOHAND`, which the kernel turns into EINTR if the handler of another signal runs."""
_EPOLL_WAITS, _NOT_REPEATABLE = (232, 281), (3, 42)
"""The numbers of `epoll_wait` and `epoll_pwait`, and of `close` and `connect`, on x86-64."""


class _Fault(NamedTuple):
    """A signal of a process, at this `address` of its `program`. `log` is its standard error."""

    number: int
    is_child: bool
    program: str = ""
    address: int = 0
    log: str = ""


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
    """A panic ends in an abort. Before any other signal, it would be that of another process."""
    from stormcellar.harness.hosts.agent.last_words import read_last_words  # slow to load, and seldom needed

    if not (fault.is_child and os.path.isfile(fault.log)):
        return "", []
    panic, lines = read_last_words(Path(fault.log), 0)
    return panic if fault.number == signal.SIGABRT else "", list(lines)


class IgnoredSignals:
    """The kernel drops an ignored signal unless its thread is traced. It then interrupts `epoll_wait` and
    some other calls, so we let those begin again. On arm64, their first argument is lost by then."""

    def __init__(self, processor: kernel.Processor, registers: kernel.Registers) -> None:
        self._processor = processor
        self._registers = registers
        self._repeated: dict[int, tuple[int, float]] = {}
        """How often a thread had slept when its call last began again, and when it first did."""

    def on_signal(self, thread: int, number: int) -> None:
        """The pause before a SIGCONT interrupts those calls in any process."""
        processor = self._processor
        if processor is not kernel.PROCESSORS["x86_64"] or number == signal.SIGCONT:
            return
        registers = list(self._registers.read(thread))
        call = registers[processor.number]
        if call < 0 or call in _NOT_REPEATABLE or registers[processor.result] != -errno.EINTR:
            return
        try:
            with open(f"/proc/{thread}/status", errors="replace") as file:
                status = dict(line.partition(":")[::2] for line in file)
        except OSError:
            return
        ignored, caught = (int(status[name], 16) >> (number - 1) & 1 for name in ("SigIgn", "SigCgt"))
        if ignored or (number in _IGNORED_BY_DEFAULT and not caught):
            waited_ms = 1000 * self._waited_s(thread, int(status.get("voluntary_ctxt_switches", 0)))
            limit_ms = registers[processor.arguments[3]] & 0xFFFFFFFF  # which makes -1 seven weeks
            is_over = call in _EPOLL_WAITS and waited_ms >= limit_ms
            registers[processor.result] = 0 if is_over else _RESTART_UNLESS_HANDLED
            self._registers.write(thread, registers)

    def on_exit(self, thread: int) -> None:
        self._repeated.pop(thread, None)

    def _waited_s(self, thread: int, sleeps: int) -> float:
        """A timeout also begins again, so frequent signals would keep it from ever ending. It is still the
        same call if the thread has only slept in it, and for this stop."""
        now_s = time.monotonic()
        before, since_s = self._repeated.get(thread, (0, now_s))
        self._repeated[thread] = sleeps, since_s if sleeps - before <= 2 else now_s
        return now_s - self._repeated[thread][1]
