"""The calls that any signal interrupts although no handler runs, with their timeouts, on x86-64.

They are those that signal(7) lists under "Interruption of system calls and library functions by stop
signals", and their newer relatives. The kernel continues the others by itself, with the time that is left.
"""

from __future__ import annotations

import errno
import math
import socket
import struct
from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

from stormcellar.harness.hosts.agent.tracing import kernel
from stormcellar.harness.hosts.agent.tracing.executables import process_of

_TIME = struct.Struct("qq")
"""Both `timespec` and `timeval`."""
_HAS_TIMEOUT, _ABSOLUTE, _REGISTERED = 0x8, 0x20, 0x40
"""The flags `IORING_ENTER_EXT_ARG`, `IORING_ENTER_ABS_TIMER` and `IORING_ENTER_EXT_ARG_REG`."""


class WaitingCall(NamedTuple):
    """`timeout_s` gets a stopped thread and its arguments. It returns infinity for a call that can begin
    again without waiting any longer, and raises OSError if the timeout is unknown. `result` is what the call
    returns when its time is over."""

    timeout_s: Callable[[int, Sequence[int]], float]
    result: int


def _milliseconds(thread: int, arguments: Sequence[int]) -> float:
    timeout_ms = arguments[3] & 0xFFFFFFFF
    return math.inf if timeout_ms >> 31 else timeout_ms / 1000


def _timespec(position: int, thread: int, arguments: Sequence[int]) -> float:
    if not arguments[position]:
        return math.inf
    seconds, nanoseconds = _TIME.unpack(_read(thread, arguments[position], _TIME.size))
    return float(seconds + nanoseconds / 1e9)


def _of_ring(thread: int, arguments: Sequence[int]) -> float:
    flags = arguments[3]
    if not flags & _HAS_TIMEOUT or flags & _ABSOLUTE:
        return math.inf
    if flags & _REGISTERED:
        raise OSError("the timeout is in memory that the ring has registered")
    return _timespec(0, thread, struct.unpack("16xq", _read(thread, arguments[4], 24)))


def _of_socket(option: int, position: int, thread: int, arguments: Sequence[int]) -> float:
    with kernel.borrowed_socket(process_of(thread), arguments[position]) as borrowed:
        seconds, microseconds = _TIME.unpack(borrowed.getsockopt(socket.SOL_SOCKET, option, _TIME.size))
    return float(seconds + microseconds / 1e6) or math.inf


def _of_splice(thread: int, arguments: Sequence[int]) -> float:
    """One end is a pipe."""
    try:
        return _of_socket(socket.SO_RCVTIMEO, 0, thread, arguments)
    except OSError:
        return _of_socket(socket.SO_SNDTIMEO, 2, thread, arguments)


def _read(thread: int, address: int, size: int) -> bytes:
    data = kernel.read_memory(thread, address, size)
    if len(data) < size:
        raise OSError("the memory has ended")
    return data


_RECEIVES = WaitingCall(partial(_of_socket, socket.SO_RCVTIMEO, 0), -errno.EAGAIN)
_SENDS = WaitingCall(partial(_of_socket, socket.SO_SNDTIMEO, 0), -errno.EAGAIN)
_ETIME = 62
"""Linux' number, which other systems may lack."""

WAITING_CALLS = {
    # read, readv, preadv2, accept, accept4, recvfrom, recvmsg and recvmmsg
    **dict.fromkeys((0, 19, 327, 43, 288, 45, 47, 299), _RECEIVES),
    # write, writev, pwritev2, sendfile, sendto, sendmsg and sendmmsg
    **dict.fromkeys((1, 20, 328, 40, 44, 46, 307), _SENDS),
    275: WaitingCall(_of_splice, -errno.EAGAIN),
    232: WaitingCall(_milliseconds, 0),  # epoll_wait
    281: WaitingCall(_milliseconds, 0),  # epoll_pwait
    441: WaitingCall(partial(_timespec, 3), 0),  # epoll_pwait2
    128: WaitingCall(partial(_timespec, 2), -errno.EAGAIN),  # rt_sigtimedwait
    65: WaitingCall(lambda thread, arguments: math.inf, 0),  # semop
    220: WaitingCall(partial(_timespec, 3), -errno.EAGAIN),  # semtimedop
    208: WaitingCall(partial(_timespec, 4), 0),  # io_getevents
    333: WaitingCall(partial(_timespec, 4), 0),  # io_pgetevents
    426: WaitingCall(_of_ring, -_ETIME),  # io_uring_enter
}
"""By number. `connect` is missing, because a second one means something else."""
