"""The two sides of a node: its components, which are protocols that run beside the clients' requests, and the
context that it gives them: identity, options, layout, time, disk, messages, events."""

from __future__ import annotations

import random
import traceback
from abc import ABC, abstractmethod
from collections import Counter, deque
from collections.abc import Callable, Generator, Mapping
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Final, TypeVar

from msgspec import Struct

from stormcellar.store.core.data.hlc import HybridClock
from stormcellar.store.core.journal import Journal
from stormcellar.store.core.machine import Effect, Happened, Meet, Records, Refuse, Send, SendTo
from stormcellar.store.core.messages import Failed, Identity, MembershipUpdate, Note, PeerMessage, Stamp
from stormcellar.store.core.options import Options
from stormcellar.store.core.ownership.layout import NO_LAYOUT, Placement
from stormcellar.store.core.questions import LargeAnswers, ResponseTimes
from stormcellar.store.core.timers import Timers

if TYPE_CHECKING:
    from stormcellar.store.core.gossip.clocks import Clocks
    from stormcellar.store.core.gossip.features import Features
    from stormcellar.store.core.hot_keys.combining import Batches
    from stormcellar.store.core.proposer import Proposer
    from stormcellar.store.core.repair.hints import Hints

INSTANCE_ID: Final = "m/birth"
"""Storage key of the instance id."""
BOOT_SHIFT: Final = 40
RID_SPAN: Final = 1 << 62
"""Request numbers are instance id + boot number * 2**40 + counter, so they are never used twice: not after a
crash, and not by a node that has lost its disk and starts anew under the same name."""

NEVER: Final = 1 << 62
"""A time after the end of every node, in ns."""

T = TypeVar("T")

Handlers = Mapping[type, Callable[[str, Any], None]]
"""Functions of (sender, message), by the type of the message."""


class Component:
    """`handlers` take messages. `questions` are called only if the sender's layout epoch is this node's."""

    handlers: Handlers = MappingProxyType({})
    questions: Handlers = MappingProxyType({})

    def start(self) -> None:
        """Called once the node runs: timers may be set and messages sent."""

    def member_changed(self, peer: str, state: str) -> None:
        """Called for each change of a peer's state: "alive", "suspect", "dead", "left", or "" (forgotten)."""

    def layout_changed(self) -> None:
        """Called when the node has adopted another layout, or begins to serve the present one."""

    def status(self) -> dict[str, Any]:
        """This component's entries in the node's status, as JSON values."""
        return {}


