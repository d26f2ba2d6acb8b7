"""The names and addresses of hosts, as a simulated process sees them."""

from __future__ import annotations

import socket
from typing import Any

from stormcellar.harness.simulator.inside.kernel import kernel


def getaddrinfo(
    host: Any, port: Any, family: int = 0, type: int = 0, proto: int = 0, flags: int = 0
) -> list[Any]:
    address = "0.0.0.0" if host is None and flags & socket.AI_PASSIVE else kernel.address_of(host)
    if host in ("0.0.0.0", "::"):
        address = "0.0.0.0"
    number = _service(port)
    kinds = [(socket.SOCK_STREAM, 6), (socket.SOCK_DGRAM, 17)]
    return [
        (socket.AF_INET, kind, protocol, "", (address, number))
        for kind, protocol in kinds
        if type in (0, kind)
    ]


def _service(port: Any) -> int:
    if port is None:
        return 0
    try:
        return int(port)
    except ValueError:
        return socket.getservbyname(port)


def _name_of(address: object) -> str:
    return next((name for name, own in kernel.hosts.items() if own == address), str(address))


def install() -> None:
    socket.getaddrinfo = getaddrinfo
    socket.gethostbyname = kernel.address_of
    socket.gethostname = lambda: _name_of(kernel.address)
    socket.getfqdn = lambda name="": name or _name_of(kernel.address)
    socket.gethostbyaddr = lambda address: (_name_of(address), [], [address])
    socket.getnameinfo = lambda address, flags: (_name_of(address[0]), str(address[1]))
