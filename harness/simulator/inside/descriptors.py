"""Functions of `os` and `fcntl` for simulated descriptors, pipes, and waits for locks of files."""

from __future__ import annotations

import fcntl
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from stormcellar.harness.simulator.inside.polling import open_files
from stormcellar.harness.simulator.inside.scheduler import scheduler
from stormcellar.harness.simulator.inside.sockets import Socket, socketpair

LOCK_POLL_S = 0.001
_real_pipe = os.pipe


@contextmanager
def _socket(fd: int) -> Iterator[Socket]:
    """The socket with this descriptor, which stays open."""
    sock = Socket(fileno=fd)
    try:
        yield sock
    finally:
        sock.detach()


def _pipe() -> tuple[int, int]:
    if sys._getframe(1).f_globals["__name__"] == "subprocess":  # which gives it to a real program
        return _real_pipe()
    reader, writer = socketpair()
    return reader.detach(), writer.detach()


def _read(fd: int, size: int) -> bytes:
    with _socket(fd) as sock:
        return sock.recv(size)


def _write(fd: int, data: Any) -> int:
    with _socket(fd) as sock:
        return sock.send(data)


def _duplicate(fd: int) -> int:
    """Returns the same number; it has to be closed once more."""
    with _socket(fd) as sock:
        return sock.dup().detach()


def _set_blocking(fd: int, blocking: bool) -> None:
    with _socket(fd) as sock:
        sock._end.is_blocking = blocking


def _get_blocking(fd: int) -> bool:
    with _socket(fd) as sock:
        return sock._end.is_blocking


def _control(fd: int, command: int, value: Any = 0) -> int:
    """As `fcntl.fcntl`. Commands without an effect here succeed."""
    if command == fcntl.F_SETFL:
        _set_blocking(fd, not value & os.O_NONBLOCK)
    if command == fcntl.F_GETFL:
        return os.O_RDWR | (0 if _get_blocking(fd) else os.O_NONBLOCK)
    return fcntl.FD_CLOEXEC if command == fcntl.F_GETFD else 0


def _by_kind(real: Callable[..., Any], simulated: Callable[..., Any]) -> Callable[..., Any]:
    """The function that calls one of two, depending on the descriptor."""

    def call(file: Any, *values: Any) -> Any:
        fd = file if isinstance(file, int) else file.fileno()
        return simulated(fd, *values) if fd in open_files else real(file, *values)

    return call


def _letting_others_run(real: Callable[..., Any]) -> Callable[..., Any]:
    """`fcntl.flock` or `lockf`: the holder of the lock may be another thread."""

    def lock(file: Any, operation: int, *values: Any) -> Any:
        while True:
            try:
                return real(file, operation | fcntl.LOCK_NB, *values)
            except BlockingIOError:
                if operation & fcntl.LOCK_NB:
                    raise
                scheduler.sleep(LOCK_POLL_S)

    return lock


def install() -> None:
    os.pipe = _pipe
    os.read = _by_kind(os.read, _read)
    os.write = _by_kind(os.write, _write)
    os.close = _by_kind(os.close, lambda fd: Socket(fileno=fd).close())
    os.dup = _by_kind(os.dup, _duplicate)
    os.set_blocking = _by_kind(os.set_blocking, _set_blocking)
    os.get_blocking = _by_kind(os.get_blocking, _get_blocking)
    fcntl.fcntl = _by_kind(fcntl.fcntl, _control)
    fcntl.flock = _letting_others_run(fcntl.flock)
    fcntl.lockf = _letting_others_run(fcntl.lockf)
