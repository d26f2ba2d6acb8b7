"""Finds the process that listens on a port, or holds a lock file, if this user may see it."""

from __future__ import annotations

import os
import struct
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

if sys.platform != "win32":
    import fcntl

_LISTENS: Final = "0A"
"""The state of a listening socket in /proc/net/tcp."""


def port_owner(port: int) -> str:
    """The process that listens on the TCP port, as "process 7 (name)"; empty: not found."""
    sockets: set[str] = set()
    for table in ("tcp", "tcp6"):
        with suppress(OSError):
            for line in Path("/proc/net", table).read_text().splitlines()[1:]:
                _, local, _, state, *rest = line.split()
                if state == _LISTENS and int(local.rpartition(":")[2], 16) == port:
                    sockets.add(f"socket:[{rest[5]}]")
    for process in Path("/proc").glob("[0-9]*") if sockets else ():
        with suppress(OSError):
            if any(os.readlink(descriptor) in sockets for descriptor in (process / "fd").iterdir()):
                return f"process {process.name} ({(process / 'comm').read_text(errors='replace').strip()})"
    return ""


def lock_owner(lock: Path) -> int | None:
    """The id of the process that holds a POSIX lock on the file; None: not locked, or not known."""
    if sys.platform != "linux":
        return None
    form = "hhqqi4x"  # struct flock: type, whence, start, length, process
    try:
        with lock.open("rb") as file:
            held = fcntl.fcntl(file, fcntl.F_GETLK, struct.pack(form, fcntl.F_WRLCK, os.SEEK_SET, 0, 0, 0))
    except OSError:
        return None
    kind, _, _, _, process = struct.unpack(form, held)
    return None if kind == fcntl.F_UNLCK else int(process)
