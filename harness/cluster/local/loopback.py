"""The addresses of nodes on loopback.

On Linux all of 127.0.0.0/8 is loopback. Each run takes a network of its own there, so each node has its own
address with the database's own ports, and runs at the same time do not meet. Where there is only 127.0.0.1,
as on macOS, or another program listens at the port on all addresses, nodes have ports of their own.
"""

from __future__ import annotations

import os
import random
import secrets
import socket
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Final, NamedTuple

from stormcellar.harness.cluster.local.relay import Route
from stormcellar.harness.cluster.local.socket_owner import Address
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.definitions.database.node import Node

HOST: Final = "127.0.0.1"
PORTS: Final = range(20_000, 32_000)
"""Below the ports that Linux uses for outgoing connections, so that a stopped node's port remains free."""
BEHIND: Final = 100
"""The last number of a node's address and that of its programs' are apart by this."""
TRIES: Final = 5


class Place(NamedTuple):
    """`node`: a node as others see it, through its relay if it has one. `own`: as its command line does."""

    node: Node
    own: Node
    routes: tuple[Route, ...]


def fixed_ports(names: Sequence[str], ports: Sequence[int], homes: Path, relayed: bool = True) -> list[Place]:
    """Places for nodes of a database that has these ports, the one for clients first. Raises
    `ClusterError`."""
    error = ""
    for places in _candidates(names, ports, homes, relayed):
        try:
            with ExitStack() as held:
                for place in places:
                    for address in {address for route in place.routes for address in route}:
                        held.enter_context(_bound(address))
            return places
        except OSError as refused:
            error = refused.strerror or str(refused)
    raise ClusterError(f"no loopback address is free for the ports {', '.join(map(str, ports))}: {error}")


def _candidates(
    names: Sequence[str], ports: Sequence[int], homes: Path, relayed: bool
) -> Iterator[list[Place]]:
    def place(name: str, host: str, listen: str, shift: int = 0) -> Place:
        node = Node(name, host, ports[0] + shift, str(homes / name), listen, shift)
        routes = [Route((host, port + shift), (listen, port + shift)) for port in ports]
        return Place(node, node, tuple(routes))

    for _ in range(TRIES):
        network = f"127.{random.randint(1, 254)}.{random.randint(0, 255)}"
        behind = BEHIND if relayed else 0
        yield [place(name, f"{network}.{i}", f"{network}.{i + behind}") for i, name in enumerate(names, 1)]
    for _ in range(TRIES):
        shifts = [random.randrange(1, (1 << 16) - max(ports)) for _ in names]
        listen = "::1" if relayed else HOST
        yield [place(name, HOST, listen, shift) for name, shift in zip(names, shifts, strict=True)]


def free_ports(count: int) -> list[int]:
    """Distinct free ports on loopback from `PORTS`. Raises `ClusterError`. Each worker of pytest-xdist has
    its own share, since the port of a stopped node is free but still needed."""
    worker = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
    workers = int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1"))
    ports = PORTS[worker % workers :: workers]
    found: list[int] = []
    with ExitStack() as held:
        for _ in range(100 * count):
            if len(found) == count:
                return found
            port = secrets.choice(ports)
            try:
                held.enter_context(_bound((HOST, port)))
                found.append(port)
            except OSError:
                pass
    raise ClusterError(f"there are no {count} free ports from {PORTS.start} to {PORTS.stop}")


def own_ports(names: Sequence[str], homes: Path, relayed: bool = True) -> list[Place]:
    """Places for nodes whose programs get a port by their command lines, and may listen on all addresses.
    Raises `ClusterError`."""
    ports = free_ports((1 + relayed) * len(names))
    return [
        Place(
            Node(name, HOST, front, str(homes / name)),
            Node(name, HOST, behind, str(homes / name)),
            (Route((HOST, front), (HOST, behind)),),
        )
        for name, front, behind in zip(names, ports[: len(names)], ports[-len(names) :], strict=True)
    ]


def _bound(address: Address) -> socket.socket:
    """A socket that holds the address. Raises OSError."""
    found = socket.socket(socket.AF_INET6 if ":" in address[0] else socket.AF_INET)
    try:
        found.bind(address)
    except OSError:
        found.close()
        raise
    return found
