"""Anti-entropy: replicas compare their records by hash trees, and repair differences (Dynamo, section 4.7).

One node starts a comparison, and the other only answers, without any state. First the digests of branches
are compared, then of the leaves under differing branches, then of their slots, then the keys in differing
slots. Differing records are fetched and merged, and the other node gets the records that it lacks. Writes
in progress also cause differences for a moment, so leaves are compared a little later than branches.

Data records and acceptors have separate trees, which are compared one after the other. families.py has what
differs between them.

A record only leaves a node once it is durable. Otherwise, a crash could erase a counter's event that other
nodes already have, and it would then be counted twice. While keys are moving, either preference list counts,
and registers wait for the end of the move.

A node with a full disk only takes records that free space or need none, such as deletions. So the keys that
it lacks altogether are not even sent.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final

from msgspec.structs import replace

from stormcellar.marks import sometimes
from stormcellar.store.core.component import Component, NodeContext, RequestContext
from stormcellar.store.core.journal import size_of
from stormcellar.store.core.machine import DamagedRecord
from stormcellar.store.core.messages import (
    BATCH_MAX,
    Acceptor,
    DataRecord,
    Done,
    Failed,
    Response,
    Unable,
)
from stormcellar.store.core.messages.repair import (
    BRANCHES_ASKED_MAX,
    FAN_OUT,
    LEAVES,
    Compare,
    Compared,
    Data,
    Itemize,
    Itemized,
    Merge,
    Merged,
    Obtain,
    Obtained,
)
from stormcellar.store.core.ownership.layout import union
from stormcellar.store.core.pages import PAGE_BYTES, WINDOW_BYTES, pages
from stormcellar.store.core.procedure import Ask, Group, Procedure, Sleep, ask, run_all
from stormcellar.store.core.repair.convergence import Convergence, Outcome
from stormcellar.store.core.repair.families import (
    CHANGED_HERE,
    LACKING_THERE,
    DataFamily,
    Family,
    RegisterFamily,
    Taken,
)
from stormcellar.store.core.repair.inventory import Inventories
from stormcellar.store.core.repair.merkle import Forest
from stormcellar.store.core.repair.throttle import Pace, durable
from stormcellar.store.core.replica import Replica
from stormcellar.store.core.reserve import is_full

PROBE_NANOS: Final = 3_000_000_000
"""The timeout of the first question to another node."""
ANSWER_NANOS: Final = 20_000_000_000
"""The timeout of each further question, which allows for the largest page."""
SESSION_NANOS: Final = 60_000_000_000
"""The time for a comparison with its repairs. The next one finds the rest."""
SETTLE_NANOS: Final = 100_000_000
"""The delay between branches and leaves, in which writes in progress arrive."""
ROUND_TURNS: Final = 16
"""A node compares with all others within this many turns, whatever their number."""
SLOTS_AT_ONCE: Final = 64
PAGE_KEYS: Final = 500
FETCH_KEYS: Final = BATCH_MAX
PROGRESS_STEPS: Final = 1_000_000
POLL_NANOS: Final = 20_000_000


class AntiEntropy(Component):
    """`questions` handles questions of other nodes, and `damaged` takes unreadable storage keys."""

    def __init__(
        self, node: NodeContext, replica: Replica, inventories: Inventories, damaged: Callable[[str], None]
    ) -> None:
        self.questions = {
            Compare: self._digests,
            Itemize: self._itemize,
            Obtain: self._obtain,
            Merge: self._merge,
        }
        self._node = node
        self._period = node.options.compare_nanos
        self._damaged = damaged
        self._inventories = inventories
        self._data = DataFamily(node, replica, inventories.data)
        self._registers = RegisterFamily(node, replica, inventories.registers)
        self._pace = Pace(node, node.options.repair_bytes_per_second)
        self._convergence = Convergence(node)
        self._turn = 0
        self._comparing: set[str] = set()
        self._sessions: list[RepairSession] = []

    def start(self) -> None:
        if self._period:
            self._inventories.want()
            self._node.after(self._node.rng.randrange(self._period), self._next)

    def status(self) -> dict[str, Any]:
        self._peers()
        own = self._convergence.status()
        if self._sessions:
            own["keys_mended_here"] += sum([session.outcome.here for session in self._sessions])
            own["keys_mended_there"] += sum([session.outcome.there for session in self._sessions])
            done = sum([session.share_done for session in self._sessions])
            own["progress"] = {
                "done": int(done * PROGRESS_STEPS),
                "total": len(self._sessions) * PROGRESS_STEPS,
            }
        return {"repair": own}

    def member_changed(self, peer: str, state: str) -> None:
        if state == "dead" and self._period and peer in self._peers():
            self._convergence.missed(peer)

    # Schedule ----------------------------------------------------------------------------------------

    def _next(self) -> None:
        self._node.after(self._period, self._next)
        peers = self._peers()
        if not peers or not self._data.inventory.ready():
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
        """All other nodes in the present layout, if this instance is in it, and not only its name."""
        names = self._node.placement.names
        if not self._node.serves():
            self._convergence.expect(None)
            return []
        peers = [name for name in names if name != self._node.name]
        self._convergence.expect(peers)
        return peers

    # The node that asks ----------------------------------------------------------------------------------

    def _compare(self, peer: str, deadline: int) -> Procedure[Outcome]:
        """Compares and repairs all records that this node shares with `peer`."""
        epoch = self._node.epoch
        self._comparing.add(peer)
        try:
            outcome = yield from self._compare_family(self._data, peer, deadline)
            if not (outcome.silent or outcome.postponed):
                outcome = outcome.followed_by((yield from self.repair_registers(peer, deadline)))
        finally:
            self._comparing.discard(peer)
        outcome.equal = outcome.equal and epoch == self._node.epoch
        self._convergence.compared(peer, outcome)
        return outcome

    def repair_registers(self, peer: str, deadline: int) -> Procedure[Outcome]:
        return self._compare_family(self._registers, peer, deadline)

    def _compare_family(self, family: Family, peer: str, deadline: int) -> Procedure[Outcome]:
        session = RepairSession(peer, self._node.epoch, deadline, Outcome(silent=True), family)
        branches = yield from self._differing(session)
        if isinstance(branches, Outcome):
            return branches
        if not branches:
            return Outcome(equal=True)
        self._sessions.append(session)
        try:
            with suppress(Interrupted):
                yield from self._repair(session, branches)
        finally:
            self._sessions.remove(session)
        return session.outcome

    def _differing(self, session: RepairSession) -> Procedure[list[int] | Outcome]:
        """The differing branches, or the reason why they are unknown."""
        deadline = min(session.deadline, self._node.now + PROBE_NANOS)
        family, unready = session.family, False
        while (left_nanos := deadline - self._node.now) > 0:
            if not family.inventory.ready() or self._node.epoch != session.epoch:
                return Outcome(postponed=True)
            ours = session.forest.branches(session.peer)
            question = Compare(self._node.next_rid(), session.epoch, (), linearizable=family.linearizable)
            for _, answer in (yield Ask((Group((session.peer,), 1),), question, timeout_nanos=left_nanos)):
                if isinstance(answer, Compared) and family.linearizable and not answer.bulk:
                    return Outcome(outdated=True)
                if isinstance(answer, Compared) and len(answer.digests) == FAN_OUT:
                    session.is_peer_full = answer.is_full
                    return _differing_of(range(FAN_OUT), ours, answer.digests)
                unready = unready or isinstance(answer, Unable)
            yield Sleep(SETTLE_NANOS)
        return Outcome(silent=True, unready=unready)

    def _repair(self, session: RepairSession, branches: list[int]) -> Procedure[None]:
        """Repairs the differences under `branches`."""
        yield Sleep(SETTLE_NANOS)
        if session.is_peer_full or is_full(self._node):
            # Differences without room remain, and must not use up the time of every session.
            self._node.rng.shuffle(branches)
        for some in _batches(branches, BRANCHES_ASKED_MAX):
            slots, splits = yield from self._differing_slots(session, some)
            session.outcome.differed = session.outcome.differed or bool(slots)
            for few in _batches(slots, self._slots_at_once(session, splits)):
                yield from self._repair_slots(session, few, splits)
                session.share_done += len(few) / len(slots) * len(some) / len(branches)
        session.outcome.equal = (yield from self._differing(session)) == []
        session.outcome.silent = False

    def _slots_at_once(self, session: RepairSession, splits: int) -> int:
        """A node that lacks most keys has fewer slots, each of which stands for several of this node's."""
        return max(1, self._node.page(SLOTS_AT_ONCE) >> (session.forest.splits - splits))

    def _differing_slots(
        self, session: RepairSession, branches: Sequence[int]
    ) -> Procedure[tuple[list[int], int]]:
        """The differing slots under `branches`, with leaves split as far as both nodes have split them; and
        the number of splits."""
        leaves = [branch * FAN_OUT + i for branch in branches for i in range(FAN_OUT)]
        ours = session.forest.leaves(session.peer, branches)
        answer = yield from self._ask(session, Compare(self._node.next_rid(), session.epoch, tuple(branches)))
        differing = _differing_of(leaves, ours, answer.digests)
        splits = min(session.forest.splits, answer.splits)
        if not splits:
            return differing, 0
        found: list[int] = []
        slots = [leaf + i * LEAVES for leaf in differing for i in range(1 << splits)]
        for some in _batches(slots, BATCH_MAX):
            ours = session.forest.slots(session.peer, some, splits)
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
        ours = dict(session.forest.listing(session.peer, slots, "", 1 << 30, splits))
        wanted = [key for key, digest in theirs.items() if ours.get(key) != digest]
        wanted = [key for key in wanted if session.family.inventory.shares(session.peer, key)]
        lacking = [key for key in ours if key not in theirs]
        if is_full(self._node):
            held = [key for key in wanted if key in ours]
            session.outcome.no_room_here += len(wanted) - len(held)
            wanted = held
        if session.is_peer_full:
            session.outcome.no_room_there += len(lacking)
            lacking = []
        yield from self._fetch(session, wanted, lacking)
        yield from self._give(session, lacking)
        yield from self._align(session)

    def _fetch(self, session: RepairSession, wanted: list[str], lacking: list[str]) -> Procedure[None]:
        """Merges the other node's records of `wanted`; adds keys to `lacking` whose result differs from the
        other node's."""
        while wanted:
            if self._node.write_refusal(uses_reserve=True) is not None:
                raise Interrupted
            sometimes("anti-entropy fetched records", *wanted)
            keys = next(
                pages(wanted, lambda key: len(key) + session.forest.size(key), self._node.page(FETCH_KEYS))
            )
            question = Obtain(self._node.next_rid(), session.epoch, tuple(keys))
            answer = yield from self._ask(session, question)
            if answer.covered > len(question.keys):
                raise Interrupted
            asked = set(keys)
            for key, theirs in answer.data:
                if key in asked and self._take_in(session, key, theirs):
                    lacking.append(key)
            del wanted[: answer.covered]
            yield from self._pace.spend(size_of(answer))

    def _take_in(self, session: RepairSession, key: str, theirs: DataRecord | Acceptor) -> bool:
        """Takes over what this node lacks of `theirs`; whether the other node lacks a part of the result."""
        taken = self._take(session.family, key, theirs)
        session.outcome.here += taken in CHANGED_HERE
        session.outcome.siblings += taken == "siblings"
        session.outcome.no_room_here += taken == "no-room"
        if taken == "refused":
            session.refused_here[key] = max(size_of(theirs), session.forest.size(key))
        return taken in LACKING_THERE

    def _give(self, session: RepairSession, lacking: list[str]) -> Procedure[None]:
        """Sends the records of `lacking` after they are durable here."""
        while lacking:
            data, count = self._page(session.family, lacking)
            del lacking[:count]
            if not data:
                continue
            if not (yield from durable(self._node, session.deadline)):
                raise Interrupted
            sometimes("anti-entropy sent records")
            question = Merge(self._node.next_rid(), session.epoch, data)
            answer = yield from self._ask(session, question)
            session.outcome.there += answer.changed
            session.outcome.no_room_there += answer.no_room
            if 0 < answer.skipped < len(data):
                lacking += [key for key, _ in data[-answer.skipped :]]
            refused = set(answer.refused)
            session.refused_there.update({key: size_of(record) for key, record in data if key in refused})
            yield from self._pace.spend(size_of(question))

    def _align(self, session: RepairSession) -> Procedure[None]:
        """Repairs the registers that an acceptor has refused, and counts the keys that remain different."""
        here, there = session.refused_here, session.refused_there
        session.refused_here, session.refused_there = {}, {}
        sizes, aligned = here | there, []
        if sizes and session.family.linearizable:
            aligned = yield from self._registers.align(sizes, session.deadline)
            yield from self._pace.spend(sum(sizes.values()))
        session.outcome.here += len(here.keys() & aligned)
        session.outcome.there += len(there.keys() & aligned)
        session.outcome.failed += len(sizes) - len(aligned)

    def _ask(self, session: RepairSession, question: Compare | Itemize | Obtain | Merge) -> Procedure[Any]:
        """Asks about the session's family."""
        if not isinstance(question, Merge):
            question = replace(question, linearizable=session.family.linearizable)
        answer = yield from ask(session.peer, question, ANSWER_NANOS)
        if answer is None or self._node.epoch != session.epoch or not session.family.inventory.ready():
            sometimes("anti-entropy was interrupted")
            raise Interrupted
        return answer

    # The node that answers ---------------------------------------------------------------------------

    def _family(self, linearizable: bool) -> Family:
        return self._registers if linearizable else self._data

    def _page(self, family: Family, keys: Sequence[str]) -> tuple[Data, int]:
        """The records of the first of `keys` that fit into a message; and the number of keys covered."""
        data: list[tuple[str, DataRecord | Acceptor]] = []
        size = count = 0
        for key in keys[: self._node.page(FETCH_KEYS)]:
            try:
                record = family.record(key)
            except DamagedRecord as damage:
                self._damaged(damage.key)
                record = None
            if record is not None:
                size += size_of((key, record))
                if data and size > PAGE_BYTES:
                    break
                data.append((key, record))
            count += 1
            if size >= PAGE_BYTES:
                break
        return tuple(data), count

    def _digests(self, peer: str, question: Compare) -> None:
        forest = self._forest_for(peer, question)
        if forest is None:
            return
        if question.slots:
            digests = forest.slots(peer, question.slots, question.splits)
        elif question.branches:
            digests = forest.leaves(peer, question.branches)
        else:
            digests = forest.branches(peer)
        answer = Compared(question.rid, tuple(digests), forest.splits, bulk=True, is_full=is_full(self._node))
        self._node.send(peer, answer)

    def _forest_for(self, peer: str, question: Compare | Itemize) -> Forest | None:
        """The trees that `question` is about. Declines it unless all keys are in them again, split as often
        as `peer` may remember."""
        inventory = self._family(question.linearizable).inventory
        if not question.registers and inventory.ready() and question.splits <= inventory.forest.splits:
            return inventory.forest
        self._node.send(peer, Unable(question.rid, "unavailable"))
        return None

    def _itemize(self, peer: str, question: Itemize) -> None:
        forest = self._forest_for(peer, question)
        if forest is None:
            return
        count = self._node.page(PAGE_KEYS)
        listed = forest.listing(peer, question.slots, question.after, count + 1, question.splits)
        entries = next(pages(listed, size_of, count), [])
        self._node.send(peer, Itemized(question.rid, tuple(entries), len(listed) > len(entries)))

    def _obtain(self, peer: str, question: Obtain) -> None:
        family = self._family(question.linearizable)
        data, covered = self._page(family, question.keys)
        both = {peer, self._node.name}  # a node that pulls keys may ask itself
        keys = set(
            self._node.placement.select([key for key, _ in data], lambda lists: both <= {*union(lists)})
        )
        shared = tuple([(key, record) for key, record in data if key in keys])
        self._node.large_answers.note(peer, question.rid, size_of(shared), self._node.now)
        self._node.journal.send_when_all_durable(peer, Obtained(question.rid, shared, covered))

    def _take(self, family: Family, key: str, theirs: DataRecord | Acceptor) -> Taken:
        try:
            return family.take(key, theirs)
        except DamagedRecord as damage:
            self._damaged(damage.key)
            return "refused"

    def _merge(self, peer: str, question: Merge) -> None:
        def own_bytes(entry: tuple[str, DataRecord | Acceptor]) -> int:
            key, record = entry
            return self._family(isinstance(record, Acceptor)).inventory.forest.size(key)

        data = next(pages(question.data, own_bytes, BATCH_MAX, WINDOW_BYTES), [])
        changed, no_room, refused = 0, 0, []
        for key, record in data:
            family = self._family(isinstance(record, Acceptor))
            if family.inventory.shares(peer, key):
                taken = self._take(family, key, record)
                changed += taken in CHANGED_HERE
                no_room += taken == "no-room"
                if taken == "refused":
                    refused.append(key)
        answer = Merged(question.rid, changed, tuple(refused), len(question.data) - len(data), no_room)
        self._node.journal.send_when_all_durable(peer, answer)

    # An operator's request ------------------------------------------------------------------------------

    def admin(self, c: RequestContext) -> Procedure[Response]:
        """Compares with all nodes until no differences are left."""
        while not (self._data.inventory.ready() and self._registers.inventory.ready()):
            if c.late() and self._node.placement.joint:
                return Failed(c.request_id, "timeout", "keys are moving; repair them when the move has ended")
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
            peer + _obstacle(outcome)
            for peer, outcome in zip(peers, outcomes, strict=True)
            if outcome.silent or _obstacle(outcome)
        ]
        if left:
            text = f"not compared to the end with {', '.join(left)}; {figures}"
            lacks_room = any(outcome.no_room_here or outcome.no_room_there for outcome in outcomes)
            is_late = any(outcome.silent for outcome in outcomes)
            return Failed(c.request_id, "disk-full" if lacks_room and not is_late else "timeout", text)
        return Done(c.request_id, f"compared with {len(peers)} other nodes; {figures}")

    def _repair_all(self, c: RequestContext, peer: str) -> Procedure[Outcome]:
        """Compares with `peer` until no differences are left; `silent` if that takes too long."""
        total = Outcome()
        while self._node.alive(peer) and not c.late():
            last = yield from self._compare(peer, c.deadline)
            total = replace(last, here=total.here + last.here, there=total.there + last.there)
            if last.postponed:
                yield Sleep(SETTLE_NANOS)
            elif not (last.here or last.there or last.unready):
                return total
        total.silent = True
        return total


