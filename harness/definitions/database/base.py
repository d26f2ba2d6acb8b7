"""The interface between the harness and a system under test on hosts.

A node consists of one or more daemons. The system describes them, and reports when a node serves; the harness
starts, signals and watches them, and injects faults into their disks and clocks. All files of a node lie
below `Site.home` on its host.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, Protocol, runtime_checkable

import trio

from stormcellar.harness.core.interfaces.calls import Caller
from stormcellar.harness.core.interfaces.cluster import ClusterError, NotSent, Session
from stormcellar.harness.hosts.ssh.connection import Connection
from stormcellar.harness.hosts.ssh.errors import RemoteError
from stormcellar.harness.hosts.ssh.shell import Completed

DIAL_LIMIT_S: Final = 1.0


@dataclass(frozen=True, slots=True)
class Site:
    """A node's host, its IP `address` for other nodes and clients, and `home`, the absolute path of its
    directory. `begins`: whether it belongs to the initial cluster, and is not a spare. `mounts_of` is a
    process whose private mounts the commands are to see."""

    node: str
    host: Connection
    address: str
    home: str
    begins: bool
    mounts_of: int | None = None

    async def run(self, words: Sequence[str], stdin: bytes = b"") -> Completed:
        """Runs a command on the host as root. Raises `ClusterError`, also for an exit status other than 0."""
        if self.mounts_of is not None:
            words = ["nsenter", "--target", str(self.mounts_of), "--mount", "--wd=.", "--", *words]
        try:
            return await self.host.run(words, sudo=True, stdin=stdin)
        except RemoteError as error:
            raise ClusterError(str(error)) from None

    async def dial(self, port: int, limit_s: float = DIAL_LIMIT_S) -> trio.SocketStream:
        """Opens a TCP connection to the node from the clients' network; a lab's hosts cannot be reached from
        elsewhere. Raises `NotSent`."""
        try:
            dial = self.host.host.dial
            sock = await trio.to_thread.run_sync(dial, self.address, port, limit_s, abandon_on_cancel=True)
        except OSError as error:
            raise NotSent(f"{self.node}: {error.strerror or error}") from None
        sock.setblocking(False)
        return trio.SocketStream(trio.socket.from_stdlib_socket(sock))


@dataclass(frozen=True, slots=True)
class Daemon:
    """A process that runs as root, in the foreground; both its outputs go to the file `log` (absolute)."""

    name: str
    argv: tuple[str, ...]
    log: str
    env: Mapping[str, str] = field(default_factory=dict)


class System(Protocol):
    """The description of a system under test."""

    name: str
    role_names: tuple[str, ...]
    """The roles that a node may have."""
    begins_anew: bool
    """Whether a node that lost all its data may be started again under its name, without breaking a promise
    of the system."""
    port: int
    """The port for clients. All connections to it from other addresses than the nodes' count as clients."""

    async def setup(self, site: Site, sites: Sequence[Site]) -> None:
        """Installs missing software on the host, and writes the node's configuration. `Site.home` exists and
        is empty; no daemon may run afterwards. Raises `ClusterError`. It is cancelled when it takes too long,
        and so is `teardown`."""
        ...

    def daemons(self, site: Site) -> tuple[Daemon, ...]:
        """The node's daemons, in the order of their start."""
        ...

    def data(self, site: Site) -> str:
        """The absolute path of the directory below `home` that holds all persistent data of the node."""
        ...

    async def connect(self, site: Site) -> Session | Caller:
        """Raises `NotSent` if the node cannot be reached. The session also raises it for requests that the
        system does not support."""
        ...

    async def serves(self, site: Site) -> bool:
        """Whether the node serves requests now; called repeatedly after a start."""
        ...

    async def roles(self, sites: Sequence[Site], running: Sequence[str]) -> Mapping[str, tuple[str, ...]]:
        """The nodes that have each role, as far as known. `running`: the nodes that run. Raises
        `ClusterError` if the roles cannot be determined."""
        ...

    def logs(self, site: Site) -> tuple[str, ...]:
        """Absolute paths of files on the host that are fetched after a run."""
        ...

    async def teardown(self, site: Site) -> None:
        """Removes software that `setup` installed outside `home`, unless it was there before, or is below
        `/srv/stormcellar` for use by the next run. No daemon runs."""
        ...


@runtime_checkable
class TellsTime(Protocol):
    """An optional part of a `System`: the clock that decides whether a clock fault took effect."""

    async def time(self, site: Site) -> float | None:
        """The node's own wall clock in seconds since 1970; a whole number is assumed to be truncated. The
        time is unknown after None, `NotSent`, `Lost` or `ClusterError`."""
        ...
