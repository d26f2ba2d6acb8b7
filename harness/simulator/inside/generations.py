"""Finds the exit status of a process, whichever generation of the fork server is its parent.

After each shared import, a fork takes over as the server (`watched_imports.py`). Processes that were already
running remain children of its predecessor, and only a parent can wait for a child. So the predecessor stays,
and answers for them.
"""

from __future__ import annotations

import fcntl
import os
from _socket import socket, socketpair
from typing import Final

from stormcellar.harness.simulator.inside.children import real_waitpid
from stormcellar.harness.simulator.inside.link import Link

HIGH_FD: Final = 200
"""The link stays above this, so that the descriptors of a new process are the same in every generation."""

_predecessor: Link | None = None


class Handover:
    """The connection between a server and the fork that may replace it. Create it before the fork."""

    def __init__(self) -> None:
        self._old, self._new = map(_moved_up, socketpair())

    def take_over(self) -> None:
        """Called in the fork, which is the server from now on."""
        global _predecessor
        forget_predecessor()
        self._old.close()
        _predecessor = Link(self._new)

    def retire(self) -> None:
        """Called in the old server. It answers requests for a status until its successor exits."""
        self._new.close()
        link = Link(self._old)
        try:
            while True:
                link.send(status(link.receive()))
        except (EOFError, ConnectionError):
            link.close()

    def cancel(self) -> None:
        self._old.close()
        self._new.close()


def status(pid: int) -> int:
    """Waits for the end of a process. The status is negative for a signal."""
    try:
        return os.waitstatus_to_exitcode(real_waitpid(pid, 0)[1])
    except ChildProcessError:
        if _predecessor is None:
            raise
    _predecessor.send(pid)
    found: int = _predecessor.receive()
    return found


def forget_predecessor() -> None:
    """Called in each simulated process, which must not keep the predecessor alive."""
    global _predecessor
    if _predecessor is not None:
        _predecessor.close()
    _predecessor = None


def _moved_up(end: socket) -> socket:
    moved = fcntl.fcntl(end, fcntl.F_DUPFD_CLOEXEC, HIGH_FD)
    end.close()
    return socket(fileno=moved)
