"""Starts real servers for the simulator, as the fork server starts Python programs."""

from __future__ import annotations

import mmap
import os
import shutil
import stat
import struct
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from stormcellar.harness.cluster.base import ClusterError
from stormcellar.harness.simulator.machine import SERVER_LIBRARY, preloading
from stormcellar.harness.simulator.native.server import Server, refusal
from stormcellar.harness.simulator.protocol.order import Order

LIBRARY: Final = SERVER_LIBRARY
ELF_64: Final = b"\x7fELF\x02\x01"
PT_INTERP: Final = 3
GO_MARK: Final = b"\xff Go buildinf:"


class Launcher:
    """`scratch` is a directory of the run for the library and for shared memory."""

    def __init__(self, scratch: Path) -> None:
        self._scratch = scratch
        self._servers: dict[int, Server] = {}

    def check(self, program: str, path: str | None, cwd: str) -> None:
        """Raises `ClusterError` if the library could not take control of this program."""
        found = shutil.which(Path(cwd, program) if "/" in program else program, path=path)
        if found is None:
            raise ClusterError(f"cannot run {program}: there is no such program")
        if act := _why_uncontrollable(Path(found)):
            raise refusal(program, act)
        preloading(LIBRARY, self._scratch)
        self._scratch.chmod(0o711)  # the server may become another user

    def start(self, order: Order, fds: Sequence[int] = ()) -> tuple[int, Any]:
        """Returns the process id, and the link to the server, which waits for its first turn."""
        server = Server(order, preloading(LIBRARY, self._scratch), self._scratch)
        self._servers[server.process.pid] = server
        return server.process.pid, server

    def is_syncing(self, home: str) -> bool:
        """Whether a server in this directory is in a sync. After a start, it is then still recovering."""
        return any(server.home == home and server.disk.is_syncing for server in self._servers.values())

    def status(self, pid: int) -> int:
        """The exit status of a server that has exited; negative for a signal."""
        return self._servers.pop(pid).process.wait()

    def load(self, modules: Sequence[str], env: Mapping[str, str]) -> None:
        """Only Python programs have modules to share."""


def _why_uncontrollable(program: Path) -> str:
    """Completes the sentence "The program ..." if the library would not see its system calls."""
    with program.open("rb") as file:
        if (head := file.read(len(ELF_64))) != ELF_64:
            return "is built for another kind of processor" if head.startswith(ELF_64[:4]) else ""
        status = program.stat()
        if (status.st_mode & stat.S_ISUID and status.st_uid != os.getuid()) or (
            status.st_mode & stat.S_ISGID and status.st_gid != os.getgid()
        ):
            return "runs with the rights of another user, and so ignores LD_PRELOAD"
        with mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as data:
            first, size, count = struct.unpack_from("<Q14xHH", data, 32)
            if PT_INTERP not in [struct.unpack_from("<I", data, first + i * size)[0] for i in range(count)]:
                return "is linked statically and calls the kernel directly"
            return "is written in Go and calls the kernel directly" if data.find(GO_MARK) >= 0 else ""
