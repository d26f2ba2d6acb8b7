"""Finds out which processes hold a TCP connection. One's own processes need no root."""

from __future__ import annotations

import socket
import struct
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from stormcellar.harness.hosts.agent.linux.sockets import BY_FAMILY, REQUEST, SOCK_DIAG, open_files
from stormcellar.harness.hosts.agent.linux.sockets import LISTENING as LISTENING
from stormcellar.harness.hosts.agent.linux.sockets import TcpSocket as TcpSocket
from stormcellar.harness.hosts.agent.linux.sockets import tcp_sockets as tcp_sockets

with suppress(ImportError):
    import psutil  # for systems without /proc

Address = tuple[str, int]
Connection = frozenset[Address]
"""Its two ends."""

ESTABLISHED: Final = 1 << 1
CLOSING: Final = sum(1 << state for state in (4, 5, 6, 8, 9, 11))
"""Sets of TCP's states, as Linux numbers them. The last has all in which one side or both have closed."""

_FOUND_BYTES: Final = 16 + 72
"""Of netlink's header and `inet_diag_msg`, whose last field is the inode."""


def sockets_of(pid: int) -> list[int]:
    """The inodes of the sockets that a process holds."""
    return [
        int(name.removeprefix("socket:[")[:-1]) for name in open_files(pid) if name.startswith("socket:[")
    ]


def holder(source: Address, target: Address) -> Callable[[int], bool] | None:
    """Whether a process, given by its number, holds the end `source` of the connection to `target`. None if
    that end has been closed."""
    if sys.platform != "linux":
        return lambda pid: _holds_connection(pid, source, target)
    name = f"socket:[{_inode(source, target)}]"
    return None if name == "socket:[0]" else lambda pid: name in open_files(pid)


def _inode(source: Address, target: Address) -> int:
    """The number of the socket; 0 if it is closed. Asks the kernel for this socket only (sock_diag(7)), as
    /proc/net/tcp is slow with thousands of closed connections."""
    addresses = [socket.inet_aton(host).ljust(16, b"\0") for host, _ in (source, target)]
    ports = struct.pack("!HH", source[1], target[1])
    asked = struct.pack("=BBxxI", socket.AF_INET, socket.IPPROTO_TCP, 0xFFFF_FFFF)
    asked += ports + b"".join(addresses) + bytes(4) + b"\xff" * 8
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, SOCK_DIAG) as kernel:
        kernel.send(struct.pack("=IHHII", 16 + len(asked), BY_FAMILY, REQUEST, 0, 0) + asked)
        found = kernel.recv(4096)
    return int.from_bytes(found[_FOUND_BYTES - 4 : _FOUND_BYTES], sys.byteorder)


def _holds_connection(pid: int, source: Address, target: Address) -> bool:
    try:
        connections = psutil.Process(pid).net_connections("tcp4")
        return any((each.laddr, each.raddr) == (source, target) for each in connections)
    except psutil.Error:  # it has ended
        return False
