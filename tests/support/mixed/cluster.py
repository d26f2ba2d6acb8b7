"""The nodes of a mixed run, with a network that can stall one question, and disks that can rot."""

from __future__ import annotations

from collections.abc import Callable, Generator
from dataclasses import dataclass, field
from typing import Any, Final

from msgspec.structs import replace

from stormcellar.store.core.machine import DamagedRecord, Effect, Happened, Input, Persist, Send
from stormcellar.store.core.messages import Body, Bucket, Identity, PeerAnswer, Record, Response
from stormcellar.store.core.options import SECOND
from tests.support.cold_runs import WatchedCluster
from tests.support.mixed.swarm import Swarm
from tests.support.random_driver import BUCKETS, Done, MemoryDisk
from tests.support.visitors import VISITOR

ALARM: Final = "alarm"
"""The name under which the timers contain `MixedCluster.alarm`."""
TICK_NANOS: Final = 2_000
"""More than the resolution of the stamps of the weaker levels."""

Conversation = Generator[tuple[str, Body, int], Response | None, None]
"""A client that yields a node, a request and its timeout in ms, and is resumed with the response."""


class RottingDisk(MemoryDisk):
    """A `damaged` record cannot be read until it is replaced."""

    def __init__(self, records: MemoryDisk) -> None:
        super().__init__(records)
        self.damaged: set[str] = set()

    def get(self, key: str, default: Any = None) -> Record | None:
        if key in self.damaged:
            raise DamagedRecord(key)
        return super().get(key, default)

    def keep(self, persist: Persist) -> None:
        self.damaged.discard(persist.key)
        super().keep(persist)


@dataclass
class Stall:
    """Holds back one question of `node` about `key`, after letting `skipped` others of these `types` pass. It
    delays either the question or its answers, on all links but that to a `spared` peer. Once it `is_closed`,
    it chooses no question any more."""

    node: str
    key: str
    types: tuple[type, ...]
    skipped: int
    delays_answers: bool
    spared: str = ""
    is_closed: bool = False
    questions: list[int] = field(default_factory=list)
    held: list[tuple[str, str, Send]] = field(default_factory=list)

    def holds(self, source: str, peer: str, message: Any) -> bool:
        is_question = source == self.node and isinstance(message, self.types)
        is_candidate = is_question and not self.is_closed and getattr(message, "key", self.key) == self.key
        if is_candidate and message.rid not in self.questions:
            self.questions.append(message.rid)
        is_answer = peer == self.node and isinstance(message, PeerAnswer)
        if not (is_answer if self.delays_answers else is_question) or self.spared in (source, peer):
            return False
        return self.questions[self.skipped :][:1] == [message.rid]


class MixedCluster(WatchedCluster):
    """`wiped` are the nodes that have ever lost their disks. `on_start` is called with each node that starts,
    and `on_event` after each event, as well as at the time that `alarm` has asked for."""

    def __init__(self, seed: int, swarm: Swarm) -> None:
        self.stalls: list[Stall] = []
        self.wiped: set[str] = set()
        self.open_commands = 0
        self.of_earlier_release = {f"n{swarm.nodes}"} if "upgrade" in swarm.features else set()
        """The nodes that neither show an identity nor check one."""
        self.on_start: Callable[[str], None] = lambda name: None
        self.on_event: Callable[[], None] = lambda: None
        self._alarms: set[int] = set()
        self._numbers: set[int] = set()
        self._unwatched_epoch = 0
        buckets = (*[bucket for bucket in BUCKETS if bucket.n == 3], Bucket("events", 3, "stream"))
        super().__init__(seed, swarm.nodes, swarm.options, early_timers=0.0, loss=0.0, buckets=buckets)

    def moment(self) -> int:
        """The present time, which differs from that of every earlier call."""
        self.now += TICK_NANOS
        return self.now

    def unused_number(self) -> int:
        """A random number for the name of a key, which differs from that of every earlier call."""
        while (number := self.rng.randrange(10**6)) in self._numbers:
            pass
        self._numbers.add(number)
        return number

    def running(self) -> list[str]:
        away = {*self.stopped, *self.frozen, VISITOR}
        return [name for name in self.names if name not in away]

    def converse(self, conversation: Conversation, response: Response | None = None) -> None:
        try:
            node, body, timeout_ms = conversation.send(response)
        except StopIteration:
            return
        self.ask(node, body, lambda response: self.converse(conversation, response), timeout_ms)

    def ask_admin(self, by: str, action: str, done: Done, /, **arguments: str) -> None:
        def ended(response: Response | None) -> None:
            self.open_commands -= 1
            done(response)

        self.open_commands += 1
        super().ask_admin(by, action, ended, **arguments)

    def begin(self, conversation: Conversation) -> Callable[[], bool]:
        """Returns a function that says whether the conversation has ended."""
        ended = []

        def whole() -> Conversation:
            ended.append((yield from conversation))

        self.converse(whole())
        return lambda: bool(ended)

    def advance_by(self, events: int) -> None:
        for _ in range(events):
            self.advance()

    def wait_for(self, is_done: Callable[[], object], seconds: float) -> bool:
        end = self.now + int(seconds * SECOND)
        while not is_done():
            if self.now >= end or not self.advance():
                return False
        return True

    # Nodes -------------------------------------------------------------------------------------------

    def start(self, name: str) -> None:
        super().start(name)
        self.on_start(name)

    def wipe(self, name: str) -> None:
        self.wiped.add(name)
        super().wipe(name)

    def damage(self, name: str, storage_keys: list[str]) -> None:
        """The node restarts, as it has to read from a new object."""
        self.disks[name] = RottingDisk(self.disks[name])
        self.unsynced[name] = []
        self.disks[name].damaged.update(storage_keys)
        self.crash(name)

    def damaged(self) -> list[str]:
        """The nodes with unreadable records."""
        return [name for name, disk in self.disks.items() if getattr(disk, "damaged", None)]

    def _watch(self, name: str, effect: Effect) -> None:
        """Damaged records cannot be watched, and then neither can the move of that epoch."""
        if type(effect) not in (Persist, Happened):
            return
        if getattr(self.disks[name], "damaged", None):
            self._unwatched_epoch = max(self._unwatched_epoch, self.nodes[name].epoch)
        elif type(effect) is Persist or self.nodes[name].epoch > self._unwatched_epoch:
            super()._watch(name, effect)

    # Events ------------------------------------------------------------------------------------------

    def alarm(self, at: int) -> None:
        if at not in self._alarms:
            self._alarms.add(at)
            self.timers.append((at, ALARM, 0, 0))

    def step(self, name: str, event: Input) -> None:
        if name != ALARM:
            super().step(name, event)

    def advance(self) -> bool:
        has_advanced = super().advance()
        self.on_event()
        return has_advanced

    def release(self, count: int | None = None) -> None:
        """Ends the oldest stalls, or all."""
        for stall in self.stalls[:count]:
            self.messages += stall.held
        del self.stalls[:count]

    def _arrive(self, source: str, peer: str, send: Send) -> None:
        for stall in self.stalls:
            if stall.holds(source, peer, send.message):
                stall.held.append((source, peer, send))
                return
        if peer in self.of_earlier_release:
            send = replace(send, sender=None)
        elif source in self.of_earlier_release:
            send = replace(send, sender=Identity(address=self.nodes[source].options.address))
        super()._arrive(source, peer, send)
