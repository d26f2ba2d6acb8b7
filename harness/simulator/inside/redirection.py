"""`os.dup2` of a pipe or a socket to a standard descriptor, with which a forked child redirects its output.

The standard descriptor becomes an *alias*: a further entry of the file in `open_files`, which counts as one
of its references. The real descriptor of that number stays open, so that no other file gets the number, and
it also keeps the alias' flag for `exec`. Libraries in C still use the real one.
"""

from __future__ import annotations

import errno
import gc
import io
import os
import sys
from contextlib import suppress
from functools import partial
from typing import Any

from stormcellar.harness.simulator.inside.boundary import refuse
from stormcellar.harness.simulator.inside.endpoints import Endpoint
from stormcellar.harness.simulator.inside.kernel import error
from stormcellar.harness.simulator.inside.polling import STANDARD, open_files
from stormcellar.harness.simulator.inside.sockets import Socket

_real_dup2, _real_close, _real_set_inheritable = os.dup2, os.close, os.set_inheritable


class RawFile(io.RawIOBase):
    """Takes the place of `io.FileIO` for a descriptor that is simulated, or that has been."""

    def __init__(self, fd: int, mode: str, closefd: bool) -> None:
        self.name, self.mode, self._closes = fd, mode, closefd

    def fileno(self) -> int:
        return self.name

    def readable(self) -> bool:
        return "r" in self.mode

    def writable(self) -> bool:
        return "r" not in self.mode

    def readinto(self, buffer: Any) -> int | None:
        with suppress(BlockingIOError):
            return os.readv(self.name, [buffer])
        return None

    def write(self, data: Any) -> int | None:
        with suppress(BlockingIOError):
            return os.write(self.name, data)
        return None

    def close(self) -> None:
        if not self.closed:
            super().close()
            if self._closes:
                os.close(self.name)


def is_alias(fd: int) -> bool:
    return fd in open_files and open_files[fd].fd != fd


def dup2(fd: int, fd2: int, inheritable: bool = True) -> int:
    if fd in open_files and fd == fd2 and inheritable:
        return fd2
    if fd in open_files and fd2 not in STANDARD:
        refuse("gives a socket or a pipe another descriptor than 0, 1 or 2")
    if fd2 in open_files and not is_alias(fd2):  # `dup` may have handed out this very number
        refuse("replaces the descriptor of a socket or a pipe")
    if fd in open_files:
        _add_alias(fd, fd2, inheritable)
    else:
        _real_dup2(fd, fd2, inheritable)
        drop_alias(fd2)
    return fd2


def drop_alias(fd: int) -> None:
    """Leaves the real descriptor open."""
    if not is_alias(fd):
        return
    file = open_files[fd]
    for poller, watched in list(file.pollers):
        if watched == fd:
            poller.drop(fd)
    sock = Socket(fileno=fd)
    del open_files[fd]
    sock.close()


def _add_alias(fd: int, standard: int, inheritable: bool) -> None:
    file = open_files[fd]
    if not isinstance(file, Endpoint):
        raise error(errno.EBADF)
    file.references += 1
    drop_alias(standard)
    open_files[standard] = file
    _keep_real_open(standard, inheritable)
    for real in _real_files():
        if not real.closed and real.fileno() == standard:
            _divert(real)


def _keep_real_open(fd: int, inheritable: bool) -> None:
    try:
        _real_set_inheritable(fd, inheritable)
    except OSError:  # the program has closed it
        if (null := os.open(os.devnull, os.O_RDWR)) != fd:
            _real_dup2(null, fd)
            _real_close(null)
        _real_set_inheritable(fd, inheritable)


def _real_files() -> list[io.FileIO]:
    """The collector does not list what the fork server has made, such as `sys.stdin`."""
    stdin = getattr(getattr(sys.__stdin__, "buffer", None), "raw", None)
    return [each for each in (stdin, *gc.get_objects()) if type(each) is io.FileIO]


def _divert(real: io.FileIO) -> None:
    """A file object that is already open, such as the one below `sys.stdout`, would keep using the real
    descriptor. The layers above it look its methods up by name, so they find those that we give it."""
    raw = RawFile(real.fileno(), real.mode, closefd=False)
    names = ["read", "readall", "readinto"] if real.readable() else []
    if real.writable():
        names.append("write")
    vars(real).update({name: getattr(raw, name) for name in names})
    if real.closefd:
        vars(real)["close"] = partial(_close_file, real)


def _close_file(real: io.FileIO) -> None:
    if not real.closed:
        drop_alias(real.fileno())
    io.FileIO.close(real)
