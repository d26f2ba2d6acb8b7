"""Runs Python under a filter of seccomp that refuses some system calls, as Docker's does.

python denying.py unshare,ptrace ARGUMENTS...
"""

import ctypes
import errno
import os
import struct
import sys

NUMBERS = {"x86_64": {"unshare": 272, "ptrace": 101}, "aarch64": {"unshare": 97, "ptrace": 117}}
LOAD_NUMBER, IF_EQUAL, RETURN = 0x20, 0x15, 0x06
ALLOW, REFUSE = 0x7FFF0000, 0x50000 | errno.EPERM
SET_SECCOMP, WITH_FILTER, NO_NEW_PRIVILEGES = 22, 2, 38


def deny(names: list[str]) -> None:
    program = [(LOAD_NUMBER, 0, 0, 0)]
    for name in names:
        program += [(IF_EQUAL, 0, 1, NUMBERS[os.uname().machine][name]), (RETURN, 0, 0, REFUSE)]
    program.append((RETURN, 0, 0, ALLOW))
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *each) for each in program))
    header = struct.pack("HP", len(program), ctypes.addressof(code))
    prctl = ctypes.CDLL(None).prctl
    assert not prctl(NO_NEW_PRIVILEGES, *map(ctypes.c_long, (1, 0, 0, 0)))
    assert not prctl(SET_SECCOMP, ctypes.c_long(WITH_FILTER), header)


if __name__ == "__main__":
    deny(sys.argv[1].split(","))
    os.execv(sys.executable, [sys.executable, *sys.argv[2:]])
