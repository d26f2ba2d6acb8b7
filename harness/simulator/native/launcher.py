"""Starts real servers for the simulator, as the fork server starts Python programs."""

from __future__ import annotations

import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from stormcellar.harness.cluster.c_libraries import SERVER_LIBRARY, preloading
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.simulator.native.binaries import why_uncontrollable
from stormcellar.harness.simulator.native.server import Server, refusal
from stormcellar.harness.simulator.protocol.order import Order
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

LIBRARY: Final = SERVER_LIBRARY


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
        if act := why_uncontrollable(Path(found)):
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
