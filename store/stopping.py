"""Limits the time that a node's process takes to stop after SIGTERM or SIGINT, even if its disk hangs.

The main thread may be stuck in a commit, where it runs no handler of a signal. But Python also writes the
number of each signal to a socket, whichever thread receives it. So a thread reads that socket, and exits the
process if the node does not stop in time. This is as safe as a crash, because a node only acknowledges what
is durable.

The storage engine holds Python's lock while it opens or reads its files. If it already hangs there when the
signal arrives, no thread can run, and it takes SIGKILL, which is just as safe.
"""

from __future__ import annotations

import faulthandler
import logging
import os
import signal
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

import trio

from stormcellar.store.logs import event

SIGNALS: Final = (signal.SIGTERM, signal.SIGINT)
STOP_S: Final = 10
"""The time that a node has to finish its commits and to close its storage."""
KILL_S: Final = 15
"""The time after which the process exits with 1, in case its log hangs too, or Python's lock is not free."""

_log = logging.getLogger(__name__)


@contextmanager
def stop_deadline(overdue_status: int) -> Iterator[None]:
    """Exits the process with `overdue_status` if the block still runs `STOP_S` after one of the `SIGNALS`.
    Use it within `trio.open_signal_receiver` for these signals."""
    reader, writer = socket.socketpair()
    writer.setblocking(False)
    is_over = threading.Event()
    arguments = (reader, trio.lowlevel.current_trio_token(), is_over, overdue_status)
    thread = threading.Thread(target=_watch, args=arguments, name="stop deadline", daemon=True)
    thread.start()
    of_trio = signal.set_wakeup_fd(writer.fileno(), warn_on_full_buffer=False)
    try:
        yield
    finally:
        signal.set_wakeup_fd(of_trio, warn_on_full_buffer=False)
        is_over.set()
        writer.close()
        thread.join()
        reader.close()


def _watch(
    reader: socket.socket, loop: trio.lowlevel.TrioToken, is_over: threading.Event, overdue_status: int
) -> None:
    received = _next_stop_signal(reader, loop)
    if received is None:
        return
    with open(os.devnull, "w") as nowhere:  # it exits only after it has written the stacks
        faulthandler.dump_traceback_later(KILL_S, exit=True, file=nowhere)
        _log.info("ends: %s", received.name)
        if not is_over.wait(STOP_S):
            reason = f"the node has not stopped within {STOP_S} s, probably because its disk hangs"
            event(_log, logging.CRITICAL, "stop-forced", reason=reason)
            os._exit(overdue_status)
        faulthandler.cancel_dump_traceback_later()


def _next_stop_signal(reader: socket.socket, loop: trio.lowlevel.TrioToken) -> signal.Signals | None:
    """None if the socket is closed first."""
    while numbers := reader.recv(1):
        loop.run_sync_soon(lambda: None)  # our socket has replaced the one that wakes trio for a handler
        if numbers[0] in SIGNALS:
            return signal.Signals(numbers[0])
    return None
