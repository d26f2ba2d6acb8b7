"""A simulated host: a disk and a wall clock that outlive the node's processes, and its present process."""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path
from typing import Any, Final, Protocol

from msgspec.structs import replace

from stormcellar.harness.bundled_store.sim.disk import READ_NS_PER_BYTE, DiskOptions, SimDisk
from stormcellar.harness.bundled_store.sim.links import SimLink, sending_ns
from stormcellar.harness.bundled_store.sim.payloads import PeerPayload
from stormcellar.harness.core.interfaces.cluster import NodeState
from stormcellar.harness.core.world.clock import WallClock
from stormcellar.harness.core.world.failpoints import Failpoints
from stormcellar.harness.core.world.network import Network
from stormcellar.harness.core.world.world import SECOND, US, World
from stormcellar.store.core.component import NodeContext
from stormcellar.store.core.machine import (
    ClientGone,
    DamagedRecord,
    DiskFull,
    Effect,
    FromPeer,
    Happened,
    Input,
    Persist,
    Persisted,
    Records,
    Reply,
    Send,
    SendTo,
    SetTimer,
    Started,
    TimerFired,
)
from stormcellar.store.core.messages import Failed, Identity, Layout, PeerMessage, Response
from stormcellar.store.core.options import Options
from stormcellar.store.core.ownership.registration import FOUNDER, NO_FOUNDER
from stormcellar.store.net.wire import WireError, frame


class Machine(Protocol):
    """The core of a node."""

    def step(self, event: Input, now: int, wall: int) -> list[Effect]: ...


class SimConnection(Protocol):
    """The client's end of a connection."""

    def answer(self, response: Response) -> None: ...

    def reset(self) -> bool:
        """Reports the end of the process; True if a request was waiting for its response."""


MakeMachine = Callable[[str, Layout | None, int, Records, random.Random, Options], Machine]
"""`stormcellar.store.core.node.Node`, or a replacement in tests: (name, first layout, boot, records, rng,
options)."""


SERVICE_US: Final = 20
"""The processing time of an input."""


