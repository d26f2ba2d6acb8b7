"""Stale reads of linearizable keys: one replica answers alone, with a value that was the newest one at a
known time.

Replicas compare the sums of the ballots that they have accepted, by slot. Equal sums of a majority are a
quorum read of all registers in the slot (docs/design/caspaxos.md, "Stale reads"). Without one that is
young enough, the client's read needs a quorum. These rules apply:

- *An age counts from the request*, by the replica's monotonic clock or its wall clock, whichever shows more.
  So late messages and wrong clocks can only make a value seem older. The clocks of different nodes are never
  compared, unlike with CockroachDB's closed timestamps.
- *Only durable ballots count*, so both the requests and the responses wait for the disk.
- *A locked key needs a quorum*, because its transaction may have committed elsewhere. While keys are moving,
  every key needs one.
- *A slot that stays different is repaired at once*, because a replica may have missed a change.

Nodes only compare their sums from the first stale read until a minute after the last one.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from stormcellar.old_names import keep_attributes
from stormcellar.store.core.caspaxos import ABSENT
from stormcellar.store.core.component import Component, NodeContext, RequestContext
from stormcellar.store.core.data.expiry import may_have_expired
from stormcellar.store.core.gossip.clocks import Moment
from stormcellar.store.core.gossip.features import KNOW_BULK, KNOW_REVISIONS
from stormcellar.store.core.machine import DamagedRecord
from stormcellar.store.core.messages import Acceptor, Found, Get, Response
from stormcellar.store.core.messages.repair import FAN_OUT, Compare, Compared
from stormcellar.store.core.options import MS, SECOND
from stormcellar.store.core.ownership.ring import position
from stormcellar.store.core.procedure import Procedure, ask
from stormcellar.store.core.repair.antientropy import AntiEntropy
from stormcellar.store.core.repair.inventory import RegisterInventory
from stormcellar.store.core.repair.merkle import MASK
from stormcellar.store.core.replica import Replica

keep_attributes(__name__)

WANTED_NANOS: Final = 60 * SECOND
"""Comparisons end this long after the last stale read."""
PEER_NANOS: Final = 25 * MS
"""With many peers, the interval grows to this time for each of them."""
ANSWER_NANOS: Final = 1 * SECOND
SPLITS: Final = 3
SLOTS: Final = FAN_OUT << SPLITS
"""Earlier releases have `FAN_OUT` slots."""
ALIGN_AFTER_NANOS: Final = 3 * SECOND
"""Anti-entropy gets an extra turn if a slot has been unequal for this time."""
ALIGN_NANOS: Final = 60 * SECOND
"""The time for one alignment."""


class StaleReads(Component):
    """The sums come from the `inventory`. `antientropy` handles all other comparisons."""

    def __init__(
        self, node: NodeContext, replica: Replica, inventory: RegisterInventory, antientropy: AntiEntropy
    ) -> None:
        self.questions = {Compare: self._compare}
        self._node = node
        self._replica = replica
        self._inventory = inventory
        self._antientropy = antientropy
        self._period = node.options.stale_nanos
        self._compares, self._wanted_until = False, 0
        self._epoch = 0
        """The epoch of the comparisons in `_equal`."""
        self._changed_at = [0] * SLOTS
        """The time of the last change in each slot."""
        self._equal: dict[str, list[Moment]] = {}
        """For each peer and slot, the start of the last comparison that found equal sums."""
        self._aligns = False
        self._aligned_at = 0
        """Slots count as unequal from this time on."""
        inventory.watchers.append(self._accepted)

    # A client's read ---------------------------------------------------------------------------------

    def read(self, c: RequestContext, body: Get, by_quorum: Procedure[Response]) -> Procedure[Response]:
        """This replica's value if it was the newest one recently enough, else the result of `by_quorum`."""
        self._wanted_until = self._node.now + WANTED_NANOS
        if self._period and not self._compares:
            self._next()
        age_ms = self._age_ms(body.key)
        if age_ms is not None and age_ms <= body.stale_ms:
            with suppress(DamagedRecord):
                state = self._replica.acceptor(body.key).state or ABSENT
                # A transaction that holds the key may have replaced its value elsewhere.
                if state.lock is None and not may_have_expired(self._node, state):
                    self._node.counters["stale_reads"] += 1
                    return Found(c.request_id, state.value, age_ms, state.expires_ms)
        return (yield from by_quorum)

    def _age_ms(self, key: str) -> int | None:
        """The time since the state of `key` here was certainly the newest one; None: not known."""
        if not self._equal or self._epoch != self._node.epoch:
            return None
        slot = slot_of(key)
        (owners,) = self._node.placement.replicas(key)
        moments = [equal[slot] for peer, equal in self._equal.items() if peer in owners]
        moments = sorted([at for at in moments if at.now > self._changed_at[slot]], reverse=True)
        need = len(owners) // 2
        if self._node.name not in owners or not 0 < need <= len(moments):
            return None
        at = moments[need - 1]
        return -(-max(self._node.now - at.now, self._node.wall - at.wall) // MS)

    # This node's registers ---------------------------------------------------------------------------

    def _accepted(self, key: str, acceptor: Acceptor | None) -> None:
        if self._epoch:
            self._changed_at[slot_of(key)] = self._node.now

    def _peers(self) -> list[str]:
        """The nodes for which there are sums. There are none while keys move."""
        place, name = self._node.placement, self._node.name
        if name not in place.names or not self._inventory.ready():
            return []
        return [peer for peer in place.names if peer != name]

    # The registers of others -------------------------------------------------------------------------

    def _next(self) -> None:
        """Ask all peers, until no client wants stale reads any more."""
        self._compares = self._node.now < self._wanted_until
        if not self._compares:
            return
        if self._epoch != self._node.epoch:
            self._epoch, self._aligned_at = self._node.epoch, self._node.now
            self._equal.clear()
        peers = self._peers()
        self._node.after(max(self._period, PEER_NANOS * len(peers)), self._next)
        for peer in peers:
            if self._node.alive(peer):
                self._ask(peer)

    def _ask(self, peer: str) -> None:
        began, ours = Moment(self._node.now, self._node.wall), self._inventory.forest.sums(peer, SLOTS)

        def answered(answer: Compared | None) -> None:
            if answer is not None and answer.registers and answer.digests and question.epoch == self._epoch:
                self._compared(peer, began, ours, answer.digests)

        question = Compare(self._node.next_rid(), self._epoch, (), splits=SPLITS, registers=True)
        # Only durable ballots count, here and at the peer.
        self._node.journal.then(lambda: self._node.run(ask(peer, question), ANSWER_NANOS, answered))

    def _compare(self, peer: str, question: Compare) -> None:
        if not question.registers:
            self._antientropy.questions[Compare](peer, question)
            return
        answer = Compared(
            question.rid, (), registers=True, one_lock_less=True, streams=True, revisions=True, bulk=True
        )
        if question.branches:  # only `Features` names one
            confirmed = self._node.features.confirmed
            answer = replace(
                answer,
                confirmed=confirmed(),
                confirmed_revisions=confirmed(KNOW_REVISIONS),
                confirmed_bulk=confirmed(KNOW_BULK),
            )
        elif peer in self._peers():
            sums = self._inventory.forest.sums(peer, FAN_OUT << min(question.splits, SPLITS))
            answer = replace(answer, digests=tuple(sums))
        self._node.journal.send_when_all_durable(peer, answer)

    def _compared(self, peer: str, began: Moment, ours: Sequence[int], theirs: Sequence[int]) -> None:
        """`ours` are the sums from when the comparison `began`."""
        equal = self._equal.setdefault(peer, [Moment(0, 0)] * SLOTS)
        ours, count = _merged(ours, len(theirs)), len(theirs)
        stays_unequal = False
        for slot in range(SLOTS):
            if ours[slot % count] == theirs[slot % count]:
                equal[slot] = began
            elif began.now - max(equal[slot].now, self._aligned_at) > ALIGN_AFTER_NANOS:
                stays_unequal = True
        if stays_unequal and not self._aligns:
            self._aligns = True
            repair = self._antientropy.repair_registers(peer, self._node.now + ALIGN_NANOS)
            self._node.run(repair, ALIGN_NANOS, lambda _: self._aligned(began))

    def _aligned(self, began: Moment) -> None:
        """The next alignment begins after ten times as long as this one took."""
        self._aligns, self._aligned_at = False, self._node.now + 10 * (self._node.now - began.now)


def slot_of(key: str) -> int:
    return position(key) % SLOTS


def _merged(sums: Sequence[int], count: int) -> tuple[int, ...]:
    """The sums of `count` slots, each of several smaller ones."""
    if len(sums) == count:
        return tuple(sums)
    return tuple([sum(sums[slot::count]) & MASK for slot in range(count)])
