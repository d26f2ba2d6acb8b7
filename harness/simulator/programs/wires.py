"""Connections and datagrams between simulated processes, over the simulated network.

A connection is reliable and in order, as with TCP: a packet that is lost, or dropped in a partition, is sent
again. A large write arrives in pieces, and a silent peer is given up after a while. Datagrams are sent once.

A write is only split where a network would split it. Splitting at any byte would find the same bugs
sooner, but would also fail services whose short messages always arrive whole. The peers of a killed
process see the end at once, whereas a host without power sends nothing.
"""

from __future__ import annotations

import errno
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import count, islice
from typing import Any, Final, NamedTuple, TypeVarTuple

from stormcellar.harness.cluster.interference import CLIENTS, Conversation, Interference
from stormcellar.harness.core.interfaces.cluster import Side
from stormcellar.harness.core.interleaving.gate import Gate
from stormcellar.harness.core.interleaving.traffic import Traffic
from stormcellar.harness.core.world.network import Network, Packet
from stormcellar.harness.core.world.world import MS, SECOND, US, World
from stormcellar.harness.simulator.inside.endpoints import TIME_WAIT_NS
from stormcellar.harness.simulator.programs.peer_steps import LastRequest, PeerSteps
from stormcellar.harness.simulator.programs.process import Process
from stormcellar.harness.simulator.protocol import actions, events
from stormcellar.harness.statements.node_steps import NodeStep
from stormcellar.harness.statements.peer_wire import Written
from stormcellar.harness.statements.step import Dialogue, Origin, Step, StepMishap, Steps
from stormcellar.harness.statements.traces.messages import MessageTraces
from stormcellar.harness.statements.traces.recorder import OpenSpan

LOOPBACK_NS: Final = 20 * US
RESEND_NS: Final = 200 * MS
"""The time until a packet is sent again, which doubles each time up to `RESEND_MAX_NS`."""
RESEND_MAX_NS: Final = SECOND
CONNECT_LIMIT_NS: Final = 127 * SECOND
RESEND_LIMIT_NS: Final = 924 * SECOND
"""The times after which Linux gives up on a new connection, and on data that are not acknowledged."""
SEGMENT_BYTES: Final = 1_448
"""The data in one Ethernet frame. A write is only ever split at a multiple of this."""
PIECE_MAX_BYTES: Final = 45 * SEGMENT_BYTES
BYTE_NS: Final = 8
"""The time that a byte takes at 1 Gbit/s."""
HEADER_BYTES: Final = 40
RESET_NS: Final = 100 * US
"""The time until both ends know of a reset that the network has made up."""
TRACE_CHARS: Final = 35
"""The length of a `traceparent` up to the end of its trace's id."""

Fields = TypeVarTuple("Fields")


@dataclass(eq=False, slots=True)
class Station:
    """A host on the network. `is_client` is true for the one host that runs all clients."""

    name: str
    address: str
    is_client: bool = False
    is_on: bool = True
    """Whether the host has power. Without power, it neither sends nor receives anything."""
    listeners: dict[Any, Process] = field(default_factory=dict)
    """The listening processes, by port or by path."""
    receivers: dict[int, Process] = field(default_factory=dict)
    """The processes that receive datagrams, by port."""
    backlogs: dict[Any, int] = field(default_factory=dict)
    """The argument of `listen`, by port."""
    unaccepted: Counter[Any] = field(default_factory=Counter)
    """The connections that wait for `accept`, by port."""
    accepting: set[Any] = field(default_factory=set)
    """The ports at which a program has called `accept` since the host's last start."""
    is_queried: bool = False
    """Whether another node has ever sent it a request."""
    lingering: dict[int, int] = field(default_factory=dict)
    """The time until which each port is in the state TIME_WAIT."""
    only_port: int = 0
    """For a fake: the port that gets all its connections, whichever port they were made to."""

    def has_no_room(self, port: Any) -> bool:
        """Whether a new connection has to wait. Linux queues one more than the backlog."""
        return port in self.listeners and self.unaccepted[port] > self.backlogs[port]


class Patience(NamedTuple):
    """The options that say when a silent peer is given up. An `idle_s` of 0 means no keepalive."""

    idle_s: int = 0
    interval_s: int = 0
    probes: int = 0
    user_timeout_ms: int = 0


