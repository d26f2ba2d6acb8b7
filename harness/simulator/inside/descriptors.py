"""Functions of `os` and `fcntl` for simulated descriptors, pipes, and waits for locks of files."""

from __future__ import annotations

import builtins
import errno
import fcntl
import io
import os
import stat
import struct
import termios
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import wraps
from typing import Any

from stormcellar.harness.simulator.inside import polling
from stormcellar.harness.simulator.inside.boundary import is_asking, refuse
from stormcellar.harness.simulator.inside.endpoints import Endpoint
from stormcellar.harness.simulator.inside.file_calls import file_calls, open_for_update
from stormcellar.harness.simulator.inside.kernel import error, kernel
from stormcellar.harness.simulator.inside.polling import STANDARD, open_files
from stormcellar.harness.simulator.inside.redirection import RawFile, drop_alias, dup2, is_alias
from stormcellar.harness.simulator.inside.replicas import inheritance
from stormcellar.harness.simulator.inside.scheduler import scheduler
from stormcellar.harness.simulator.inside.sockets import Socket, socketpair

LOCK_POLL_S = 0.001
PIPE_BYTES = 1 << 16
REAL_PIPE_BYTES = 1 << 20
"""The most that Linux usually allows."""
_real_pipe, _real_open, _real_close, _real_closerange = os.pipe, io.open, os.close, os.closerange
_real_get_inheritable, _real_set_inheritable = os.get_inheritable, os.set_inheritable


@contextmanager
def _socket(fd: int) -> Iterator[Socket]:
    """The socket with this descriptor, which stays open."""
    sock = Socket(fileno=fd)
    sock._timeout = None  # the default timeout is a matter of Python's sockets
    try:
        yield sock
    finally:
        sock.detach()


def _pipe() -> tuple[int, int]:
    if not is_asking():
        return _pipe_with(0)
    # The pipe is for a real program. Under gevent, nobody reads its output before it has exited.
    reader, writer = _real_pipe()
    with suppress(OSError):
        fcntl.fcntl(writer, fcntl.F_SETPIPE_SZ, REAL_PIPE_BYTES)
    return reader, writer


def _pipe_with(flags: int) -> tuple[int, int]:
    reader, writer = socketpair()
    for end in (reader._end, writer._end):
        end.is_pipe, end.is_blocking = True, not flags & os.O_NONBLOCK
    reader._end.room, writer._end.room = 0, PIPE_BYTES
    return reader.detach(), writer.detach()


def _open(file: Any, *values: Any, **named: Any) -> Any:
    """Replaces `open`, which `os.fdopen` calls too. Libraries such as psutil look for their own process in
    /proc."""
    if isinstance(file, str) and file.startswith("/proc/") and file.startswith(own := f"/proc/{kernel.pid}/"):
        file = f"/proc/self/{file.removeprefix(own)}"
    if isinstance(file, int) and file in open_files:
        return _open_simulated(file, *values, **named)
    if file_calls.folders and (updated := open_for_update(_real_open, file, *values, **named)):
        return updated
    return _real_open(file, *values, **named)


def _open_simulated(
    fd: int,
    mode: str = "r",
    buffering: int = -1,
    encoding: str | None = None,
    errors: str | None = None,
    newline: str | None = None,
    closefd: bool = True,
) -> Any:
    if "+" in mode:
        refuse("opens a socket or a pipe as a file for both reading and writing")
    raw = RawFile(fd, mode, closefd)
    if buffering == 0:
        return raw
    size = buffering if buffering > 1 else io.DEFAULT_BUFFER_SIZE
    buffered: Any = io.BufferedReader(raw, size) if raw.readable() else io.BufferedWriter(raw, size)
    return buffered if "b" in mode else io.TextIOWrapper(buffered, encoding, errors, newline, buffering == 1)


def _status(fd: int) -> os.stat_result:
    with _socket(fd) as sock:
        mode = stat.S_IFIFO | 0o600 if sock._end.is_pipe else stat.S_IFSOCK | 0o777
    fields = mode, fd, 0, 1, os.getuid(), os.getgid(), 0, 0, 0, 0
    return os.stat_result(fields, {"st_blksize": 4_096, "st_blocks": 0, "st_rdev": 0})


def _ioctl(fd: int, request: int, value: Any = 0, mutate: bool = True) -> Any:
    """Replaces `fcntl.ioctl`, of which only the count of unread bytes is simulated."""
    if request != termios.FIONREAD:
        refuse(f"calls ioctl {request:#x} on a socket or a pipe")
    with _socket(fd) as sock:
        end = sock._end
        is_datagram = end.state == "datagrams" and end.arrived
        count = struct.pack("i", len(end.arrived[0][0] if is_datagram else end.received))
    if isinstance(value, (bytes, str)) or not mutate:
        return count
    memoryview(value).cast("B")[: len(count)] = count
    return 0


def _read(fd: int, size: int) -> bytes:
    with _socket(fd) as sock:
        return sock.recv(size)


