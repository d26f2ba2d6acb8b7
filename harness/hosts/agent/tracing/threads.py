"""Decides whether a thread that has stopped continues, waits for a slow disk, or is caught at a step."""

from __future__ import annotations

import math
import os
import signal
import time
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, NamedTuple

from stormcellar.harness.hosts.agent.tracing import kernel
from stormcellar.harness.hosts.agent.tracing.calls import OPENS, SYNCS, StepReader, path_of
from stormcellar.harness.hosts.agent.tracing.kernel import CONTINUE, STAY_PAUSED, UNTIL_RETURN, ptrace
from stormcellar.harness.hosts.agent.tracing.log_files import LogFiles, is_log

_AT_EXEC, _AT_CALL, _PAUSED = 4, 7, 128
"""The events `PTRACE_EVENT_EXEC`, `PTRACE_EVENT_SECCOMP` and `PTRACE_EVENT_STOP`."""
_RETURNED = signal.SIGTRAP | 0x80
KINDS_MAX = 2000
"""Of the steps between two counts, in case a server logs random words."""
CLAIM_LIMIT_S = 30.0
"""A thread that waits for its crash continues after this time, because the harness seems to be gone."""


class Armed(NamedTuple):
    """A thread is held for `hold_s`. If that is None, it waits until its node is crashed."""

    step: str
    is_after: bool
    hold_s: float | None


@dataclass
class Catch:
    """The thread that has reached the armed step. `until_s` is set once it is no longer held."""

    thread: int
    since_s: float
    until_s: float | None = None


@dataclass
class Call:
    """A call that has not returned yet. `slow_since_s` is set for a sync on a slow disk."""

    name: str
    arguments: Sequence[int]
    step: str
    slow_since_s: float | None = None


class Wait(NamedTuple):
    """Why a thread stays stopped, and what it does next. The `reason` is "step", "slow" or "stall"."""

    reason: str
    until_s: float
    proceed: Callable[[], None]