@dataclass(eq=False, slots=True)
class End:
    """One end of a connection. `process` is None once it is closed, and `number` is what the process calls
    it."""

    station: Station
    process: Process | None
    number: int
    talk: Conversation
    dialogue: Dialogue
    is_server: bool = False
    other: End = field(init=False)
    sent: int = 0
    """The number of packets sent from this end."""
    due: int = 0
    """The number of the next packet to be received."""
    early: dict[int, Segment] = field(default_factory=dict)
    port: int = 0
    """The port at which it was accepted, until the other end has closed."""
    is_forgotten: bool = False
    """Its host knows nothing of it any more, after a power failure or a timeout."""
    patience: Patience = field(default_factory=Patience)
    heard_at: int = 0
    last_request: LastRequest = field(default_factory=LastRequest)
    unwritten: list[NodeStep] = field(default_factory=list)
    """Its messages to another node that have no packet yet."""
    held: list[Callable[[int], None]] | None = None
    """While a script holds one of its writes, that write and whatever the process has done with the
    connection since. Each takes the time."""


@dataclass(eq=False, slots=True)
class Segment:
    """A packet of a connection, on its way to `end`."""

    end: End
    number: int
    kind: Callable[..., Any]
    """`actions.Connect`, or the type of the event that it causes."""
    values: tuple[Any, ...]
    """The fields of `kind` after the connection's number, which differs between the ends."""
    sent_at: int
    span: OpenSpan | None = None
    steps: Sequence[Step] = ()
    """The steps whose requests or responses have arrived when this packet has."""
    message: NodeStep | None = None
    arrived: bool = False
    tries: int = 0

    @property
    def size(self) -> int:
        return HEADER_BYTES + (len(self.values[0]) if self.kind is events.Data else 0)


