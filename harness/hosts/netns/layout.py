"""The names, addresses and paths of a lab. Pure.

All labs use the same addresses, since no lab can reach another one or the machine's own network. Inside a
lab, its directory is mounted at `/run`; on each host, that host's part of it is.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from msgspec import Struct

from stormcellar.errors import Failed

RUNTIME: Final = Path("/run/stormcellar")
"""The directory of all labs. Like a lab, it does not survive a reboot."""
DEFAULT_NAME: Final = "lab"
HOSTS_MAX: Final = 100
CLIENT: Final = "client"
"""The namespace from which the harness connects."""
PREFIX: Final = 24
_NETWORK: Final = "10.77.0"
MACHINES_MAX: Final = 99
_CLIENT_ADDRESS: Final = f"{_NETWORK}.254"
NAME: Final = re.compile(r"[a-z0-9]([a-z0-9-]{0,30}[a-z0-9])?\Z")


class LabError(Failed):
    """A lab cannot be brought up, found or taken down. The message is one sentence."""


class LabHost(Struct, frozen=True):
    name: str
    address: str


class LabLayout(Struct, frozen=True):
    """`directory` has the lab's files, as seen from outside. `machines`: the hosts are virtual machines, not
    namespaces."""

    name: str
    directory: Path
    hosts: tuple[LabHost, ...]
    machines: bool = False

    @property
    def stations(self) -> tuple[LabHost, ...]:
        """Everything that is connected to the switch."""
        return (*self.hosts, LabHost(CLIENT, _CLIENT_ADDRESS))

    @property
    def identity(self) -> Path:
        return self.directory / "id_ed25519"

    @property
    def known_hosts(self) -> Path:
        return self.directory / "known_hosts"

    @property
    def ssh_config(self) -> Path:
        return self.directory / "ssh_config"

    @property
    def log(self) -> Path:
        return self.directory / "log"

    def host_directory(self, host: LabHost) -> Path:
        return self.directory / "hosts" / host.name


def layout_of(name: str, count: int, runtime: Path, machines: bool = False) -> LabLayout:
    """A layout with hosts n1, n2, ... Virtual machines have the addresses of `vagrant/Vagrantfile`. Raises
    `LabError`."""
    most, kind = (MACHINES_MAX, "virtual machines") if machines else (HOSTS_MAX, "hosts")
    if not 1 <= count <= most:
        raise LabError(f"a lab has 1 to {most} {kind}, not {count}")
    network, before_first = ("192.168.60", 100) if machines else (_NETWORK, 0)
    hosts = tuple(LabHost(f"n{i}", f"{network}.{before_first + i}") for i in range(1, count + 1))
    return LabLayout(name, directory_of(name, runtime), hosts, machines)


def directory_of(name: str, runtime: Path) -> Path:
    """Raises `LabError`."""
    if not NAME.match(name):
        raise LabError(
            f"{name!r} is not a valid lab name: use up to 32 lower-case letters and digits, with - inside"
        )
    return runtime / "labs" / name
