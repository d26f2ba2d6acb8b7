"""Runs a command apart from the user's own servers: `python isolation.py COMMAND...`.

A reproducer has the text of a description's `request_in_shell`, which may name a server by its usual
address, by its socket file or by the name of its process. So the command gets a network with only loopback
and a table of processes of its own, and the machine's socket files are covered. That needs no root where
Linux lets users make namespaces. This program imports only the standard library, so that it starts quickly.
"""

from __future__ import annotations

import ctypes
import fcntl
import os
import signal
import socket
import struct
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Final, NoReturn

NEW_MOUNTS, NEW_IPC, NEW_USERS, NEW_PIDS, NEW_NETWORK = 0x20000, 0x8000000, 0x10000000, 0x20000000, 0x40000000
RESTRICTED, BIND, RECURSIVE, PRIVATE = 0xE, 0x1000, 0x4000, 0x40000
SET_DEATH_SIGNAL: Final = 1
SET_INTERFACE_FLAGS, UP = 0x8914, 0x1
CANNOT_TELL: Final = 125


def isolated(command: Sequence[str]) -> list[str]:
    """The command line that runs this command in isolation, or else not at all."""
    return [sys.executable, "-IS", __file__, *command]


@cache
def why_impossible() -> str:
    """The reason if this machine cannot isolate a command."""
    if sys.platform != "linux":
        return "only Linux has network namespaces"
    done = subprocess.run(isolated(["true"]), capture_output=True, text=True, check=False)
    return (done.stderr.strip() or f"exit status {done.returncode}") if done.returncode else ""


def main(command: Sequence[str]) -> NoReturn:
    """The kernel kills all processes in the namespace once its first one has exited."""
    signal.signal(signal.SIGTERM, lambda *_: None)  # the command gets it too, and cleans up
    try:
        _call("prctl", SET_DEATH_SIGNAL, signal.SIGKILL, 0, 0, 0)
        _leave_machine()
        if first := os.fork():
            _exit_like(first)
        _call("prctl", SET_DEATH_SIGNAL, signal.SIGKILL, 0, 0, 0)
        _mount("proc", "/proc", "proc", RESTRICTED)
        _exit_like(os.posix_spawnp(command[0], list(command), os.environ, setsigdef=[signal.SIGPIPE]))
    except OSError as error:
        print(error.strerror, file=sys.stderr)
        sys.exit(CANNOT_TELL)


def _leave_machine() -> None:
    """Root gets no namespace of users, because a server could not become another user in one."""
    sockets, user, group = _socket_files(), os.geteuid(), os.getegid()
    _call("unshare", NEW_NETWORK | NEW_MOUNTS | NEW_IPC | NEW_PIDS | (NEW_USERS if user else 0))
    if user:
        Path("/proc/self/setgroups").write_text("deny")
        Path("/proc/self/uid_map").write_text(f"{user} {user} 1")
        Path("/proc/self/gid_map").write_text(f"{group} {group} 1")
    _mount("none", "/", "", RECURSIVE | PRIVATE)
    for path in sockets:
        with suppress(FileNotFoundError):  # its server has just stopped
            _mount(os.devnull, path, "", BIND)
    with socket.socket() as handle:
        fcntl.ioctl(handle, SET_INTERFACE_FLAGS, struct.pack("16sH22x", b"lo", UP))


def _socket_files() -> set[str]:
    """Those of this network that we could reach."""
    files = set()
    for line in Path("/proc/net/unix").read_bytes().splitlines():
        path = os.fsdecode(line.split(maxsplit=7)[-1])
        with suppress(OSError):
            if path.startswith("/") and Path(path).is_socket():
                files.add(path)
    return files


def _exit_like(child: int) -> NoReturn:
    """Reaps any orphans until the child has exited."""
    while (exited := os.wait())[0] != child:
        pass
    status = os.waitstatus_to_exitcode(exited[1])
    os._exit(status if status >= 0 else 128 - status)


def _mount(source: str, target: str, kind: str, flags: int) -> None:
    _call("mount", *map(os.fsencode, (source, target, kind)), ctypes.c_ulong(flags), None)


def _call(name: str, *arguments: object) -> None:
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*arguments):
        number = ctypes.get_errno()
        raise OSError(number, f"{name}: {os.strerror(number)}")


if __name__ == "__main__":
    main(sys.argv[1:])