class Host:
    """`process` is None while it is down. `core` lacks the addresses, which are the nodes' names. `damage`:
    the reason why the process ended by itself, until it is started again. The hosts of a cluster share
    `identities`, which has the latest one of each node in place of the hellos of real connections."""

    def __init__(
        self,
        world: World,
        name: str,
        first: Layout | None,
        make: MakeMachine,
        disk: DiskOptions,
        core: Options,
        service_us: int = SERVICE_US,
        identities: dict[str, Identity] | None = None,
    ) -> None:
        self.name = name
        self.clock = WallClock()
        self.disk = SimDisk(world, name, disk)
        self.process: Process | None = None
        self.damage: str | None = None
        self.failpoints: Failpoints | None = None
        self.world = world
        self._first = first
        owners = () if first is None else first.owners
        peers = {owner.name: owner.name for owner in owners if owner.name != name}
        self._core = replace(core, address=name, peers=peers)
        self.make = make
        self.service_ns = service_us * US
        self.most_read_bytes = 0
        """The most that one step of the node has read."""
        self._lives = 1
        self._identities = {} if identities is None else identities
        self._log: list[str] = []

    def receive(self, peer: str, message: PeerMessage) -> None:
        """Delivers a message from a peer; it is lost while the process is down."""
        if self.process is not None:
            if self.failpoints is not None:
                self.failpoints.arrived(self.name, message)
            self.process.feed(FromPeer(peer, message, sender=self._identities.get(peer)))

    def show(self, identity: Identity) -> None:
        self._identities[self.name] = identity

    def state(self) -> NodeState:
        if self.process is None:
            return "down"
        return "paused" if self.process.paused else "up"

    def start(self, network: Network) -> None:
        """Starts the process from its disk. Damage found by the last process, or at this start, empties the
        disk, so that the node starts as a new instance."""
        if self.damage is not None:
            self._quarantine()
        try:
            machine = self._boot()
        except DamagedRecord as damage:
            self.damage = str(damage)
            self._quarantine()
            machine = self._boot()
        self.process = Process(self, machine, network)
        self.process.feed(Started())
        self.log(f"start, boot {self.disk.boot}")

    def _boot(self) -> Machine:
        if self._lives > 1 and not self.disk.boot:
            self.disk.prepare(FOUNDER, NO_FOUNDER)
        self.disk.boot += 1
        life = "" if self._lives == 1 else f" life {self._lives}"
        rng = self.world.random(f"node {self.name}{life} boot {self.disk.boot}")
        return self.make(self.name, self._first, self.disk.boot, self.disk, rng, self._core)

    def fail(self, damage: DamagedRecord) -> None:
        """Called by the process if the node cannot run without the damaged record."""
        self.kill()
        self.damage = str(damage)
        self.log(f"ended by itself: {damage}")

    def _quarantine(self) -> None:
        self.log(f"restarted as a new instance ({self.damage}); records discarded: {self.disk.wipe()}")
        self._lives += 1
        self.damage = None

    def kill(self) -> tuple[int, int]:
        """Ends the process without warning; returns the numbers of broken requests and lost records."""
        assert self.process is not None, f"{self.name} is down already"
        broken = self.process.kill()
        self.process = None
        lost = self.disk.crash()
        self.log(f"killed; requests broken: {broken}; records lost: {lost}")
        return broken, lost

    def terminate(self) -> int:
        """Ends the process gracefully (SIGTERM); returns the number of broken requests."""
        assert self.process is not None, f"{self.name} is down already"
        broken = self.process.kill()
        self.process = None
        self.disk.close()
        self.log(f"stopped gracefully; requests broken: {broken}")
        return broken

    def pause(self) -> bool:
        """Pauses the process; False if none is running."""
        if self.process is None or self.process.paused:
            return False
        self.process.pause()
        self.log("paused")
        return True

    def resume(self) -> int:
        """Resumes the paused process; returns the number of inputs that waited."""
        assert self.process is not None, f"{self.name} is down"
        held = self.process.resume()
        self.log(f"resumed; inputs held back: {held}")
        return held

    def rot(self, keys: Iterable[str]) -> list[str]:
        """Damages the undamaged records of these storage keys, and returns their keys. The caller must leave
        enough replicas undamaged."""
        damaged = self.disk.rot(keys)
        self.log(f"disk: damaged records: {len(damaged)}: {', '.join(map(repr, damaged[:10]))}")
        return damaged

    def fill(self, full: bool) -> None:
        self.disk.fill(full)
        self.log("disk full" if full else "disk has room")

    def slow(self, factor: float) -> None:
        self.disk.slow(factor)
        self.log(f"disk slower by {factor:g}")

    def wipe(self) -> int:
        """Empties the data directory while the process is down; returns the number of lost records."""
        assert self.process is None, f"{self.name} is running"
        self._lives += 1
        self.damage = None
        lost = self.disk.wipe()
        self.log(f"disk wiped; records lost: {lost}")
        return lost

    def stop(self) -> None:
        """Ends the process at the end of the run."""
        if self.process is not None:
            self.process.kill()
            self.process = None
            self.log("stop")

    def log(self, text: str) -> None:
        """Adds a line with the virtual time to the log of the host."""
        self._log.append(f"{self.world.now / SECOND:14.9f} {text}\n")

    def write_log(self, path: Path) -> None:
        path.write_text("".join(self._log), encoding="utf-8")


