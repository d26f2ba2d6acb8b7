"""Stale reads of linearizable keys: one replica answers alone, with a value that was the newest one at a
known time.

Replicas compare the sums of the ballots that they have accepted, by slot. Equal sums of a majority are a
quorum read of all registers in the slot (docs/design/caspaxos.md, "Stale reads"). Without one that is
young enough, the client's read needs a quorum.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from msgspec.structs import replace

from stormcellar.store.core.caspaxos import ABSENT, settle
from stormcellar.store.core.component import Component, Handlers, NodeContext, RequestContext
from stormcellar.store.core.data.expiry import may_have_expired
from stormcellar.store.core.gossip.clocks import Moment
from stormcellar.store.core.gossip.features import KNOW_REVISIONS
from stormcellar.store.core.machine import DamagedRecord
from stormcellar.store.core.messages import NO_BALLOT, Acceptor, Ballot, Found, Get, Response
from stormcellar.store.core.messages.repair import FAN_OUT, Compare, Compared, Itemize, Itemized
from stormcellar.store.core.options import MS, SECOND
from stormcellar.store.core.ownership.ring import position
from stormcellar.store.core.procedure import Group, Procedure, Sleep, ask, run_all
from stormcellar.store.core.proposer import Quorums
from stormcellar.store.core.repair.inventory import PAUSE_NANOS, SLICE_RECORDS, others
from stormcellar.store.core.replica import ACCEPTOR, AFTER_RESERVED, Replica

WANTED_NANOS: Final = 60 * SECOND
"""Comparisons end this long after the last stale read."""
PEER_NANOS: Final = 25 * MS
"""With many peers, the interval grows to this time for each of them."""
ANSWER_NANOS: Final = 1 * SECOND
SPLITS: Final = 3
SLOTS: Final = FAN_OUT << SPLITS
"""Earlier releases have `FAN_OUT` slots."""
MASK: Final = (1 << 64) - 1
_FACTOR: Final = 0x9E3779B97F4A7C15

ALIGN_AFTER_NANOS: Final = 3 * SECOND
"""Registers are aligned in slots that have been unequal for this time."""
SETTLE_NANOS: Final = 100 * MS
"""The time in which changes in progress reach all owners."""
ALIGN_NANOS: Final = 60 * SECOND
"""The time for one alignment."""
ALIGN_AT_ONCE: Final = 50
PAGE_KEYS: Final = 500


class StaleReads(Component):
    """`data_questions` handles questions about data records."""

    def __init__(self, node: NodeContext, replica: Replica, data_questions: Handlers) -> None:
        self.questions = {Compare: self._compare, Itemize: self._itemize}
        self._node = node
        self._replica = replica
        self._compare_data, self._itemize_data = data_questions[Compare], data_questions[Itemize]
        self._period = node.options.stale_nanos
        self._compares, self._wanted_until = False, 0
        self._epoch = 0
        """The epoch in which the registers were counted; 0: they are not."""
        self._sums: dict[str, list[int]] = {}
        """For each peer and slot, the sum of the ballots of the registers shared with it."""
        self._through, self._complete = "", False
        """The sums have the registers up to this key, or all."""
        self._changed_at = [0] * SLOTS
        """The time of the last change in each slot."""
        self._equal: dict[str, list[Moment]] = {}
        """For each peer and slot, the start of the last comparison that found equal sums."""
        self._aligns = False
        self._aligned_at = 0
        """Slots count as unequal from this time on."""
        replica.acceptor_watcher = self._accepted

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

    def _count(self) -> None:
        """Count all registers, unless that has been done for the present layout. While keys move, there are
        no sums."""
        place, name = self._node.placement, self._node.name
        if place.epoch == self._epoch or place.joint or name not in place.names:
            return
        self._epoch, self._through, self._complete = place.epoch, "", False
        self._sums = {peer: [0] * SLOTS for peer in place.names if peer != name}
        self._equal.clear()
        self._aligned_at = self._node.now
        self._count_on(self._sums, AFTER_RESERVED)

    def _count_on(self, sums: dict[str, list[int]], after: str) -> None:
        """Add the registers after the key `after`, some at a time."""
        if sums is not self._sums:
            return
        page = self._node.journal.scan(ACCEPTOR, ACCEPTOR + after, self._node.page(SLICE_RECORDS))
        for key in [storage_key.removeprefix(ACCEPTOR) for storage_key in page]:
            try:
                digest = digest_of(key, self._replica.acceptor(key).accepted)
            except DamagedRecord:
                digest = self._node.rng.getrandbits(64)  # equals no other sum until its repair
            self._add(key, digest)
            self._through = key
        self._complete = len(page) < self._node.page(SLICE_RECORDS)
        if not self._complete:
            self._node.after(PAUSE_NANOS, lambda: self._count_on(sums, self._through))

    def _add(self, key: str, digest: int) -> None:
        slot = slot_of(key)
        for peer in others(self._node.placement, self._node.name, key):
            self._sums[peer][slot] = (self._sums[peer][slot] + digest) & MASK

    def _accepted(self, key: str, before: Acceptor | None, after: Acceptor) -> None:
        """The acceptor of `key` has changed. `before` None: it was damaged."""
        if not self._epoch or self._epoch != self._node.epoch or key < AFTER_RESERVED:
            return
        self._changed_at[slot_of(key)] = self._node.now
        if before is None:
            self._epoch = 0
        elif self._complete or key <= self._through:
            self._add(key, digest_of(key, after.accepted) - digest_of(key, before.accepted))

    # The registers of others -------------------------------------------------------------------------

    def _next(self) -> None:
        """Ask all peers, until no client wants stale reads any more."""
        self._compares = self._node.now < self._wanted_until
        if not self._compares:
            return
        self._count()
        self._node.after(max(self._period, PEER_NANOS * len(self._sums)), self._next)
        if self._complete and self._epoch == self._node.epoch:
            for peer in self._sums:
                if self._node.alive(peer):
                    self._ask(peer)

    def _ask(self, peer: str) -> None:
        began, sums, ours = Moment(self._node.now, self._node.wall), self._sums, self._sums[peer][:]

        def answered(answer: Compared | None) -> None:
            if answer is not None and answer.registers and answer.digests and sums is self._sums:
                self._compared(peer, began, ours, answer.digests)

        question = Compare(self._node.next_rid(), self._epoch, (), splits=SPLITS, registers=True)
        # Only durable ballots count, here and at the peer.
        self._node.journal.then(lambda: self._node.run(ask(peer, question), ANSWER_NANOS, answered))

    def _compare(self, peer: str, question: Compare) -> None:
        if not question.registers:
            self._compare_data(peer, question)
            return
        if question.splits:
            self._count()
        is_known = self._complete and self._epoch == question.epoch and peer in self._sums
        sums = _merged(self._sums[peer], FAN_OUT << min(question.splits, SPLITS)) if is_known else ()
        answer = Compared(
            question.rid, sums, registers=True, one_lock_less=True, streams=True, revisions=True
        )
        if question.branches:  # only `Features` names one
            confirmed = self._node.features.confirmed
            answer = replace(answer, confirmed=confirmed(), confirmed_revisions=confirmed(KNOW_REVISIONS))
        self._node.journal.send_when_all_durable(peer, answer)

    def _compared(self, peer: str, began: Moment, ours: Sequence[int], theirs: Sequence[int]) -> None:
        """`ours` are the sums from when the comparison `began`."""
        equal = self._equal.setdefault(peer, [Moment(0, 0)] * SLOTS)
        ours, count = _merged(ours, len(theirs)), len(theirs)
        unequal = set()
        for slot in range(SLOTS):
            if ours[slot % count] == theirs[slot % count]:
                equal[slot] = began
            elif began.now - max(equal[slot].now, self._aligned_at) > ALIGN_AFTER_NANOS:
                unequal.add(slot)
        if unequal and not self._aligns:
            self._aligns = True
            self._node.run(self._align(peer, unequal), ALIGN_NANOS, lambda _: self._aligned(began))

    def _aligned(self, began: Moment) -> None:
        """The next alignment begins after ten times as long as this one took."""
        self._aligns, self._aligned_at = False, self._node.now + 10 * (self._node.now - began.now)

    # Registers that stay different --------------------------------------------------------------------

    def _align(self, peer: str, slots: set[int]) -> Procedure[None]:
        """Have all owners that are alive accept one ballot for each register in `slots` that differs from the
        one of `peer`, and does not change."""
        deadline = self._node.now + ALIGN_NANOS
        after, more = "", True
        while more:
            question = Itemize(self._node.next_rid(), self._node.epoch, (), after, registers=True)
            page: Itemized | None = yield from ask(peer, question)
            if page is None:
                return
            theirs, more, place = dict(page.entries), page.more, self._node.placement
            through = max([after, *theirs])
            ours = [key for key in self._keys(after) if not more or key <= through]
            after = through
            differing = {
                key: held
                for key in [*theirs, *[key for key in ours if key not in theirs]]
                if slot_of(key) in slots
                and (held := self._held(key)) != theirs.get(key, 0)
                and peer in others(place, self._node.name, key)
            }
            yield Sleep(SETTLE_NANOS)
            missed = [key for key, held in differing.items() if self._held(key) == held]
            for start in range(0, len(missed), self._node.page(ALIGN_AT_ONCE)):
                ends = min(deadline, self._node.now + ANSWER_NANOS)
                c = RequestContext(self._node, 0, ends)
                some = missed[start : start + self._node.page(ALIGN_AT_ONCE)]
                yield from run_all([settle(c, key, partial(self._alive, key)) for key in some])

    def _alive(self, key: str) -> Quorums:
        """All owners of `key` that are alive, or a majority."""
        place = self._node.placement
        groups = [
            Group(peers, max(len(peers) // 2 + 1, sum(map(self._node.alive, peers))))
            for peers in place.replicas(key)
        ]
        return Quorums(place.epoch, tuple(groups))

    def _itemize(self, peer: str, question: Itemize) -> None:
        """Answer another node's alignment."""
        if not question.registers:
            self._itemize_data(peer, question)
            return
        entries = tuple([(key, self._held(key)) for key in self._keys(question.after)])
        self._node.send(peer, Itemized(question.rid, entries, len(entries) == self._node.page(PAGE_KEYS)))

    def _keys(self, after: str) -> list[str]:
        page = self._node.journal.scan(
            ACCEPTOR, ACCEPTOR + max(after, AFTER_RESERVED), self._node.page(PAGE_KEYS)
        )
        return [storage_key.removeprefix(ACCEPTOR) for storage_key in page]

    def _held(self, key: str) -> int:
        with suppress(DamagedRecord):
            return digest_of(key, self._replica.acceptor(key).accepted)
        return 0


def slot_of(key: str) -> int:
    return position(key) % SLOTS


def digest_of(key: str, ballot: Ballot) -> int:
    """The sums of these detect all differences but one in about 2**63: positions are random, and each is
    multiplied by the number of the ballot."""
    counter, proposer = ballot
    if ballot == NO_BALLOT:
        return 0
    return (position(key) | 1) * (counter * _FACTOR + position(proposer)) & MASK


def _merged(sums: Sequence[int], count: int) -> tuple[int, ...]:
    """The sums of `count` slots, each of several smaller ones."""
    if len(sums) == count:
        return tuple(sums)
    return tuple([sum(sums[slot::count]) & MASK for slot in range(count)])
