"""Stops a node's process at SIGTERM or SIGINT, within a bounded time even if its disk hangs.

The main thread may be stuck in a commit, where it neither takes a signal nor runs a handler. So a thread of
its own takes the signal, asks the node to stop, and exits the process if that takes too long. This is as safe
as a crash, because a node only acknowledges what is durable.

The storage engine holds Python's lock while it opens or reads its files. If it hangs there, no Python runs in
any thread, so the handler of both signals has to be a function of C. We use `alarm`, which takes the signal's
number for seconds: 15 after SIGTERM, and 2 after SIGINT. Our thread learns of the signal from that timer. If
the thread cannot run, SIGALRM logs the stacks of all threads, and kills the process.
"""

from __future__ import annotations

import ctypes
import faulthandler
import logging
import os
import signal
import sys
import threading
import time
from typing import Final

import trio

from stormcellar.store.logs import event

SIGNALS: Final = (signal.SIGTERM, signal.SIGINT)
LOOK_S: Final = 0.1
STOP_S: Final = 10
"""The time that a node has to finish its commits and to close its storage."""
KILL_S: Final = 15
"""The time after which SIGALRM kills the process, because even its log may be on the disk that hangs."""

_log = logging.getLogger(__name__)


class StopSignals:
    """Takes over the signals for the rest of the process, so create it in the main thread before any other
    thread. The process exits with `overdue_status` if it is still there `STOP_S` after a signal."""

    def __init__(self, overdue_status: int) -> None:
        self._overdue_status = overdue_status
        self._has_arrived = threading.Event()
        self._passed_on: set[int] = set()
        signal.pthread_sigmask(signal.SIG_BLOCK, SIGNALS)
        signal.signal(signal.SIGALRM, signal.SIG_DFL)
        if sys.stderr is not None:
            faulthandler.register(signal.SIGALRM, chain=True)
        for number in SIGNALS:
            signal.signal(number, lambda number, _: signal.alarm(number))  # trio takes Python's default

    def start(self) -> None:
        """Signals wait until this call. It comes after trio has opened its receivers of signals, because trio
        then puts Python's handler of SIGINT back in place."""
        libc = ctypes.CDLL(None)
        for number in SIGNALS:
            libc.signal(int(number), libc.alarm)
        threading.Thread(target=self._run, name="signals", daemon=True).start()

    async def wait(self) -> None:
        """Returns once the node is to stop. It also passes on a signal that was sent to the main thread
        alone, which is how the harness's simulator delivers them."""
        while not self._has_arrived.is_set():
            self._passed_on = signal.sigpending().intersection(SIGNALS) or self._passed_on
            await trio.sleep(LOOK_S)

    def _run(self) -> None:
        number = self._receive()
        signal.setitimer(signal.ITIMER_REAL, KILL_S, 1)  # it repeats, in case the stacks cannot be written
        _log.info("ends: %s", number.name)
        self._has_arrived.set()
        time.sleep(STOP_S)
        reason = f"the node has not stopped within {STOP_S} s, probably because its disk hangs"
        event(_log, logging.CRITICAL, "stop-forced", reason=reason)
        os._exit(self._overdue_status)

    def _receive(self) -> signal.Signals:
        signal.pthread_sigmask(signal.SIG_UNBLOCK, SIGNALS)
        while not (left_s := signal.getitimer(signal.ITIMER_REAL)[0]) and not self._passed_on:
            time.sleep(LOOK_S)
        signal.pthread_sigmask(signal.SIG_BLOCK, SIGNALS)
        is_term = left_s > signal.SIGINT or signal.SIGTERM in self._passed_on
        return signal.SIGTERM if is_term else signal.SIGINT
