"""The way from the clients to a container.

Clients write, so an address must never be a guess: at `127.0.0.1:5432` there may be the user's own database.
An address is used only if the engine has named it. Unless it is on a bridge of this machine, a connection
that sends nothing must also be seen to arrive in the container first.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from ipaddress import IPv6Address, ip_address
from typing import Final, NamedTuple

import trio

from stormcellar.harness.cluster.containers.container import Container
from stormcellar.harness.cluster.containers.helper import Command, Helper
from stormcellar.harness.cluster.real_nodes import source_towards
from stormcellar.harness.core.interfaces.cluster import ClusterError
from stormcellar.harness.definitions.database.node import Node

LISTEN: Final = "0A"
ESTABLISHED: Final = "01"
"""States in /proc/net/tcp."""
DIAL_S: Final = 3.0
LOOKS: Final = 5
LOOK_AGAIN_S: Final = 0.3


class Route(NamedTuple):
    """`sources`: the addresses from which the container sees the clients come. They are empty as long as it
    is not certain that `node` leads to the container."""

    node: Node
    sources: tuple[str, ...] = ()


class Socket(NamedTuple):
    address: str
    port: int
    peer: str
    peer_port: int
    state: str

    @property
    def serves_others(self) -> bool:
        return self.state == LISTEN and not ip_address(self.address).is_loopback


def route_to(name: str, container: Container, port: int, remote_host: str) -> Route:
    """The container's own address if this machine is in its network, and otherwise its published ports.
    `container` is the running owner of the node's network. Raises `ClusterError` if there is no way."""
    for attachment in () if remote_host else container.attachments:
        with suppress(OSError):
            if ip_address(source := source_towards(attachment.address)) in attachment.network:
                return Route(Node(name, attachment.address, port), (source,) * (source == attachment.gateway))
    if port not in container.bound:
        place = f"on {remote_host}" if remote_host else "at an address that this machine cannot reach"
        place = place if container.attachments else "in no network"
        raise ClusterError(
            f"clients cannot reach {name}, because it is {place} and does not publish port {port}: add "
            f'`ports: ["{port}"]` to it, or leave it out of --clients'
        )
    bound = container.bound[port]
    if remote_host and bound and ip_address(bound).is_loopback:
        raise ClusterError(
            f"clients cannot reach {name}, because it publishes port {port} only at {bound} of "
            f"{remote_host}: publish it without an address, or run the harness on that machine"
        )
    published = tuple([pair for pair in container.ports if container.bound[pair[0]] in ("", bound)])
    return Route(Node(name, bound or remote_host or "127.0.0.1", dict(published)[port], published=published))


async def confirm(
    helper: Helper, container: Container, port: int, node: Node, peers: Collection[str]
) -> tuple[str, ...]:
    """Connects to `node`, and returns the addresses from which the container sees that connection come. It
    returns none while the container does not listen. `peers` are the addresses of the other containers.
    Raises `ClusterError` if the connection ends somewhere else."""
    before = await sockets(helper, container)
    if not any(one.port == port and one.state == LISTEN for one in before):
        return ()
    known = {(one.peer, one.peer_port) for one in before}
    stream = None
    with trio.move_on_after(DIAL_S), suppress(OSError):
        stream = await trio.open_tcp_stream(node.host, node.port)
    if stream is None:
        return ()
    async with stream:
        for _ in range(LOOKS):
            new = [one for one in await sockets(helper, container) if (one.peer, one.peer_port) not in known]
            if sources := {
                one.peer
                for one in new
                if one.port == port
                and one.peer not in peers
                and (one.state == ESTABLISHED or not ip_address(one.peer).is_loopback)
            }:
                return tuple(sorted(sources))
            await trio.sleep(LOOK_AGAIN_S)
    if not any(one.port == port and one.serves_others for one in before):
        return ()  # it may listen for others later, as MongoDB's image does after its initialization
    raise ClusterError(
        f"a connection to {node.address} did not arrive in the container of {node.name}, so another program "
        "answers there, and clients will not write to it: run the harness on the engine's machine"
    )


async def sockets(helper: Helper, container: Container) -> list[Socket]:
    """The TCP sockets in the network of a container, or none if it does not run."""
    (table,) = await helper.enter([Command(container, "sh -c 'cat /proc/net/tcp /proc/net/tcp6 || true'")])
    return parse_sockets(table)


def parse_sockets(table: str) -> list[Socket]:
    rows = [row for line in table.splitlines() if len(row := line.split()) > 3 and row[0][:-1].isdigit()]
    return [Socket(*_endpoint(row[1]), *_endpoint(row[2]), row[3]) for row in rows]


def _endpoint(text: str) -> tuple[str, int]:
    """The kernel prints an address as 32-bit words in the machine's byte order."""
    digits, _, port = text.partition(":")
    address = ip_address(
        b"".join([bytes.fromhex(digits[at : at + 8])[::-1] for at in range(0, len(digits), 8)])
    )
    return str((isinstance(address, IPv6Address) and address.ipv4_mapped) or address), int(port, 16)
