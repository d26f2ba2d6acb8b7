"""Drops tombstones and deleted registers for good.

A deletion may be dropped when no older value can come back, from any replica that missed it. So a replica
that has held it for its grace asks *all* replicas of the key whether they hold exactly this deletion on disk,
and they drop it only after all have confirmed. The proofs that no value comes back, and that this ends, are
in docs/design/repair.md ("Tombstones") and docs/design/caspaxos.md ("Forgetting deleted registers").
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import takewhile
from typing import Any, Final

from stormcellar.marks import sometimes
from stormcellar.store.core.caspaxos import owners, settle
from stormcellar.store.core.component import Component, NodeContext, RequestContext
from stormcellar.store.core.data.record import dead_since_ms
from stormcellar.store.core.machine import DamagedRecord
from stormcellar.store.core.messages import Ballot, Cell, DataRecord, Settle, Settled
from stormcellar.store.core.options import MS
from stormcellar.store.core.ownership.layout import union
from stormcellar.store.core.procedure import Ask, Group, Procedure, Sleep, of_type, run_all
from stormcellar.store.core.repair.inventory import Inventory
from stormcellar.store.core.replica import ACCEPTOR, AFTER_RESERVED, Replica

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
    """Tombstones, and cells with an expiry, are remembered with the time at which this process got them.
    Deleted registers are found by reading all registers repeatedly and slowly."""

    def __init__(self, node: NodeContext, replica: Replica, inventory: Inventory) -> None:
        self.questions = {Settle: self._settle}
        self._node = node
        self._replica = replica
        self._inventory = inventory
        self._grace = node.options.tombstone_grace_nanos
        self._period = min(node.options.compare_nanos, max(1, self._grace // 2))
        self._started = 0
        self._since: dict[str, int] = {}
        """Oldest first."""
        self._ballots_seen = self._deleted = 0
        """Of the latest search in the registers: the highest ballot at its start, and the deletions found."""
        self._forgotten = [0, 0]
        """The number of dropped tombstones, and of dropped registers."""
        inventory.watcher = self._saw

    def start(self) -> None:
        """Without comparisons, nothing is dropped."""
        self._started = self._node.now
        if self._period:
            for registers in (False, True):
                self._node.begin(self._collect(registers))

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

    def _to_ask(self, key: str, since: int) -> tuple[str, ...]:
        """All replicas of `key`, if this node is to ask them. The first one asks after the grace, the others
        later, in case those before them missed the deletion, or were alone in dropping it."""
        peers = union(self._node.placement.replicas(key))
        if self._node.name not in peers or not all(map(self._node.alive, peers)):
            return ()
        grace = self._grace * (1 + peers.index(self._node.name))
        return peers if self._node.now - since >= grace else ()

    def _tombstones(self) -> Iterator[Page]:
        last = self._node.now - self._grace
        ripe = list(takewhile(lambda key: self._since[key] <= last, self._since))
        for start in range(0, len(ripe), self._node.page(TOMBSTONES)):
            page: Page = {}
            for key in ripe[start : start + self._node.page(TOMBSTONES)] if self._inventory.ready() else ():
                peers = self._to_ask(key, self._since.get(key, self._node.now))
                if peers and self._is_old_tombstone(key):
                    page.setdefault(peers, []).append((key, self._inventory.forest.digest(key)))
            yield page

    def _registers(self) -> Iterator[Page]:
        """Also drops idle promises."""
        idle_below, self._ballots_seen = self._ballots_seen, self._replica.ballot_counter_seen
        after, deleted, more = AFTER_RESERVED, 0, self._node.epoch > 0
        while more:
            page: Page = {}
            stored, size = self._node.journal.scan(ACCEPTOR, ACCEPTOR + after, self._node.page(REGISTERS)), 0
            more = len(stored) == self._node.page(REGISTERS)
            for after in [storage_key.removeprefix(ACCEPTOR) for storage_key in stored]:
                try:
                    held = self._replica.acceptor(after)
                except DamagedRecord:
                    continue
                if held.state is None:
                    if held.promised[0] <= idle_below:
                        sometimes("an idle promise was forgotten")
                        self._replica.forget_acceptor(after)
                elif held.state.is_deleted:
                    deleted += 1
                    boot, at_ms = held.dead_since
                    since = at_ms * MS if boot == self._node.boot else self._started
                    if peers := self._to_ask(after, since):
                        page.setdefault(peers, []).append((after, held.accepted))
                else:
                    if held.state.is_busy:
                        self._replica.transaction_watcher(after, held.state)
                    size += len(held.state.value or b"")
                    if size > REGISTER_BYTES:
                        more = True
                        break
            yield page
        self._deleted = deleted

    def _agree(self, registers: bool, peers: tuple[str, ...], entries: Entries) -> Procedure[int]:
        """Ask all replicas, then make them drop the deletions, this node last: it is the one that repeats the
        question to the others. Returns the number of dropped ones."""
        epoch = self._node.epoch
        c = RequestContext(self._node, 0, self._node.now + SETTLE_NANOS)
        held = yield from self._ask(registers, epoch, peers, entries, False)
        if registers:  # all replicas, and not only a majority, are to accept the same state
            differing = [key for key, _ in entries if held.get(key) is False]
            yield from run_all([settle(c, key, owners(c, key, everyone=True)) for key in differing])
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
        try:
            held = self._replica.acceptor(key)
        except DamagedRecord:
            return False
        if held.state is None or (forget and held.accepted == ballot):
            sometimes("a deleted register was forgotten")
            self._replica.raise_floor(ballot)
            self._replica.forget_acceptor(key)
            return True
        return held.accepted == ballot

    def _has_tombstone(self, key: str, digest: int, forget: bool) -> bool:
        """Whether this node has held exactly this tombstone for its grace."""
        if not self._inventory.ready():
            return False
        held = self._inventory.forest.digest(key)
        if held != digest or not self._is_old_tombstone(key):
            return forget and held is None  # the question was repeated
        if forget:
            sometimes("a tombstone was dropped")
            self._replica.drop(key)
        return True

    def _is_old_tombstone(self, key: str) -> bool:
        """Whether the record has been a tombstone for its grace, by both clocks of this node."""
        since = self._since.get(key)
        if since is None or self._node.now - since < self._grace:
            return False
        try:
            record = self._replica.record(key)
        except DamagedRecord:
            return False
        wall_ms = self._node.wall // MS
        dead_ms = None if record is None else dead_since_ms(record, wall_ms)
        return dead_ms is not None and wall_ms - dead_ms >= self._grace // MS

    def _saw(self, key: str, record: DataRecord | None) -> None:
        """`record` is the new record of `key`."""
        self._since.pop(key, None)
        if isinstance(record, Cell):
            may_end = record.value is None or record.expires_ms > 0
        else:
            may_end = record is not None and dead_since_ms(record, 0) is not None
        if may_end:
            self._since[key] = self._node.now
