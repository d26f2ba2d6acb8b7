"""Puts its own process under a tracer, and then replaces itself by a node's program.

The tracer only attaches to processes that ask for it in this way, so it never touches one that we have not
started. The program remains a child of whoever has started the launcher.
"""

from __future__ import annotations

import ctypes
import errno
import os
import signal
import socket
import struct
import sys

from stormcellar.harness.hosts.agent import sanitizers

FAILED = 126
_SET_PTRACER, _SET_NO_NEW_PRIVILEGES = 0x59616D61, 38
_SET_FILTER, _ALLOW_SPECULATION = 1, 4
"""Without that flag, older kernels slow a filtered process down, to protect it from Spectre."""
_INSTRUCTION_BYTES = 8


def main(address: str, tracer: str, *command: str) -> None:
    try:
        _submit(address, int(tracer))
        for number in (signal.SIGPIPE, signal.SIGXFSZ):  # which Python ignores
            signal.signal(number, signal.SIG_DFL)
        os.environ.update(sanitizers.for_tracer(os.environ))
        os.execv(command[0], command)
    except OSError as error:
        print(error.strerror or error, file=sys.stderr)
        sys.exit(FAILED)


def _submit(address: str, tracer: int) -> None:
    """The tracer responds with the number of seccomp(2) and the filter, or with a zero and its error. A
    second message has the default values of variables."""
    libc = ctypes.CDLL(None, use_errno=True)
    libc.prctl(*map(ctypes.c_ulong, (_SET_PTRACER, tracer, 0, 0, 0)))  # it fails where Yama is not in the way
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as connection:
        connection.connect(f"\0{address}")
        response = connection.recv(1 << 16)
        for variable in connection.recv(1 << 16).decode().split():
            os.environ.setdefault(*variable.split("=", 1))
    seccomp, program = int.from_bytes(response[:2], "little"), response[2:]
    if not seccomp:
        raise OSError(program.decode() or "the tracer has exited")
    install_filter(seccomp, program)


def install_filter(seccomp: int, program: bytes) -> None:
    """`seccomp` is the number of that call. Raises OSError."""
    libc = ctypes.CDLL(None, use_errno=True)
    code = ctypes.create_string_buffer(program)
    described = struct.pack("HP", len(program) // _INSTRUCTION_BYTES, ctypes.addressof(code))

    def install(flags: int) -> int:
        failed = libc.syscall(*map(ctypes.c_long, (seccomp, _SET_FILTER, flags)), described)
        return ctypes.get_errno() if failed else 0

    error = install(_ALLOW_SPECULATION)
    if error == errno.EACCES:  # only root may keep the right to run setuid programs
        libc.prctl(*map(ctypes.c_ulong, (_SET_NO_NEW_PRIVILEGES, 1, 0, 0, 0)))
        error = install(_ALLOW_SPECULATION)
    if error:
        raise OSError(f"seccomp: {os.strerror(error)}")
