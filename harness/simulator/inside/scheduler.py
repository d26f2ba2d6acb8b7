"""The threads of a simulated process: one runs at a time, and hands over only when it waits.

Which of several ready threads is next depends on priorities that the seed draws, as in probabilistic
concurrency testing (Burckhardt and others, 2010): each order is possible with real threads, too.
"""

from __future__ import annotations

import _thread
import os
import sys
from collections.abc import Callable
from contextvars import Context
from functools import partial
from heapq import heappop, heappush
from typing import Any, Protocol

from stormcellar.harness.simulator.inside import garbage
from stormcellar.harness.simulator.inside.kernel import kernel
from stormcellar.harness.simulator.inside.priority import HALF, SPAN_NS, priority_of
from stormcellar.harness.simulator.protocol import actions
from stormcellar.trace_context import traceparent

new_lock = _thread.allocate_lock
"""Python's own lock factory, saved before it is replaced."""
_LAG = 1 << 35
"""The number from whose priority the lag is taken. No thread or connection has it."""
BUSY_LAG_ONE_IN = 4


class Strand:
    """A thread. It runs while its `gate` is open. `waits` counts its waits, so that late timers are
    recognized."""

    __slots__ = (
        "at_end",
        "gate",
        "ident",
        "is_gone",
        "is_ready",
        "is_traced",
        "number",
        "stopped_in",
        "stopped_s",
        "waits",
    )

    def __init__(self, number: int) -> None:
        self.number = number
        self.gate = new_lock()
        self.gate.acquire()
        self.is_ready = False
        self.is_gone = False
        """True for a thread of the parent process, because a fork does not copy other threads."""
        self.is_traced = False
        """The value of `Scheduler.may_preempt` when the thread last looked."""
        self.ident = 0
        """The id of its real thread while `monitoring.py` may stop it."""
        self.waits = 0
        self.stopped_in = -1
        """The last span of time in which `preemption.py` stopped it."""
        self.stopped_s = 0.0
        self.at_end: list[Callable[[], None]] = []


class Ending:
    """Ends a strand once Python has freed the thread's local variables, whose finalizers may still close
    connections. Versions of Python free them in opposite orders, so it is both the first and the last."""

    act: Callable[[], None] | None = None

    def __del__(self) -> None:
        if self.act is not None:
            self.act()


_first, _last = _thread._local(), _thread._local()


class Foreign(Protocol):
    """The threads of libraries in C (`foreign_threads.py`). `count.value` is their number."""

    count: Any

    def pass_time(self, really_pass: Callable[[], None]) -> None: ...
    def check_alone(self) -> None: ...


