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
from stormcellar.harness.hosts.agent.tracing.breakpoints import Breakpoints
from stormcellar.harness.hosts.agent.tracing.calls import (
    ALL_TRACED,
    DETAILS,
    OPENS,
    SYNCS,
    TRACED,
    Step,
    StepReader,
    path_of,
)
from stormcellar.harness.hosts.agent.tracing.code_orders import CodeOrders
from stormcellar.harness.hosts.agent.tracing.errors import ERRORS, NO_SPACE, Errors
from stormcellar.harness.hosts.agent.tracing.kernel import CONTINUE, STAY_PAUSED, UNTIL_RETURN, ptrace
from stormcellar.harness.hosts.agent.tracing.log_files import LogFiles, copy_flags, may_be_log
from stormcellar.harness.hosts.agent.tracing.names import StepName
from stormcellar.harness.hosts.agent.tracing.page_cache import PageCache
from stormcellar.harness.hosts.agent.tracing.phase import Phase, Target
from stormcellar.harness.hosts.agent.tracing.programs import Programs
from stormcellar.harness.hosts.agent.tracing.signals import FatalSignals, IgnoredSignals

_AT_EXEC, _AT_CALL, _PAUSED = 4, 7, 128
"""The events `PTRACE_EVENT_EXEC`, `PTRACE_EVENT_SECCOMP` and `PTRACE_EVENT_STOP`."""
_RETURNED = signal.SIGTRAP | 0x80
KINDS_MAX = 2000
"""Of the steps between two counts, in case a server logs random words."""
CLAIM_LIMIT_S = 30.0
"""A thread that waits for its crash continues after this time, because the harness seems to be gone."""


class Armed(NamedTuple):
    """A thread is held for `hold_s`. If that is None, it waits until its node is crashed, or until
    the order to `strike` it with the `failure`."""

    step: str
    is_after: bool
    hold_s: float | None
    failure: str = ""


@dataclass
class Catch:
    """The thread that has reached the armed step. `until_s` is set once it is no longer held."""

    thread: int
    call: Call
    since_s: float
    until_s: float | None = None


@dataclass
class Call:
    """A call that has not returned yet. `slow_since_s` is set for a sync on a slow disk, `log_flags` if
    its result may be the descriptor of a log, and `error` if it is made to fail."""

    name: str
    arguments: Sequence[int]
    step: Step
    slow_since_s: float | None = None
    log_flags: int | None = None
    is_ours: bool = False
    error: str = ""


class Wait(NamedTuple):
    """Why a thread stays stopped, and what it does next. The `reason` is "step", "slow", "stall" or
    "delay"."""

    reason: str
    until_s: float
    proceed: Callable[[], None]


