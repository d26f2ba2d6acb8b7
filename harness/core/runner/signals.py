"""Handles ctrl-C, SIGTERM and SIGHUP as requests to undo all faults, stop, and check the history until then.

After SIGHUP output to the closed terminal is discarded, as an error in writing would end the process. If
SIGHUP is ignored from the start (nohup), it remains so.

A handler of SIGALRM that raises an exception, as pytest-timeout's does, would abandon trio's loop and leave
the nodes running. So its exception stops the run in the same way, and is raised afterwards.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from types import FrameType
from typing import Final

SIGNALS: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


class Overdue(KeyboardInterrupt):
    """A run was dropped because its search has no time left for it. Whatever cleans up after Ctrl-C does so
    after this, too."""


class Abandonment:
    """Whether this process should drop its run at once, without undoing faults or judging it. A search asks
    for that when it is stopped, because its nodes are its own, and half a run is of no use to it.

    The run then raises KeyboardInterrupt, but only where it can still clean up: in `check`, and anywhere
    within `with abandonment:`, which goes around the main thread's long waits.

    A run that is overdue raises `Overdue` instead, and only in `check_time`, because this process must still
    be able to make further runs."""

    def __init__(self) -> None:
        self.is_requested = False
        self._is_waiting = False
        self.is_overdue: Callable[[], bool] = lambda: False

    def request(self) -> None:
        """Called by signal handlers."""
        self.is_requested = True
        if self._is_waiting:
            self._is_waiting = False
            raise KeyboardInterrupt

    def check(self) -> None:
        if self.is_requested:
            raise KeyboardInterrupt

    def check_time(self) -> None:
        self.check()
        if self.is_overdue():
            raise Overdue

    @contextmanager
    def when(self, is_overdue: Callable[[], bool]) -> Iterator[None]:
        """Drops the run within the block as soon as it `is_overdue`, which must then remain true."""
        before, self.is_overdue = self.is_overdue, is_overdue
        try:
            yield
        finally:
            self.is_overdue = before

    def __enter__(self) -> None:
        self.check()
        self._is_waiting = True

    def __exit__(self, *error: object) -> None:
        self._is_waiting = False


abandonment: Final = Abandonment()


class StopRequest:
    """While entered, the first signal only sets `requested`. A second one, unless it is SIGHUP, calls
    `at_once` and ends the process, and with it its nodes, as by default. A request that lies within another
    one passes the signal on to it, so that Ctrl-C during a run also stops the search. Within one that
    `abandons`, a signal also requests the `abandonment` of the run."""

    def __init__(self, at_once: Callable[[], object] = lambda: None, abandons: bool = False) -> None:
        self._abandons = abandons
        self._outer: StopRequest | None = None
        self.requested = False
        self._signalled = False
        self._at_once = at_once
        self._postponed: BaseException | None = None
        self._terminals: list[int] = []
        self._before: dict[signal.Signals, signal._HANDLER] = {}

    def __enter__(self) -> StopRequest:
        outer = getattr(signal.getsignal(signal.SIGINT), "__self__", None)
        self._outer = outer if isinstance(outer, StopRequest) else None
        self._terminals = [stream for stream in (1, 2) if os.isatty(stream)]
        for signum in SIGNALS:
            if signum != signal.SIGHUP or signal.getsignal(signum) is not signal.SIG_IGN:
                self._before[signum] = signal.signal(signum, self._on_signal)
        if callable(signal.getsignal(signal.SIGALRM)):
            self._before[signal.SIGALRM] = signal.signal(signal.SIGALRM, self._on_alarm)
        return self

    def __exit__(self, *error: object) -> None:
        for signum, handler in self._before.items():
            signal.signal(signum, handler)
        if self._signalled and self._outer is not None:
            self._outer.requested = self._outer._signalled = True
        if self._abandons:
            abandonment.is_requested = False
        if self._postponed is not None:
            raise self._postponed

    def _on_alarm(self, number: int, frame: FrameType | None) -> None:
        handler = self._before[signal.SIGALRM]
        assert callable(handler)
        try:
            handler(number, frame)
        except BaseException as error:
            self._postponed, self.requested = error, True
            self._abandon()

    def _on_signal(self, number: int, frame: FrameType | None) -> None:
        if number == signal.SIGHUP:
            self._leave_terminals()
        elif self._signalled:
            self._at_once()
            signal.signal(number, signal.SIG_DFL)
            os.kill(os.getpid(), number)
        self.requested = self._signalled = True
        self._abandon()

    def _abandon(self) -> None:
        if self._abandons:
            abandonment.request()
        elif self._outer is not None:
            self._outer._abandon()

    def _leave_terminals(self) -> None:
        """Redirects output to /dev/null, once: a shell passes its own SIGHUP on, so that two may arrive."""
        if not self._terminals:
            return
        with suppress(OSError):
            self._at_once()
        nowhere = os.open(os.devnull, os.O_WRONLY)
        for stream in self._terminals:
            os.dup2(nowhere, stream)
        os.close(nowhere)
        self._terminals = []
