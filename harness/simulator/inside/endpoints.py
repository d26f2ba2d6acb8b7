"""The state of sockets in the kernel of a simulated process, and the simulator's events for them."""

from __future__ import annotations

import errno
import socket
from collections import deque
from operator import attrgetter
from typing import Any, Literal

from stormcellar.harness.simulator.inside.kernel import is_loopback, kernel
from stormcellar.harness.simulator.inside.options import BUFFER_BYTES, RCVBUF, SocketOptions
from stormcellar.harness.simulator.inside.origins import origins
from stormcellar.harness.simulator.inside.polling import ERR, HUP, IN, OUT, READ_HUP
from stormcellar.harness.simulator.inside.replicas import Shareable
from stormcellar.harness.simulator.protocol import Route, actions, events

ROOM_BYTES = 2 * BUFFER_BYTES
"""The data that a connection takes while its receiver does not read: the buffers of both ends."""
CREDIT_BYTES = BUFFER_BYTES // 2
"""A receiver reports new room once it has read this much, because each report costs the sender a turn."""
DATAGRAM_OVERHEAD_BYTES = 768
DATAGRAMS_MAX_BYTES = 212_992
TIME_WAIT_NS = 60_000_000_000
UNBOUND = ("0.0.0.0", 0)
USUAL_PATIENCE = SocketOptions().patience()

State = Literal["new", "listening", "connecting", "refused", "connected", "broken", "datagrams", "closed"]
"""`refused`: a connection failed before it was made. `broken`: it was reset, or timed out, afterwards."""
_PLAIN = (
    *("state", "number", "own", "peer", "port", "traceparent", "is_ended", "is_shut", "is_outcome_due"),
    *("error", "room", "uncredited", "_patience", "is_pipe", "is_blocking"),
)
"""The attributes of an `Endpoint` that go into its snapshot as they are."""
_plain = attrgetter(*_PLAIN)


