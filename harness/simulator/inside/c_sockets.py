"""The TCP connections of libraries in C, such as libpq. `c_sockets.c` passes their calls on to this
module."""

from __future__ import annotations

import ctypes
import errno
import fcntl
import os
import socket
import struct
import sys
from collections.abc import Callable
from functools import partial
from traceback import walk_stack
from types import FrameType
from typing import Any, Final

from stormcellar.harness.simulator.inside.boundary import refuse
from stormcellar.harness.simulator.inside.kernel import error, kernel
from stormcellar.harness.simulator.inside.polling import Poll
from stormcellar.harness.simulator.inside.scheduler import scheduler
from stormcellar.harness.simulator.inside.sockets import Socket

POLLED: Final = struct.Struct("ihh")
"""`struct pollfd`."""
Entry: Final = ctypes.CFUNCTYPE(
    ctypes.c_long, ctypes.c_int, ctypes.c_long, ctypes.c_void_p, ctypes.c_long, ctypes.c_long
)

HANDLERS_MAX: Final = 100

_sockets: dict[int, list[Socket]] = {}
"""The sockets that C code holds, by descriptor. `dup` returns the same number, so there may be several."""


def _socket(file: int) -> Socket:
    if file not in _sockets:
        raise error(errno.EBADF)
    return _sockets[file][0]


def _give(data: bytes, buffer: int, size: int) -> int:
    ctypes.memmove(buffer, data, min(len(data), size))
    return len(data)


def _open(family: int, _: int, kind: int, protocol: int) -> int:
    made = Socket(family, kind, protocol)
    made.setblocking(not kind & socket.SOCK_NONBLOCK)  # Python's default timeout does not apply
    _sockets[made.fileno()] = [made]
    return made.fileno()


def _stream(file: int) -> Socket:
    """Opening a socket for UDP is allowed, because libcurl does that to learn whether the host has IPv6."""
    if (own := _socket(file)).type != socket.SOCK_STREAM:
        refuse("uses UDP in a library in C")
    return own


def _unpacked(file: int, address: int, size: int) -> tuple[str, int]:
    family, packed = _socket(file).family, ctypes.string_at(address, size)
    host = packed[4:8] if family == socket.AF_INET else packed[8:24]
    return socket.inet_ntop(family, host), int.from_bytes(packed[2:4], "big")


def _packed(family: int, address: Any) -> bytes:
    """An address as `struct sockaddr_in` or `struct sockaddr_in6`."""
    head, host = (
        struct.pack("H", family) + address[1].to_bytes(2, "big"),
        socket.inet_pton(family, address[0]),
    )
    rest = host + bytes(8) if family == socket.AF_INET else bytes(4) + host + bytes(4)
    return bytes(head + rest)


def _poll(_: int, files: int, count: int, timeout_ms: int) -> int:
    asked, poll = list(POLLED.iter_unpack(ctypes.string_at(files, count * POLLED.size))), Poll()
    for file, events, _ in asked:
        if file >= 0:
            poll.register(file, events)
    if timeout_ms:
        ready = dict(poll.poll(timeout_ms))
    else:  # without a switch of threads, because the garbage collector may close a connection anywhere
        ready = dict(poll.ready_now())
    results = b"".join(POLLED.pack(file, events, ready.get(file, 0)) for file, events, _ in asked)
    _give(results, files, len(results))
    return len(ready)


def _close(file: int, *_: int) -> None:
    _socket(file).close()
    if rest := _sockets.pop(file)[1:]:
        _sockets[file] = rest


def _duplicate(file: int, *_: int) -> int:
    """pycurl takes over a socket of Python in this way."""
    original = Socket(fileno=file)
    copy = original.dup()
    original.detach()
    copy.setblocking(copy._end.is_blocking)
    _sockets.setdefault(file, []).append(copy)
    return file


def _control(file: int, _: int, command: int, value: int) -> int:
    own = _socket(file)
    match command:
        case fcntl.F_GETFL:
            return os.O_RDWR | (0 if own.getblocking() else os.O_NONBLOCK)
        case fcntl.F_SETFL:
            own.setblocking(not value & os.O_NONBLOCK)
        case fcntl.F_GETFD:
            return 0 if own.get_inheritable() else fcntl.FD_CLOEXEC
        case fcntl.F_SETFD:
            own.set_inheritable(not value & fcntl.FD_CLOEXEC)
        case _:
            refuse(f"calls fcntl with the command {command} on a socket in a library in C")
    return 0


def _resolve(_: int, name: int, size: int, __: int) -> int:
    return _give(kernel.resolve(ctypes.string_at(name)).encode() + b"\0", name, size)


CALLS: Final[tuple[Callable[[int, int, int, int], int | None], ...]] = (
    _open,
    lambda file, address, size, _: _stream(file).connect(_unpacked(file, address, size)),
    lambda file, data, size, flags: _stream(file).send(ctypes.string_at(data, size), flags),
    lambda file, data, size, flags: _give(_socket(file).recv(size, flags), data, size),
    _poll,
    _close,
    lambda file, data, size, option: _socket(file).setsockopt(
        *divmod(option, 1 << 16), ctypes.string_at(data, size)
    ),
    lambda file, data, size, option: _give(
        _socket(file).getsockopt(*divmod(option, 1 << 16), size), data, size
    ),
    lambda file, data, size, _: _give(_packed(_socket(file).family, _socket(file).getsockname()), data, size),
    lambda file, data, size, _: _give(_packed(_socket(file).family, _socket(file).getpeername()), data, size),
    _control,
    _resolve,
    lambda file, address, size, _: _stream(file).bind(_unpacked(file, address, size)),
    _duplicate,
    lambda *_: refuse("waits for a socket in an event loop that is written in C or Rust"),
)
"""In the order of `enum call`."""


def _enter(call: int, *values: int) -> int:
    """Returns the result, or the negative number of an error.

    An exception of a signal handler cannot pass through C, so it is raised once the library has returned to
    Python."""
    raised: list[BaseException] = []
    try:
        while True:
            try:
                return CALLS[call](*values) or 0
            except BaseException as failure:
                if isinstance(failure, OSError) and failure.errno:
                    return -failure.errno if failure.errno > 0 else -errno.EHOSTUNREACH
                if scheduler.current is not scheduler.main or len(raised) > HANDLERS_MAX:
                    refuse(f"makes a call in a library in C that fails with {failure!r}")
                raised.append(failure)
    finally:
        scheduler.interruptions += [partial(_raise, failure) for failure in raised]
        if raised and sys.getprofile() is None:
            sys.setprofile(_interrupt_after_c)


def _interrupt_after_c(frame: FrameType, event: str, argument: object) -> None:
    """A profile function. The next wait would be too late, because a job may only ever wait in its driver."""
    if all(caller.f_code is not _enter.__code__ for caller, _ in walk_stack(frame)):
        sys.setprofile(None)
        scheduler.interrupt()


def _raise(failure: BaseException) -> None:
    raise failure


entry = Entry(_enter)
