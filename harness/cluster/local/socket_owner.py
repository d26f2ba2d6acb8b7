"""Finds out which process has opened a TCP connection on loopback; needs no root for one's own processes."""

from __future__ import annotations

import os
import socket
import struct
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Final

with suppress(ImportError):
    import psutil  # for systems without /proc

Address = tuple[str, int]

_SOCK_DIAG: Final = 4
_BY_FAMILY: Final = 20
_REQUEST: Final = 1
_FOUND_BYTES: Final = 16 + 72
"""Of netlink's header and `inet_diag_msg`, whose last field is the inode."""


def holder(source: Address, target: Address) -> Callable[[int], bool] | None:
    """Whether a process, given by its number, holds the end `source` of the connection to `target`. None if
    that end has been closed."""
    if sys.platform != "linux":
        return lambda pid: _holds_connection(pid, source, target)
    name = f"socket:[{_inode(source, target)}]"
    return None if name == "socket:[0]" else lambda pid: _holds_file(pid, name)


def _inode(source: Address, target: Address) -> int:
    """The number of the socket; 0 if it is closed. Asks the kernel for this socket only (sock_diag(7)), as
    /proc/net/tcp is slow with thousands of closed connections."""
    addresses = [socket.inet_aton(host).ljust(16, b"\0") for host, _ in (source, target)]
    ports = struct.pack("!HH", source[1], target[1])
    asked = struct.pack("=BBxxI", socket.AF_INET, socket.IPPROTO_TCP, 0xFFFF_FFFF)
    asked += ports + b"".join(addresses) + bytes(4) + b"\xff" * 8
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, _SOCK_DIAG) as kernel:
        kernel.send(struct.pack("=IHHII", 16 + len(asked), _BY_FAMILY, _REQUEST, 0, 0) + asked)
        found = kernel.recv(4096)
    return int.from_bytes(found[_FOUND_BYTES - 4 : _FOUND_BYTES], sys.byteorder)


def _holds_file(pid: int, name: str) -> bool:
    directory = f"/proc/{pid}/fd"
    try:
        return any(_link(f"{directory}/{file}") == name for file in os.listdir(directory))
    except OSError:  # it has ended, or belongs to another user
        return False


def _link(path: str) -> str:
    try:
        return os.readlink(path)
    except OSError:
        return ""


def _holds_connection(pid: int, source: Address, target: Address) -> bool:
    try:
        connections = psutil.Process(pid).net_connections("tcp4")
        return any((each.laddr, each.raddr) == (source, target) for each in connections)
    except psutil.Error:  # it has ended
        return False