class Endpoint(Shareable):
    """The state of a socket in the kernel."""

    def __init__(self, family: int = socket.AF_INET) -> None:
        super().__init__()
        self.family = int(family)
        self.state: State = "new"
        self.number = 0
        """The number of its connection."""
        self.own: Any = "" if family == socket.AF_UNIX else UNBOUND
        self.peer: Any = None
        self.port: Any = 0
        """What others connect to: the port that it is bound to, or the absolute path of a local socket."""
        self.options = SocketOptions()
        self.received = bytearray()
        self.traceparent = ""
        """The trace context of the last data."""
        self.arrived: deque[Any] = deque()
        """Accepted connections, or datagrams with their senders."""
        self.is_ended = False
        """The other side sends no more."""
        self.is_shut = False
        """This side sends no more."""
        self.is_outcome_due = False
        """`connect` has begun a connection, and has not reported its outcome yet."""
        self.error = 0
        self.room = ROOM_BYTES
        self.uncredited = 0
        """The bytes that were read but not yet reported to the sender, or the size of the waiting
        datagrams."""
        self.other: Endpoint | None = None
        """The other end, if this is a pipe or one of a pair of sockets."""
        self._patience = USUAL_PATIENCE
        self.is_pipe = False
        self.is_blocking = True
        """False if `O_NONBLOCK` is set."""

    def mask(self) -> int:
        failed = ERR if self.error else 0
        if self.state == "listening":
            return IN if self.arrived else 0
        if self.state == "datagrams":
            return OUT | failed | (IN if self.arrived or self.is_ended else 0)
        if self.state in ("refused", "broken"):
            return IN | OUT | HUP | READ_HUP | failed
        if self.state != "connected":
            return 0 if self.state == "connecting" else OUT | HUP
        return (
            failed
            | (IN if self.received else 0)
            | (IN | READ_HUP if self.is_ended else 0)
            | (OUT if self.room > 0 or self.is_shut else 0)
            | (HUP if self.is_ended and self.is_shut else 0)
        )

    def take_error(self) -> int:
        """Returns the pending error, which is reported only once."""
        number, self.error = self.error, 0
        return number

    def fail(self, number: int) -> None:
        self.error = number
        self.state = "refused" if self.state == "connecting" else "broken"
        connections.pop(self.number, None)
        self.changed()

    def put(self, data: bytes, traceparent: str = "") -> None:
        """Sends data on a connection, whether or not there is room."""
        self.room -= len(data)
        if self.other is not None:
            self.other.received += data
            self.other.changed()
        elif data:
            kernel.act(actions.Send, self.number, data, traceparent, origins() if self.number > 0 else ())

    def consume(self, size: int) -> None:
        """Removes received data, which makes room for the sender."""
        del self.received[:size]
        if self.other is not None:
            self.other.room += size
            if self.other.room <= size or self.is_pipe:
                self.other.changed()
            return
        self.uncredited += size
        if self.uncredited >= CREDIT_BYTES:
            kernel.act(actions.GiveRoom, self.number, self.uncredited)
            self.uncredited = 0

    def add_datagram(self, data: bytes, sender: Any) -> None:
        self.uncredited += len(data) + DATAGRAM_OVERHEAD_BYTES
        self.arrived.append((data, sender))
        self.changed()

    def take_datagram(self) -> None:
        self.uncredited -= len(self.arrived.popleft()[0]) + DATAGRAM_OVERHEAD_BYTES

    def report_patience(self, is_new: bool = False) -> None:
        """Tells the simulator, which sends keepalive probes and retransmits, when to give up."""
        if self.options and self.number in connections:
            patience = self.options.patience()
            if patience != (USUAL_PATIENCE if is_new else self._patience):
                self._patience = patience
                kernel.act(actions.SetPatience, self.number, *patience)

    def linger(self) -> None:
        """The end that closes first keeps its port in the state TIME_WAIT."""
        if self.number < 0 and not self.is_ended and self.family != socket.AF_UNIX:
            lingering[self.port] = kernel.now + TIME_WAIT_NS

    # Sharing with other processes --------------------------------------------------------------------

    def snapshot(self) -> Any:
        """Of the connections that wait for `accept` it has only the numbers, because every holder of the
        listener gets their events."""
        arrived = [end.number for end in self.arrived] if self.state == "listening" else list(self.arrived)
        return _plain(self), self.family, dict(self.options), bytes(self.received), arrived

    def restore(self, snapshot: Any) -> None:
        plain, self.family, options, received, arrived = snapshot
        queued = list(self.arrived) if self.state == "listening" else []
        self._unroute()
        vars(self).update(zip(_PLAIN, plain, strict=True))
        self.options, self.received = SocketOptions(options), bytearray(received)
        if self.state == "listening":
            arrived = [end for end in queued if end.number in arrived]
        self.arrived = deque(arrived)
        for end in queued:
            if end not in arrived:
                end.withdraw()
        if self.is_open and (route := self.route()):
            _ROUTED[route[0]][route[1]] = self

    def queue(self) -> list[Any]:
        return [end.snapshot() for end in self.arrived] if self.state == "listening" else []

    def restore_queue(self, queue: list[Any]) -> None:
        for snapshot in queue:
            self.state = "listening"
            self.arrived.append(end := Endpoint())
            end.is_queued = True
            end.restore(snapshot)

    def route(self) -> Route | None:
        if self.state == "listening":
            return "listener", self.port
        if self.state == "datagrams":
            return ("receiver", self.port) if self.port else None
        return (
            ("connection", self.number) if self.number and self.state in ("connecting", "connected") else None
        )

    def abandon(self) -> None:
        if self.other is not None:
            end_connection(self)

    def withdraw(self) -> None:
        """Closes the socket in this process only, because another process keeps it open."""
        self._unroute()
        for end in self.arrived if self.state == "listening" else ():
            end.withdraw()
        self.forget()

    def _unroute(self) -> None:
        if (route := self.route()) and _ROUTED[route[0]].get(route[1]) is self:
            del _ROUTED[route[0]][route[1]]


