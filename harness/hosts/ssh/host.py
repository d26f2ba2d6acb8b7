"""A host's address, login, and known keys."""

from __future__ import annotations

import re
import socket
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, Literal

Dial = Callable[[str, int, float], socket.socket]
"""Returns a socket connected to an address and port within some seconds, or raises `OSError`. Called in a
thread."""

HostKeys = Literal["strict", "accept-new", "any"]
"""`strict`: only a known key. `accept-new`: also the first key of an unknown host, which becomes known.
`any`: any key the host shows (for a throw-away VM)."""

NAME: Final = re.compile(r"[A-Za-z0-9]([A-Za-z0-9_.-]{0,61}[A-Za-z0-9])?\Z")
"""Valid names of hosts, which appear in file names and on command lines."""
PLACE: Final = re.compile(
    r"(?:(?P<user>[^@\s]+)@)?(?:\[(?P<v6>[^\]]+)\]|(?P<address>[^\[\]@:\s]+))(?::(?P<port>[0-9]{1,5}))?\Z"
)
"""user@address:port, of which only the address is needed."""
_WORD: Final = re.compile(r"[^\s/,#\"'@-][^\s/,#\"']*\Z")
"""A plausible address or user; excludes options and typing errors."""


def direct(address: str, port: int, timeout_s: float) -> socket.socket:
    """A `Dial` in the harness' own network namespace."""
    return socket.create_connection((address, port), timeout=timeout_s)


@dataclass(frozen=True, slots=True)
class Host:
    """Authentication tries the key files `keys`, then the other keys of the SSH agent if `agent` (a path
    selects the agent that listens there) and not `only_named_keys`, then the password. `certificates` are for
    keys from any of these; those named `KEY-cert.pub` are found without.

    `known_as`: the host's name in `known_hosts` files, if not its address and port. New keys are added to the
    first of these files, with a hashed name if `hash_names`. Keys in the file `revoked_keys` are refused.

    SSH connects by `dial`, from the jump host `via`, or through the program `proxy_command` if they are set.
    Other connections to the host always use `dial`, or are made by a thread that has called `enter`."""

    name: str
    address: str
    port: int = 22
    user: str = "root"
    keys: tuple[Path, ...] = ()
    certificates: tuple[Path, ...] = ()
    agent: bool | Path = True
    only_named_keys: bool = False
    password: str | None = field(default=None, repr=False)
    known_hosts: tuple[Path, ...] = (Path("~/.ssh/known_hosts"), Path("/etc/ssh/ssh_known_hosts"))
    host_keys: HostKeys = "strict"
    hash_names: bool = False
    revoked_keys: Path | None = None
    known_as: str = ""
    via: Host | None = None
    proxy_command: str = ""
    dial: Dial = direct
    enter: Callable[[], None] = lambda: None

    def __post_init__(self) -> None:
        if not NAME.match(self.name):
            raise ValueError(
                f"{self.name!r} is not a valid host name: use letters and digits, with - _ . inside"
            )
        for what, word in (("address", self.address), ("user", self.user)):
            if not (_WORD.match(word) and word.isprintable()):
                raise ValueError(f"{word!r} is not a valid {what}")
        if not 1 <= self.port <= 65535:
            raise ValueError(f"{self.port} is not a port from 1 to 65535")

    @property
    def jump_hosts(self) -> tuple[Host, ...]:
        """The jump hosts on the way, the nearest to this host first."""
        return () if self.via is None else (self.via, *self.via.jump_hosts)

    @property
    def place(self) -> tuple[object, ...]:
        """Equal for two names of one host. Hosts behind different jump hosts may have the same address."""
        return (self.address, self.port, *[(jump.address, jump.port) for jump in self.jump_hosts])
