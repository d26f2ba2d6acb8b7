"""Receives the packets that a firewall rule logs to a group. The numbers are those of `nfnetlink_log.h`."""

from __future__ import annotations

import os
import socket
import struct
from typing import Iterator

NETLINK_NETFILTER = 12
PACKET, CONFIG = 0x400, 0x401
REQUEST_WITH_ACK = 5
CFG_CMD, CMD_BIND = 1, 1
PAYLOAD = 9
GROUP_HEADER = struct.Struct("!BBH")
MESSAGE = struct.Struct("=IHHII")
ATTRIBUTE = struct.Struct("=HH")
BUFFER_BYTES = 1 << 18


def listen(group: int) -> socket.socket:
    """A new group copies whole packets. Raises OSError."""
    body = GROUP_HEADER.pack(socket.AF_UNSPEC, 0, group)
    body += ATTRIBUTE.pack(ATTRIBUTE.size + 1, CFG_CMD) + struct.pack("B3x", CMD_BIND)
    log = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER)
    log.send(MESSAGE.pack(MESSAGE.size + len(body), CONFIG, REQUEST_WITH_ACK, 0, 0) + body)
    (status,) = struct.unpack_from("=i", log.recv(BUFFER_BYTES), MESSAGE.size)
    if status:
        log.close()
        raise OSError(-status, os.strerror(-status))
    return log


def receive(log: socket.socket) -> Iterator[bytes]:
    """The next packets, each from its IP header on."""
    for message in _bodies(log.recv(BUFFER_BYTES), MESSAGE, PACKET):
        yield from _bodies(message[GROUP_HEADER.size :], ATTRIBUTE, PAYLOAD)


def _bodies(data: bytes, header: struct.Struct, wanted: int) -> Iterator[bytes]:
    """Both messages and attributes begin with their length and their type, and are padded to four bytes."""
    start = 0
    while start + header.size <= len(data):
        length, kind, *_ = header.unpack_from(data, start)
        if kind == wanted:
            yield data[start + header.size : start + length]
        start += (length + 3) // 4 * 4
