"""Drops tombstones and deleted registers for good.

A deletion may be dropped when no older value can come back, from any replica that missed it. So a replica
that has held it for its grace asks *all* replicas of the key whether they hold exactly this deletion on disk,
and they drop it only after all have confirmed. Step 1 is that request, and step 2 is the drop. The first
replica of the key asks first, and each further one a grace period later.

*Safety.* After step 1, every replica has held the tombstone. Merges only move forward, so no replica still
has the older value, and it cannot come from anywhere else either. Writes and hints that are as old as the
grace period are refused (store/core/data/age.py). A former owner treats older records as absent, and if the
layout changes between the two steps, step 2 fails because of its epoch. A replica with a damaged record does
not confirm until it has been repaired.

*Termination.* A comparison during step 2 may restore the tombstone, which then spreads again, and is dropped
after another grace period. This ends with probability 1. However, tombstones wait for absent replicas, so
remove or replace a node that will not return. The status shows the waiting tombstones as `held`.

The grace period must have passed on two clocks: on the monotonic clock since the replica got the tombstone or
last restarted, and on the wall clock since the deletion. So a wrong clock can only extend it.

Deleted and expired values count as tombstones, and so do siblings without values and maps without fields.
Empty sets and counters stay.

*Registers.* A deletion leaves a state without a value. A replica that has held such a state for its
grace asks *all* owners whether they hold either exactly this state or nothing. A key that is
moving waits for the end of its move. If they differ, an identity change aligns them. Then the others drop
their records, and the replica drops its own last. So while an owner is away, the deletions of its keys stay.

Every acceptor, with or without a record, counts as having promised the node's *floor*. That is a durable
ballot, which is raised to every promise that the node drops. An owner that held nothing raises it to the
ballot of the deletion. This gives three guarantees:

- *No older value returns.* Every owner has either accepted the deletion's ballot or a higher one, or has
  promised it through its floor.
- *No newer value is lost.* The majority that has accepted it holds another state, and so drops nothing.
- *Changes are still made only once.* A request that may have been overtaken by the forgetting notices that,
  and then reports an unknown outcome, or reads again (see forgetting.py).

The grace of registers only keeps those unknown outcomes rare, so it is 40 seconds instead of
`tombstone_grace_s`. Releases up to 0.8 rely on it for their safety, however, and their clocks may stand still
while a virtual machine is paused. So those seconds only count while every node of the layout is alive. The
long grace also applies while the cluster has no id, because still earlier releases rely on that one.

An acceptor that has only promised, and never accepted anything, is dropped without asking the others.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial
from itertools import takewhile
from typing import Any, Final

from stormcellar.marks import sometimes
from stormcellar.store.core.bulk import settle_many
from stormcellar.store.core.caspaxos import owners
from stormcellar.store.core.component import Component, NodeContext
from stormcellar.store.core.data.record import dead_since_ms
from stormcellar.store.core.journal import size_of
from stormcellar.store.core.machine import DamagedRecord
from stormcellar.store.core.messages import (
    VALUE_BYTES_MAX,
    Acceptor,
    Ballot,
    Cell,
    DataRecord,
    Settle,
    Settled,
)
from stormcellar.store.core.options import MS
from stormcellar.store.core.ownership.layout import union
from stormcellar.store.core.pages import pages
from stormcellar.store.core.procedure import Ask, Group, Procedure, Sleep, of_type, run_all
from stormcellar.store.core.repair.inventory import Inventories
from stormcellar.store.core.replica import Replica
from stormcellar.store.core.revisions import NO_KEY

SETTLE_NANOS: Final = 5_000_000_000
"""The timeout for other nodes."""
TOMBSTONES: Final = 200
REGISTERS: Final = 64
REGISTER_BYTES: Final = 256 << 10
"""The page sizes: tombstones, registers, and the bytes of their values."""
PAUSE_NANOS: Final = 100 * MS
SOON_NANOS: Final = 10 * MS
"""The pause between two pages, and after one with dropped deletions."""

Entries = Sequence[tuple[str, Any]]
"""Keys, each with the digest of its tombstone, or the ballot of its deleted register."""
Page = dict[tuple[str, ...], list[tuple[str, Any]]]
"""Deletions after their grace, by the replicas of their keys."""


class Collector(Component):
    """The inventories report which records may have to be dropped, so no others are read. Tombstones, and
    cells with an expiry, are remembered with the time at which this process got them."""

    def __init__(self, node: NodeContext, replica: Replica, inventories: Inventories) -> None:
        self.questions = {Settle: self._settle}
        self._node = node
        self._replica = replica
        self._inventories = inventories
        self._inventory = inventories.data
        self._grace = node.options.tombstone_grace_nanos
        self._period = min(node.options.compare_nanos, max(1, self._grace // 2))
        self._started = 0
        self._all_alive_since: int | None = None
        self._since: dict[str, int] = {}
        """Oldest first."""
        self._expires_ms: dict[str, int] = {}
        self._candidates: dict[str, None] = {}
        """The registers that have no value, or that a transaction needs."""
        self._ballots_seen = self._deleted = 0
        """Of the latest search in the registers: the highest ballot at its start, and the deletions found."""
        self._forgotten = [0, 0]
        """The number of dropped tombstones, and of dropped registers."""
        inventories.data.watchers.append(self._saw)
        inventories.registers.watchers.append(self._saw_register)

    def start(self) -> None:
        """Without comparisons, nothing is dropped."""
        self._started = self._node.now
        self._note_absences()
        if self._period:
            self._inventories.want()
            for registers in (False, True):
                self._node.begin(self._collect(registers))

    def member_changed(self, peer: str, state: str) -> None:
        self._note_absences()

    def _note_absences(self) -> None:
        node = self._node
        if not (node.identity.cluster_id and all(map(node.alive, node.placement.names))):
            self._all_alive_since = None
        elif self._all_alive_since is None:
            self._all_alive_since = node.now

    def status(self) -> dict[str, Any]:
        tombstones, registers = self._forgotten
        return {
            "tombstones": {"held": len(self._since), "forgotten": tombstones},
            "deleted_registers": {"held": self._deleted, "forgotten": registers},
        }

    # The replica that asks ---------------------------------------------------------------------------

    def _collect(self, registers: bool) -> Procedure[None]:
        """In each period, drop the deletions that all replicas hold."""
        while True:
            yield Sleep(self._period)
            for page in self._registers() if registers else self._tombstones():
                agreements = [self._agree(registers, peers, entries) for peers, entries in page.items()]
                dropped = yield from run_all(agreements, SETTLE_NANOS)
                self._forgotten[registers] += sum(dropped)
                yield Sleep(SOON_NANOS if any(dropped) else PAUSE_NANOS)

    def _to_ask(self, key: str, graces: int) -> tuple[str, ...]:
        """All replicas of `key`, if this node is to ask them when the grace has passed so often. The first
        one asks after one grace, and the others later, in case those before them missed the deletion, or were
        alone in dropping it."""
        peers = union(self._node.placement.replicas(key))
        if self._node.name not in peers or not all(map(self._node.alive, peers)):
            return ()
        return peers if graces > peers.index(self._node.name) else ()

    def _register_graces(self, since: int) -> int:
        """How often the grace of a register has passed that was deleted at `since`."""
        now, short_nanos = self._node.now, self._node.options.register_grace_nanos
        graces = (now - since) // self._grace
        if self._all_alive_since is None:
            return graces
        return max(graces, (now - max(since, self._all_alive_since)) // short_nanos)

    def _tombstones(self) -> Iterator[Page]:
        last = self._node.now - self._grace
        ripe = list(takewhile(lambda key: self._since[key] <= last, self._since))
        for keys in pages(ripe, self._inventory.forest.size, self._node.page(TOMBSTONES)):
            page: Page = {}
            for key in keys if self._inventory.ready() else ():
                peers = self._to_ask(
                    key, (self._node.now - self._since.get(key, self._node.now)) // self._grace
                )
                if peers and self._is_old_tombstone(key):
                    page.setdefault(peers, []).append((key, self._inventory.forest.digest(key)))
            yield page

    def _registers(self) -> Iterator[Page]:
        """Also drops idle promises."""
        self._note_absences()
        idle_below, self._ballots_seen = self._ballots_seen, self._replica.ballot_counter_seen
        deleted = read_bytes = count = 0
        page: Page = {}
        for key in list(self._candidates) if self._node.epoch else ():
            if count == self._node.page(REGISTERS) or read_bytes > REGISTER_BYTES:
                yield page
                page, read_bytes, count = {}, 0, 0
            count += 1
            try:
                held = self._replica.acceptor(key)
            except DamagedRecord:
                continue
            read_bytes += size_of(held)
            if held.state is None:
                if held.promised[0] <= idle_below:
                    sometimes("an idle promise was forgotten", key)
                    self._replica.forget_acceptor(key)
            elif held.state.is_busy:
                self._replica.transaction_watcher(key, held.state)
            elif held.state.is_deleted:
                deleted += 1
                boot, at_ms = held.dead_since
                graces = self._register_graces(at_ms * MS if boot == self._node.boot else self._started)
                peers = self._to_ask(key, graces) if graces else ()
                if peers and self._pullers(key):
                    sometimes("the forgetting of a register waited for its move", key)
                elif peers:
                    page.setdefault(peers, []).append((key, held.accepted))
        yield page
        self._deleted = deleted

    def _pullers(self, key: str) -> tuple[str, ...]:
        """The new owners of a key that is moving."""
        return self._node.placement.pullers(key)

    def _agree(self, registers: bool, peers: tuple[str, ...], entries: Entries) -> Procedure[int]:
        """Ask all replicas, then make them drop the deletions, this node last: it is the one that repeats the
        question to the others. Returns the number of dropped ones."""
        epoch = self._node.epoch
        deadline = self._node.now + SETTLE_NANOS
        held = yield from self._ask(registers, epoch, peers, entries, False)
        if registers:  # all replicas, and not only a majority, are to accept the same state
            differing = {key: VALUE_BYTES_MAX for key, _ in entries if held.get(key) is False}
            yield from settle_many(self._node, differing, partial(owners, everyone=True), deadline)
        others = tuple([peer for peer in peers if peer != self._node.name])
        for some in (others, (self._node.name,)):
            entries = [entry for entry in entries if held.get(entry[0])]
            if some and entries:
                held = yield from self._ask(registers, epoch, some, entries, True)
        return sum(held.values())

    def _ask(
        self, registers: bool, epoch: int, peers: tuple[str, ...], entries: Entries, forget: bool
    ) -> Procedure[dict[str, bool]]:
        """For each key whether all `peers` confirm; empty if not all have answered."""
        of_kind = ((), forget, tuple(entries)) if registers else (tuple(entries), forget)
        question = Settle(self._node.next_rid(), epoch, *of_kind)
        answers = yield Ask((Group(peers, len(peers)),), question)
        reported = [answer.held for _, answer in of_type(answers, Settled)]
        if [len(held) for held in reported] != [len(entries)] * len(peers):
            return {}
        return {key: all(held) for (key, _), held in zip(entries, zip(*reported, strict=True), strict=True)}

    # All replicas ------------------------------------------------------------------------------------

    def _settle(self, peer: str, question: Settle) -> None:
        """Answer after earlier writes are durable."""
        if question.registers:
            held = [self._has_register(*entry, question.forget) for entry in question.registers]
        else:
            held = [self._has_tombstone(*entry, question.forget) for entry in question.entries]
        self._node.journal.send_when_all_durable(peer, Settled(question.rid, tuple(held)))

    def _has_register(self, key: str, ballot: Ballot, forget: bool) -> bool:
        """Whether this node holds the deletion at `ballot`, or nothing and will accept no older ballot."""
        if key == NO_KEY:  # nothing is forgotten, so no retry needs to doubt its outcome
            self._replica.raise_floor(ballot)
            return True
        if self._node.name in self._pullers(key):
            return False  # a copy of an older state may be on its way, which the floor would not keep out
        if self._inventories.registers.forest.size(key):
            return False  # it has a value, which need not be read
        try:
            held = self._replica.acceptor(key)
        except DamagedRecord:
            return False
        if held.state is None or (forget and held.accepted == ballot):
            sometimes("a deleted register was forgotten", key)
            self._replica.forget_deletion(key, ballot)
            return True
        if forget:
            sometimes("an order to forget met a newer state", key)
        return held.accepted == ballot

    def _has_tombstone(self, key: str, digest: int, forget: bool) -> bool:
        """Whether this node has held exactly this tombstone for its grace."""
        if not self._inventory.ready():
            return False
        held = self._inventory.forest.digest(key)
        if held != digest or not self._is_old_tombstone(key):
            return forget and held is None  # the question was repeated
        if forget:
            sometimes("a tombstone was dropped", key)
            self._replica.drop(key)
        return True

    def _is_old_tombstone(self, key: str) -> bool:
        """Whether the record has been a tombstone for its grace, by both clocks of this node."""
        since = self._since.get(key)
        if since is None or self._node.now - since < self._grace:
            return False
        wall_ms = self._node.wall // MS
        if key in self._expires_ms and wall_ms - self._expires_ms[key] < self._grace // MS:
            return False  # it has a value, which need not be read
        try:
            record = self._replica.record(key)
        except DamagedRecord:
            return False
        dead_ms = None if record is None else dead_since_ms(record, wall_ms)
        return dead_ms is not None and wall_ms - dead_ms >= self._grace // MS

    def _saw(self, key: str, record: DataRecord | None) -> None:
        """`record` is the new record of `key`."""
        self._since.pop(key, None)
        self._expires_ms.pop(key, None)
        if isinstance(record, Cell):
            if record.value is not None and record.expires_ms:
                self._expires_ms[key] = record.expires_ms
            may_end = record.value is None or record.expires_ms > 0
        else:
            may_end = record is not None and dead_since_ms(record, 0) is not None
        if may_end:
            self._since[key] = self._node.now

    def _saw_register(self, key: str, acceptor: Acceptor | None) -> None:
        if acceptor is None:
            self._candidates.pop(key, None)
        elif acceptor.state is None or acceptor.state.value is None or acceptor.state.is_busy:
            self._candidates[key] = None
        else:
            self._candidates.pop(key, None)