class Process:
    """The process of a node, from its start to its end: the driver of the sans-I/O core.

    It handles one input at a time, and queues the others. Each takes a fixed time, and longer if it reads
    large records. All its state is volatile. Events that refer to an ended process are ignored."""

    def __init__(self, host: Host, machine: Machine, network: Network) -> None:
        self.paused = False
        self.host = host
        self._world = host.world
        self._machine = machine
        self.network = network
        self._dead = False
        self._busy_until = host.world.now
        self._inbox: deque[Input] = deque()
        self._draining = False
        self._connections: dict[int, SimConnection] = {}
        self._links: dict[str, SimLink] = {}

    def status(self) -> dict[str, Any] | None:
        """The status of the machine, read without an input. The machines of some tests have none."""
        return self._machine.status() if hasattr(self._machine, "status") else None

    def layout(self) -> Layout:
        """The node's layout, read without an input."""
        assert isinstance(self._machine, NodeContext)
        return self._machine.placement.layout

    def connect(self, client: int, connection: SimConnection) -> None:
        self._connections[client] = connection

    def disconnect(self, client: int) -> None:
        if self._connections.pop(client, None) is not None:
            self.feed(ClientGone(client))

    def feed(self, event: Input) -> None:
        """Adds an input, which is handled in the order of arrival."""
        if self._dead:
            return
        if self._inbox or self.paused or self._world.now < self._busy_until:
            self._inbox.append(event)
            self._drain_later()
        else:
            self._handle(event)

    def pause(self) -> None:
        """Stops the process as SIGSTOP does: it handles no input or timer, and begins no commit."""
        self.paused = True

    def resume(self) -> int:
        """Resumes the process, and returns the number of waiting inputs."""
        self.paused = False
        self._drain_later()
        return len(self._inbox)

    def kill(self) -> int:
        """Kills the process, and returns the number of broken requests."""
        self._dead = True
        self._inbox.clear()
        for link in self._links.values():
            link.close()
        connections, self._connections = self._connections, {}
        return sum([connection.reset() for connection in connections.values()])

    def _drain_later(self) -> None:
        if self._inbox and not self._draining and not self.paused:
            self._draining = True
            self._world.at(self._busy_until, self._drain)

    def _drain(self) -> None:
        self._draining = False
        if self._dead or self.paused:
            return
        self._handle(self._inbox.popleft())
        self._drain_later()

    def _handle(self, event: Input) -> None:
        host, world = self.host, self._world
        now = world.now
        self._busy_until = now + host.service_ns
        read_before = host.disk.read_bytes
        try:
            effects = self._machine.step(event, now, host.clock.read(now))
        except DamagedRecord as damage:
            host.fail(damage)
            return
        except Exception as error:
            error.add_note(f"node {host.name} failed at {now} ns of virtual time, handling {event!r}")
            raise
        if read_bytes := host.disk.read_bytes - read_before:
            self._busy_until += read_bytes * READ_NS_PER_BYTE
            host.most_read_bytes = max(host.most_read_bytes, read_bytes)
        if isinstance(self._machine, NodeContext):
            host.show(self._machine.identity)
        persists = False
        for effect in effects:
            if isinstance(effect, Send):
                self._send(effect.peer, effect.message)
            elif isinstance(effect, Persist):
                host.disk.persist(effect)
                persists = True
            elif isinstance(effect, SetTimer):
                world.at(effect.at, self.feed, TimerFired(effect.token))
            elif isinstance(effect, Reply):
                self._reply(effect)
            elif isinstance(effect, SendTo):
                self._send(effect.address, effect.message)
            elif isinstance(effect, Happened):
                host.log(f"{effect.kind} {effect.fields}")
        if persists or type(event) in (Persisted, DiskFull):
            host.disk.commit(
                on_durable=lambda token: self.feed(Persisted(token)),
                on_room=lambda full: self.feed(DiskFull(full, host.disk.has_reserve)),
            )

    def _send(self, target: str, message: PeerMessage) -> None:
        """As on a real node, a message that does not fit into a frame is lost."""
        if target not in self._links:
            self._links[target] = SimLink(self._world, partial(self._deliver, target))
        try:
            if dropped := self._links[target].send(message):
                self.host.log(f"the queue to {target} is full; messages dropped: {dropped}")
        except WireError as error:
            self.host.log(f"message-refused: {error}")

    def _deliver(self, target: str, message: PeerMessage) -> None:
        if self.host.failpoints is None:
            self.network.send(self.host.name, target, message)
        else:
            self.host.failpoints.send(self.host.name, target, message, PeerPayload(message))

    def _reply(self, effect: Reply) -> None:
        if self.host.failpoints is not None and self.host.name in self.host.failpoints.crashed:
            return
        connection = self._connections.get(effect.client)
        if connection is None:
            return
        response, delay_ns = effect.response, self.network.client_delay_ns()
        try:
            delay_ns += sending_ns(len(frame(response)))
        except WireError as error:
            response = Failed(response.id, "bad-request", f"the answer cannot be sent: {error}")
        self._world.at(self._world.now + delay_ns, connection.answer, response)