class Scheduler:
    def __init__(self) -> None:
        self.current = self.main = Strand(0)
        self._ready: list[Strand] = []
        self._timers: list[tuple[int, int, int, Strand]] = []
        self.on_resume: Callable[[], None] | None = None
        """Called by each thread when it resumes."""
        self.trace: Callable[..., Any] | None = None
        """The trace function of new threads."""
        self.may_preempt = False
        self.retrace: Callable[[Strand], None] = lambda strand: None
        """Called by a thread other than the main one when `may_preempt` has changed."""
        self.alarm: tuple[int, Callable[[], None]] | None = None
        """A time, and the function that is called then: the timer of `signal.setitimer`."""
        self.interruptions: list[Callable[[], None]] = []
        """The signal handlers that the main thread runs when it continues."""
        self.foreign: Foreign | None = None
        self.lag_ns = 0
        """The most by which the process wakes up late."""
        self._iterations = 0
        self._lagged_in = -1
        """The last span of time in which a busy event loop was held up."""
        self._stopped_s = 0.0
        """The longest that any one thread has been stopped in all."""
        self._count = 0
        self.started = 1
        """The number of threads so far."""
        self.living = {self.main: None}

    def after_fork(self) -> None:
        """Only the thread that has forked exists in the child, and it is the main thread there."""
        gone = [strand for strand in self.living if strand is not self.current]
        self.main, self.living = self.current, {self.current: None}
        self._ready, self._timers, self.interruptions, self.alarm = [], [], [], None
        self.main.is_ready = False
        for strand in gone:
            strand.is_gone = strand.is_ready = True
        for strand in gone:
            for act in strand.at_end:
                act()

    @property
    def has_ready(self) -> bool:
        return bool(self._ready)

    def wake(self, strand: Strand) -> None:
        if not strand.is_ready:
            strand.is_ready = True
            self._ready.append(strand)

    def wait(self, until: int | None = None) -> None:
        """Lets others run until this thread is woken, or until a time. It may return earlier."""
        if self.foreign is not None and self.foreign.count.value:
            self.foreign.check_alone()
        me = self.current
        if until is not None:
            self._count += 1
            heappush(self._timers, (until, self._count, me.waits, me))
        self._hand_over(me)
        me.waits += 1
        self._follow_preemption(me)
        garbage.count_wait()
        if self.interruptions:
            self.interrupt()

    def interrupt(self) -> None:
        """Runs the pending signal handlers if this is the main thread. They may raise anything."""
        while self.interruptions and self.current is self.main:
            self.interruptions.pop(0)()

    def give_way(self) -> None:
        """Lets the other threads run if they are ready."""
        if self.foreign is not None and self.foreign.count.value:
            self.foreign.check_alone()
        self._ring()
        if self._ready:
            me = self.current
            chosen = self._take()
            if chosen is not me:  # an event may have woken it while it ran
                self.wake(me)
            self._switch(me, chosen)
            me.waits += 1
            self._follow_preemption(me)
        self.interrupt()

    def _follow_preemption(self, me: Strand) -> None:
        """Tracing is slow, so a thread turns it off while it cannot be preempted. The countdown of a kill,
        which uses `on_resume`, needs its tracing in any case."""
        if me.is_traced != self.may_preempt and me.number and self.on_resume is None:
            me.is_traced = not me.is_traced
            self.retrace(me)

    def iterate(self) -> None:
        """Called for an iteration of an event loop that has work to do. With a lag, one iteration in each
        span of time may take long, so that a timer can expire between any two steps of a task."""
        kernel.turn()
        self._iterations += 1
        span = kernel.now // SPAN_NS
        is_chosen = self.lag_ns and priority_of(_LAG + self._iterations, kernel.now) % BUSY_LAG_ONE_IN == 1
        if is_chosen and span != self._lagged_in:
            self._lagged_in = span
            self._lag()
        self.give_way()

    def stop(self, seconds: float, file: str, line: int, call: int) -> None:
        """Preempts the current thread, and tells the simulator how far that has set the process back."""
        self.current.stopped_s += seconds
        more_s = max(0.0, self.current.stopped_s - self._stopped_s)
        self._stopped_s += more_s
        kernel.act(actions.HeldUp, more_s, (traceparent.get(), file, line, call, seconds))
        self.sleep(seconds)

    def sleep(self, seconds: float) -> None:
        """A positive time lasts at least a nanosecond, or a loop that sleeps for the rest of its timeout
        could go on for ever."""
        until = kernel.now + (int(seconds * 1e9) or int(seconds > 0))
        while True:
            self.wait(until)
            if kernel.now >= until:
                return

    def start(self, run: Callable[[], None]) -> Strand:
        """Starts a thread that calls `run`."""
        strand = Strand(self.started)
        self.started += 1
        self.living[strand] = None

        def body() -> None:
            strand.gate.acquire()
            _first.ending = Ending()  # in no variable, because a traceback may keep this frame
            if self.on_resume is not None:
                sys.settrace(self.trace)
            self._follow_preemption(strand)
            try:
                Context().run(run)
            finally:
                sys.settrace(None)
                strand.ident = 0
                _last.ending, _first.ending.act = _first.ending, partial(self._end, strand)

        self.wake(strand)
        start_thread(body, ())
        return strand

    def _end(self, strand: Strand) -> None:
        """Finishes a thread. Others may still try to wake it, so it counts as ready from now on."""
        for act in strand.at_end:
            act()
        if strand.is_ready:
            self._ready.remove(strand)
        strand.is_ready = True
        del self.living[strand]
        if not self.living:  # the last thread of a child that was forked by a thread
            os._exit(0)
        self._hand_over(None)

    def _hand_over(self, me: Strand | None) -> None:
        while not self._ready:
            self._pass_time()
            if self._ready and self.lag_ns:
                self._lag()
        self._switch(me, self._take())

    def _lag(self) -> None:
        """Keeps an idle process from continuing at once, as a busy machine does. It then finds several timers
        and messages ready together, which would hardly ever happen while computing takes no time. Half of the
        spans of time have no lag."""
        until = kernel.now + self.lag_ns * (priority_of(_LAG, kernel.now) - HALF) // HALF
        if kernel.now < until:
            kernel.act(actions.HeldUp, (until - kernel.now) / 1e9, None)
        while kernel.now < until:
            self._pass_time(until)

    def _switch(self, me: Strand | None, chosen: Strand) -> None:
        if chosen is me:
            return
        self.current = chosen
        chosen.gate.release()
        if me is not None:
            me.gate.acquire()
            if self.on_resume is not None:
                self.on_resume()

    def _take(self) -> Strand:
        """The ready thread with the highest priority."""
        at = 0
        if len(self._ready) > 1:
            at = max(range(len(self._ready)), key=lambda at: priority_of(self._ready[at].number, kernel.now))
        strand = self._ready.pop(at)
        strand.is_ready = False
        return strand

    def _ring(self) -> None:
        if self.alarm is not None and self.alarm[0] <= kernel.now:
            (_, ring), self.alarm = self.alarm, None
            ring()

    def _pass_time(self, until: int | None = None) -> None:
        timers = self._timers
        while timers and timers[0][2] != timers[0][3].waits:
            heappop(timers)
        if timers and (until is None or timers[0][0] < until):
            until = timers[0][0]
        if self.alarm is not None and (until is None or self.alarm[0] < until):
            until = self.alarm[0]
        if self.foreign is not None and self.foreign.count.value and not self._ready:
            self.foreign.pass_time(partial(kernel.pass_time, until))
        else:
            kernel.pass_time(until)
        self._ring()
        while timers and timers[0][0] <= kernel.now:
            _, _, waits, strand = heappop(timers)
            if strand.waits == waits:
                self.wake(strand)


start_thread = _thread.start_new_thread
scheduler = Scheduler()
"""The scheduler of this process."""
