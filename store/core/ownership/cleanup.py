"""Cleanup of records that this node no longer owns: dropped slowly, once their owners have them.

A layout alone never makes a node drop a value. It first asks the key's owners, and a majority of them must
confirm that they hold this value or a later one. Data are sent back for that, because a write at a low level
may have reached this node alone, and it may have been unreachable when the new owners pulled. Registers are
only compared by their ballots. Earlier releases cannot do that, so registers stay until the cluster has its
id.

The owners may rightly lack a value, because it was never chosen, or has been deleted and forgotten. That
looks just like a loss, so the node keeps such a value for one grace period of tombstones. Then it is enough
that a majority responds, and has promised the ballot of a register.

*Deleted values do not return.* A tombstone is dropped after its grace period if all owners have it. So data
on a former owner that are older than the grace period may have been deleted in the meantime, and in a map
this applies to each field separately. A former owner therefore only sends back younger data. A returning
owner treats older data as absent from the moment that it adopts the joint layout. It drops them, and only
then pulls.

These ages are judged by the median of the owners' wall clocks (`gossip/clocks.py`), because the clock of a
returning node may have stopped. If half of the clocks are wrong by more than the grace period, a write that
only a former owner had may be lost, or a deleted value may return.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable
from contextlib import suppress
from itertools import compress
from operator import itemgetter
from typing import Any, Final

from stormcellar.marks import sometimes
from stormcellar.store.core.component import Component, NodeContext
from stormcellar.store.core.data.age import present_ms
from stormcellar.store.core.data.record import is_empty, merge, written_since
from stormcellar.store.core.journal import size_of
from stormcellar.store.core.machine import DamagedRecord
from stormcellar.store.core.messages import (
    NO_BALLOT,
    Acceptor,
    Ballot,
    DataRecord,
    Fetch,
    Fetched,
    Held,
    Holds,
    Note,
    Store,
    Stored,
)
from stormcellar.store.core.options import MS, SECOND
from stormcellar.store.core.ownership.layout import Lists, Placement
from stormcellar.store.core.ownership.layout_state import LayoutState
from stormcellar.store.core.pages import PAGE_BYTES, WINDOW_BYTES, allowance_nanos, pages, rest
from stormcellar.store.core.procedure import Ask, Group, Linger, Procedure, Sleep, of_type, run_all
from stormcellar.store.core.repair.inventory import Inventories
from stormcellar.store.core.replica import ACCEPTOR, AFTER_RESERVED, DATA, Replica

CLEANED: Final = "m/swept"
"""Storage key of the latest epoch for which the cleanup is complete."""
PAGE: Final = 64
"""The most records that are sent back concurrently."""
LISTED_KEYS: Final = 1_000
DELAY_NANOS: Final = 2 * SECOND
"""The wait after a layout has become stable, which other nodes may not have received yet."""
ATTEMPT_NANOS: Final = 1_000 * MS
RETRY_NANOS: Final = 2 * SECOND
PASSES_PER_GRACE: Final = 100
"""The pause between two passes doubles, from `RETRY_NANOS` until there are only so many."""
NOTHING: Final = Acceptor(NO_BALLOT, NO_BALLOT, None)

Drop = Callable[[Placement, list[str]], Procedure[int]]


class Cleanup(Component):
    def __init__(
        self, node: NodeContext, replica: Replica, layout_state: LayoutState, inventories: Inventories
    ) -> None:
        self.questions = {Holds: self._holds}
        self._node = node
        self._replica = replica
        self._layout_state = layout_state
        self._inventory = inventories.registers
        self._dropped = self._kept = 0
        self._is_running = False

    def layout_changed(self) -> None:
        place = self._node.placement
        self._is_running, self._dropped, self._kept = False, 0, 0
        if place.joint or place.epoch == 1:
            return
        if self._node.journal.readable_note(CLEANED) != place.epoch:
            self._is_running = True
            self._node.begin(self._clean(place))

    def status(self) -> dict[str, Any]:
        """`kept`: the records that the owners have not confirmed in the latest pass."""
        return {"sweep": {"dropped": self._dropped, "kept": self._kept}} if self._is_running else {}

    def _clean(self, place: Placement) -> Procedure[None]:
        """Drop all foreign records, unless there is a newer layout before."""
        node, pause = self._node, RETRY_NANOS
        yield Sleep(DELAY_NANOS)
        while True:
            kept = yield from self._pass(place, ACCEPTOR, self._drop_registers)
            kept += yield from self._pass(place, DATA, self._drop_data)
            if place is not node.placement:
                return
            self._kept = kept
            if not kept:
                break
            yield Sleep(pause)
            pause = max(RETRY_NANOS, min(2 * pause, node.options.tombstone_grace_nanos // PASSES_PER_GRACE))
        self._is_running = False
        node.journal.put(CLEANED, Note(place.epoch))
        if self._dropped:
            node.happened("swept", epoch=place.epoch, dropped=self._dropped)

    def _pass(self, place: Placement, family: str, drop: Drop) -> Procedure[int]:
        """Makes one pass over a family of records, and returns the number of foreign ones that are left."""
        node, after, kept = self._node, family + AFTER_RESERVED, 0
        if self._is_owner() and not place.may_have(self._is_foreign):
            return 0
        while place is node.placement and (
            listed := node.journal.scan(family, after, node.page(LISTED_KEYS))
        ):
            after = listed[-1]
            foreign = self._foreign([storage_key[len(family) :] for storage_key in listed])
            dropped = yield from drop(place, foreign)
            if place is node.placement:
                self._dropped += dropped
            kept += len(foreign) - dropped
            yield from rest(node)
        return kept

    def _foreign(self, keys: list[str]) -> list[str]:
        """Those of `keys` that this node does not own."""
        return self._node.placement.select(keys, self._is_foreign) if self._is_owner() else keys

    def _is_owner(self) -> bool:
        return self._node.placement.instance_ids(self._node.name) == (self._node.instance_id,)

    def _is_foreign(self, lists: Lists) -> bool:
        return self._node.name not in lists[0]

    def _has_waited(self) -> bool:
        """Whether this node has had its layout for a whole grace period."""
        node = self._node
        return node.clocks.wall() - self._layout_state.adopted_ms * MS >= node.options.tombstone_grace_nanos

    # Registers ---------------------------------------------------------------------------------------

    def _drop_registers(self, place: Placement, keys: list[str]) -> Procedure[int]:
        """Returns the number of those that are gone."""
        dropped = read_bytes = 0
        ballots: dict[str, Ballot] = {}
        small = self._replica.small_acceptors(keys)
        for key in keys:
            if read_bytes > PAGE_BYTES:
                read_bytes = 0
                yield from rest(self._node)
                if place is not self._node.placement:
                    return dropped
            try:
                held = small.get(key) or self._replica.acceptor(key)
            except DamagedRecord:
                held = NOTHING
            if held.state is None or held.state.is_deleted:
                self._replica.drop_acceptor(key)
                dropped += 1
            else:
                ballots[key] = held.accepted
                read_bytes += size_of(held)
        if ballots and self._node.identity.cluster_id:
            confirmed = yield from self._confirmed(place, ballots)
            for key in confirmed if place is self._node.placement else ():
                self._replica.drop_acceptor(key)
                dropped += 1
        return dropped

    def _confirmed(self, place: Placement, ballots: dict[str, Ballot]) -> Procedure[list[str]]:
        """The keys that a majority of their owners holds. Each owner gets one question."""
        by_owners: defaultdict[Lists, list[str]] = defaultdict(list)
        for key, lists in zip(ballots, place.replicas_of([*ballots]), strict=True):
            by_owners[lists].append(key)
        asked: defaultdict[str, list[str]] = defaultdict(list)
        for (peers,), keys in by_owners.items():
            for owner in peers:
                asked[owner] += keys
        rid, or_promised = self._node.next_rid(), self._has_waited()
        questions = {
            owner: Holds(rid, place.epoch, tuple([(key, ballots[key]) for key in keys]), or_promised)
            for owner, keys in asked.items()
        }
        groups = tuple([Group(peers, len(peers) // 2 + 1) for (peers,) in by_owners])
        answers = yield Ask(groups, next(iter(questions.values())), questions, ATTEMPT_NANOS)
        if answers and all(map(self._node.alive, asked)):
            answers += yield Linger(ATTEMPT_NANOS)
        votes: Counter[str] = Counter()
        for owner, answer in of_type(answers, Held):
            votes.update(compress(asked[owner], answer.held))
        return [key for (peers,), keys in by_owners.items() for key in keys if 2 * votes[key] > len(peers)]

    def _holds(self, peer: str, question: Holds) -> None:
        """Most acceptors have just that ballot, which the inventory shows without reading them."""
        held, read_bytes = self._inventory.have_accepted(question.registers), 0
        for index, (key, ballot) in enumerate(question.registers):
            if not held[index] and read_bytes <= WINDOW_BYTES:  # the rest is asked for in the next pass
                with suppress(DamagedRecord):
                    acceptor = self._replica.acceptor(key)
                    read_bytes += size_of(acceptor)
                    held[index] = (acceptor.promised if question.or_promised else acceptor.accepted) >= ballot
        self._node.journal.send_when_all_durable(peer, Held(question.rid, tuple(held)))

    # Data --------------------------------------------------------------------------------------------

    def _drop_data(self, place: Placement, keys: list[str]) -> Procedure[int]:
        """Returns the number of those that are gone."""
        node, dropped = self._node, 0
        for window in pages(map(self._with_size, keys), itemgetter(1), node.page(PAGE), WINDOW_BYTES):
            if place is not node.placement:
                break
            timeout_nanos = ATTEMPT_NANOS + allowance_nanos(sum([size for _, size in window]))
            dropped += sum(
                (yield from run_all([self._send_back(place, key) for key, _ in window], timeout_nanos))
            )
            yield Sleep(len(window) * SECOND // node.options.transfer_per_second)
        return dropped

    def _with_size(self, key: str) -> tuple[str, int]:
        try:
            return key, size_of(self._replica.record(key))
        except DamagedRecord:
            return key, 0

    def _send_back(self, place: Placement, key: str) -> Procedure[bool]:
        """Send the record to its owners and drop it. False if it is still here."""
        try:
            wall = self._node.clocks.agreed()
            if wall is None:
                return False
            record = self._replica.record(key)
            young = written_since(record, wall - self._node.options.tombstone_grace_nanos)
            if young is not None:
                (peers,) = place.replicas(key)
                sometimes("an earlier owner sent data back", key)
                group = Group(peers, len(peers) // 2 + 1)
                question = Store(
                    self._node.next_rid(), place.epoch, key, young, since_ms=present_ms(self._node)
                )
                answers = yield Ask((group,), question)
                if sum([isinstance(answer, Stored) for _, answer in answers]) < group.need:
                    return False
            if record is not None and young != record and not is_empty(record, wall // MS):
                is_held = yield from self._owners_have(place, key, record)
                if not is_held:
                    return False
            if place is not self._node.placement or self._replica.record(key) != record:
                return False
            self._replica.drop(key)
        except DamagedRecord:
            self._replica.restore(key, None)
        return True

    def _owners_have(self, place: Placement, key: str, record: DataRecord) -> Procedure[bool]:
        """Whether a majority of the owners has all of `record`, which is too old to be sent to them."""
        (peers,) = place.replicas(key)
        group = Group(peers, len(peers) // 2 + 1)
        answers = yield Ask((group,), Fetch(self._node.next_rid(), place.epoch, key))
        theirs = [answer.record for _, answer in of_type(answers, Fetched)]
        if not self._has_waited():
            theirs = [held for held in theirs if held is not None and merge(held, record) == held]
        return len(theirs) >= group.need
