"""Lists TCP sockets, and finds the processes that listen at a port.

The doctor sends the text of this module to hosts that have no agent yet, so it imports none of our modules.
"""

from __future__ import annotations

import os
import socket
import struct
import sys
from collections.abc import Collection, Iterator
from contextlib import suppress
from ipaddress import ip_address
from typing import NamedTuple, Tuple

Address = Tuple[str, int]

LISTENING = 1 << 10
"""A set of TCP's states, as Linux numbers them."""
SOCK_DIAG = 4
BY_FAMILY = 20
REQUEST = 1
_DUMP = 0x300
_LISTED = struct.Struct("!20xHH16s16s28x4s")
"""The ports, the addresses and the inode in a message about one socket."""
_MAPPED = bytes(10) + b"\xff\xff"


class TcpSocket(NamedTuple):
    """`inode` is 0 if no process holds it."""

    local: Address
    remote: Address
    inode: int

    @property
    def connection(self) -> frozenset[Address]:
        return frozenset((self.local, self.remote))

    @property
    def file(self) -> str:
        """Its name among the `open_files` of a process."""
        return f"socket:[{self.inode}]"

    @property
    def is_on_loopback(self) -> bool:
        return ip_address(self.local[0]).is_loopback


class TakenPort(NamedTuple):
    """An address at which somebody listens. `pid` is 0 if we may not see the process."""

    host: str
    port: int
    pid: int = 0
    program: str = ""


def tcp_sockets(states: int) -> Iterator[TcpSocket]:
    """All sockets in these states. Only Linux lists them."""
    if sys.platform == "linux":
        for family in (socket.AF_INET, socket.AF_INET6):
            try:
                yield from list(_from_netlink(family, states))
            except OSError:
                yield from _from_proc(family, states)


def listeners(ports: Collection[int]) -> list[TcpSocket]:
    return [found for found in tcp_sockets(LISTENING) if found.local[1] in ports]


def open_files(pid: int) -> list[str]:
    """What the descriptors of a process lead to. It is empty if the process is exiting, or if we may not
    inspect it."""
    directory, files = f"/proc/{pid}/fd", []
    with suppress(OSError):
        for name in os.listdir(directory):
            with suppress(OSError):
                files.append(os.readlink(f"{directory}/{name}"))
    return files


def holders(listener: TcpSocket) -> list[int]:
    """The processes that are seen to hold the socket. This reads the descriptors of all processes."""
    pids = sorted(int(name) for name in os.listdir("/proc") if name.isdigit())
    return [pid for pid in pids if listener.file in open_files(pid)]


def program_of(pid: int) -> str:
    """The name of the process, or nothing if it has exited."""
    try:
        with open(f"/proc/{pid}/comm", errors="replace") as file:
            return file.read().strip()
    except OSError:
        return ""


def taken_port(listener: TcpSocket) -> TakenPort:
    for pid in holders(listener):
        return TakenPort(*listener.local, pid, program_of(pid))
    return TakenPort(*listener.local)


def _from_netlink(family: int, states: int) -> Iterator[TcpSocket]:
    """Uses sock_diag(7), which is much faster than /proc. Raises OSError if the kernel lacks it."""
    asked = struct.pack("=BBxxI48x", family, socket.IPPROTO_TCP, states)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, SOCK_DIAG) as kernel:
        kernel.send(struct.pack("=IHHII", 16 + len(asked), BY_FAMILY, REQUEST | _DUMP, 0, 0) + asked)
        while messages := kernel.recv(1 << 16):
            offset = 0
            while offset < len(messages):
                size, kind = struct.unpack_from("=IH", messages, offset)
                if kind != BY_FAMILY:  # the end of the list, or an error
                    (status,) = struct.unpack_from("=i", messages, offset + 16)
                    if status < 0:
                        raise OSError(-status, os.strerror(-status))
                    return
                port, remote_port, host, remote_host, inode = _LISTED.unpack_from(messages, offset)
                local, remote = (_host(family, host), port), (_host(family, remote_host), remote_port)
                yield TcpSocket(local, remote, int.from_bytes(inode, sys.byteorder))
                offset += size


def _from_proc(family: int, states: int) -> Iterator[TcpSocket]:
    def address(text: str) -> Address:
        digits, _, port = text.partition(":")
        words = [int(digits[at : at + 8], 16) for at in range(0, len(digits), 8)]
        return _host(family, struct.pack(f"={len(words)}I", *words)), int(port, 16)

    path = "/proc/net/tcp" if family == socket.AF_INET else "/proc/net/tcp6"
    with suppress(FileNotFoundError), open(path) as table:  # the kernel may lack IPv6
        for line in table.readlines()[1:]:
            _, local, remote, state, *rest = line.split()
            if states >> int(state, 16) & 1:
                yield TcpSocket(address(local), address(remote), int(rest[5]))


def _host(family: int, packed: bytes) -> str:
    """Java, for example, uses sockets of IPv6 for addresses of IPv4."""
    if family == socket.AF_INET:
        return socket.inet_ntoa(packed[:4])
    return socket.inet_ntoa(packed[12:]) if packed.startswith(_MAPPED) else socket.inet_ntop(family, packed)
