"""An event loop for gevent that waits in the simulator, in place of libev. It implements gevent's `ILoop`."""

from __future__ import annotations

import _signal  # type: ignore[import-not-found]
import os
import sys
import time
import traceback
from collections import deque
from collections.abc import Callable
from heapq import heappop, heappush
from itertools import count
from math import ceil
from typing import Any, Self

from stormcellar.harness.simulator.inside import children
from stormcellar.harness.simulator.inside.boundary import refuse
from stormcellar.harness.simulator.inside.kernel import kernel
from stormcellar.harness.simulator.inside.polling import ERR, HUP, IN, INVALID, OUT, Poll, Pollable

READ, WRITE = 1, 2
CALLBACKS_MAX = 50
"""The callbacks that may join an iteration's own. The loop then polls, so that a busy greenlet starves
nobody."""


class Bell(Pollable):
    """Ends the loop's wait when another thread or a signal handler has given it work."""

    is_ringing = False

    def mask(self) -> int:
        return IN if self.is_ringing else 0

    def ring(self) -> None:
        self.is_ringing = True
        self.changed()


class Callback:
    def __init__(self, callback: Callable[..., object], args: tuple[Any, ...]) -> None:
        self.callback: Any = callback
        self.args: Any = args

    def stop(self) -> None:
        self.callback = self.args = None

    close = stop

    def __bool__(self) -> bool:
        """It stays true while it runs."""
        return self.args is not None

    @property
    def pending(self) -> bool:
        return self.callback is not None


class Watcher:
    """`kind` is the name of the loop's method that has made it. An active watcher with `ref` keeps the loop
    running."""

    def __init__(self, loop: Loop, kind: str, ref: bool, priority: int | None) -> None:
        self.loop, self.kind, self.ref, self.priority = loop, kind, ref, priority or 0
        self.callback: Any = None
        self.args: Any = None
        self.passes_events = False

    @property
    def active(self) -> bool:
        return self in self.loop.active[self.kind]

    @property
    def pending(self) -> bool:
        return self in self.loop.pending

    def start(self, callback: Callable[..., object], *args: Any, pass_events: bool = False) -> None:
        if not callable(callback):
            raise TypeError(f"Expected callable, not {callback!r}")
        self.callback, self.args, self.passes_events = callback, args, pass_events
        self.loop.active[self.kind][self] = None
        self.loop.bell.ring()

    def stop(self) -> None:
        self.loop.active[self.kind].pop(self, None)
        self.loop.pending.pop(self, None)
        self.callback = self.args = None

    def close(self) -> None:
        self.stop()

    def send(self, *ignored: object) -> None:
        """Makes the loop call an active watcher."""
        if self.active:
            self.loop.pending[self] = 0
            self.loop.bell.ring()

    send_ignoring_arg = send

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()


class Io(Watcher):
    fd: int
    events: int


class Child(Watcher):
    pid: int
    rpid = rstatus = 0


class Timer(Watcher):
    after_s: float
    repeat_s: float
    number = -1
    """That of its present entry in the loop's heap."""

    def start(self, callback: Callable[..., object], *args: Any, **update: Any) -> None:
        if not self.active:
            self.loop.schedule(self, self.after_s)
        super().start(callback, *args)

    def again(self, callback: Callable[..., object], *args: Any, **update: Any) -> None:
        self.stop()
        if self.repeat_s:
            self.loop.schedule(self, self.repeat_s)
            super().start(callback, *args)


class Signal(Watcher):
    number: int

    def start(self, callback: Callable[..., object], *args: Any, pass_events: bool = False) -> None:
        super().start(callback, *args)
        _signal.signal(self.number, self._arrive)

    def stop(self) -> None:
        was_active = self.active
        super().stop()
        if was_active and not self._of_same_signal():
            _signal.signal(self.number, _signal.SIG_DFL)

    def _of_same_signal(self) -> list[Signal]:
        return [watcher for watcher in self.loop.active["signal"] if watcher.number == self.number]

    def _arrive(self, *_: object) -> None:
        for watcher in self._of_same_signal():
            watcher.send()


