"""Starts simulated processes by forking a Python process that has already loaded their libraries."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from tempfile import TemporaryFile
from typing import Final, Protocol

import stormcellar
from stormcellar.harness.cluster.c_libraries import fixed_addresses, not_loaded
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.core.runner.signals import abandonment
from stormcellar.harness.simulator.inside.link import Link
from stormcellar.harness.simulator.protocol import journal
from stormcellar.harness.simulator.protocol.order import Order

SOURCES: Final = Path(stormcellar.__file__).parent.parent
START: Final = (
    "import sys; sys.path.append(sys.argv[1]); import stormcellar; sys.path.pop(); "
    "from stormcellar.harness.simulator.inside.start import main; main(*map(int, sys.argv[2:]))"
)
"""`SOURCES` does not stay on the path, because it may be the harness's site-packages, whose libraries would
hide those of the program's interpreter."""
STUCK_S: Final = 60.0
"""The real time within which a process must wait or exit. After that, it counts as stuck."""

Shortcuts = dict[str, tuple[list[str], list[str]]]
"""The results of `watched_imports.share`, by a digest of all that a server had been asked to import. They
spare the next server the search for what it can share, and lead to the same modules."""


class Starter(Protocol):
    """What starts simulated processes: a `ForkServer`, or a `native.launcher.Launcher` for real servers."""

    def start(self, order: Order, fds: Sequence[int] = ()) -> tuple[int, Link]: ...
    def status(self, pid: int) -> int: ...
    def load(self, modules: Sequence[str], env: Mapping[str, str]) -> None: ...


def link_at(fd: int) -> Link:
    """The connection to a process, by a descriptor that has just arrived."""
    own = socket.socket(fileno=fd)
    own.set_inheritable(False)
    own.settimeout(STUCK_S)
    return Link(own)


class ForkServer:
    """`python`: the interpreter of the programs. `env` must preload the C libraries. `has_fixed_addresses`:
    False where the system does not allow it, so that programs may iterate over sets of objects in another
    order each time."""

    def __init__(
        self, python: str = sys.executable, env: Mapping[str, str] = {}, shortcuts: Shortcuts | None = None
    ) -> None:
        self._shortcuts = {} if shortcuts is None else shortcuts
        self._asked = python
        ours, theirs = socket.socketpair()
        self._journal = TemporaryFile()  # noqa: SIM115 -- `close` closes it
        fds = theirs.fileno(), self._journal.fileno()
        own = {"PYTHONHASHSEED": "0", "STORMCELLAR_ISOLATION": f"{journal.RULE}/proc/self/fd/{fds[1]}"}
        try:
            with fixed_addresses() as self.has_fixed_addresses:
                self._process = subprocess.Popen(
                    [python, "-S", "-P", "-c", START, str(SOURCES), *map(str, fds)],
                    pass_fds=fds,
                    env={**os.environ, **env, **own},
                    stdin=subprocess.DEVNULL,
                    start_new_session=True,  # or Ctrl-C would end it before the search has stopped
                )
        except OSError as error:
            self._journal.close()
            raise ClusterError(f"cannot run {python}: {error.strerror}") from None
        theirs.close()
        self._socket = ours
        self._link = Link(ours)
        self._is_checked = False
        self._loaded: set[str] = set()
        self._pending: list[tuple[list[str], list[str], list[str]]] = []
        self.pids = [self._process.pid]
        """Each import continues in a fork, for which its parent waits. The last one serves."""

    def start(self, order: Order, fds: Sequence[int] = ()) -> tuple[int, Link]:
        """The process id, and the connection to the process, which waits for its first turn. `fds` are the
        real descriptors that it inherits."""
        try:
            if not self._is_checked:
                self._link.send(("check", None))
                if why := self._link.receive():
                    raise not_loaded(why)
                self._is_checked = True
            while self._pending:
                self._import(*self._pending.pop(0))
            self._link.send(("start", tuple(order)), fds)
            pid = self._link.receive()
        except (EOFError, ConnectionError):
            raise ClusterError("the interpreter of the simulated programs has ended") from None
        return pid, link_at(*self._link.take_fds())

    def _import(self, names: list[str], services: list[str], variables: list[str]) -> None:
        self._asked = sha256(ascii((self._asked, names, services, variables)).encode()).hexdigest()
        self._link.send(("import", (*self._shortcuts.get(self._asked, (names, services)), variables)))
        try:
            with abandonment:
                pid, self._shortcuts[self._asked] = self._link.receive()
        except KeyboardInterrupt:  # it would not notice our absence until it has imported everything
            os.killpg(self._process.pid, signal.SIGKILL)
            self._process.wait()
            raise
        self.pids += [pid] * (pid not in self.pids)

    def status(self, pid: int) -> int:
        """The exit status of a process that has ended; negative for a signal."""
        if self._process.returncode is not None:
            return -signal.SIGKILL
        self._link.send(("status", pid))
        status: int = self._link.receive()
        return status

    def load(self, modules: Sequence[str], env: Mapping[str, str]) -> None:
        """Imports the libraries of a process with this environment, so that later processes inherit them."""
        self.share(modules, (), [name for name, value in env.items() if os.environ.get(name) != value])

    def share(self, modules: Sequence[str], services: Collection[str], variables: Collection[str]) -> None:
        """Imports what it can of these modules before the next start (`inside/watched_imports.py`)."""
        if new := [name for name in modules if name not in self._loaded]:
            self._loaded.update(new)
            self._pending.append((new, sorted(services), sorted(variables)))

    def journal(self) -> bytes:
        """The files and variables that the server has used (`protocol/journal.py`)."""
        self._journal.seek(0)
        return self._journal.read()

    def close(self) -> None:
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)  # the forked workers of a search have copies of it
        self._socket.close()
        self._process.wait()
        self._journal.close()
