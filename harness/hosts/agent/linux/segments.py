"""Reads a TCP segment from an IP packet, and makes it the last one of its stream."""

from __future__ import annotations

import socket
import struct
from typing import NamedTuple

from stormcellar.harness.hosts.agent.linux.icmp import internet_checksum

IPV6_HEADER_BYTES = 40
FIN = 1


class Segment(NamedTuple):
    """`addresses` are those of its source and its destination, as its `ip_header` has them."""

    family: int
    addresses: bytes
    ip_header: bytes
    tcp_header: bytes
    data: bytes

    @classmethod
    def parse(cls, packet: bytes) -> Segment | None:
        """None for a packet with extension headers of IPv6."""
        if packet[0] >> 4 == 4:
            family, addresses, start = socket.AF_INET, packet[12:20], 4 * (packet[0] & 15)
        elif packet[6] == socket.IPPROTO_TCP:
            family, addresses, start = socket.AF_INET6, packet[8:40], IPV6_HEADER_BYTES
        else:
            return None
        end = start + 4 * (packet[start + 12] >> 4)
        return cls(family, addresses, packet[:start], packet[start:end], packet[end:])

    @property
    def destination(self) -> str:
        return socket.inet_ntop(self.family, self.addresses[len(self.addresses) // 2 :])

    def ending_after(self, length: int) -> bytes:
        """The packet for a raw socket. For IPv4, the kernel fills in the header's length and checksum."""
        header, segment = bytearray(self.ip_header), bytearray(self.tcp_header + self.data[:length])
        segment[13] |= FIN
        segment[16:18] = bytes(2)
        pseudo_header = self.addresses + struct.pack("!HH", socket.IPPROTO_TCP, len(segment))
        segment[16:18] = struct.pack("!H", internet_checksum(pseudo_header + segment))
        if self.family == socket.AF_INET6:
            header[4:6] = struct.pack("!H", len(segment))
        return bytes(header + segment)
