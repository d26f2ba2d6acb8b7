"""Drives a cluster of nodes in random order: any message, disk write or timer that is pending may be next.

Messages may be lost, duplicated and reordered, and a crash loses the writes that are not durable. The driver
uses nothing of the harness's simulator, so that each checks the other.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Iterable
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from stormcellar.store.core.journal import row_of
from stormcellar.store.core.machine import (
    ClientGone,
    DamagedRecord,
    Effect,
    FromClient,
    FromPeer,
    Input,
    Persist,
    Persisted,
    Reply,
    Send,
    SendTo,
    SetTimer,
    Started,
    TimerFired,
)
from stormcellar.store.core.messages import (
    Admin,
    Body,
    Bucket,
    DataRecord,
    Failed,
    Identity,
    Layout,
    Record,
    Request,
    Response,
)
from stormcellar.store.core.node import Node
from stormcellar.store.core.options import MS, QUIET, SECOND, Options
from stormcellar.store.core.ownership.layout import Placement, first_layout
from stormcellar.store.core.ownership.registration import FOUNDER, NO_FOUNDER
from stormcellar.store.core.replica import DATA

MakeNode = Callable[[str, Layout | None, int, Any, random.Random, Options], Node]
Done = Callable[[Response | None], None]
"""Called with the response to a request; None: the connection broke."""

REQUEST_MS: Final = 200
ADMIN_MS: Final = 20_000
VNODES: Final = 8

BUCKETS: Final = (
    Bucket("sib", 3, "siblings"),
    Bucket("cnt", 3, "counter"),
    Bucket("set", 3, "set"),
    Bucket("map", 3, "map"),
    Bucket("two", 2, "lww"),
)
EPOCH: Final = 1_700_000_000 * SECOND
"""The wall-clock time at which `bucket_cluster` begins, in ns."""


class Sent(Send, frozen=True):
    """A message on its way, with the identity that its sender had."""

    sender: Identity | None = None


class Frozen(NamedTuple):
    """A paused machine, with the inputs and timers that wait for it."""

    since: int
    keeps_messages: bool
    inputs: list[Input]
    timers: list[tuple[int, str, int, int]]


class MemoryDisk(dict[str, Record]):
    """The durable records of one node."""

    def keep(self, persist: Persist) -> None:
        if persist.record is None:
            self.pop(persist.key, None)
        else:
            self[persist.key] = persist.record

    def scan(self, prefix: str, after: str, limit: int) -> list[str]:
        return sorted(key for key in self if key.startswith(prefix) and key > after)[:limit]

    def rows(self, keys: Iterable[str]) -> list[bytes | None]:
        return [*map(self._row, keys)]

    def _row(self, key: str) -> bytes | None:
        """Tests damage a record by replacing `get`."""
        if (row := row_of(dict.get(self, key))) == b"":
            return row
        try:
            return row_of(self.get(key))
        except DamagedRecord:
            return b""


class RandomDriver:
    """`early_timers`: the probability that a timer fires although other events are pending. `disk_weight`:
    the probability of a disk's next write, in relation to that of each message. `wall`: the wall-clock time
    of all nodes at the start; None: different for each. Nodes that are added later know three addresses and
    no layout."""

    def __init__(
        self,
        seed: int = 1,
        nodes: int = 3,
        replication: int = 3,
        *,
        loss: float = 0.02,
        duplicates: float = 0.02,
        early_timers: float = 0.02,
        disk_weight: int = 2,
        buckets: tuple[Bucket, ...] = (),
        wall: int | None = None,
        options: Options = QUIET,
        make: MakeNode = Node,
    ) -> None:
        self.rng = random.Random(seed)
        self.names: tuple[str, ...] = tuple([f"n{i}" for i in range(1, nodes + 1)])
        self.first = first_layout(self.names, replication, vnodes=VNODES, buckets=buckets)
        self.loss, self.duplicates, self.early_timers = loss, duplicates, early_timers
        self.disk_weight = disk_weight
        self.options, self.make = options, make
        self.is_lost: Callable[[str, str, object], bool] = lambda source, peer, message: False
        """Whether a message from `source` to `peer` is lost when it would arrive."""
        self.cut: set[tuple[str, str]] = set()
        """(source, peer) pairs that are cut off."""
        self.now = 0
        self.nodes: dict[str, Node] = {}
        self.stopped: set[str] = set()
        self.frozen: dict[str, Frozen] = {}
        self.lag: Counter[str] = Counter()
        """The time for which a node's monotonic clock has stood still."""
        self.without_seeds: set[str] = set()
        self.disks = {name: MemoryDisk() for name in self.names}
        self.boots = dict.fromkeys(self.names, 0)
        self.clock_offsets = {name: self._random_offset() if wall is None else wall for name in self.names}
        """The difference between a node's wall clock and `now`."""
        self.unsynced: dict[str, list[Persist]] = {}
        self.messages: list[tuple[str, str, Send]] = []
        self.timers: list[tuple[int, str, int, int]] = []
        self.waiting: dict[int, tuple[str, Done]] = {}
        self.last_request = 0
        for name in self.names:
            self.start(name)

    def _random_offset(self) -> int:
        return self.rng.randrange(3_600_000) * MS

    # Nodes -------------------------------------------------------------------------------------------

    def start(self, name: str) -> None:
        self.boots[name] += 1
        first = self.first if name in [member.name for member in self.first.owners] else None
        rng = random.Random(f"{name}/{self.boots[name]}/{self.clock_offsets[name]}")
        seeds = () if name in self.without_seeds else ("n1", "n2", "n3")
        options = replace(self.options, seeds=seeds, address=name)
        self.unsynced[name] = []
        self.nodes[name] = self.make(name, first, self.boots[name], self.disks[name], rng, options)
        self.step(name, Started())

    def add(self, name: str, with_seeds: bool = True) -> None:
        """Start a new node. Without seeds it cannot ask to join by itself."""
        if not with_seeds:
            self.without_seeds.add(name)
        self.names = (*self.names, name)
        self.disks[name], self.boots[name] = MemoryDisk(), 0
        self.clock_offsets[name] = self._random_offset()
        self.start(name)

    def crash(self, name: str) -> None:
        """Crash and restart: a random number of the writes that are not durable survive, and clients lose
        their connections."""
        self.frozen.pop(name, None)
        survivors = self.rng.randint(0, len(self.unsynced[name]))
        for persist in self.unsynced[name][:survivors]:
            self.disks[name].keep(persist)
        self.timers = [timer for timer in self.timers if timer[1] != name]
        for client in [client for client, (node, _) in self.waiting.items() if node == name]:
            self._respond(client, None)
        self.start(name)

    def stop(self, name: str) -> None:
        """Crash `name`, and keep it down from its first step after that on, until `restart`."""
        self.crash(name)
        self.stopped.add(name)
        self.unsynced[name] = []
        self.timers = [timer for timer in self.timers if timer[1] != name]

    def restart(self, name: str) -> None:
        self.stopped.discard(name)
        self.start(name)

    def wipe(self, name: str) -> None:
        """Restart `name` on an empty disk. Its boot number continues, as the operating system's would."""
        self.disks[name].clear()
        self.disks[name][FOUNDER] = NO_FOUNDER
        self.unsynced[name] = []
        self.crash(name)

    def freeze(self, name: str, keeps_messages: bool = False) -> None:
        """Pause the node like a virtual machine, whose monotonic clock does not notice that. Its wall clock
        is right again as soon as it continues."""
        own = [timer for timer in self.timers if timer[1] == name]
        self.timers = [timer for timer in self.timers if timer[1] != name]
        self.frozen[name] = Frozen(self.now, keeps_messages, [], own)

    def thaw(self, name: str, notices: bool = False) -> None:
        """If the node `notices` the pause, it was only a stopped process."""
        frozen = self.frozen.pop(name)
        pause = 0 if notices else self.now - frozen.since
        self.lag[name] += pause
        self.timers += [(at + pause, *rest) for at, *rest in frozen.timers]
        for event in frozen.inputs:
            self.step(name, event)

    def step(self, name: str, event: Input) -> None:
        if name in self.frozen:
            if type(event) is not FromPeer or self.frozen[name].keeps_messages:
                self.frozen[name].inputs.append(event)
        elif name not in self.stopped:
            now, wall = self.now - self.lag[name], self.now + self.clock_offsets[name]
            for effect in self.nodes[name].step(event, now, wall):
                self.carry_out(name, effect)

    def carry_out(self, name: str, effect: Effect) -> None:
        match effect:
            case SendTo(address, message):
                self.carry_out(name, Send(address, message))  # addresses are names
            case Send(peer):
                is_connected = peer in self.names and (name, peer) not in self.cut
                if is_connected and self.rng.random() >= self.loss:
                    self.messages.append((name, peer, Sent(peer, effect.message, self.nodes[name].identity)))
            case Persist():
                self.unsynced[name].append(effect)
            case SetTimer(token, at):
                self.timers.append((at + self.lag[name], name, token, self.boots[name]))
            case Reply(client, response):
                self._respond(client, response)

    # Time --------------------------------------------------------------------------------------------

    def advance(self) -> bool:
        """Let one random event happen. False: none is pending."""
        dirty = [name for name in self.names if self.unsynced[name]]
        choices = len(self.messages) + (self.disk_weight if self.messages else 1) * len(dirty)
        if self.timers and (not choices or self.rng.random() < self.early_timers):
            self._fire()
        elif not choices:
            return False
        elif (at := self.rng.randrange(choices)) < len(self.messages):
            self._deliver(at)
        else:
            name = self.rng.choice(dirty)
            self._sync(name, self.rng.randint(1, len(self.unsynced[name])))
        return True

    def _fire(self) -> None:
        self.timers.sort()
        at, name, token, _ = self.timers.pop(0)
        self.now = max(self.now, at)
        self.step(name, TimerFired(token))

    def _deliver(self, at: int) -> None:
        self.now += self.rng.randrange(MS)
        if self.rng.random() < self.duplicates:
            source, peer, send = self.messages[at]
        else:
            self.messages[at], self.messages[-1] = self.messages[-1], self.messages[at]
            source, peer, send = self.messages.pop()
        self._arrive(source, peer, send)

    def _arrive(self, source: str, peer: str, send: Send) -> None:
        if not self.is_lost(source, peer, send.message):
            sender = send.sender if isinstance(send, Sent) else None
            self.step(peer, FromPeer(source, send.message, sender=sender))

    def _sync(self, name: str, count: int) -> None:
        """Make the first `count` writes durable."""
        persists = self.unsynced[name]
        for persist in persists[:count]:
            self.disks[name].keep(persist)
        self.unsynced[name] = persists[count:]
        self.step(name, Persisted(persists[count - 1].token))

    def run_for(self, seconds: float = 3.0) -> None:
        """Advance for so long, or until no event is pending."""
        end = self.now + int(seconds * SECOND)
        while self.now < end and self.advance():
            pass

    def run_until(self, done: Callable[[], bool], within_s: float = 120.0) -> None:
        end = self.now + int(within_s * SECOND)
        while not done():
            assert self.now < end, f"not within {within_s:g} s"
            assert self.advance(), "no event is pending"

    # The network -------------------------------------------------------------------------------------

    def split(self, *sides: Iterable[str]) -> None:
        """Cut the sides off from each other. Messages between them that are under way are lost."""
        side_of = {name: at for at, side in enumerate(sides) for name in side}
        self.cut = {(a, b) for a in side_of for b in side_of if side_of[a] != side_of[b]}
        self.messages = [entry for entry in self.messages if entry[:2] not in self.cut]

    def isolate(self, *names: str) -> None:
        self.split(names, [name for name in self.names if name not in names])

    def heal(self) -> None:
        self.cut = set()

    def believe_dead(self, *dead: str) -> None:
        """Make `dead` count as dead on all nodes."""
        for node in self.nodes.values():
            node._swim.alive = lambda peer: peer not in dead  # type: ignore[method-assign]

    # Requests ----------------------------------------------------------------------------------------

    def ask(self, node: str, body: Body, done: Done, timeout_ms: int = REQUEST_MS) -> None:
        self.last_request = client = self.last_request + 1
        if node in self.stopped:
            done(Failed(client, "unavailable", "the node is stopped"))
            return
        self.waiting[client] = (node, done)
        self.step(node, FromClient(client, Request(client, timeout_ms, body)))

    def disconnect(self, client: int) -> None:
        """Close the connection of a client that waits."""
        node, _ = self.waiting[client]
        self._respond(client, None)
        self.step(node, ClientGone(client))

    def _respond(self, client: int, response: Response | None) -> None:
        if client in self.waiting:
            _, done = self.waiting.pop(client)
            done(response)

    def call(self, node: str, body: Body, timeout_ms: int = REQUEST_MS) -> Response:
        answers: list[Response | None] = []
        self.ask(node, body, answers.append, timeout_ms)
        self.run_until(lambda: bool(answers))
        assert answers[0] is not None
        return answers[0]

    def ask_admin(self, by: str, action: str, done: Done, /, **arguments: str) -> None:
        self.ask(by, Admin(action, arguments), done, ADMIN_MS)

    def admin(self, by: str, action: str, /, **arguments: str) -> Response:
        return self.call(by, Admin(action, arguments), ADMIN_MS)

    # Observation -------------------------------------------------------------------------------------

    def placement(self, name: str) -> Placement:
        return self.nodes[name].placement

    def newest(self) -> Placement:
        return max([node.placement for node in self.nodes.values()], key=lambda place: place.epoch)

    def instance_id(self, name: str) -> str:
        return str(self.nodes[name].instance_id)

    def serving(self) -> list[str]:
        return [
            name for name in self.names if name not in self.stopped and self.nodes[name]._layout_state.serves
        ]

    def replicas(self, key: str) -> tuple[str, ...]:
        return self.placement("n1").replicas(key)[0]

    def others(self, key: str) -> list[str]:
        """The nodes that are no replicas of `key`."""
        return [name for name in self.names if name not in self.replicas(key)]

    def record(self, node: str, key: str) -> DataRecord | None:
        return self.nodes[node]._replica.record(key)

    def lose_record(self, node: str, key: str) -> None:
        """Remove the record from the disk, as if the node had missed all writes of `key`."""
        self.disks[node].pop(DATA + key, None)


def calm(nodes: int = 3, seed: int = 1, **options: Any) -> RandomDriver:
    """A cluster without losses or duplicates in which all nodes serve."""
    cluster = RandomDriver(seed, nodes, **{"loss": 0.0, "duplicates": 0.0, **options})
    cluster.run_until(lambda: cluster.serving() == list(cluster.names))
    return cluster


def bucket_cluster(seed: int = 1, nodes: int = 5) -> RandomDriver:
    """A calm cluster with a bucket of every kind and exact clocks."""
    cluster = calm(nodes, seed, early_timers=0.0, buckets=BUCKETS, wall=EPOCH)
    cluster.run_for(3)
    return cluster
