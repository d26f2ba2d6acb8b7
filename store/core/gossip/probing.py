"""SWIM's failure detector (Das, Gupta and Motivala 2002, sections 3.1 and 4.3).

Once per protocol period one member is pinged, in random order but each once per round. If it does not answer
within half of the period, a few others are asked to ping it. From Lifeguard: those helpers report a missing
answer (`Nack`), and periods stretch with the local health. `swim.py` decides what follows from a failed
probe.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from stormcellar.marks import sometimes
from stormcellar.store.core.component import NodeContext
from stormcellar.store.core.messages import MembershipUpdate, Nack, Ping, PingFor, Pong
from stormcellar.store.core.options import MS

SCORE_MAX: Final = 8
HELPERS: Final = 3
RELAYS_MAX: Final = 1_000
"""Pings in progress on behalf of others."""


class LocalHealth:
    """Lifeguard's local health (Dadgar et al. 2018, section IV-A); `score` 0 is healthy.

    A node that cannot keep up with its own messages sees all others fail. Each sign of that raises its score,
    and with it the node's timeouts."""

    def __init__(self, period_nanos: int) -> None:
        self.score = 0
        self._period_nanos = period_nanos

    def worse(self) -> None:
        self.score = min(SCORE_MAX, self.score + 1)

    def better(self) -> None:
        self.score = max(0, self.score - 1)

    def scaled(self, nanos: int) -> int:
        return nanos * (self.score + 1)

    def overslept(self, due: int, now: int) -> bool:
        """Whether a timer that was due at `due` fires so late that this node must have been stalled: then the
        silence of the others proves nothing."""
        if now - due <= self._period_nanos:
            return False
        self.worse()
        return True


@dataclass(slots=True)
class Probe:
    """`helpers` have been asked to ping `target`; `nacks` are those of them that had no answer yet."""

    target: str
    seq: int
    answered: bool = False
    helpers: list[str] = field(default_factory=list)
    nacks: list[str] = field(default_factory=list)


class Relay(NamedTuple):
    """A ping of `target` on behalf of `asker`, which has the number `seq` for it."""

    asker: str
    seq: int
    target: str


class Probing:
    """Probes the members in `up`; those in `suspected` are not asked for help. `updates_for` returns the
    updates to send along to a node. `failed` is called with a member that has not answered in any way,
    `each_period` before each probe."""

    def __init__(
        self,
        node: NodeContext,
        health: LocalHealth,
        up: Mapping[str, None],
        suspected: Container[str],
        updates_for: Callable[[str], tuple[MembershipUpdate, ...]],
        failed: Callable[[str], None],
        each_period: Callable[[], None],
    ) -> None:
        self._period_nanos = node.options.probe_nanos
        self._node = node
        self._health = health
        self._up = up
        self._suspected = suspected
        self._updates_for = updates_for
        self._failed = failed
        self._each_period = each_period
        self._round: list[str] = []
        self._probe: Probe | None = None
        self._relays: dict[int, Relay] = {}

    def start(self) -> None:
        """Begin after a random delay, so that the nodes of a cluster do not all ping at once."""
        self._node.after(self._node.rng.randrange(self._period_nanos), self._period)

    def joined(self, peer: str) -> None:
        """Insert `peer`, which has come up, at a random place of this round (section 4.3)."""
        if peer not in self._round:
            self._round.insert(self._node.rng.randint(0, len(self._round)), peer)

    def ping(self, peer: str) -> int:
        """Ping without waiting for the answer. Returns the number that it will have."""
        seq = self._node.clocks.ping_number()
        self._node.send(peer, Ping(seq, self._node.epoch, self._updates_for(peer)))
        return seq

    # Probing others -----------------------------------------------------------------------------------

    def _period(self) -> None:
        self._each_period()
        target = self._next_target()
        length = self._health.scaled(self._period_nanos)
        due = self._node.now + length
        self._probe = None
        if target is not None:
            self._probe = probe = Probe(target, self.ping(target))
            self._node.after(length // 2, lambda: self._ask_others(probe, due))
        self._node.after(length, lambda: self._period_over(due))

    def _next_target(self) -> str | None:
        for _ in range(2):
            while self._round:
                peer = self._round.pop()
                if peer in self._up:
                    return peer
            self._round = list(self._up)
            self._node.rng.shuffle(self._round)
        return None

    def _ask_others(self, probe: Probe, due: int) -> None:
        if probe.answered or self._node.now >= due:
            return
        others = [peer for peer in self._up if peer != probe.target and peer not in self._suspected]
        probe.helpers = self._node.rng.sample(others, min(HELPERS, len(others)))
        for helper in probe.helpers:
            self._node.send(helper, PingFor(probe.seq, probe.target, self._updates_for(helper)))

    def _period_over(self, due: int) -> None:
        probe = self._probe
        overslept = self._health.overslept(due, self._node.now)
        if probe is not None and not probe.answered and not overslept:
            if not probe.nacks:
                self._health.worse()  # no node has answered at all
            self._failed(probe.target)
        self._period()

    # Answers ------------------------------------------------------------------------------------------

    def pinged(self, peer: str, seq: int) -> None:
        node = self._node
        updates = self._updates_for(peer)
        pong = Pong(
            seq,
            node.epoch,
            updates,
            node.wall // MS,
            node.instance_id,
            streams=True,
            revisions=True,
            bulk=True,
            bounds_ms=node.clocks.report_ms(),
        )
        node.send(peer, pong)

    def ponged(self, peer: str, seq: int) -> None:
        probe = self._probe
        if probe is not None and seq == probe.seq and (peer == probe.target or peer in probe.helpers):
            if not probe.answered:
                probe.answered = True
                self._health.better()
            return
        relay = self._relays.get(seq)
        if relay is not None and peer == relay.target:
            del self._relays[seq]
            sometimes("a ping through another node was answered")
            self.pinged(relay.asker, relay.seq)

    def nacked(self, peer: str, seq: int) -> None:
        probe = self._probe
        if probe is not None and seq == probe.seq and peer in probe.helpers and peer not in probe.nacks:
            probe.nacks.append(peer)

    # Pings on behalf of others ------------------------------------------------------------------------

    def ping_for(self, peer: str, seq: int, target: str) -> None:
        if target == self._node.name:
            self.pinged(peer, seq)
        elif len(self._relays) < RELAYS_MAX:
            own_seq = self.ping(target)
            self._relays[own_seq] = Relay(peer, seq, target)
            self._node.after(self._period_nanos * 2 // 5, lambda: self._nack(own_seq))
            self._node.after(self._period_nanos, lambda: self._end_relay(own_seq))

    def _nack(self, own_seq: int) -> None:
        relay = self._relays.get(own_seq)
        if relay is not None:
            self._node.send(relay.asker, Nack(relay.seq))

    def _end_relay(self, own_seq: int) -> None:
        self._relays.pop(own_seq, None)
