"""The real system calls with which the turns of a program in C are controlled.

They do not come from `os`, `select` and `time`, for two reasons. A Python that was built for old systems, as
conda-forge's is, lacks some of them. And in a simulated process, those modules are replaced.
"""

from __future__ import annotations

import ctypes
import errno
import os
import struct
from functools import cache
from select import POLLIN
from typing import Any, Final

PIDFD_SEND_SIGNAL, PIDFD_OPEN = 424, 434
"""These numbers are the same on all processors."""
MFD_CLOEXEC: Final = 1
SIGINFO_BYTES: Final = 128

_Timespec = ctypes.c_long * 2


@cache
def _libc() -> Any:
    """The C library itself, without the simulator's libraries in front of it."""
    return ctypes.CDLL("libc.so.6", use_errno=True)


def _checked(result: int) -> int:
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return result


def memory_file(size: int) -> int:
    file = _checked(_libc().memfd_create(b"stormcellar", MFD_CLOEXEC))
    _checked(_libc().ftruncate(file, ctypes.c_long(size)))
    return file


def pipe() -> tuple[int, int]:
    ends = (ctypes.c_int * 2)()
    _checked(_libc().pipe2(ends, os.O_CLOEXEC))
    return ends[0], ends[1]


def kill(pid: int, number: int) -> None:
    _checked(_libc().kill(pid, int(number)))


def open_process(pid: int) -> int:
    """A descriptor that keeps meaning this process, even if its id is reused."""
    return _checked(_libc().syscall(PIDFD_OPEN, pid, 0))


def signal_process(handle: int, number: int) -> None:
    _checked(_libc().syscall(PIDFD_SEND_SIGNAL, handle, int(number), None, 0))


def has_exited(handle: int, within_s: float) -> bool:
    polled = ctypes.create_string_buffer(struct.pack("ihh", handle, POLLIN, 0))
    while (count := _libc().poll(polled, 1, int(within_s * 1000))) < 0 and ctypes.get_errno() == errno.EINTR:
        continue
    return _checked(count) > 0


def look_at_children() -> None:
    """Asks whether any child has exited, and neither waits nor reaps."""
    options = os.WEXITED | os.WNOHANG | os.WNOWAIT
    _libc().waitid(os.P_ALL, 0, ctypes.create_string_buffer(SIGINFO_BYTES), options)


def new_semaphore(semaphore: Any) -> None:
    """Initializes a semaphore in memory that processes share."""
    _libc().sem_init(semaphore, 1, 0)


def post(semaphore: Any) -> None:
    _libc().sem_post(semaphore)


def take(semaphore: Any, within_s: float) -> bool:
    now = _Timespec()
    _libc().clock_gettime(0, now)
    until = _Timespec(*divmod(now[0] * 10**9 + now[1] + int(within_s * 1e9), 10**9))
    return not _libc().sem_timedwait(semaphore, until)
