"""The names and addresses of hosts, as a simulated process sees them."""

from __future__ import annotations

import socket
from typing import Any

from stormcellar.harness.simulator.inside.kernel import kernel


def getaddrinfo(
    host: Any, port: Any, family: int = 0, type: int = 0, proto: int = 0, flags: int = 0
) -> list[Any]:
    address = kernel.resolve(host or ("" if flags & socket.AI_PASSIVE else "localhost"))
    place: tuple[Any, ...]
    if family == socket.AF_INET6 or (address == "::1" and family != socket.AF_INET):
        own = {"0.0.0.0": "::", "127.0.0.1": "::1"}.get(address, address)
        family, place = socket.AF_INET6, (own if ":" in own else f"::ffff:{own}", _service(port), 0, 0)
    else:  # one socket serves both families, so "::" is the same as "0.0.0.0"
        own = {"::": "0.0.0.0", "::1": "127.0.0.1"}.get(address, address)
        family, place = socket.AF_INET, (own, _service(port))
    kinds = [(socket.SOCK_STREAM, 6), (socket.SOCK_DGRAM, 17)]
    return [(family, kind, protocol, "", place) for kind, protocol in kinds if type in (0, kind)]


def _service(port: Any) -> int:
    if port is None:
        return 0
    try:
        return int(port)
    except ValueError:
        return socket.getservbyname(port)


def _name_of(address: object) -> str:
    if address in ("127.0.0.1", "::1"):
        return "localhost"
    return next((name for name, own in kernel.hosts.items() if own == address), str(address))


def _name_info(address: Any, flags: int) -> tuple[str, str]:
    return address[0] if flags & socket.NI_NUMERICHOST else _name_of(address[0]), str(address[1])


def install() -> None:
    socket.getaddrinfo = getaddrinfo
    socket.gethostbyname = kernel.resolve
    socket.gethostbyname_ex = lambda name: (name, [], [kernel.resolve(name)])
    socket.gethostname = lambda: _name_of(kernel.address)
    socket.getfqdn = lambda name="": name or _name_of(kernel.address)
    socket.gethostbyaddr = lambda address: (_name_of(address), [], [address])
    socket.getnameinfo = _name_info