class Threads:
    """The public methods from `count` on are the orders that the tracer takes, besides those of `code`."""

    def __init__(self, data: str, nodes: Sequence[str]) -> None:
        self._processor = kernel.this_processor()
        self._names = {number: name for name, number in self._processor.calls.items()}
        self._registers = kernel.Registers(self._processor)
        self._log_files = LogFiles(self._processor, self._registers)
        self._data = os.path.realpath(data)
        self._reader = StepReader(nodes, self._data)
        self._errors = Errors(self._processor, self._registers, os.path.dirname(self._data))
        self.traced = TRACED
        self._programs = Programs()
        self._fatal = FatalSignals(self._processor, self._registers)
        self._ignored = IgnoredSignals(self._processor, self._registers)
        self._breakpoints = Breakpoints(self._processor, self._registers)
        self.code = CodeOrders(
            self._breakpoints,
            self._programs.threads,
            lambda: self._release(lambda wait: wait.reason == "delay"),
        )
        self._phase: Phase | None = None
        self._pages: PageCache | None = None
        """Only in a phase in which a sync is to fail."""
        self._counts: Counter[StepName] = Counter()
        self._returning: dict[int, Call] = {}
        self._waits: dict[int, Wait] = {}
        self._armed: Armed | None = None
        self._catch: Catch | None = None
        self._delay_s = 0.0
        self._took_ms: list[float] = []
        self._spared: int | None = None
        """None unless the disk is stalled."""
        self._syncs_in_stall: Counter[int] = Counter()

    def on_launch(self, pid: int) -> None:
        """A server may sync thousands of files when it starts, so a slow disk waits for its next order."""
        self._delay_s, self._errors.full_file = 0.0, ""
        self._programs.running.add(pid)
        self.code.on_launch()

    def on_status(self, thread: int, status: int) -> None:
        """Called with each result of `waitpid`."""
        if not os.WIFSTOPPED(status):
            self._programs.on_exit(thread, status)
            self._fatal.on_exit(thread, status)
            self._ignored.on_exit(thread)
            self._breakpoints.on_exit(thread)
            self._forget(thread)
            return
        event, number = status >> 16, os.WSTOPSIG(status)
        self._ignored.on_stop(thread)
        try:
            if event == _AT_CALL:
                self._on_call(thread)
            elif number == _RETURNED:
                self._on_return(thread)
            elif event == _PAUSED and number != signal.SIGTRAP:
                ptrace(STAY_PAUSED, thread)
            elif not event and number == signal.SIGTRAP:
                self._on_trap(thread)
            else:
                self._programs.threads.add(thread)
                if event == _AT_EXEC:  # another thread may have taken this one's number
                    self._forget(thread)
                    self._breakpoints.on_exec(thread)
                elif event == _PAUSED:
                    self._ignored.on_interrupt(thread)
                elif not event:
                    self._on_signal(thread, number)
                self._breakpoints.on_thread(thread)
                ptrace(CONTINUE, thread, 0, 0 if event else number)
        except ProcessLookupError:  # it was killed meanwhile, which `waitpid` reports next
            pass

    def release_due(self) -> float | None:
        """Lets the threads continue whose time is over. Returns the seconds until the next one is due."""
        tick_s = min(self.code.tick(), self._ignored.tick())
        if not self._waits and tick_s == math.inf:
            return None
        now_s = time.monotonic()
        self._release(lambda wait: wait.until_s <= now_s)
        next_s = min([tick_s, *[wait.until_s for wait in self._waits.values()]])
        return None if next_s == math.inf else max(0.0, next_s - now_s)

    def _on_signal(self, thread: int, number: int) -> None:
        self._fatal.on_signal(thread, number, self._programs.running)
        self._ignored.on_signal(thread, number)

    def _on_trap(self, thread: int) -> None:
        until_s = self.code.on_trap(thread)
        if until_s is None:
            self._on_signal(thread, signal.SIGTRAP)
            ptrace(CONTINUE, thread, 0, signal.SIGTRAP)
        elif until_s <= time.monotonic():
            ptrace(CONTINUE, thread)
        else:
            self._waits[thread] = Wait("delay", until_s, lambda: ptrace(CONTINUE, thread))

    # The way of a call -----------------------------------------------------------------------------

    def _on_call(self, thread: int) -> None:
        registers = self._registers.read(thread)
        name = self._names.get(registers[self._processor.number], "")  # the server may have a filter, too
        may_wait = self._armed or self._phase or self._delay_s or self._spared is not None
        if name in ("fsync", "fdatasync") and not may_wait:
            self._let_sync_pass(thread, registers[self._processor.arguments[0]])
            return
        arguments = [registers[position] for position in self._processor.arguments]
        call = Call(name, arguments, self._reader.step(thread, name, arguments))
        self._count(call.step)
        if name in ("fcntl", "close") and self._log_files.is_moving(thread, registers):
            call.is_ours = True
            self._enter(thread, call, is_followed=True)
        elif failure := self._failure_of(thread, call):
            self._fail(thread, call, failure)
        elif self._is_armed(thread, call, is_after=False):
            self._hold(thread, call, lambda: self._wait_for_disk(thread, call))
        else:
            self._wait_for_disk(thread, call)

    def _failure_of(self, thread: int, call: Call) -> str:
        """The failure that strikes this call without a further order, if any."""
        step = call.step
        if step.kind == "write" and step.path == self._errors.full_file:
            self._errors.full_file = ""
            return NO_SPACE if NO_SPACE in self._errors_at(thread, call) else ""
        if self._phase is None or not step.kind:
            return ""
        errors = self._errors_at(thread, call)
        failure = self._phase.failure_at(step, errors) if errors or step.kind == "log" else ""
        if self._pages is not None:
            self._pages.on_call(thread, call.name, call.arguments, step, fails=bool(failure))
        return failure

    def _errors_at(self, thread: int, call: Call) -> tuple[str, ...]:
        return self._errors.possible(thread, call.name, call.arguments, call.step)

    def _fail(self, thread: int, call: Call, failure: str) -> None:
        if failure in ERRORS:
            call.error = failure
            self._errors.begin(thread, failure, call.step)
            self._enter(thread, call, is_followed=True)
        elif failure == "stop":
            self.terminate()
            self._wait_for_disk(thread, call)
        else:
            self._programs.kill()

    def _let_sync_pass(self, thread: int, descriptor: int) -> None:
        """Nearly all stops are of this kind, so the thread continues before its step gets a name."""
        try:
            path = path_of(thread, descriptor)
        except OSError:  # the call is going to fail
            path = ""
        ptrace(CONTINUE, thread)
        if path:
            self._count(self._reader.sync_of(descriptor, path))

    def _count(self, step: Step) -> None:
        if step.kind:
            name = step.name
            if name.templates and (merged := self._reader.names.merged(name)) != name.plain:
                name = StepName(merged)
            if len(self._counts) < KINDS_MAX or name in self._counts:
                self._counts[name] += 1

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
        call.log_flags = self._log_flags(call)
        self._enter(thread, call, is_followed=call.log_flags is not None)

    def _log_flags(self, call: Call) -> int | None:
        if call.name not in OPENS:
            return copy_flags(call.name, call.arguments)
        flags = call.arguments[OPENS[call.name]]
        return flags if may_be_log(call.step.path, flags, self._data) else None

    def _enter(self, thread: int, call: Call, is_followed: bool = False) -> None:
        if is_followed or self._is_armed(thread, call, is_after=True):
            self._returning[thread] = call
            ptrace(UNTIL_RETURN, thread)
        else:
            ptrace(CONTINUE, thread)

    def _on_return(self, thread: int) -> None:
        call, registers = self._returning.pop(thread), self._registers.read(thread)
        if call.error:
            self._errors.finish(thread, call.error, call.arguments)
        elif call.is_ours:
            self._log_files.proceed(thread, registers)
        elif call.log_flags is not None and self._has_opened_log(
            thread, call, registers[self._processor.result]
        ):
            self._log_files.begin(thread, registers, call.log_flags)
        if call.slow_since_s is not None and self._delay_s:
            self._took_ms.append(round((time.monotonic() - call.slow_since_s) * 1000, 1))
        if self._is_armed(thread, call, is_after=True):
            self._hold(thread, call, lambda: ptrace(CONTINUE, thread))
        else:
            ptrace(CONTINUE, thread)

    def _has_opened_log(self, thread: int, call: Call, result: int) -> bool:
        try:
            path = path_of(thread, result)
        except OSError:  # the call has failed
            return False
        if call.name not in OPENS:
            return True
        is_file = os.path.isfile(path) and not path.startswith(("/proc/", "/sys/"))
        return is_file and may_be_log(path, call.log_flags or 0, self._data)

    def _is_armed(self, thread: int, call: Call, is_after: bool) -> bool:
        armed = self._armed
        if armed is None or self._catch is not None or armed.is_after != is_after:
            return False
        if not call.step.name.matches(armed.step):
            return False
        return armed.failure not in ERRORS or armed.failure in self._errors_at(thread, call)

    def _hold(self, thread: int, call: Call, proceed: Callable[[], None]) -> None:
        assert self._armed is not None
        self._catch = Catch(thread, call, time.monotonic())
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

    def _forget_pages(self) -> None:
        if self._pages is not None:
            self._pages.close()
        self._pages = None

    # Orders ----------------------------------------------------------------------------------------

    def count(self) -> dict[str, Any]:
        """`steps`: how often each has occurred since the last count."""
        counts: Counter[str] = Counter()
        for name, times in self._counts.items():
            counts[self._reader.names.merged(name)] += times
        self._counts.clear()
        return {"steps": counts}

    def deaths(self) -> dict[str, Any]:
        """The processes that have died of a fatal signal since the last call."""
        return {"deaths": self._fatal.take()}

    def watch_all(self) -> dict[str, Any]:
        """Makes reads, writes, creations and opens steps, too, in the programs that start from now on."""
        self.traced, self._reader.sees_all = ALL_TRACED, True
        return {}

    def spawn(self, words: list[str], env: dict[str, str], cwd: str, log: str, detail: str) -> dict[str, Any]:
        program = kernel.filter_program(self._processor, DETAILS[detail])
        pid = self._programs.spawn(words, env, cwd, log, program)
        self.on_launch(pid)
        return {"pid": pid}

    def programs(self) -> dict[str, Any]:
        return {"exits": list(self._programs.exits.items()), "threads": list(self._programs.threads)}

    def terminate(self) -> dict[str, Any]:
        self._programs.signal(signal.SIGTERM)
        return {}

    def kill(self) -> dict[str, Any]:
        """Returns when all processes of the node are gone."""
        self._programs.kill()
        for thread, status in self._programs.reap():
            self.on_status(thread, status)
        self._programs.exits.clear()
        self._forget_pages()
        return {}

    def begin_phase(self, target: Sequence[Any] | None) -> dict[str, Any]:
        """Begins a `Phase`, whose `Target` is struck at once."""
        self._phase = Phase(Target(*target) if target else None)
        self._forget_pages()
        if target and Target(*target).fails_sync:
            self._pages = PageCache()
        return {}

    def evict(self) -> dict[str, Any]:
        """Drops the pages of the phase's failed sync. `lost` has their offsets, by path in the home."""
        lost = self._pages.evict() if self._pages else {}
        self._forget_pages()
        return {"lost": {os.path.relpath(path, os.path.dirname(self._data)): lost[path] for path in lost}}

    def progress(self) -> dict[str, Any]:
        assert self._phase is not None
        return {"changes": self._phase.changes, "has_struck": self._phase.has_struck}

    def pairs(self) -> dict[str, Any]:
        """Those of the present phase, each followed by its count."""
        assert self._phase is not None
        merged, pairs = self._reader.names.merged, self._phase.pairs.items()
        return {
            "pairs": [[merged(one), merged(other), errors, times] for (one, other, errors), times in pairs]
        }

    def arm(self, step: str, is_after: bool, hold_s: float | None, failure: str = "") -> dict[str, Any]:
        """Catches the next thread at this step, in place of an earlier one."""
        self.disarm()
        self._armed = Armed(step, is_after, hold_s, failure)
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

    def strike(self) -> dict[str, Any]:
        """Lets the caught thread meet its error or its stop, if it `is_held` still."""
        armed, catch = self._armed, self._catch
        if armed is None or catch is None:
            return {"is_held": False}
        try:
            self._fail(catch.thread, catch.call, armed.failure)
        except ProcessLookupError:
            return {"is_held": False}
        if self._waits[catch.thread].reason == "step":
            del self._waits[catch.thread]
        self._armed = self._catch = None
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
        """Ends the delays. `took_ms`: the duration of each delayed sync that has finished. `held_ms`: the
        longest wait of those that have not."""
        due_s = [wait.until_s for wait in self._waits.values() if wait.reason == "slow"]
        held_s = time.monotonic() - min(due_s) + self._delay_s if due_s else 0.0
        took_ms, self._took_ms, self._delay_s = self._took_ms, [], 0.0
        self._release(lambda wait: wait.reason == "slow")
        return {"took_ms": took_ms, "held_ms": round(held_s * 1000, 1)}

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