class NodeContext(ABC):
    """`now` (monotonic) and `wall` (the node's own wall clock) are the times, in ns, of the current input.
    `boot` increases with each start of the node."""

    batches: Batches
    """The changes that wait for a key."""
    clocks: Clocks
    """The cluster's time."""
    features: Features
    """What the releases of the other owners support."""
    hints: Hints
    """Writes that other nodes missed."""
    proposer: Proposer
    fatal: tuple[type[Exception], ...] = (Exception,)
    """The exceptions in the work for a request that the driver gets to see. A real node only stops for those
    of its disk, whereas a test should stop for all."""

    def __init__(self, name: str, boot: int, records: Records, rng: random.Random, options: Options) -> None:
        self.name = name
        self.boot = boot
        self.rng = rng
        self.options = options
        self.now = 0
        self.wall = 0
        self.heard_at = 0
        """The monotonic time of the latest message from any peer, or of the start."""
        self.placement: Placement = NO_LAYOUT
        """The newest layout that is durable here."""
        self.counters: Counter[str] = Counter()
        self.response_times = ResponseTimes()
        self.large_answers = LargeAnswers()
        self._components: tuple[Component, ...] = ()
        self._effects: list[Effect] = []
        self._inbox: deque[PeerMessage] = deque()
        """Messages of the node to itself."""
        self._timers = Timers(self._effects.append)
        self.journal = Journal(records, self._effects.append, self.send)
        self.instance_id = self._load_instance_id()
        """Identifies one lifetime of the data directory."""
        self.identity = Identity()
        """What the driver shows with this node's messages. It is the same object until it changes."""
        self.clock = HybridClock(name, self.journal)
        self._last_rid = (self.instance_id + (boot << BOOT_SHIFT)) % RID_SPAN

    def _load_instance_id(self) -> int:
        stored: int | None = self.journal.note(INSTANCE_ID)
        if stored is not None:
            return stored
        instance_id = self.rng.getrandbits(62) | 1
        self.journal.put(INSTANCE_ID, Note(instance_id))
        return instance_id

    def send(self, peer: str, message: PeerMessage) -> None:
        """Send to any node. A message to the node itself is handled later in the same step."""
        if peer == self.name:
            self._inbox.append(message)
        else:
            self._effects.append(Send(peer, message))

    def send_to(self, address: str, message: PeerMessage) -> None:
        self._effects.append(SendTo(address, message))

    def meet(self, peer: str, address: str) -> None:
        """Pass the address of `peer` to the driver; empty: the peer is gone."""
        self._effects.append(Meet(peer, address))

    def refuse(self, peer: str, address: str, text: str) -> None:
        """Close the connections of the node at `address` that calls itself `peer`, with the reason `text`."""
        self._effects.append(Refuse(peer, address, text))

    def after(self, nanos: int, act: Callable[[], None]) -> int:
        """Call `act` once, at least `nanos` from now. Returns a token for `cancel`."""
        return self._timers.at(self.now + nanos, act)

    def cancel(self, token: int) -> None:
        """Cancel a timer; no effect if it has fired."""
        self._timers.cancel(token)

    def page(self, usual: int) -> int:
        """The size of a page or a batch, which is `usual` unless the options limit it. It is not for the
        size of a memory whose overflow fails a request, because searches lower it."""
        return min(usual, max(2, usual // self.options.page_divisor), self.options.page_max)

    def next_rid(self) -> int:
        """A request number that this node has never used, restarts included."""
        self._last_rid += 1
        return self._last_rid

    def happened(self, kind: str, /, **fields: Any) -> None:
        """Report an event for logs and counters: `kind` in a few hyphenated words, `fields` as JSON
        values."""
        self.counters["event_" + kind] += 1
        self._effects.append(Happened(kind, fields))

    def contained(self, error: Exception, request_id: int) -> Failed:
        """Report an unexpected `error` in the work for one request, and return the response. Raises the error
        if it is `fatal`."""
        if isinstance(error, self.fatal):
            raise error
        self.happened("request-crashed", traceback="".join(traceback.format_exception(error, limit=-20)))
        return Failed(request_id, "internal", f"a bug in node {self.name}: {error!r:.300}")

    @property
    def epoch(self) -> int:
        """The epoch of `placement`; 0: the node has no layout yet."""
        return self.placement.epoch

    @abstractmethod
    def serves(self) -> bool:
        """Whether this instance is a replica in its layout. If not, its records may be long outdated."""

    @abstractmethod
    def alive(self, peer: str) -> bool:
        """Whether `peer` is alive or only suspected. True for the node itself."""

    @abstractmethod
    def member(self, peer: str) -> MembershipUpdate | None:
        """The state of `peer` by gossip; None: it is dead or not known."""

    @abstractmethod
    def write_refusal(self, uses_reserve: bool = False) -> str | None:
        """The failure code for writes that this node cannot accept now; None: it can."""

    @abstractmethod
    def run(self, procedure: Generator[Any, Any, T], timeout_nanos: int, then: Callable[[T], None]) -> None:
        """Run a background procedure and pass its result to `then`."""

    def begin(self, procedure: Generator[Any, Any, None]) -> None:
        """Run a background procedure that has no deadline, and belongs to no request."""
        self.run(procedure, NEVER, lambda result: None)

    def stamp(self) -> Stamp:
        """A new stamp for data, above all that the node has seen."""
        return self.clock.stamp(self.wall // 1_000)

    def member_changed(self, peer: str, state: str) -> None:
        for component in self._components:
            component.member_changed(peer, state)

    def layout_changed(self) -> None:
        for component in self._components:
            component.layout_changed()


class RequestContext(Struct, frozen=True):
    """For the procedure of a request: the coordinating node, and the deadline on its monotonic clock.
    A request that sets a TTL adds `ttl_offset` to that clock for the time from which the TTL counts."""

    node: NodeContext
    request_id: int
    deadline: int
    ttl_offset: int | None = None
    uses_reserve: bool = False
    """Whether the work adds no data, and so may continue on a full disk: see reserve.py."""
    since_ms: int = 0
    """When a request at a weak level has arrived: see data/age.py."""

    def late(self) -> bool:
        """Whether the deadline has passed."""
        return self.node.now >= self.deadline


def no_layout(request_id: int) -> Failed:
    return Failed(request_id, "unavailable", "this node has no layout yet")
