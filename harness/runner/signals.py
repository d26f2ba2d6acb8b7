"""Handles ctrl-C, SIGTERM and SIGHUP as requests to undo all faults, stop, and check the history until then.

After SIGHUP output to the closed terminal is discarded, as an error in writing would end the process. If
SIGHUP is ignored from the start (nohup), it remains so.

A handler of SIGALRM that raises an exception, as pytest-timeout's does, would abandon trio's loop and leave
the nodes running. So its exception stops the run in the same way, and is raised afterwards.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Callable
from contextlib import suppress
from types import FrameType
from typing import Final

SIGNALS: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


class StopRequest:
    """While entered, the first signal only sets `requested`. A second one, unless it is SIGHUP, calls
    `at_once` and ends the process, and with it its nodes, as by default. A request that lies within another
    one passes the signal on to it, so that Ctrl-C during a run also stops the search."""

    def __init__(self, at_once: Callable[[], object] = lambda: None) -> None:
        self.requested = False
        self._signalled = False
        self._at_once = at_once
        self._postponed: BaseException | None = None
        self._terminals: list[int] = []
        self._before: dict[signal.Signals, signal._HANDLER] = {}

    def __enter__(self) -> StopRequest:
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
        outer = getattr(self._before[signal.SIGINT], "__self__", None)
        if self._signalled and isinstance(outer, StopRequest):
            outer.requested = outer._signalled = True
        if self._postponed is not None:
            raise self._postponed

    def _on_alarm(self, number: int, frame: FrameType | None) -> None:
        handler = self._before[signal.SIGALRM]
        assert callable(handler)
        try:
            handler(number, frame)
        except BaseException as error:
            self._postponed, self.requested = error, True

    def _on_signal(self, number: int, frame: FrameType | None) -> None:
        if number == signal.SIGHUP:
            self._leave_terminals()
        elif self._signalled:
            self._at_once()
            signal.signal(number, signal.SIG_DFL)
            os.kill(os.getpid(), number)
        self.requested = self._signalled = True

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