connections: dict[int, Endpoint] = {}
"""The connections by number. The ones that the simulator opened have negative numbers."""
listeners: dict[Any, Endpoint] = {}
"""The listening sockets, by port or by path."""
receivers: dict[int, Endpoint] = {}
"""Sockets for datagrams, by port."""
_ROUTED: dict[str, dict[Any, Endpoint]] = {
    "connection": connections,
    "listener": listeners,
    "receiver": receivers,
}
lingering: dict[int, int] = {}
"""The time until which each port is in the state TIME_WAIT, also from earlier processes of the host."""


def end_connection(end: Endpoint, resets: bool = False) -> None:
    """Closes a connection. As on Linux, the peer gets a reset if data were not read."""
    resets = resets or bool(end.received) or end.options.resets_on_close()
    if end.other is not None:
        end.other.is_ended = end.other.is_shut = True
        if end.received and not end.is_pipe:
            end.other.error = errno.ECONNRESET
        end.other.changed()
    elif connections.pop(end.number, None) is not None:
        if not resets:
            end.linger()
        kernel.act(actions.Abort if resets else actions.Close, end.number)


def stop_listening(end: Endpoint) -> None:
    del listeners[end.port]
    kernel.act(actions.Unlisten, end.port)
    while end.arrived:
        waiting = end.arrived.popleft()
        end_connection(waiting, resets=True)
        waiting.forget()


# The simulator's events --------------------------------------------------------------------------------


def _accepted(port: Any, number: int, peer: Any) -> None:
    listener = listeners.get(port)
    if listener is None:
        kernel.act(actions.Abort, number)
        return
    end = connections[number] = Endpoint(listener.family)
    end.state, end.number, end.peer, end.port = "connected", number, peer, port
    if listener.family == socket.AF_UNIX:
        end.own = listener.own
    else:
        end.own = (peer[0] if is_loopback(peer[0]) else kernel.address, port)
    end.options.update(listener.options)
    end.room, end.is_queued = listener.room, True
    end.report_patience()
    listener.arrived.append(end)
    listener.changed()


def _connected(number: int) -> None:
    if number in connections:
        connections[number].state = "connected"
        connections[number].changed()


def _refused(number: int, reason: int) -> None:
    if number in connections:
        connections[number].fail(reason)


def _data(number: int, data: bytes, traceparent: str) -> None:
    if number in connections:
        connections[number].received += data
        connections[number].traceparent = traceparent
        connections[number].changed()


def _ended(number: int) -> None:
    if number in connections:
        connections[number].is_ended = True
        connections[number].changed()


def _reset(number: int) -> None:
    if end := connections.get(number):
        end.fail(errno.EPIPE if end.is_ended else errno.ECONNRESET)


def _has_room(number: int, size: int) -> None:
    if number in connections:
        connections[number].room += size
        connections[number].changed()


def _is_peer(end: Endpoint, address: Any) -> bool:
    return bool(end.peer[1] == address[1] and kernel.address_of(end.peer[0]) == kernel.address_of(address[0]))


def _datagram(port: int, data: bytes, sender: Any) -> None:
    """A full buffer drops the datagram, and so does a socket that is connected to somebody else."""
    end = receivers.get(port)
    if end is None or (end.peer is not None and not _is_peer(end, sender)):
        return
    if end.uncredited < end.options.get(RCVBUF, DATAGRAMS_MAX_BYTES):
        end.add_datagram(data, sender)


def _unreachable(port: int, target: Any) -> None:
    """A datagram has met a closed port. Only a connected socket hears of it."""
    end = receivers.get(port)
    if end is not None and end.peer is not None and _is_peer(end, target):
        end.error = errno.ECONNREFUSED
        end.changed()


def install() -> None:
    kernel.on(events.Accepted, _accepted)
    kernel.on(events.Connected, _connected)
    kernel.on(events.Failed, _refused)
    kernel.on(events.Data, _data)
    kernel.on(events.Ended, _ended)
    kernel.on(events.Reset, _reset)
    kernel.on(events.Room, _has_room)
    kernel.on(events.Datagram, _datagram)
    kernel.on(events.Unreachable, _unreachable)
