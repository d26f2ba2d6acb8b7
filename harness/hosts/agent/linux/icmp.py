"""Probes with ICMP echoes on raw sockets: which hosts reach each other, and round-trip times.

A raw socket sees a packet after the INPUT chain has accepted it, so each direction is tested separately.
Round trips use the kernel's own echo replies. No open port and no program is needed, but hosts must accept
ICMP from each other.
"""

from __future__ import annotations

import os
import select
import socket
import struct
import time
from typing import Any, NamedTuple

from stormcellar.harness.hosts.agent.context import OPERATIONS, Context, Value
from stormcellar.harness.hosts.agent.linux.iptables import ip_version

CALLS = 8
"""Echoes for each reachability test, since another fault may drop most of them."""
LIMIT_S = 1.0
_STATE = "probe"
_SO_RCVBUFFORCE = 33  # Python has no name for it
_BUFFER_BYTES = 8 << 20
"""Enough for the calls of many nodes at once; an echo takes a multiple of its size."""
_HEADER = struct.Struct("!BBHHH")
_REQUEST = {4: 8, 6: 128}
_REPLY = {4: 0, 6: 129}
_LINGER_S = 0.005
"""For duplicates, after everything was answered."""


class Echo(NamedTuple):
    kind: int
    number: int
    body: bytes


def listen(context: Context, token: str, version: int) -> None:
    """Starts to collect calls with this token; `heard` ends it."""
    if _STATE in context.state:
        context.state.pop(_STATE)[0].close()
    context.state[_STATE] = (_raw(version), version, token.encode())


def heard(context: Context, wanted: list[str], limit_s: float) -> list[str]:
    """The names in the collected calls, sorted. Waits up to `limit_s` for the `wanted` ones."""
    if _STATE not in context.state:
        return []
    sock, version, token = context.state.pop(_STATE)
    names: set[str] = set()
    deadline = time.monotonic() + limit_s
    with sock:
        while echo := _receive(sock, version, 0 if names.issuperset(wanted) else deadline - time.monotonic()):
            found, _, name = echo.body.partition(b" ")
            if found == token and echo.kind == _REQUEST[version]:
                names.add(name.decode(errors="replace"))
    return sorted(names)


@OPERATIONS.add("call")
def call(context: Context, args: Value) -> Value:
    """Sends echoes with `token` and `name` to the addresses `peers`."""
    body = f"{args['token']} {args['name']}".encode()
    for version, peers in _families(args["peers"]).items():
        with _raw(version) as sock:
            for number in range(CALLS):
                for address in peers.values():
                    _send(sock, version, address, number, body)
    return {}


@OPERATIONS.add("rounds")
def rounds(context: Context, args: Value) -> Value:
    """Sends `count` echoes of `size_bytes` to each of `peers`, all at once, and collects replies until none
    has come for `quiet_s`, at most `limit_s` long.

    For each peer: how many echoes were `answered`, answered `twice` or more, answered after a later one
    (`overtaken`), or came back corrupted (`spoilt`); the median `round_ms` (None without replies); and
    `all_ms`, the time of the last reply."""
    results: Value = {}
    for version, peers in _families(args["peers"]).items():
        with _raw(version) as sock:
            results.update(_rounds(sock, version, peers, args))
    return {"peers": results}


class _Rounds:
    """The replies of one peer."""

    def __init__(self) -> None:
        self.seconds: dict[int, float] = {}
        self.twice = self.overtaken = self.spoilt = 0

    def take(self, number: int, seconds: float, sound: bool) -> None:
        if number in self.seconds:
            self.twice += 1
            return
        self.overtaken += any(number < other for other in self.seconds)
        self.spoilt += not sound
        self.seconds[number] = seconds

    def result(self, spread_s: float) -> dict[str, Any]:
        order = sorted(self.seconds.values())
        return {
            "answered": len(order),
            "twice": self.twice,
            "overtaken": self.overtaken,
            "spoilt": self.spoilt,
            "round_ms": round(order[len(order) // 2] * 1000, 3) if order else None,
            "all_ms": round(spread_s * 1000, 3),
        }


def _rounds(sock: socket.socket, version: int, peers: dict[str, str], args: Value) -> dict[str, Any]:
    count, size_bytes = args["count"], args["size_bytes"]
    mark = os.urandom(8)
    names = sorted(peers)
    sent_at: dict[int, float] = {}
    found = {name: _Rounds() for name in names}
    ends = dict.fromkeys(names, 0.0)
    began = time.monotonic()
    for number in range(count):
        for place, name in enumerate(names):
            sent_at[number * len(names) + place] = time.monotonic()
            _send(sock, version, peers[name], number, _body(mark, place, size_bytes))
    quiet_since = time.monotonic()
    while True:
        complete = all(len(found[name].seconds) == count for name in names)
        until = min(quiet_since + (_LINGER_S if complete else args["quiet_s"]), began + args["limit_s"])
        echo = _receive(sock, version, until - time.monotonic())
        if echo is None:
            return {name: found[name].result(ends[name]) for name in names}
        place = echo.body[8] if len(echo.body) > 8 else 255
        if echo.kind != _REPLY[version] or echo.body[:8] != mark or place >= len(names):
            continue
        sound = echo.body == _body(mark, place, size_bytes)
        quiet_since = at = time.monotonic()
        name = names[place]
        found[name].take(echo.number, at - sent_at.get(echo.number * len(names) + place, began), sound)
        ends[name] = at - began


def _body(mark: bytes, place: int, size_bytes: int) -> bytes:
    return (mark + bytes([place])).ljust(size_bytes, b".")


def _families(peers: dict[str, str]) -> dict[int, dict[str, str]]:
    found: dict[int, dict[str, str]] = {}
    for name, address in peers.items():
        found.setdefault(ip_version(address), {})[name] = address
    return found


def _raw(version: int) -> socket.socket:
    if version == 4:
        sock = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)
    else:
        sock = socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6)
    sock.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, _BUFFER_BYTES)
    sock.setblocking(False)
    return sock


def _send(sock: socket.socket, version: int, address: str, number: int, body: bytes) -> None:
    """A packet that cannot be sent counts as lost."""
    bare = _HEADER.pack(_REQUEST[version], 0, 0, os.getpid() & 0xFFFF, number)
    checksum = internet_checksum(bare + body) if version == 4 else 0  # the kernel computes it for ICMPv6
    packet = _HEADER.pack(_REQUEST[version], 0, checksum, os.getpid() & 0xFFFF, number) + body
    try:
        sock.sendto(packet, (address, 0))
    except OSError:
        pass


def _receive(sock: socket.socket, version: int, within_s: float) -> Echo | None:
    ready, _, _ = select.select([sock], [], [], max(within_s, 0))
    if not ready:
        return None
    packet = sock.recv(65536)
    if version == 4:
        packet = packet[(packet[0] & 0x0F) * 4 :]
    if len(packet) < _HEADER.size:
        return Echo(-1, 0, b"")
    kind, _, _, _, number = _HEADER.unpack_from(packet)
    return Echo(kind, number, packet[_HEADER.size :])


def internet_checksum(data: bytes) -> int:
    if len(data) % 2:
        data += b"\0"
    total: int = sum(struct.unpack(f"!{len(data) // 2}H", data))
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    return ~total & 0xFFFF
