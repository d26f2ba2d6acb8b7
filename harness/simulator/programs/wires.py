"""Connections and datagrams between simulated processes, over the simulated network.

A connection is reliable and in order, as with TCP: a packet that is lost, or dropped in a partition, is sent
again. Datagrams are sent once.
"""

from __future__ import annotations

import errno
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from typing import Any, Final

from stormcellar.harness.simulator.programs.process import Process
from stormcellar.harness.simulator.world.network import Network, Packet
from stormcellar.harness.simulator.world.world import MS, SECOND, US, World
from stormcellar.harness.traces.messages import MessageTraces
from stormcellar.harness.traces.recorder import OpenSpan

LOOPBACK_NS: Final = 20 * US
RESEND_NS: Final = 200 * MS
"""The time until a packet is sent again, which doubles each time up to `RESEND_MAX_NS`."""
RESEND_MAX_NS: Final = SECOND
TRIES_MAX: Final = 60
HEADER_BYTES: Final = 40


@dataclass(eq=False, slots=True)
class Station:
    """A host on the network. `is_client`: that of all clients."""

    name: str
    address: str
    is_client: bool = False
    is_on: bool = True
    """Without power it neither sends nor receives anything."""
    listeners: dict[Any, Process] = field(default_factory=dict)
    """By port, or by path."""
    receivers: dict[int, Process] = field(default_factory=dict)
    """Of datagrams, by port."""


@dataclass(eq=False, slots=True)
class End:
    """One end of a connection. `process` None: it is closed. `number`: that which the process knows."""

    station: Station
    process: Process | None
    number: int
    other: End = field(init=False)
    sent: int = 0
    """Packets sent from here."""
    due: int = 0
    """The number of the next packet to be received."""
    early: dict[int, Segment] = field(default_factory=dict)


@dataclass(eq=False, slots=True)
class Segment:
    """A packet of a connection, on its way to `end`."""

    end: End
    number: int
    kind: str
    values: tuple[Any, ...]
    span: OpenSpan | None = None
    arrived: bool = False
    tries: int = 0

    @property
    def size(self) -> int:
        return HEADER_BYTES + (len(self.values[0]) if self.kind == "data" else 0)


class Wires:
    def __init__(
        self,
        world: World,
        network: Network,
        stations: dict[str, Station],
        traces: MessageTraces | None = None,
    ) -> None:
        """`stations` by address."""
        self._traces = traces
        self._world = world
        self._network = network
        self._stations = stations
        self._ends: dict[tuple[Process, int], End] = {}
        self._accepted = count(-2, -1)

    # What processes ask for --------------------------------------------------------------------------

    def connect(
        self, station: Station, process: Process, at: int, number: int, address: str, port: Any, own: Any
    ) -> None:
        end = self._ends[process, number] = End(station, process, number)
        end.other = End(self._stations[address], None, 0)
        end.other.other = end
        self._send(end, at, "connect", port, own)

    def data(self, process: Process, at: int, number: int, data: bytes, is_full: bool, cause: str) -> None:
        """`cause`: the trace context in which the process sends them."""
        if end := self._ends.get((process, number)):
            source, target = end.station.name, end.other.station.name
            span = self._traces.sent(source, target, data, cause) if self._traces else None
            self._send(end, at, "data", data, is_full, span=span)

    def shut(self, process: Process, at: int, number: int) -> None:
        if end := self._ends.get((process, number)):
            self._send(end, at, "ended")

    def close(self, process: Process, at: int, number: int, how: str = "ended") -> None:
        if end := self._ends.pop((process, number), None):
            end.process = None
            self._send(end, at, how)

    def end(self, process: Process) -> None:
        """Closes what a process has left open."""
        for _, number in [key for key in self._ends if key[0] is process]:
            self.close(process, self._world.now, number)

    def datagram(self, station: Station, at: int, port: int, address: str, to_port: int, data: bytes) -> None:
        if target := self._stations.get(address):
            sender = (station.address, port)
            arrive = partial(self._receive, target, to_port, data, sender)
            self._carry(station, target, at, Packet(HEADER_BYTES + len(data), arrive))

    # Packets -----------------------------------------------------------------------------------------

    def _send(self, end: End, at: int, kind: str, *values: Any, span: OpenSpan | None = None) -> None:
        segment = Segment(end.other, end.sent, kind, values, span)
        end.sent += 1
        self._transmit(segment, at, RESEND_NS)

    def _transmit(self, segment: Segment, at: int, wait_ns: int) -> None:
        """Sends a packet, and again until it arrives."""
        source = segment.end.other
        if segment.arrived or not source.station.is_on:
            return
        segment.tries += 1
        if segment.tries > TRIES_MAX:
            self._tell(source, "refused", errno.ETIMEDOUT)
            return
        packet = Packet(segment.size, partial(self._arrive, segment))
        self._carry(source.station, segment.end.station, at, packet)
        again = min(2 * wait_ns, RESEND_MAX_NS)
        self._world.at(at + wait_ns, self._transmit, segment, at + wait_ns, again)

    def _carry(self, source: Station, target: Station, at: int, packet: Packet) -> None:
        if source is target:
            self._world.at(at + LOOPBACK_NS, packet.arrive)
        elif source.is_client or target.is_client:
            node = target.name if source.is_client else source.name
            self._world.at(at + self._network.client_delay_ns(), self._cross, node, packet)
        elif at > self._world.now:
            self._world.at(at, self._network.send, source.name, target.name, packet)
        else:
            self._network.send(source.name, target.name, packet)

    def _cross(self, node: str, packet: Packet) -> None:
        """A packet between a node and a client arrives."""
        if not self._network.drops_clients(node):
            packet.arrive()

    def _arrive(self, segment: Segment) -> None:
        end = segment.end
        if segment.arrived or not end.station.is_on:
            return
        segment.arrived = True
        end.early[segment.number] = segment
        while (due := end.early.pop(end.due, None)) is not None:
            end.due += 1
            self._take(end, due)

    def _take(self, end: End, segment: Segment) -> None:
        cause = ""
        if self._traces and segment.span:
            cause = segment.span.traceparent
            self._traces.arrived(segment.span, lost=segment.tries - 1)
        if segment.kind == "connect":
            self._accept(end, *segment.values)
        elif end.process is None:
            if segment.kind == "data":
                self._send(end, self._world.now, "reset")
        elif segment.kind == "data":
            data, is_full = segment.values
            self._tell(end, "data", data, cause)
            if is_full:
                end.process.when_taken.append(lambda: self._send(end, self._world.now, "room"))
        else:
            self._tell(end, segment.kind, *segment.values)
            if segment.kind in ("reset", "refused"):
                del self._ends[end.process, end.number]
                end.process = None

    def _accept(self, end: End, port: Any, peer: Any) -> None:
        process = end.station.listeners.get(port)
        if process is None:
            self._send(end, self._world.now, "refused", errno.ECONNREFUSED)
            return
        end.process, end.number = process, next(self._accepted)
        self._ends[process, end.number] = end
        process.post("accepted", port, end.number, peer)
        self._send(end, self._world.now, "connected")

    def _tell(self, end: End, kind: str, *values: Any) -> None:
        if end.process is not None:
            end.process.post(kind, end.number, *values)

    def _receive(self, target: Station, port: int, data: bytes, sender: tuple[str, int]) -> None:
        if target.is_on and port in target.receivers:
            target.receivers[port].post("datagram", port, data, sender)
