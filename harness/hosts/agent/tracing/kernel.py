"""Linux' interfaces for tracing, on x86-64 and arm64: ptrace(2), and the program of a seccomp filter."""

from __future__ import annotations

import ctypes
import os
import socket
import struct
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from typing import NamedTuple

CONTINUE, UNTIL_RETURN, INTERRUPT, STAY_PAUSED = 7, 24, 0x4207, 0x4208
_GET_REGISTERS, _SET_REGISTERS, _SEIZE = 0x4204, 0x4205, 0x4206
_MARK_RETURNS, _FOLLOW_CHILDREN, _REPORT_EXEC, _REPORT_SECCOMP, _KILL_ON_EXIT = 0x1, 0xE, 0x10, 0x80, 0x100000
_GENERAL_REGISTERS = 1
_GET_SIGNAL, _FROM_KERNEL = 0x4202, 0x80
_LOAD, _IF_EQUAL, _IF_AT_LEAST, _IF_ANY_BIT, _RETURN = 0x20, 0x15, 0x35, 0x45, 0x06
_ALLOW, _TRACE = 0x7FFF0000, 0x7FF00000
_PIDFD_OPEN, _PIDFD_GETFD = 434, 438
_NUMBER_AT, _ARCHITECTURE_AT, _ARGUMENTS_AT = 0, 4, 16

_libc = ctypes.CDLL(None, use_errno=True)
_libc.ptrace.argtypes = (ctypes.c_long, ctypes.c_long, ctypes.c_void_p, ctypes.c_void_p)
_libc.ptrace.restype = ctypes.c_long


class Processor(NamedTuple):
    """The fields from `number` to `stack` are positions among the registers. `number` has the call at which a
    thread has stopped, and `next_number` the one that it is about to make."""

    architecture: int
    register_count: int
    instruction_bytes: int
    number: int
    next_number: int
    arguments: tuple[int, ...]
    result: int
    counter: int
    stack: int
    calls: Mapping[str, int]


# fmt: off
PROCESSORS = {
    "x86_64": Processor(0xC000003E, 27, 2, 15, 10, (14, 13, 12, 7, 9, 8), 10, 16, 19, {
        "write": 1, "open": 2, "close": 3, "writev": 20, "msync": 26, "fcntl": 72, "fsync": 74,
        "fdatasync": 75, "truncate": 76, "ftruncate": 77, "rename": 82, "unlink": 87, "sync": 162,
        "openat": 257, "unlinkat": 263, "renameat": 264, "sync_file_range": 277, "syncfs": 306,
        "renameat2": 316, "seccomp": 317, "pwrite": 18, "sendfile": 40, "mkdir": 83, "rmdir": 84,
        "creat": 85, "link": 86, "mkdirat": 258, "linkat": 265, "fallocate": 285, "pwritev": 296,
        "copy_file_range": 326, "pwritev2": 328, "read": 0, "pread": 17, "readv": 19, "preadv": 295,
        "preadv2": 327,
    }),
    "aarch64": Processor(0xC00000B7, 34, 4, 8, 8, (0, 1, 2, 3, 4, 5), 0, 32, 31, {
        "fcntl": 25, "unlinkat": 35, "renameat": 38, "truncate": 45, "ftruncate": 46, "openat": 56,
        "close": 57, "write": 64, "writev": 66, "sync": 81, "fsync": 82, "fdatasync": 83,
        "sync_file_range": 84, "msync": 227, "syncfs": 267, "renameat2": 276, "seccomp": 277,
        "mkdirat": 34, "linkat": 37, "fallocate": 47, "pwrite": 68, "pwritev": 70, "sendfile": 71,
        "copy_file_range": 285, "pwritev2": 287, "read": 63, "readv": 65, "pread": 67, "preadv": 69,
        "preadv2": 286,
    }),
}
# fmt: on


def this_processor() -> Processor:
    """Raises OSError for any other."""
    machine = os.uname().machine
    if machine not in PROCESSORS or struct.calcsize("P") != 8:
        raise OSError(f"the tracer needs a 64-bit Python on x86-64 or arm64, and this is {machine}")
    return PROCESSORS[machine]


def ptrace(request: int, thread: int, address: int = 0, data: int = 0) -> None:
    """Raises OSError, which is `ProcessLookupError` if the thread has been killed."""
    if _libc.ptrace(request, thread, address, data) == -1:
        number = ctypes.get_errno()
        raise OSError(number, f"ptrace: {os.strerror(number)}")


def seize(pid: int) -> None:
    """Traces the process and all its future threads and children. Raises OSError."""
    ptrace(_SEIZE, pid, 0, _MARK_RETURNS | _FOLLOW_CHILDREN | _REPORT_EXEC | _REPORT_SECCOMP | _KILL_ON_EXIT)


