"""The address that controls this host: the other end of the SSH connection that started the agent."""

from __future__ import annotations

import ipaddress
import os
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from stormcellar.harness.hosts.agent.context import HostError
from stormcellar.harness.hosts.agent.linux.proc import inspect_process


class ControllerAddress(NamedTuple):
    """The peer's address, and the local port it connected to."""

    address: str
    port: int


_known: ControllerAddress | None = None


def remember(process: int) -> None:
    """Use the SSH connection of this process from now on, also after the process has ended."""
    global _known
    _known = _above(process) or _known


def find_controller() -> ControllerAddress | None:
    """None if the agent was not started through SSH."""
    return _known or _above(os.getpid())


def _above(process: int) -> ControllerAddress | None:
    """Searches the process and its ancestors, since sudo clears the environment."""
    while process > 0:
        try:
            words = Path(f"/proc/{process}/environ").read_bytes().split(b"\0")
            process = inspect_process(process).parent
        except OSError:
            return None
        for word in words:
            name, _, connection = word.partition(b"=")
            if name == b"SSH_CONNECTION" and not connection.startswith(b"UNKNOWN"):  # sshd on a pipe
                address, _, _, port = connection.decode().split()
                return ControllerAddress(_plain(address), int(port))
    return None


def spare_controller(peers: Mapping[str, str]) -> None:
    """Raises `HostError` if one of these peers (addresses by name) is the controller."""
    controller = find_controller()
    for name, address in peers.items():
        if controller is not None and _plain(address) == controller.address:
            raise HostError(
                f"cannot drop packets from {name} ({address}): the harness controls this host from there"
            )


def _plain(address: str) -> str:
    """Converts IPv4-mapped IPv6 addresses to IPv4."""
    given = ipaddress.ip_address(address.partition("%")[0])
    return str(getattr(given, "ipv4_mapped", None) or given)