def _read_into(fd: int, buffers: Any) -> int:
    with _socket(fd) as sock:
        return sock.recvmsg_into(buffers)[0]


def _close_real(fd: int) -> None:
    """A child may close all its descriptors, but the link to the simulator is not one of them."""
    if kernel.link is not None and fd == kernel.link.fileno():
        raise error(errno.EBADF)
    _real_close(fd)


def _close(fd: int) -> None:
    """A file keeps its own number for as long as it has aliases, although the program has closed that."""
    file = open_files[fd]
    if is_alias(fd):
        drop_alias(fd)
        with suppress(OSError):  # a new program may have been started without the real one
            _real_close(fd)
    elif isinstance(file, Endpoint) and file.aliases and file.references == len(file.aliases):
        raise error(errno.EBADF)
    else:
        Socket(fileno=fd).close()


def _close_range(low: int, high: int, /) -> None:
    link = -1 if kernel.link is None else kernel.link.fileno()
    for start, stop in ((low, min(high, link)), (max(low, link + 1), high)):
        if start < stop:
            _real_closerange(start, stop)
    for fd in STANDARD:
        if low <= fd < high:
            drop_alias(fd)
    for file in inheritance():
        if low <= file.fd < high and isinstance(file, Endpoint) and file.is_open:
            file.references = 1 + len(file.aliases)
            os.close(file.fd)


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
    """Replaces `fcntl.fcntl`."""
    if command not in (fcntl.F_GETFL, fcntl.F_SETFL, fcntl.F_GETFD, fcntl.F_SETFD):
        refuse(f"calls fcntl {command} on a socket or a pipe")
    if command == fcntl.F_SETFD:
        _set_inheritable(fd, not value & fcntl.FD_CLOEXEC)
    if command == fcntl.F_SETFL:
        _set_blocking(fd, not value & os.O_NONBLOCK)
    if command == fcntl.F_GETFL:
        return os.O_RDWR | (0 if _get_blocking(fd) else os.O_NONBLOCK)
    return fcntl.FD_CLOEXEC if command == fcntl.F_GETFD and not _get_inheritable(fd) else 0


def _get_inheritable(fd: int) -> bool:
    return _real_get_inheritable(fd) if is_alias(fd) else open_files[fd].is_inheritable


def _set_inheritable(fd: int, inheritable: bool) -> None:
    if is_alias(fd):
        _real_set_inheritable(fd, inheritable)
    else:
        open_files[fd].is_inheritable = bool(inheritable)


def _by_kind(real: Callable[..., Any], simulated: Callable[..., Any]) -> Callable[..., Any]:
    """Returns a function that calls the simulated or the real version, depending on the descriptor."""

    def call(file: Any, *values: Any) -> Any:
        fd = file if isinstance(file, int) else file.fileno()
        return simulated(fd, *values) if fd in open_files else real(file, *values)

    return staticmethod(call)  # as with a function in C, an attribute of a class does not become a method


def _letting_others_run(real: Callable[..., Any]) -> Callable[..., Any]:
    """`fcntl.flock` or `lockf`: the holder of the lock may be another thread."""

    def lock(file: Any, operation: int, *values: Any) -> Any:
        if operation & fcntl.LOCK_UN:
            return real(file, operation, *values)
        if file_calls.folders:
            file_calls.report("lock", file_calls.name_of(file if isinstance(file, int) else file.fileno()))
        while True:
            try:
                return real(file, operation | fcntl.LOCK_NB, *values)
            except BlockingIOError:
                if operation & fcntl.LOCK_NB:
                    raise
                scheduler.sleep(LOCK_POLL_S)

    return lock


def install() -> None:
    polling.awaits_real_program = is_asking
    os.pipe, os.pipe2 = _pipe, _pipe_with
    builtins.open = io.open = staticmethod(wraps(_real_open)(_open))
    os.fstat = _by_kind(os.fstat, _status)
    os.writev = _by_kind(os.writev, lambda fd, buffers: _write(fd, b"".join(buffers)))
    os.set_inheritable = _by_kind(os.set_inheritable, _set_inheritable)
    os.get_inheritable = _by_kind(os.get_inheritable, _get_inheritable)
    fcntl.ioctl = _by_kind(fcntl.ioctl, _ioctl)
    os.dup2 = dup2
    os.read = _by_kind(os.read, _read)
    os.write = _by_kind(os.write, _write)
    os.close = _by_kind(_close_real, _close)
    os.closerange = _close_range
    os.readv = _by_kind(os.readv, _read_into)
    os.dup = _by_kind(os.dup, _duplicate)
    os.set_blocking = _by_kind(os.set_blocking, _set_blocking)
    os.get_blocking = _by_kind(os.get_blocking, _get_blocking)
    fcntl.fcntl = _by_kind(fcntl.fcntl, _control)
    fcntl.flock = _letting_others_run(fcntl.flock)
    fcntl.lockf = _letting_others_run(fcntl.lockf)