def _obstacle(outcome: Outcome) -> str:
    """What has kept a repair from its end, as an addition to the other node's name."""
    if outcome.outdated:
        return " (its release cannot repair linearizable keys, so upgrade it)"
    if outcome.unready:
        return " (has not built its hash trees yet)"
    if outcome.postponed:
        return " (the layout has changed meanwhile)"
    if outcome.no_room_here:
        return f" (keys for which this node's disk has no room: {outcome.no_room_here})"
    if outcome.no_room_there:
        return f" (keys for which its disk has no room: {outcome.no_room_there})"
    return f" (keys that could not be repaired: {outcome.failed})" if outcome.failed else ""


class Interrupted(Exception):
    """The other node is silent, the layout has changed, or this node accepts no writes."""


@dataclass(slots=True, eq=False)
class RepairSession:
    """One comparison of one family, within one epoch."""

    peer: str
    epoch: int
    deadline: int
    outcome: Outcome
    family: Family
    share_done: float = 0.0
    is_peer_full: bool = False
    refused_here: dict[str, int] = field(default_factory=dict)
    refused_there: dict[str, int] = field(default_factory=dict)
    """The keys whose records this node or the other one could not take, with their sizes."""

    @property
    def forest(self) -> Forest:
        return self.family.inventory.forest


def _batches(items: Sequence[int], size: int) -> list[Sequence[int]]:
    return [items[start : start + size] for start in range(0, len(items), size)]


def _differing_of(numbers: Sequence[int], ours: Sequence[int], theirs: Sequence[int]) -> list[int]:
    """The `numbers` with differing digests."""
    if len(theirs) != len(ours):
        raise Interrupted
    return [number for number, our, their in zip(numbers, ours, theirs, strict=True) if our != their]