class Threads:
    """The public methods from `count` on are the orders that the tracer takes."""

    def __init__(self, data: str, nodes: Sequence[str]) -> None:
        self._processor = kernel.this_processor()
        self._names = {number: name for name, number in self._processor.calls.items()}
        self._registers = kernel.Registers(self._processor)
        self._reader = StepReader(nodes)
        self._log_files = LogFiles(self._processor, self._registers)
        self._data = os.path.realpath(data)
        self._counts: Counter[str] = Counter()
        self._returning: dict[int, Call] = {}
        self._waits: dict[int, Wait] = {}
        self._armed: Armed | None = None
        self._catch: Catch | None = None
        self._delay_s = 0.0
        self._took_ms: list[float] = []
        self._spared: int | None = None
        """None unless the disk is stalled."""
        self._syncs_in_stall: Counter[int] = Counter()

    def on_launch(self) -> None:
        """A server may sync thousands of files when it starts, so a slow disk waits for its next order."""
        self._delay_s = 0.0

    def on_status(self, thread: int, status: int) -> None:
        """Called with each result of `waitpid`."""
        if not os.WIFSTOPPED(status):
            self._forget(thread)
            return
        event, number = status >> 16, os.WSTOPSIG(status)
        try:
            if event == _AT_CALL:
                self._on_call(thread)
            elif number == _RETURNED:
                self._on_return(thread)
            elif event == _PAUSED and number != signal.SIGTRAP:
                ptrace(STAY_PAUSED, thread)
            else:
                if event == _AT_EXEC:  # another thread may have taken this one's number
                    self._forget(thread)
                ptrace(CONTINUE, thread, 0, 0 if event else number)
        except ProcessLookupError:  # it was killed meanwhile, which `waitpid` reports next
            pass

    def release_due(self) -> float | None:
        """Lets the threads continue whose time is over. Returns the seconds until the next one is due."""
        if not self._waits:
            return None
        now_s = time.monotonic()
        self._release(lambda wait: wait.until_s <= now_s)
        next_s = min((wait.until_s for wait in self._waits.values()), default=math.inf)
        return None if next_s == math.inf else max(0.0, next_s - now_s)

    # The way of a call -----------------------------------------------------------------------------

    def _on_call(self, thread: int) -> None:
        registers = self._registers.read(thread)
        name = self._names.get(registers[self._processor.number], "")  # the server may have a filter, too
        if name in ("fsync", "fdatasync") and not (self._armed or self._delay_s or self._spared is not None):
            self._let_sync_pass(thread, registers[self._processor.arguments[0]])
            return
        arguments = [registers[position] for position in self._processor.arguments]
        call = Call(name, arguments, self._reader.step(thread, name, arguments))
        self._count(call.step)
        if name in ("fcntl", "close") and self._log_files.is_moving(thread, registers):
            self._enter(thread, call, is_followed=True)
        elif self._is_armed(call, is_after=False):
            self._hold(thread, lambda: self._wait_for_disk(thread, call))
        else:
            self._wait_for_disk(thread, call)

    def _let_sync_pass(self, thread: int, descriptor: int) -> None:
        """Nearly all stops are of this kind, so the thread continues before its step gets a name."""
        try:
            path = path_of(thread, descriptor)
        except OSError:  # the call is going to fail
            path = ""
        ptrace(CONTINUE, thread)
        if path:
            self._count(self._reader.sync_of(descriptor, path))

    def _count(self, step: str) -> None:
        if step and (len(self._counts) < KINDS_MAX or step in self._counts):
            self._counts[step] += 1

    def _wait_for_disk(self, thread: int, call: Call) -> None:
        if call.name in SYNCS and self._spared is not None:
            self._syncs_in_stall[thread] += 1
            if self._syncs_in_stall[thread] > self._spared:
                self._waits[thread] = Wait("stall", math.inf, lambda: self._enter(thread, call))
                return
        elif call.name in SYNCS and self._delay_s:
            call.slow_since_s = time.monotonic()
            until_s = call.slow_since_s + self._delay_s
            self._waits[thread] = Wait("slow", until_s, lambda: self._enter(thread, call, is_followed=True))
            return
        self._enter(thread, call, is_followed=bool(_flags(call) & os.O_APPEND))

    def _enter(self, thread: int, call: Call, is_followed: bool = False) -> None:
        if is_followed or self._is_armed(call, is_after=True):
            self._returning[thread] = call
            ptrace(UNTIL_RETURN, thread)
        else:
            ptrace(CONTINUE, thread)

    def _on_return(self, thread: int) -> None:
        call, registers = self._returning.pop(thread), self._registers.read(thread)
        if call.name in ("fcntl", "close"):
            self._log_files.proceed(thread, registers)
        elif self._has_opened_log(thread, call, registers[self._processor.result]):
            self._log_files.begin(thread, registers, _flags(call))
        if call.slow_since_s is not None and self._delay_s:
            self._took_ms.append(round((time.monotonic() - call.slow_since_s) * 1000, 1))
        if self._is_armed(call, is_after=True):
            self._hold(thread, lambda: ptrace(CONTINUE, thread))
        else:
            ptrace(CONTINUE, thread)

    def _has_opened_log(self, thread: int, call: Call, result: int) -> bool:
        try:
            return call.name in OPENS and is_log(path_of(thread, result), _flags(call), self._data)
        except OSError:  # the call has failed
            return False

    def _is_armed(self, call: Call, is_after: bool) -> bool:
        armed = self._armed
        return (
            armed is not None
            and self._catch is None
            and (armed.step, armed.is_after) == (call.step, is_after)
        )

    def _hold(self, thread: int, proceed: Callable[[], None]) -> None:
        assert self._armed is not None
        self._catch = Catch(thread, time.monotonic())
        hold_s = CLAIM_LIMIT_S if self._armed.hold_s is None else self._armed.hold_s
        self._waits[thread] = Wait("step", self._catch.since_s + hold_s, proceed)

    def _release(self, is_over: Callable[[Wait], bool]) -> None:
        for thread in [thread for thread, wait in self._waits.items() if is_over(wait)]:
            with suppress(ProcessLookupError):
                self._end_wait(thread).proceed()

    def _end_wait(self, thread: int) -> Wait:
        """A hold has struck once it has begun. But if a crash has not come about, its step stays armed."""
        wait = self._waits.pop(thread)
        if wait.reason == "step" and self._catch is not None and self._catch.thread == thread:
            self._catch.until_s = time.monotonic()
            if self._armed is not None and self._armed.hold_s is None:
                self._catch = None
        return wait

    def _forget(self, thread: int) -> None:
        if thread in self._waits:
            self._end_wait(thread)
        self._returning.pop(thread, None)
        self._syncs_in_stall.pop(thread, None)
        self._log_files.forget(thread)

    # Orders ----------------------------------------------------------------------------------------

    def count(self) -> dict[str, Any]:
        """`steps`: how often each has occurred since the last count."""
        counts, self._counts = self._counts, Counter()
        return {"steps": counts}

    def arm(self, step: str, is_after: bool, hold_s: float | None) -> dict[str, Any]:
        """Catches the next thread at this step, in place of an earlier one."""
        self.disarm()
        self._armed = Armed(step, is_after, hold_s)
        return {}

    def caught(self) -> dict[str, Any]:
        """Empty unless a thread was caught. That was `ago_s`, and it has been held for `held_s`."""
        catch, now_s = self._catch, time.monotonic()
        if catch is None:
            return {}
        held_s = (catch.until_s or now_s) - catch.since_s
        return {"ago_s": now_s - catch.since_s, "held_s": held_s, "is_held": catch.until_s is None}

    def claim(self) -> dict[str, Any]:
        """Called right before a crash. If a thread `is_held` for one, it stays so, and the step is no longer
        armed."""
        if self._catch is None or self._catch.until_s is not None:
            return {"is_held": False}
        thread, self._armed, self._catch = self._catch.thread, None, None
        self._waits[thread] = self._waits[thread]._replace(until_s=time.monotonic() + CLAIM_LIMIT_S)
        return {"is_held": True}

    def disarm(self) -> dict[str, Any]:
        """Also releases the thread. Returns what `caught` would have."""
        caught, self._armed, self._catch = self.caught(), None, None
        self._release(lambda wait: wait.reason == "step")
        return caught

    def slow(self, delay_ms: float) -> dict[str, Any]:
        self._delay_s = delay_ms / 1000
        return {}

    def mend(self) -> dict[str, Any]:
        """Ends the delays. `took_ms`: the duration of each delayed sync that has finished."""
        took_ms, self._took_ms, self._delay_s = self._took_ms, [], 0.0
        self._release(lambda wait: wait.reason == "slow")
        return {"took_ms": took_ms}

    def stall(self, spared: int) -> dict[str, Any]:
        """Holds every sync, except for the first `spared` ones of each thread."""
        self._spared, self._syncs_in_stall = spared, Counter()
        return {}

    def stalled(self) -> dict[str, Any]:
        return {"held": sum(wait.reason == "stall" for wait in self._waits.values())}

    def end_stall(self) -> dict[str, Any]:
        self._spared = None
        self._release(lambda wait: wait.reason == "stall")
        return {}


def _flags(call: Call) -> int:
    """Those of an `open`, and none for other calls."""
    return call.arguments[OPENS[call.name]] if call.name in OPENS else 0