def is_at_breakpoint(thread: int) -> bool:
    """Whether the SIGTRAP of a stopped thread comes from an `int3`, and not from `kill`. Raises OSError."""
    return _origin_of_signal(thread) == _FROM_KERNEL


def is_from_processor(thread: int) -> bool:
    """Whether an instruction of a stopped thread has caused its signal. Raises OSError."""
    return _origin_of_signal(thread) > 0


def _origin_of_signal(thread: int) -> int:
    information = (ctypes.c_int * 32)()
    ptrace(_GET_SIGNAL, thread, 0, ctypes.addressof(information))
    return int(information[2])


class Registers:
    """Reads and writes the registers of stopped threads, as signed numbers."""

    def __init__(self, processor: Processor) -> None:
        self._layout = struct.Struct(f"{processor.register_count}q")
        self._buffer = ctypes.create_string_buffer(self._layout.size)
        self._vector = (ctypes.c_size_t * 2)(ctypes.addressof(self._buffer), self._layout.size)
        self._address = ctypes.addressof(self._vector)

    def read(self, thread: int) -> Sequence[int]:
        ptrace(_GET_REGISTERS, thread, _GENERAL_REGISTERS, self._address)
        return self._layout.unpack(self._buffer)

    def write(self, thread: int, values: Sequence[int]) -> None:
        self._layout.pack_into(self._buffer, 0, *values)
        ptrace(_SET_REGISTERS, thread, _GENERAL_REGISTERS, self._address)


def read_memory(thread: int, address: int, size: int) -> bytes:
    """Returns fewer bytes if the memory ends before. Raises OSError."""
    memory = os.open(f"/proc/{thread}/mem", os.O_RDONLY)
    try:
        return os.pread(memory, size, address & (1 << 56) - 1)  # arm64 allows a tag in the highest byte
    finally:
        os.close(memory)


@contextmanager
def borrowed_socket(pid: int, descriptor: int) -> Iterator[socket.socket]:
    """A copy of a traced process' socket. Raises OSError for another kind of file, and before Linux 5.6."""
    with ExitStack() as stack:
        process = _new_descriptor(stack, _PIDFD_OPEN, pid, 0)
        borrowed = socket.socket(fileno=_new_descriptor(stack, _PIDFD_GETFD, process, descriptor, 0))
        stack.callback(borrowed.detach)
        yield borrowed


def _new_descriptor(stack: ExitStack, *call: int) -> int:
    descriptor = int(_libc.syscall(*map(ctypes.c_long, call)))
    if descriptor < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    stack.callback(os.close, descriptor)
    return descriptor


class Condition(NamedTuple):
    """Holds if the low 32 bits of an `argument` have one of the `bits`, or are in one of the `ranges`, or
    if the `alternative` holds."""

    argument: int
    bits: int = 0
    ranges: tuple[range, ...] = ()
    alternative: Condition | None = None


def filter_program(processor: Processor, traced: Mapping[str, Condition | None]) -> bytes:
    """The filter that stops these calls, where this processor has them. It lets the calls of 32-bit programs
    pass, because they have other numbers."""
    code = [
        (_LOAD, 0, 0, _ARCHITECTURE_AT),
        (_IF_EQUAL, 1, 0, processor.architecture),
        (_RETURN, 0, 0, _ALLOW),
        (_LOAD, 0, 0, _NUMBER_AT),
    ]
    for name, condition in traced.items():
        if name in processor.calls:
            decision = [(_RETURN, 0, 0, _TRACE)] if condition is None else _decision(condition)
            code += [(_IF_EQUAL, 0, len(decision), processor.calls[name]), *decision]
    code.append((_RETURN, 0, 0, _ALLOW))
    return b"".join(struct.pack("HBBI", *instruction) for instruction in code)


def _decision(condition: Condition) -> list[tuple[int, int, int, int]]:
    """The two numbers after each test are the instructions to skip if it holds, and if it does not."""
    trace = (_RETURN, 0, 0, _TRACE)
    code = [(_LOAD, 0, 0, _ARGUMENTS_AT + 8 * condition.argument)]
    if condition.bits:
        code += [(_IF_ANY_BIT, 0, 1, condition.bits), trace]
    for values in condition.ranges:
        code += [(_IF_AT_LEAST, 0, 2, values.start), (_IF_AT_LEAST, 1, 0, values.stop), trace]
    if condition.alternative is not None:
        return code + _decision(condition.alternative)
    return [*code, (_RETURN, 0, 0, _ALLOW)]