class Wires:
    def __init__(
        self,
        world: World,
        network: Network,
        stations: dict[str, Station],
        traces: MessageTraces | None = None,
        steps: Steps | None = None,
    ) -> None:
        """`stations` are the hosts by their address."""
        self.steps = steps or Steps()
        self.gate: Gate | None = None
        self.traffic = Traffic(world)
        self.peers: PeerSteps | None = None
        self.traces = traces
        self._world = world
        self._network = network
        self._stations = stations
        self._ends: dict[tuple[Process, int], End] = {}
        self._accepted = count(-2, -1)
        self._cuts = world.random("cuts")
        self.interference = Interference(world.random("interference"))

    # What processes ask for --------------------------------------------------------------------------

    def connect(
        self, station: Station, process: Process, at: int, number: int, address: str, port: Any, own: Any
    ) -> None:
        server = self._stations[address]
        talk = Conversation(CLIENTS if station.is_client else station.name, server.name)
        end = self._ends[process, number] = End(station, process, number, talk, Dialogue())
        end.other = End(server, None, 0, talk, end.dialogue, is_server=True)
        end.other.other = end
        self._send(end, at, actions.Connect, address, server.only_port or port, own)

    def data(
        self,
        process: Process,
        at: int,
        number: int,
        data: bytes,
        cause: str,
        origins: Sequence[tuple[str, int, str]] = (),
    ) -> None:
        """Sends data from a process. The last arguments are those of `actions.Send`."""
        if (end := self._ends.get((process, number))) is None:
            return
        peers, ends = self.peers, (end.station.name, end.other.station.name)
        if peers is not None and end.station.name in peers.failpoints.crashed:
            return
        steps = self._record(end, at, data, cause, origins)
        if peers is not None and peers.are_peers(*ends):
            message = NodeStep("message", *ends, _written(end, data, steps), at, origins)
            if (delay_ns := peers.failpoints.take(message)) is None:
                self._reset(end, at)  # a connection that lasts loses nothing
                return
            end.unwritten.append(message)
            at += delay_ns
        self._in_order(end, at, partial(self._admit, end, data, cause, steps))

    def _reset(self, end: End, at: int) -> None:
        for each in (end, end.other):
            each.is_forgotten = True
            self._world.at(at + RESET_NS, self._abort, each, events.Reset)

    def _in_order(self, end: End, at: int, act: Callable[[int], None]) -> None:
        if end.held is None:
            act(at)
        else:
            end.held.append(act)

    def _admit(self, end: End, data: bytes, cause: str, steps: Sequence[Step], at: int) -> None:
        """Offers a write to the script, unless the workload holds it."""
        if not end.is_server and self.traffic.holds(steps, partial(self._release, end, at)):
            end.held = [partial(self._offer, end, data, cause, steps)]
        else:
            self._offer(end, data, cause, steps, at)

    def _offer(self, end: End, data: bytes, cause: str, steps: Sequence[Step], at: int) -> None:
        """Lets a write pass, unless the script holds it. A response of HTTP is held from its first piece on,
        because it may only be complete when the connection is closed."""
        begun = [it for it in end.dialogue.waiting.values() if end.is_server and it.protocol == "http"]
        if self.gate is None or not (steps or begun):
            self._pass(end, data, cause, steps, at)
            return
        end.held = [partial(self._pass, end, data, cause, steps)]
        holds = self.gate.holds_response if end.is_server else self.gate.holds_request
        if not holds(steps or begun[:1], partial(self._release, end, at, is_step=True)):
            self._release(end, at)

    def _release(self, end: End, at: int, is_step: bool = False) -> None:
        """A fault of connections may hit a step that was held, even if a part of it has passed."""
        waiting, end.held = end.held or [], None
        if is_step:
            end.talk.last = "request" if end.is_server else "response"
        for act in waiting:
            self._in_order(end, max(at, self._world.now), act)

    def _pass(self, end: End, data: bytes, cause: str, steps: Sequence[Step], at: int) -> None:
        if end.is_server and end.talk.is_leaving:
            self._leave(end.other)
        if not (end.is_server or end.station.is_client or end.other.station is end.station):
            end.other.station.is_queried = True
        side: Side = "response" if end.is_server else "request"
        mishap = None if end.is_forgotten else self.interference.meet(end.talk, side, at / SECOND)
        if mishap is not None:  # the first piece of a response answers no step yet
            for step in steps or islice(end.dialogue.waiting.values(), int(end.is_server)):
                step.suffer(StepMishap(side, *mishap))
        match mishap:
            case None:
                self._write(end, at, data, cause, steps)
            case ("slow", delay_s):
                self._write(end, at + int(delay_s * SECOND), data, cause, steps)
            case ("reset", _):
                self._reset(end, at)
            case ("disconnect", 0):
                _, stop = next(self._pieces(len(data), is_loopback=False))
                self._write(end, at, data[:stop], cause, steps if stop == len(data) else ())
                self._leave(end)
            case ("disconnect", stays_s):
                self._write(end, at, data, cause, steps)
                self._world.at(at + int(stays_s * SECOND), self._leave, end)

    def _record(
        self, end: End, at: int, data: bytes, cause: str, origins: Sequence[tuple[str, int, str]]
    ) -> list[Step]:
        """The steps of a write. The processes of one node send each other none."""
        if end.station is end.other.station:
            return []
        if end.is_server:
            return self.steps.response(end.dialogue, data, at)
        ends = end.station.name, end.other.station.name
        return self.steps.request(end.dialogue, *ends, data, cause, [Origin(*it) for it in origins], at)

    def _leave(self, end: End) -> None:
        """Closes a client's end as if its program had given up. The program gets an error."""
        if end.process is not None:
            self._tell(end, events.Failed, errno.ECONNABORTED)
            self.close(end.process, self._world.now, end.number)

    def _write(self, end: End, at: int, data: bytes, cause: str, steps: Sequence[Step]) -> None:
        span = None
        if self.traces:
            name = "; ".join(
                step.result if end.is_server else step.text for step in steps if step.store is not None
            )
            span = self.traces.sent(end.station.name, end.other.station.name, data, cause, name)
        if span and span.traceparent[:TRACE_CHARS] == cause[:TRACE_CHARS]:
            cause = span.traceparent  # never another trace, or traces would change the steps' operations
        for start, stop in self._pieces(len(data), end.station is end.other.station):
            noted, ended = (span, steps) if stop == len(data) else (None, ())
            message = end.unwritten.pop(0) if end.unwritten and stop == len(data) else None
            self._send(
                end,
                at + start * BYTE_NS,
                events.Data,
                data[start:stop],
                cause,
                span=noted,
                steps=ended,
                message=message,
            )

    def _pieces(self, size: int, is_loopback: bool) -> Iterator[tuple[int, int]]:
        """Splits a write as a network may. A piece is either as large as possible, or ends after a number of
        frames that is chosen from the seed."""
        start = 0
        while start < size:
            length = min(size - start, PIECE_MAX_BYTES)
            if length > SEGMENT_BYTES and not is_loopback and self._cuts.random() < 0.5:
                length = SEGMENT_BYTES * self._cuts.randint(1, (length - 1) // SEGMENT_BYTES)
            yield start, start + length
            start += length

    def room(self, process: Process, at: int, number: int, size: int) -> None:
        """The process has read this many bytes, so the other end may send as many again."""
        if end := self._ends.get((process, number)):
            self._send(end, at, events.Room, size)

    def shut(self, process: Process, at: int, number: int) -> None:
        if end := self._ends.get((process, number)):
            self._in_order(end, at, partial(self._finish, end))

    def close(self, process: Process, at: int, number: int, resets: bool = False) -> None:
        if end := self._ends.pop((process, number), None):
            end.process = None
            if not end.station.is_on:
                end.is_forgotten = True
            elif resets:
                self._send(end, at, events.Reset)
            else:
                self._in_order(end, at, partial(self._finish, end))

    def _finish(self, end: End, at: int) -> None:
        if end.port:
            end.station.lingering[end.port] = at + TIME_WAIT_NS
        ended = self.steps.response(end.dialogue, b"", at) if end.is_server else ()
        self._send(end, at, events.Ended, steps=ended)

    def end(self, process: Process) -> None:
        """Closes what a process has left open."""
        for _, number in [key for key in self._ends if key[0] is process]:
            self.close(process, self._world.now, number)

    def datagram(
        self, station: Station, at: int, sender: tuple[str, int], address: str, port: int, data: bytes
    ) -> None:
        if target := self._stations.get(address):
            message = NodeStep("message", station.name, target.name, Written(data), at)
            if self.peers is not None and self.peers.are_peers(station.name, target.name):
                if (delay_ns := self.peers.failpoints.take(message)) is None:
                    return
                at += delay_ns
            arrive = partial(self._receive, station, target, port, data, sender, message)
            self._carry(station, target, at, Packet(HEADER_BYTES + len(data), arrive))

    # Silent peers ------------------------------------------------------------------------------------

    def set_patience(self, process: Process, at: int, number: int, *values: int) -> None:
        if end := self._ends.get((process, number)):
            end.patience, end.heard_at = Patience(*values), at
            if end.patience.idle_s:
                self._world.at(at, self._keep_alive, end, end.patience)

    def _keep_alive(self, end: End, patience: Patience) -> None:
        """Probes an idle connection, and gives it up if no probe is answered (tcp(7))."""
        if end.process is None or end.patience is not patience:
            return
        now, first = self._world.now, end.heard_at + patience.idle_s * SECOND
        last = first + patience.probes * patience.interval_s * SECOND
        if patience.user_timeout_ms:
            last = end.heard_at + patience.user_timeout_ms * MS
        if now < first:
            self._world.at(first, self._keep_alive, end, patience)
        elif now >= last and now > first:
            self._abort(end, events.Failed, errno.ETIMEDOUT)
        else:
            self._signal(end, partial(self._probed, end.other))
            self._world.at(now + patience.interval_s * SECOND, self._keep_alive, end, patience)

    def _probed(self, end: End) -> None:
        """The kernel answers a probe, also while the process is paused."""
        if end.is_forgotten:
            self._signal(end, partial(self._abort, end.other, events.Reset))
        else:
            self._signal(end, partial(self._hear, end.other))

    def _hear(self, end: End) -> None:
        end.heard_at = self._world.now

    def _signal(self, end: End, arrive: Callable[[], None]) -> None:
        """Sends one packet to the other end, outside of the order of the data."""
        if end.station.is_on:
            self._carry(end.station, end.other.station, self._world.now, Packet(HEADER_BYTES, arrive))

    def _abort(self, end: End, kind: Callable[[int, *Fields], events.Event], *values: *Fields) -> None:
        """Aborts a connection at one end, without telling the other end."""
        end.is_forgotten = True
        if end.process is not None:
            self._tell(end, kind, *values)
            del self._ends[end.process, end.number]
            end.process = None

    # Packets -----------------------------------------------------------------------------------------

    def _send(
        self,
        end: End,
        at: int,
        kind: Callable[[int, *Fields], events.Event | actions.Connect],
        *values: *Fields,
        span: OpenSpan | None = None,
        steps: Sequence[Step] = (),
        message: NodeStep | None = None,
    ) -> None:
        segment = Segment(end.other, end.sent, kind, values, at, span, steps, message)
        end.sent += 1
        self._transmit(segment, at, RESEND_NS)

    def _transmit(self, segment: Segment, at: int, wait_ns: int) -> None:
        """Sends a packet, and again until it arrives."""
        source = segment.end.other
        if segment.arrived or source.is_forgotten or not source.station.is_on:
            return
        segment.tries += 1
        limit_ns = CONNECT_LIMIT_NS if segment.kind is actions.Connect else RESEND_LIMIT_NS
        if at - segment.sent_at >= (source.patience.user_timeout_ms * MS or limit_ns):
            self._abort(source, events.Failed, errno.ETIMEDOUT)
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
        if end.is_forgotten:
            self._probed(end)
            return
        if segment.kind is actions.Connect and end.station.has_no_room(segment.values[1]):
            return
        segment.arrived, end.heard_at = True, self._world.now
        end.early[segment.number] = segment
        while (due := end.early.pop(end.due, None)) is not None:
            end.due += 1
            self._take(end, due)

    def _take(self, end: End, segment: Segment) -> None:
        if self.traces and segment.span:
            self.traces.arrived(segment.span, lost=segment.tries - 1)
        if segment.message is not None and end.process is not None:
            segment.message.arrived_ns = self._world.now
        for step in segment.steps if end.process is not None else ():
            if end.is_server:
                step.arrived_ns = self._world.now
            else:
                step.delivered_ns = self._world.now
        if segment.kind is actions.Connect:
            self._accept(end, *segment.values)
        elif end.process is None:
            if segment.kind is events.Data:
                self._send(end, self._world.now, events.Reset)
        elif segment.kind in (events.Reset, events.Failed):
            self._abort(end, segment.kind, *segment.values)
        else:
            self._tell(end, segment.kind, *segment.values)
            if segment.kind is events.Ended:
                end.port = 0

    def _accept(self, end: End, address: str, port: Any, peer: Any) -> None:
        process = end.station.listeners.get(port)
        if process is None:
            self._send(end, self._world.now, events.Failed, errno.ECONNREFUSED)
            return
        end.process, end.number = process, next(self._accepted)
        end.port = port if isinstance(port, int) else 0
        end.station.unaccepted[port] += 1
        self._ends[process, end.number] = end
        process.post(events.Accepted(port, end.number, peer))
        self._send(end, self._world.now, events.Connected)

    def _tell(self, end: End, kind: Callable[[int, *Fields], events.Event], *values: *Fields) -> None:
        if end.process is not None:
            end.process.post(kind(end.number, *values))

    def _receive(
        self, source: Station, target: Station, port: int, data: bytes, sender: Any, message: NodeStep
    ) -> None:
        if not target.is_on:
            return
        if port in target.receivers:
            message.arrived_ns = self._world.now
            target.receivers[port].post(events.Datagram(port, data, sender))
        else:
            arrive = partial(self._unreachable, source, sender[1], (target.address, port))
            self._carry(target, source, self._world.now, Packet(HEADER_BYTES, arrive))

    def _unreachable(self, source: Station, port: int, target: tuple[str, int]) -> None:
        if port in source.receivers:
            source.receivers[port].post(events.Unreachable(port, target))


def _written(end: End, data: bytes, steps: Sequence[Step]) -> Written:
    if end.is_server:
        return Written(data, end.dialogue.number, end.other.last_request.write)
    return end.last_request.next(data, end.dialogue.number, steps)
