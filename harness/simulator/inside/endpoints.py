"""The state of sockets in the kernel of a simulated process, and the simulator's events for them."""

from __future__ import annotations

import errno
from collections import deque
from typing import Any

from stormcellar.harness.simulator.inside.kernel import kernel
from stormcellar.harness.simulator.inside.polling import ERR, HUP, IN, OUT, Pollable

ROOM_BYTES = 1 << 18
"""The data that a connection takes before they have arrived."""


class Endpoint(Pollable):
    """The state of a socket in the kernel."""

    def __init__(self) -> None:
        super().__init__()
        self.state = "new"
        self.number = 0
        """That of its connection."""
        self.own: Any = ("0.0.0.0", 0)
        self.peer: Any = None
        self.received = bytearray()
        self.traceparent = ""
        """The trace context of the last data."""
        self.arrived: deque[Any] = deque()
        """Accepted connections, or datagrams with their senders."""
        self.is_ended = False
        """The other side sends no more."""
        self.is_shut = False
        """This side sends no more."""
        self.error = 0
        self.room = ROOM_BYTES
        self.other: Endpoint | None = None
        """For a pair of sockets within the process."""
        self.references = 1
        self.is_blocking = True
        """False: `O_NONBLOCK` is set."""

    def mask(self) -> int:
        if self.error:
            return IN | OUT | ERR | HUP
        if self.state == "listening":
            return IN if self.arrived else 0
        if self.state == "datagrams":
            return OUT | (IN if self.arrived else 0)
        if self.state != "connected":
            return 0 if self.state == "connecting" else OUT | HUP
        return (
            (IN if self.received or self.is_ended else 0)
            | (OUT if self.room > 0 else 0)
            | (HUP if self.is_ended and self.is_shut else 0)
        )

    def fail(self, number: int) -> None:
        self.error = number
        self.is_ended = True
        connections.pop(self.number, None)
        self.changed()


connections: dict[int, Endpoint] = {}
"""By number. Those that the simulator opened are negative."""
listeners: dict[Any, Endpoint] = {}
"""By port, or by path."""
receivers: dict[int, Endpoint] = {}
"""Sockets for datagrams, by port."""


def end_connection(end: Endpoint) -> None:
    if end.other is not None:
        end.other.is_ended = True
        end.other.changed()
    elif connections.pop(end.number, None) is not None:
        # As a kernel does if data were not read.
        kernel.act("reset" if end.received else "close", end.number)


# The simulator's events --------------------------------------------------------------------------------


def _accepted(port: Any, number: int, peer: Any) -> None:
    listener = listeners.get(port)
    if listener is None:
        kernel.act("reset", number)
        return
    end = connections[number] = Endpoint()
    end.state, end.number, end.peer = "connected", number, peer
    end.own = port if isinstance(port, (str, bytes)) else (kernel.address, port)
    listener.arrived.append(end)
    listener.changed()


def _connected(number: int) -> None:
    if number in connections:
        connections[number].state = "connected"
        connections[number].changed()


def _refused(number: int, reason: int) -> None:
    if number in connections:
        connections[number].fail(reason)


def _data(number: int, data: bytes, traceparent: str = "") -> None:
    if number in connections:
        connections[number].received += data
        connections[number].traceparent = traceparent
        connections[number].changed()


def _ended(number: int) -> None:
    if number in connections:
        connections[number].is_ended = True
        connections[number].changed()


def _reset(number: int) -> None:
    if number in connections:
        connections[number].fail(errno.ECONNRESET)


def _has_room(number: int) -> None:
    if number in connections:
        connections[number].room = ROOM_BYTES
        connections[number].changed()


def _datagram(port: int, data: bytes, sender: Any) -> None:
    if port in receivers:
        receivers[port].arrived.append((data, sender))
        receivers[port].changed()


def install() -> None:
    kernel.handlers |= {
        "accepted": _accepted,
        "connected": _connected,
        "refused": _refused,
        "data": _data,
        "ended": _ended,
        "reset": _reset,
        "room": _has_room,
        "datagram": _datagram,
    }