class Loop:
    MINPRI, MAXPRI = -2, 2
    approx_timer_resolution = 0.00001

    def __init__(self, flags: object = None, default: bool | None = None) -> None:
        self.default = default is not False
        self.error_handler: Any = None
        kinds = "io", "timer", "signal", "child", "idle", "prepare", "check", "fork", "async"
        self.active: dict[str, dict[Any, None]] = {kind: {} for kind in kinds}
        self.pending: dict[Watcher, int] = {}
        """The watchers that are about to be called, with their events."""
        self.bell = Bell()
        self._callbacks: deque[Callback] = deque()
        self._timers: list[tuple[int, int, Timer]] = []
        self._numbers = count()
        children.exit_hooks.append(self.bell.ring)

    # Watchers and callbacks --------------------------------------------------------------------------

    def io(self, fd: int, events: int, ref: bool = True, priority: int | None = None) -> Io:
        if fd < 0:
            raise ValueError(f"fd must be non-negative: {fd}")
        made = Io(self, "io", ref, priority)
        made.fd, made.events = fd, events
        return made

    def timer(
        self, after: float, repeat: float = 0.0, ref: bool = True, priority: int | None = None
    ) -> Timer:
        made = Timer(self, "timer", ref, priority)
        made.after_s, made.repeat_s = after, repeat
        return made

    def signal(self, signum: int, ref: bool = True, priority: int | None = None) -> Signal:
        made = Signal(self, "signal", ref, priority)
        made.number = int(signum)
        return made

    def child(self, pid: int, trace: int = 0, ref: bool = True) -> Child:
        made = Child(self, "child", ref, None)
        made.pid = pid
        return made

    def idle(self, ref: bool = True, priority: int | None = None) -> Watcher:
        return Watcher(self, "idle", ref, priority)

    def prepare(self, ref: bool = True, priority: int | None = None) -> Watcher:
        return Watcher(self, "prepare", ref, priority)

    def check(self, ref: bool = True, priority: int | None = None) -> Watcher:
        return Watcher(self, "check", ref, priority)

    def fork(self, ref: bool = True, priority: int | None = None) -> Watcher:
        return Watcher(self, "fork", ref, priority)

    def async_(self, ref: bool = True, priority: int | None = None) -> Watcher:
        return Watcher(self, "async", ref, priority)

    def stat(self, *values: object, **named: object) -> None:
        refuse("watches a file with gevent")

    def run_callback(self, func: Callable[..., object], *args: Any) -> Callback:
        self._callbacks.append(made := Callback(func, args))
        self.bell.ring()
        return made

    run_callback_threadsafe = run_callback

    def schedule(self, timer: Timer, seconds: float) -> None:
        timer.number = next(self._numbers)
        heappush(self._timers, (kernel.now + ceil(max(0, min(seconds, 1e9)) * 1e9), timer.number, timer))

    def closing_fd(self, fd: int) -> bool:
        """Wakes those who wait for the descriptor, and returns whether there are any."""
        waiting = [watcher for watcher in self.active["io"] if watcher.fd == fd]
        self.pending.update((watcher, watcher.events) for watcher in waiting)
        self.bell.ring()
        return bool(waiting)

    # The rest of the interface -----------------------------------------------------------------------

    def now(self) -> float:
        return time.time()

    def update_now(self) -> None:
        """The time is never cached."""

    update = install_sigchld = reset_sigchld = update_now

    def reinit(self) -> None:
        for watcher in self.active["fork"]:
            watcher.send()

    def destroy(self) -> None:
        if self.bell.ring in children.exit_hooks:
            children.exit_hooks.remove(self.bell.ring)
            self.bell.forget()

    def _format(self) -> str:
        return "simulated"

    def handle_error(self, context: object, kind: Any, value: Any, trace: Any) -> None:
        if self.error_handler is None:
            traceback.print_exception(kind, value, trace)
        else:
            getattr(self.error_handler, "handle_error", self.error_handler)(context, kind, value, trace)

    # Running -----------------------------------------------------------------------------------------

    def run(self, nowait: bool = False, once: bool = False) -> None:
        """Returns when nothing is left to wait for."""
        while True:
            self._run_callbacks()
            self._add_all("prepare")
            self._run_pending()
            if not self._callbacks and not any(each.ref for kind in self.active.values() for each in kind):
                return
            try:
                self._wait(nowait)
            except BaseException:  # of a signal handler
                self.handle_error(None, *sys.exc_info())
            self._add_timers()
            self._add_children()
            if not self.pending:
                self._add_all("idle")
            self._add_all("check")
            self._run_pending()
            if nowait or once:
                return

    def _run_callbacks(self) -> None:
        for _ in range(len(self._callbacks) + CALLBACKS_MAX):
            if not self._callbacks:
                return
            entry = self._callbacks.popleft()
            function, entry.callback = entry.callback, None
            try:
                if function is not None:
                    function(*entry.args)
            except BaseException:
                self.handle_error(entry, *sys.exc_info())
            finally:
                entry.args = None

    def _run_pending(self) -> None:
        for watcher in sorted(self.pending, key=lambda watcher: -watcher.priority):
            if (events := self.pending.pop(watcher, None)) is None:
                continue  # an earlier one has stopped it
            try:
                watcher.callback(*[events] * watcher.passes_events, *watcher.args)
            except BaseException:
                self.handle_error(watcher, *sys.exc_info())
                if watcher.kind == "io":  # or it would fail again in each iteration
                    watcher.stop()
            if not watcher.active:
                watcher.stop()

    def _wait(self, nowait: bool) -> None:
        self.bell.is_ringing = False
        self._add_children()
        masks = {self.bell.fd: IN}
        for watcher in self.active["io"]:
            mask = (IN if watcher.events & READ else 0) | (OUT if watcher.events & WRITE else 0)
            masks[watcher.fd] = masks.get(watcher.fd, 0) | mask
        poll, until = Poll(), self._next_time()
        for fd, mask in masks.items():
            poll.register(fd, mask)
        if nowait or self._callbacks or self.pending or self.active["idle"]:
            until = kernel.now
        for fd, mask in poll.poll(None if until is None else max(0, until - kernel.now) / 1e6):
            is_broken = mask & (ERR | HUP | INVALID)
            events = (READ if mask & IN or is_broken else 0) | (WRITE if mask & OUT or is_broken else 0)
            for watcher in self.active["io"]:
                if watcher.fd == fd and watcher.events & events:
                    self.pending[watcher] = watcher.events & events

    def _next_time(self) -> int | None:
        timers = self._timers
        while timers and not (timers[0][2].active and timers[0][2].number == timers[0][1]):
            heappop(timers)
        return timers[0][0] if timers else None

    def _add_timers(self) -> None:
        while (due := self._next_time()) is not None and due <= kernel.now:
            timer = heappop(self._timers)[2]
            self.pending[timer] = 0
            if timer.repeat_s:
                self.schedule(timer, timer.repeat_s)
            else:
                del self.active["timer"][timer]

    def _add_children(self) -> None:
        for pid in children.exited() if self.active["child"] else ():
            if watchers := [watcher for watcher in self.active["child"] if watcher.pid in (0, pid)]:
                status = children.waitpid(pid, os.WNOHANG)[1]
                for watcher in watchers:
                    watcher.rpid, watcher.rstatus, self.pending[watcher] = pid, status, 0

    def _add_all(self, kind: str) -> None:
        self.pending.update(dict.fromkeys(self.active[kind], 0))
