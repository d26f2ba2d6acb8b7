"""Anti-entropy: replicas compare their records by hash trees, and repair differences (Dynamo, section 4.7).

One node starts a comparison, and the other only answers, without any state. First the digests of branches
are compared, then of the leaves under differing branches, then of their slots, then the keys in differing
slots. Differing records are fetched and merged, and the other node gets the records that it lacks. Writes
in progress also cause differences for a moment, so leaves are compared a little later than branches.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final

from msgspec import Struct

from stormcellar.marks import sometimes
from stormcellar.store.core.component import Component, NodeContext, RequestContext
from stormcellar.store.core.journal import size_of
from stormcellar.store.core.machine import DamagedRecord
from stormcellar.store.core.messages import BATCH_MAX, DataRecord, Done, Failed, Response, Siblings, Unable
from stormcellar.store.core.messages.repair import (
    BRANCHES_ASKED_MAX,
    FAN_OUT,
    LEAVES,
    Compare,
    Compared,
    Itemize,
    Itemized,
    Merge,
    Merged,
    Obtain,
    Obtained,
)
from stormcellar.store.core.procedure import Ask, Group, Procedure, Sleep, ask, run_all
from stormcellar.store.core.repair.convergence import Convergence, Outcome
from stormcellar.store.core.repair.inventory import Inventory
from stormcellar.store.core.repair.throttle import PAGE_BYTES, Pace, durable
from stormcellar.store.core.replica import Replica

PROBE_NANOS: Final = 3_000_000_000
"""The timeout of the first question to another node."""
SESSION_NANOS: Final = 60_000_000_000
"""The time for a comparison with its repairs. The next one finds the rest."""
SETTLE_NANOS: Final = 100_000_000
"""The delay between branches and leaves, in which writes in progress arrive."""
ROUND_TURNS: Final = 16
"""A node compares with all others within this many turns, whatever their number."""
SLOTS_AT_ONCE: Final = 64
PAGE_KEYS: Final = 500
FETCH_KEYS: Final = 100
POLL_NANOS: Final = 20_000_000


class AntiEntropy(Component):
    """`questions` handles questions of other nodes, and `damaged` takes unreadable storage keys."""

    def __init__(
        self, node: NodeContext, replica: Replica, inventory: Inventory, damaged: Callable[[str], None]
    ) -> None:
        self.questions = {
            Compare: self._digests,
            Itemize: self._itemize,
            Obtain: self._obtain,
            Merge: self._merge,
        }
        self._node = node
        self._period = node.options.compare_nanos
        self._replica = replica
        self._damaged = damaged
        self._inventory = inventory
        self._forest = inventory.forest
        self._pace = Pace(node, node.options.repair_bytes_per_second)
        self._convergence = Convergence(node)
        self._turn = 0
        self._comparing: set[str] = set()

    def start(self) -> None:
        if self._period:
            self._inventory.want()
            self._node.after(self._node.rng.randrange(self._period), self._next)

    def status(self) -> dict[str, Any]:
        self._peers()
        return {"repair": self._convergence.status()}

    # Schedule ----------------------------------------------------------------------------------------

    def _next(self) -> None:
        self._node.after(self._period, self._next)
        peers = self._peers()
        if not peers or not self._inventory.ready():
            return
        for _ in range(1 + (len(peers) - 1) // ROUND_TURNS):
            peer = peers[self._turn % len(peers)]
            self._turn += 1
            if not self._node.alive(peer):
                self._convergence.missed(peer)
            elif peer not in self._comparing:
                comparison = self._compare(peer, self._node.now + SESSION_NANOS)
                self._node.run(comparison, SESSION_NANOS, lambda outcome: None)

    def _peers(self) -> list[str]:
        """All other nodes in the present layout."""
        names = self._node.placement.names
        if self._node.name not in names:
            self._convergence.expect(None)
            return []
        peers = [name for name in names if name != self._node.name]
        self._convergence.expect(peers)
        return peers

    # The node that asks ----------------------------------------------------------------------------------

    def _compare(self, peer: str, deadline: int) -> Procedure[Outcome]:
        self._comparing.add(peer)
        try:
            branches = yield from self._differing(peer, deadline)
            if isinstance(branches, Outcome):
                outcome = branches
            elif not branches:
                outcome = Outcome(equal=True)
            else:
                outcome = yield from self._repair(peer, branches, deadline)
        finally:
            self._comparing.discard(peer)
        self._convergence.compared(peer, outcome)
        return outcome

    def _differing(self, peer: str, deadline: int) -> Procedure[list[int] | Outcome]:
        """The differing branches, or the reason why they are unknown."""
        deadline = min(deadline, self._node.now + PROBE_NANOS)
        unready = False
        while (left_nanos := deadline - self._node.now) > 0:
            if not self._inventory.ready():
                break
            ours = self._forest.branches(peer)
            question = Compare(self._node.next_rid(), self._node.epoch, ())
            for _, answer in (yield Ask((Group((peer,), 1),), question, timeout_nanos=left_nanos)):
                if isinstance(answer, Compared) and len(answer.digests) == FAN_OUT:
                    return _differing_of(range(FAN_OUT), ours, answer.digests)
                unready = unready or isinstance(answer, Unable)
            yield Sleep(SETTLE_NANOS)
        return Outcome(silent=True, unready=unready)

    def _repair(self, peer: str, branches: list[int], deadline: int) -> Procedure[Outcome]:
        """Repairs the differences under `branches`."""
        session = RepairSession(peer, self._node.epoch, deadline, Outcome(silent=True))
        with suppress(Interrupted):
            yield Sleep(SETTLE_NANOS)
            for some in _batches(branches, BRANCHES_ASKED_MAX):
                slots, splits = yield from self._differing_slots(session, some)
                session.outcome.differed = session.outcome.differed or bool(slots)
                for few in _batches(slots, self._node.page(SLOTS_AT_ONCE)):
                    yield from self._repair_slots(session, few, splits)
            session.outcome.equal = (yield from self._differing(peer, deadline)) == []
            session.outcome.silent = False
        return session.outcome

    def _differing_slots(
        self, session: RepairSession, branches: Sequence[int]
    ) -> Procedure[tuple[list[int], int]]:
        """The differing slots under `branches`, with leaves split as far as both nodes have split them; and
        the number of splits."""
        leaves = [branch * FAN_OUT + i for branch in branches for i in range(FAN_OUT)]
        ours = self._forest.leaves(session.peer, branches)
        answer = yield from self._ask(session, Compare(self._node.next_rid(), session.epoch, tuple(branches)))
        differing = _differing_of(leaves, ours, answer.digests)
        splits = min(self._forest.splits, answer.splits)
        if not splits:
            return differing, 0
        found: list[int] = []
        slots = [leaf + i * LEAVES for leaf in differing for i in range(1 << splits)]
        for some in _batches(slots, BATCH_MAX):
            ours = self._forest.slots(session.peer, some, splits)
            question = Compare(self._node.next_rid(), session.epoch, (), tuple(some), splits)
            answer = yield from self._ask(session, question)
            found += _differing_of(some, ours, answer.digests)
        return found, splits

    def _repair_slots(self, session: RepairSession, slots: Sequence[int], splits: int) -> Procedure[None]:
        """Fetches and merges differing records, and sends the other node the records that it lacks."""
        theirs: dict[str, int] = {}
        after, more = "", True
        while more:
            question = Itemize(self._node.next_rid(), session.epoch, tuple(slots), after, splits)
            answer = yield from self._ask(session, question)
            yield from self._pace.spend(size_of(answer))
            known, more = len(theirs), answer.more
            theirs.update(answer.entries)
            if more and len(theirs) == known:
                raise Interrupted
            after = answer.entries[-1][0] if more else ""
        ours = dict(self._forest.listing(session.peer, slots, "", 1 << 30, splits))
        wanted = [key for key, digest in theirs.items() if ours.get(key) != digest]
        wanted = [key for key in wanted if self._inventory.shares(session.peer, key)]
        lacking = [key for key in ours if key not in theirs]
        yield from self._fetch(session, wanted, lacking)
        yield from self._give(session, lacking)

    def _fetch(self, session: RepairSession, wanted: list[str], lacking: list[str]) -> Procedure[None]:
        """Merges the other node's records of `wanted`; adds keys to `lacking` whose result differs from the
        other node's."""
        while wanted:
            if self._node.write_refusal() is not None:
                raise Interrupted
            sometimes("anti-entropy fetched records")
            question = Obtain(
                self._node.next_rid(), session.epoch, tuple(wanted[: self._node.page(FETCH_KEYS)])
            )
            answer = yield from self._ask(session, question)
            if answer.covered > len(question.keys):
                raise Interrupted
            for key, theirs in answer.data:
                if key in question.keys and self._take_in(session, key, theirs):
                    lacking.append(key)
            del wanted[: answer.covered]
            yield from self._pace.spend(size_of(answer))

    def _take_in(self, session: RepairSession, key: str, theirs: DataRecord) -> bool:
        """Merges `theirs`; whether the other node lacks a part of the result."""
        before, after = self._merge_in(key, theirs)
        session.outcome.here += after != before
        session.outcome.siblings += isinstance(after, Siblings) and after not in (before, theirs)
        return after != theirs

    def _give(self, session: RepairSession, lacking: list[str]) -> Procedure[None]:
        """Sends the records of `lacking` after they are durable here."""
        while lacking:
            data, count = self._page(lacking)
            del lacking[:count]
            if not data:
                continue
            if not (yield from durable(self._node, session.deadline)):
                raise Interrupted
            sometimes("anti-entropy sent records")
            question = Merge(self._node.next_rid(), session.epoch, data)
            answer = yield from self._ask(session, question)
            session.outcome.there += answer.changed
            yield from self._pace.spend(size_of(question))

    def _ask(self, session: RepairSession, question: Any) -> Procedure[Any]:
        answer = yield from ask(session.peer, question)
        if answer is None or self._node.epoch != session.epoch or not self._inventory.ready():
            sometimes("anti-entropy was interrupted")
            raise Interrupted
        return answer

    # The node that answers ---------------------------------------------------------------------------

    def _page(self, keys: Sequence[str]) -> tuple[tuple[tuple[str, DataRecord], ...], int]:
        """The records of the first of `keys` that fit into a message; and the number of keys covered."""
        data: list[tuple[str, DataRecord]] = []
        size = count = 0
        for key in keys[: self._node.page(FETCH_KEYS)]:
            try:
                record = self._replica.record(key)
            except DamagedRecord as damage:
                self._damaged(damage.key)
                record = None
            if record is not None:
                size += size_of((key, record))
                if data and size > PAGE_BYTES:
                    break
                data.append((key, record))
            count += 1
        return tuple(data), count

    def _digests(self, peer: str, question: Compare) -> None:
        if not self._can_answer(peer, question):
            return
        if question.slots:
            digests = self._forest.slots(peer, question.slots, question.splits)
        elif question.branches:
            digests = self._forest.leaves(peer, question.branches)
        else:
            digests = self._forest.branches(peer)
        self._node.send(peer, Compared(question.rid, tuple(digests), self._forest.splits))

    def _can_answer(self, peer: str, question: Compare | Itemize) -> bool:
        """Only when all keys are in the trees again, split as often as `peer` may remember."""
        able = self._inventory.ready() and question.splits <= self._forest.splits
        if not able:
            self._node.send(peer, Unable(question.rid, "unavailable"))
        return able

    def _itemize(self, peer: str, question: Itemize) -> None:
        if not self._can_answer(peer, question):
            return
        page = self._forest.listing(
            peer, question.slots, question.after, self._node.page(PAGE_KEYS) + 1, question.splits
        )
        entries = tuple(page[: self._node.page(PAGE_KEYS)])
        self._node.send(peer, Itemized(question.rid, entries, len(page) > self._node.page(PAGE_KEYS)))

    def _obtain(self, peer: str, question: Obtain) -> None:
        data, covered = self._page(question.keys)
        shared = tuple([(key, record) for key, record in data if self._inventory.shares(peer, key)])
        self._node.journal.send_when_all_durable(peer, Obtained(question.rid, shared, covered))

    def _merge_in(self, key: str, theirs: DataRecord) -> tuple[DataRecord | None, DataRecord | None]:
        """Merges `theirs`; returns the record before and after. Both are `theirs` if this node's is
        damaged."""
        try:
            before = self._replica.record(key)
            self._replica.merge_in(key, theirs)
            return before, self._replica.record(key)
        except DamagedRecord as damage:
            self._damaged(damage.key)
            return theirs, theirs

    def _merge(self, peer: str, question: Merge) -> None:
        merged = [
            self._merge_in(key, record) for key, record in question.data if self._inventory.shares(peer, key)
        ]
        changed = sum([before != after for before, after in merged])
        self._node.journal.send_when_all_durable(peer, Merged(question.rid, changed))

    # An operator's request ------------------------------------------------------------------------------

    def admin(self, c: RequestContext) -> Procedure[Response]:
        """Compares with all nodes until no differences are left."""
        while not self._inventory.ready():
            if c.late():
                return Failed(c.request_id, "timeout", "this node has not built its hash trees yet")
            yield Sleep(POLL_NANOS)
        peers = self._peers()
        outcomes = yield from run_all([self._repair_all(c, peer) for peer in peers])
        yield from durable(self._node, c.deadline)
        here = sum([outcome.here for outcome in outcomes])
        there = sum([outcome.there for outcome in outcomes])
        figures = f"{here} keys repaired here, {there} at others"
        left = [
            f"{peer} (has not built its hash trees yet)" if outcome.unready else peer
            for peer, outcome in zip(peers, outcomes, strict=True)
            if outcome.silent
        ]
        if left:
            text = f"not compared to the end with {', '.join(left)}; {figures}"
            return Failed(c.request_id, "timeout", text)
        return Done(c.request_id, f"compared with {len(peers)} other nodes; {figures}")

    def _repair_all(self, c: RequestContext, peer: str) -> Procedure[Outcome]:
        """Compares with `peer` until no differences are left; `silent` if that takes too long."""
        total = Outcome()
        while self._node.alive(peer) and not c.late():
            last = yield from self._compare(peer, min(c.deadline, self._node.now + SESSION_NANOS))
            total.here += last.here
            total.there += last.there
            total.unready = last.unready
            if not (last.here or last.there or last.unready):
                total.silent = last.silent
                return total
        total.silent = True
        return total


class Interrupted(Exception):
    """The other node is silent, the layout has changed, or this node accepts no writes."""


class RepairSession(Struct, frozen=True):
    """One comparison with differences, within one epoch."""

    peer: str
    epoch: int
    deadline: int
    outcome: Outcome


def _batches(items: Sequence[int], size: int) -> list[Sequence[int]]:
    return [items[start : start + size] for start in range(0, len(items), size)]


def _differing_of(numbers: Sequence[int], ours: Sequence[int], theirs: Sequence[int]) -> list[int]:
    """The `numbers` with differing digests."""
    if len(theirs) != len(ours):
        raise Interrupted
    return [number for number, our, their in zip(numbers, ours, theirs, strict=True) if our != their]
