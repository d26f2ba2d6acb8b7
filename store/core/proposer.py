"""A node's state as a CASPaxos proposer (caspaxos.py): its ballot counter and the promises that it holds."""

from __future__ import annotations

from typing import NamedTuple

from msgspec import Struct

from stormcellar.marks import sometimes
from stormcellar.store.core.component import NodeContext
from stormcellar.store.core.forgetting import Forgetting
from stormcellar.store.core.machine import DamagedRecord
from stormcellar.store.core.messages import Ballot, BallotRefused, ChangeId, Register
from stormcellar.store.core.options import SECOND
from stormcellar.store.core.procedure import Answers, Group
from stormcellar.store.core.replica import Replica
from stormcellar.store.core.reserve import value_bytes

READY_MAX = 16_384
READY_BYTES_MAX = 64 << 20
READY_VALUE_BYTES_MAX = 16 << 10
"""The most keys for which promises are remembered, their values together, and the largest one."""
CONTENDED_MAX = 1_024
CONTENDED_NANOS = 1 * SECOND
"""The most keys that count as contended, and how long one does without a further change."""


class Quorums(NamedTuple):
    """The groups that must agree on a register, and the epoch of the layout that names them."""

    epoch: int
    groups: tuple[Group, ...]


class Ready(Struct, frozen=True):
    """A quorum has promised `ballot`, and `state` is the latest state that it had accepted `at` that time."""

    quorums: Quorums
    ballot: Ballot
    state: Register
    at: int = 0


class Proposer:
    """Ballots are above all that this node has seen, also as a `replica`, and above all that acceptors have
    reported as forgotten."""

    def __init__(self, node: NodeContext, replica: Replica) -> None:
        self.forgetting = Forgetting(node)
        self.attempts: set[ChangeId] = set()
        """The names of the attempts of all changes in progress. Registers forget this node's other ones, for
        which no proposer looks any more."""
        self.committed: dict[ChangeId, None] = {}
        """Transactions of this node that have committed, and may still hold keys."""
        self.contended: dict[str, int] = {}
        """The keys that other nodes change at the same time, each with the time of its latest use."""
        self._node = node
        self._replica = replica
        self._counter = 0
        self._ready: dict[str, Ready] = {}
        self._ready_bytes = 0

    def ballot(self) -> Ballot:
        self._counter = max(self._counter, self._replica.ballot_counter_seen, self.forgetting.counter) + 1
        return self._counter, self._node.name

    def revision(self) -> int:
        """A revision for a write to a state that this node has prepared. It is above all earlier revisions of
        that key, even if the key was deleted and forgotten meanwhile.

        It is the ballot counter. Whoever accepts the write also promises this node's next ballot, so every
        later change needs a higher counter; and promises outlive the records of deleted keys."""
        return self._counter

    def advance_revision(self) -> None:
        """Gives the next write a revision of its own, although it shares a ballot with the last one."""
        self._counter += 1

    def note_conflict(self, key: str) -> None:
        self.contended.pop(key, None)
        self.contended[key] = self._node.now
        if len(self.contended) > CONTENDED_MAX:
            del self.contended[next(iter(self.contended))]

    def stays_contended(self, key: str) -> bool:
        """Whether `key` has been in constant use since a conflict. The call counts as a use."""
        used_at = self.contended.pop(key, None)
        if used_at is None or self._node.now - used_at > CONTENDED_NANOS:
            return False
        self.contended[key] = self._node.now
        return True

    def observe(self, ballot: Ballot) -> None:
        self._counter = max(self._counter, ballot[0])

    def observe_refusals(self, answers: Answers) -> None:
        for _, answer in answers:
            if type(answer) is BallotRefused:
                sometimes("a conflicting ballot was met")
                self.observe(answer.promised)

    def own_state(self, key: str) -> Register | None:
        """What this node's replica has accepted, which may be outdated or not chosen. None if damaged."""
        try:
            return self._replica.acceptor(key).state
        except DamagedRecord:
            return None

    def take_ready(self, key: str, quorums: Quorums) -> Ready | None:
        """The promises for `key`, removed: a ballot must not be used for two states. None if this node's own
        replica has promised a higher ballot since.

        A node that is no replica cannot tell that, so it gives up old promises. Otherwise its proposal could
        be refused because the key was forgotten long ago, and would then have an unknown outcome."""
        ready = self._forget(key)
        if ready is None or ready.quorums != quorums:
            return None
        if self.forgetting.is_long_ago(ready.at) and self._node.name not in quorums.groups[0].peers:
            return None
        try:
            is_outbid = self._replica.acceptor(key).promised > ready.ballot
        except DamagedRecord:
            is_outbid = False
        return None if is_outbid else ready

    def keep_ready(self, key: str, ready: Ready) -> None:
        self._forget(key)
        size = value_bytes(ready.state)
        if size > READY_VALUE_BYTES_MAX:
            return
        self._ready[key] = ready
        self._ready_bytes += size
        while len(self._ready) > READY_MAX or self._ready_bytes > READY_BYTES_MAX:
            self._forget(next(iter(self._ready)))

    def _forget(self, key: str) -> Ready | None:
        """The promises for `key`, removed."""
        ready = self._ready.pop(key, None)
        if ready is not None:
            self._ready_bytes -= value_bytes(ready.state)
        return ready
