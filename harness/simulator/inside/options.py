"""The options of a simulated socket (socket(7), tcp(7)).

An option that is not listed here stops the run, because the program may rely on an effect that it would not
get. The listed ones either take effect, or only tune what a program cannot observe.

Keepalive, `TCP_USER_TIMEOUT`, `SO_RCVTIMEO`, `SO_SNDTIMEO`, `SO_SNDBUF` and a `SO_LINGER` of zero take
effect, whereas `TCP_NODELAY`, `TCP_CORK` and `IP_TOS` change nothing.
"""

from __future__ import annotations

import errno
import operator
import socket
import struct
import sys
from typing import Any

from stormcellar.harness.simulator.inside.boundary import refuse
from stormcellar.harness.simulator.inside.kernel import error
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

SOCKET, TCP, IP, IPV6 = socket.SOL_SOCKET, socket.IPPROTO_TCP, socket.IPPROTO_IP, socket.IPPROTO_IPV6
# The numbers are those of Linux. This module is also imported on systems whose `socket` lacks the names.
REUSEADDR, SNDBUF, RCVBUF, KEEPALIVE = (SOCKET, 2), (SOCKET, 7), (SOCKET, 8), (SOCKET, 9)
LINGER, REUSEPORT, RCVTIMEO, SNDTIMEO = (SOCKET, 13), (SOCKET, 15), (SOCKET, 20), (SOCKET, 21)
KEEPIDLE, KEEPINTVL, KEEPCNT, USER_TIMEOUT = (TCP, 4), (TCP, 5), (TCP, 6), (TCP, 18)
BROADCAST, PRIORITY, TOS, TTL = (SOCKET, 6), (SOCKET, 12), (IP, 1), (IP, 2)
NODELAY, CORK, DEFER_ACCEPT, QUICKACK = (TCP, 1), (TCP, 3), (TCP, 9), (TCP, 12)
FASTOPEN, NOTSENT_LOWAT, V6ONLY, TCLASS = (TCP, 23), (TCP, 25), (IPV6, 26), (IPV6, 67)

BUFFER_BYTES = 1 << 17
BUFFER_MIN_BYTES, BUFFER_MAX_BYTES = 4_608, 425_984
TIMEVAL, LINGERING = struct.Struct("ll"), struct.Struct("ii")

FLAGS = frozenset({REUSEADDR, REUSEPORT, KEEPALIVE, BROADCAST, NODELAY, CORK, QUICKACK, V6ONLY})
DEFAULTS: dict[tuple[int, int], Any] = {
    **dict.fromkeys([*FLAGS, USER_TIMEOUT, PRIORITY, TOS, TCLASS, DEFER_ACCEPT, FASTOPEN, NOTSENT_LOWAT], 0),
    **dict.fromkeys([SNDBUF, RCVBUF], BUFFER_BYTES),
    **dict.fromkeys([RCVTIMEO, SNDTIMEO], bytes(TIMEVAL.size)),
    LINGER: bytes(LINGERING.size),
    KEEPIDLE: 7_200,
    KEEPINTVL: 75,
    KEEPCNT: 9,
    TTL: 64,
}


class SocketOptions(dict[tuple[int, int], Any]):
    """The options that were set, by level and number."""

    def __missing__(self, option: tuple[int, int]) -> Any:
        if option not in DEFAULTS:
            refuse(f"uses the socket option {option[1]} of level {option[0]}")
        return DEFAULTS[option]

    def set(self, option: tuple[int, int], value: Any) -> None:
        """Takes a value as `setsockopt` does: a number, or the bytes of a structure."""
        before = self[option]
        is_number = hasattr(value, "__index__")
        data = struct.pack("i", operator.index(value)) if is_number else bytes(memoryview(value))
        size = len(before) if isinstance(before, bytes) else 4
        if len(data) < size:
            raise error(errno.EINVAL)
        if isinstance(before, bytes):
            self[option] = data[:size]
            return
        number = int.from_bytes(data[:size], sys.byteorder, signed=True)
        if (option in (KEEPIDLE, KEEPINTVL, KEEPCNT) and number < 1) or (
            option == USER_TIMEOUT and number < 0
        ):
            raise error(errno.EINVAL)
        if option in (SNDBUF, RCVBUF):  # Linux doubles them for its own bookkeeping
            number = min(max(2 * number, BUFFER_MIN_BYTES), BUFFER_MAX_BYTES)
        self[option] = int(bool(number)) if option in FLAGS else number

    def timeout_s(self, option: tuple[int, int]) -> float | None:
        """The value of `RCVTIMEO` or `SNDTIMEO`; None if there is no limit."""
        seconds, microseconds = TIMEVAL.unpack(self[option])
        return seconds + microseconds / 1e6 or None

    def resets_on_close(self) -> bool:
        is_on, seconds = LINGERING.unpack(self[LINGER])
        return bool(is_on) and not seconds

    def patience(self) -> tuple[int, int, int, int]:
        """How long a silent peer is tolerated: the idle seconds before the first keepalive probe (0 without
        keepalive), the seconds between probes, their number, and `TCP_USER_TIMEOUT` in milliseconds."""
        return self[KEEPIDLE] if self[KEEPALIVE] else 0, self[KEEPINTVL], self[KEEPCNT], self[USER_TIMEOUT]
