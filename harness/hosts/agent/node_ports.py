"""The TCP ports of a node, which no other program may have while the run uses them.

Clients write and faults administer, so whoever listens at a node's port gets harmed. We therefore check that
the node's own processes hold its listeners. While the node is down, we also reserve its ports, because
clients and peers keep connecting to them. A reserved port is bound but does not listen, so Linux refuses
connections as it does at a free port, and lets nobody else listen there.
"""

from __future__ import annotations

import os
import socket
import sys
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from pathlib import Path

from stormcellar.harness.hosts.agent.linux import sockets
from stormcellar.harness.hosts.agent.linux.sockets import Address, TakenPort, TcpSocket

CONNECT_S = 0.2
ENGINE_CLIENTS = ("docker", "podman")
"""A container's engine listens on behalf of these programs, and nothing in /proc connects the two."""


class NodePorts:
    """The node listens at `addresses`, and keeps its files below `directory`. If it `has_whole_host`, its
    ports count at all addresses but loopback, because that is where the run's firewall rules apply."""

    def __init__(self, addresses: Iterable[Address], directory: str, has_whole_host: bool = False) -> None:
        self._addresses = set(addresses)
        self._directory = directory
        self._has_whole_host = has_whole_host
        self._reserved: dict[Address, socket.socket] = {}
        self._own: set[TcpSocket] = set()
        """The listeners that are known to be the node's."""

    def reserve(self) -> bool:
        """Reserves those ports that are free, and returns whether it now has all. Other systems than Linux
        would let connections to a reserved port time out, so nothing is reserved there."""
        for address in self._addresses - self._reserved.keys() if sys.platform == "linux" else ():
            with suppress(OSError):
                self._reserved[address] = _bound(address)
        return len(self._reserved) == len(self._addresses)

    def release(self) -> None:
        while self._reserved:
            _, reserved = self._reserved.popitem()
            reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # a fork may still have a copy
            reserved.close()

    def is_held(self, port: int) -> bool:
        """Whether the port is reserved, or somebody listens there."""
        addresses = [*self._reserved, *[listener.local for listener in self._listeners()]]
        return any(held == port for _, held in addresses)

    def in_use(self) -> list[TakenPort]:
        """Everybody who listens at the ports, for a node that has no processes."""
        if sys.platform != "linux":
            return [TakenPort(*address) for address in sorted(self._addresses) if accepts(address)]
        return [sockets.taken_port(listener) for listener in self._listeners()]

    def taken(
        self, own_pids: Callable[[], Collection[int]], ignored: Collection[Address] = ()
    ) -> list[TakenPort]:
        """The listeners that are not the node's, apart from those at `ignored` addresses. `own_pids` finds
        its processes, and is only called if there is a new listener. Only Linux shows who listens, so the
        list is empty on other systems."""
        new = [one for one in self._listeners() if one not in self._own and one.local not in ignored]
        if new:
            files = {file for pid in own_pids() for file in sockets.open_files(pid)}
            self._own.update(listener for listener in new if listener.file in files)
        foreign = [one for one in new if one not in self._own and self._is_foreign(one, own_pids)]
        # A listener of the node seems to be nobody's if its process has exited in the meantime.
        return [sockets.taken_port(one) for one in foreign if one in self._listeners()]

    def _is_foreign(self, listener: TcpSocket, own_pids: Callable[[], Collection[int]]) -> bool:
        holders = sockets.holders(listener)
        own = own_pids()
        if any(pid in own or self._uses_directory(pid) for pid in holders) or _uses_engine(own):
            self._own.add(listener)
            return False
        if holders:
            return True
        # The node's server may run as a user whose processes we may not inspect.
        return all(sockets.open_files(pid) for pid in own)

    def _uses_directory(self, pid: int) -> bool:
        """Recognizes a server that has daemonized, and has overwritten its environment with a title."""
        if pid == os.getpid() or not self._directory:
            return False
        paths = sockets.open_files(pid)
        with suppress(OSError):
            paths.append(os.readlink(f"/proc/{pid}/cwd"))
            paths += Path(f"/proc/{pid}/cmdline").read_text(errors="replace").split("\0")
        names = (self._directory, os.path.realpath(self._directory))
        return any(f"{name}/" in f"{path}/" for name in names for path in paths)

    def _listeners(self) -> list[TcpSocket]:
        found = sockets.listeners({port for _, port in self._addresses})
        relevant = {one for address in self._addresses for one in _reached_at(address, found)}
        if self._has_whole_host:
            relevant.update(one for one in found if not one.is_on_loopback)
        return sorted(relevant)


def accepts(address: Address) -> bool:
    try:
        socket.create_connection(address, CONNECT_S).close()
    except OSError:
        return False
    return True


def _reached_at(address: Address, listeners: Collection[TcpSocket]) -> list[TcpSocket]:
    """The listeners that get the connections to this address."""
    host, port = address
    wildcard = "::" if ":" in host else "0.0.0.0"
    if found := [one for one in listeners if one.local in (address, (wildcard, port))]:
        return found
    # Only a connection shows whether a socket of IPv6 also serves IPv4.
    return [one for one in listeners if one.local == ("::", port) and accepts(address)]


def _uses_engine(pids: Collection[int]) -> bool:
    return any(sockets.program_of(pid) in ENGINE_CLIENTS for pid in pids)


def _bound(address: Address) -> socket.socket:
    """Raises OSError. We need SO_REUSEADDR to bind beside connections in TIME_WAIT, but it also lets others
    bind beside us. Linux only forgets that permission completely once the socket has listened."""
    bound = socket.socket(socket.AF_INET6 if ":" in address[0] else socket.AF_INET)
    try:
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        bound.bind(address)
        bound.listen(0)
        bound.shutdown(socket.SHUT_RD)
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 0)
    except OSError:
        bound.close()
        raise
    return bound
