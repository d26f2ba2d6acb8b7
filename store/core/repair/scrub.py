"""Scrubbing: reads all records on the disk periodically, and repairs damaged ones from other replicas.

Until its repair, a replica does not answer for a damaged record. Data are merged from other replicas, an
acceptor rejoins with a new ballot, and hints are dropped. An irreplaceable note ends the node, and its data
directory counts as damaged.

*Data* are merged from `n - n // 2` of the `n - 1` other replicas, which is enough to intersect every write
quorum. If the remaining replicas report damage too, one intact copy is accepted, but the record is then
marked as *doubtful*, because writes may have been lost. Without any intact copy, the record stays damaged,
and the status names it.

*How an acceptor rejoins.* Suppose that node `a` has lost what one of its acceptors had promised and accepted.
Let `P` be a set of `n - n // 2` *other* replicas. `a` only votes on that key again after these steps:

1. `a` chooses a ballot `b` above everything that its acceptors have ever promised or accepted.
2. All of `P` promise `b`, and report what they have accepted.
3. `a` durably stores that it has promised `b`. If `P` has reported any state, `a` also accepts the one with
   the highest ballot, at `b`.

Step 1 uses the durable bound `m/ballots`, which moves ahead in steps of 4,096. Without that bound, two values
could be chosen. Suppose that `a` alone has promised a ballot `b2`, loses the record, and rejoins at `b < b2`.
Another proposer with a ballot `c` between the two then gets a value chosen by `a` and a third node. But the
first proposer still has the old promise of `a`, and with the promise of the second node it gets a different
value chosen.

*Safety.* `a` ends up in a state that it could also have reached without the damage:

- *Promises.* All its earlier promises are below `b`, and it now refuses everything below `b`.
- *Accepted values.* Suppose that a value was chosen at `c < b` with the vote of `a`. Then `n // 2` others
  accepted it too, and one of them is in `P`, because `(n - n // 2) + n // 2 > n - 1`. That node accepted the
  value before it promised `b`, since it would have refused `c` afterwards, and so it reports the value. The
  state of step 3 is therefore this value, or by the invariant of Paxos a later one that descends from it.
- *Accepting at `b`.* `P` and `a` together are a majority that has promised `b`, and only `a` proposes at `b`.
- *Changes in one round.* The promises on which they rely include one from `a` or from a member of `P`, and
  that node now refuses them.

While keys are moving, this must hold for each preference list that contains `a`, and any other list needs a
majority. For the registers that hold layouts, the voters take the place of the replicas.

If too many acceptors are damaged, such as two of three, the chosen value may be unknown. The register then
stays silent, and the status names it.
"""

from __future__ import annotations

from collections import Counter
from typing import Any, Final

from stormcellar.marks import sometimes
from stormcellar.old_names import keep_attributes
from stormcellar.store.core.caspaxos import highest
from stormcellar.store.core.component import Component, NodeContext, RequestContext
from stormcellar.store.core.data.quorum import Agreed, enough, merge_answers, unanswered
from stormcellar.store.core.gossip.addresses import ADDRESSES, OWN_ADDRESS
from stormcellar.store.core.identity.history import SEEN
from stormcellar.store.core.journal import size_of
from stormcellar.store.core.machine import DamagedRecord
from stormcellar.store.core.messages import (
    NO_BALLOT,
    RESERVED,
    Accept,
    Acceptor,
    Ballot,
    BallotRefused,
    Done,
    Failed,
    Fetch,
    Fetched,
    Note,
    Prepare,
    Promise,
    Response,
    Unable,
)
from stormcellar.store.core.ownership.cleanup import CLEANED
from stormcellar.store.core.ownership.founding import FOUNDING
from stormcellar.store.core.ownership.layout import Placement, union
from stormcellar.store.core.ownership.leader import LAYOUT_KEY
from stormcellar.store.core.ownership.transfer import PROGRESS
from stormcellar.store.core.pages import PAGE_BYTES, rest, walk
from stormcellar.store.core.procedure import Answers, Ask, Group, Linger, Procedure, Sleep, of_type
from stormcellar.store.core.repair.throttle import durable
from stormcellar.store.core.replica import ACCEPTOR, DATA, PROMISE, Replica
from stormcellar.store.core.transactions.manager import DECISIONS

keep_attributes(__name__)

CURSOR: Final = "m/scrub"
"""The storage key of the scrub's position, so that a node with frequent restarts also reaches the end."""
HELPFUL: Final = frozenset({ADDRESSES, OWN_ADDRESS, PROGRESS, CLEANED, CURSOR, FOUNDING, SEEN})
"""Storage keys of notes that can be recreated."""
PAGE_RECORDS: Final = 64
COUNT_RECORDS: Final = 1_000
REPAIR_TIMEOUT_NANOS: Final = 3_000_000_000
"""The timeout for other nodes, which allows for the largest record."""
FIRST_AGAIN_NANOS: Final = 100_000_000
AGAIN_NANOS: Final = 5_000_000_000
"""The pause after a failed repair doubles up to this. The first one is short, because a ballot that was too
low or a lost message is soon overcome, and until then every request needs all other replicas."""
LINGER_NANOS: Final = 200_000_000
POLL_NANOS: Final = 20_000_000


class Scrub(Component):
    def __init__(self, node: NodeContext, replica: Replica) -> None:
        self.counts: Counter[str] = Counter()
        self._node = node
        self._period = node.options.scrub_nanos
        self._replica = replica
        self._damaged: dict[str, str] = {}
        """The state of the repair, by storage key."""

    def start(self) -> None:
        if self._period:
            self._node.begin(self._count(str(self._node.journal.readable_note(CURSOR) or "")))

    def found(self, storage_key: str) -> None:
        """Repairs a damaged record, unless that is in progress."""
        if storage_key in self._damaged:
            return
        self.counts["damaged"] += 1
        sometimes("a damaged record was found")
        self._node.happened("record-damaged", key=storage_key)
        self._damaged[storage_key] = "being repaired"
        self._repair_damage(storage_key, FIRST_AGAIN_NANOS)

    def status(self) -> dict[str, Any]:
        counts = {kind: self.counts[kind] for kind in ("scanned", "damaged", "mended", "doubtful", "lost")}
        return {"scrub": {**counts, "not_mended": dict(self._damaged)}}

    def admin(self, c: RequestContext) -> Procedure[Response]:
        """Reads everything now and repairs damaged records."""
        before = self.counts.copy()
        is_complete = yield from walk(self._node, "", self._check, "", PAGE_RECORDS, lambda: not c.late())
        while self._damaged and not c.late():
            yield Sleep(POLL_NANOS)
        yield from durable(self._node, c.deadline)
        counts = self.counts - before
        figures = f"{counts['scanned']} records read, {counts['damaged']} damaged, {counts['mended']} mended"
        if not is_complete:
            return Failed(c.request_id, "timeout", f"not at the end yet; {figures}")
        if self._damaged:
            some = ", ".join([f"{key!r} {how}" for key, how in list(self._damaged.items())[:5]])
            return Failed(c.request_id, "timeout", f"{len(self._damaged)} left, {some}; {figures}")
        return Done(c.request_id, figures)

    # Reading everything ------------------------------------------------------------------------------

    def _count(self, cursor: str) -> Procedure[None]:
        """Counts the records without reading them; then reads those after `cursor`."""
        after, records = "", 0
        while len(page := self._node.journal.scan("", after, COUNT_RECORDS)) == COUNT_RECORDS:
            after, records = page[-1], records + COUNT_RECORDS
            yield from rest(self._node)
        self._pass(cursor, records + len(page))

    def _pass(self, after: str, records: int) -> None:
        """Reads a page, and schedules the next so that all are read within a period."""
        listed = self._node.journal.scan("", after, PAGE_RECORDS)
        count = read_bytes = 0
        while count < len(listed) and read_bytes < PAGE_BYTES:
            read_bytes += self._check(listed[count])
            count += 1
        pause = self._period // (1 + records // PAGE_RECORDS)
        if count < len(listed) or count == PAGE_RECORDS:
            last = listed[count - 1]
            self._node.journal.put(CURSOR, Note(last))
            self._node.after(pause * count // PAGE_RECORDS, lambda: self._pass(last, records))
        else:
            self._node.journal.put(CURSOR, None)
            self.counts["passes"] += 1
            self._node.after(pause, lambda: self._node.begin(self._count("")))

    def _check(self, storage_key: str) -> int:
        """Reads a record, and returns its size."""
        self.counts["scanned"] += 1
        try:
            return size_of(self._node.journal.get(storage_key))
        except DamagedRecord:
            self.found(storage_key)
            return 0

    # Repair ------------------------------------------------------------------------------------------

    def _repair_damage(self, storage_key: str, pause: int) -> None:
        """`pause` is the time until the next attempt, if this one fails."""
        family, key = storage_key[:2], storage_key[2:]
        if not self._is_damaged(storage_key):
            self._repaired(storage_key)  # it was overwritten
        elif family in (DATA, ACCEPTOR):
            repair = self._repair(family, key)
            self._node.run(repair, REPAIR_TIMEOUT_NANOS, lambda how: self._tried(storage_key, how, pause))
        elif family == PROMISE:
            self._replica.restore_promise(key)
            self._repaired(storage_key)
        elif family == "h/":
            self._node.hints.drop(storage_key)
            self._repaired(storage_key)
        elif storage_key in HELPFUL:
            self._node.journal.put(storage_key, None)
            self._repaired(storage_key)
        elif storage_key.startswith(DECISIONS):
            self._damaged[storage_key] = "cannot be repaired; its transaction stays in doubt"
        else:
            self._damaged[storage_key] = "cannot be repaired"
            self._node.happened("note-damaged", key=storage_key)
            self._node.after(0, lambda: self._end(storage_key))

    def _end(self, storage_key: str) -> None:
        """Ends the node, which cannot run without this record."""
        raise DamagedRecord(storage_key)

    def _is_damaged(self, storage_key: str) -> bool:
        try:
            self._node.journal.get(storage_key)
        except DamagedRecord:
            return True
        return False

    def _tried(self, storage_key: str, how: str, pause: int) -> None:
        """`how`: the reason of a failure; empty: the record is repaired."""
        if not how:
            self._repaired(storage_key)
            return
        if self._damaged[storage_key] != how:
            self._damaged[storage_key] = how
            self._node.happened("record-not-mended", key=storage_key, reason=how)
        self._node.after(pause, lambda: self._repair_damage(storage_key, min(2 * pause, AGAIN_NANOS)))

    def _repaired(self, storage_key: str) -> None:
        del self._damaged[storage_key]
        self.counts["mended"] += 1
        self._node.happened("record-mended", key=storage_key)

    def _others(self, place: Placement, key: str) -> tuple[Group, ...]:
        """For each preference list the other replicas, and the number of them that meets every majority of
        the list, not counting this node. Empty if this node is not a replica (any more)."""
        name = self._node.name
        lists = (place.layout.voters,) if key.startswith(RESERVED) else place.replicas(key)
        if not any(name in nodes for nodes in lists) or _is_past(place, key):
            return ()
        return tuple([_without(name, nodes) for nodes in lists])

    def _repair(self, family: str, key: str) -> Procedure[str]:
        place = self._node.placement
        if not place.epoch:
            return "the layout is not known"
        groups = self._others(place, key)
        if groups:
            repair = self._repair_record if family == DATA else self._repair_acceptor
            return (yield from repair(groups, place.epoch, key))
        if family == DATA:
            self._replica.restore(key, None)
        else:
            self._replica.drop_acceptor(key)
        return ""

    def _repair_record(self, groups: tuple[Group, ...], epoch: int, key: str) -> Procedure[str]:
        answers = yield Ask(groups, Fetch(self._node.next_rid(), epoch, key))
        answers += yield Linger(LINGER_NANOS)
        fetched = of_type(answers, Fetched)
        if not enough(groups, fetched):
            if not fetched or unanswered(groups, [*fetched, *of_type(answers, Unable)]):
                return _reason(groups, answers, fetched)
            self.counts["doubtful"] += 1
            self._node.happened("record-doubtful", key=DATA + key, reason=_reason(groups, answers, fetched))
        if not self._is_damaged(DATA + key):
            return ""
        merged = merge_answers(None, fetched)
        sometimes("a damaged data record was repaired", key)
        self._replica.restore(key, merged)
        if merged is None:
            self.counts["lost"] += 1
            self._node.happened("record-lost", key=DATA + key, reason="no other replica holds anything")
        return ""

    def _repair_acceptor(self, groups: tuple[Group, ...], epoch: int, key: str) -> Procedure[str]:
        ballot = self._ballot()
        answers = yield Ask(groups, Prepare(self._node.next_rid(), epoch, key, ballot, uses_reserve=True))
        self._node.proposer.observe_refusals(answers)
        promised = of_type(answers, Promise)
        if not enough(groups, promised):
            answers += yield Linger(LINGER_NANOS)  # so that the reason names all who cannot answer
            return _reason(groups, answers, of_type(answers, Promise))
        if not self._is_damaged(ACCEPTOR + key):
            return ""
        _, state = highest(promised)
        sometimes("a damaged acceptor was repaired", key)
        self._replica.restore_acceptor(key, Acceptor(ballot, ballot if state else NO_BALLOT, state))
        if state is not None:
            accept = Accept(self._node.next_rid(), epoch, key, ballot, state, ballot, uses_reserve=True)
            for peer in union([group.peers for group in groups]):
                self._node.send(peer, accept)
        return ""

    def _ballot(self) -> Ballot:
        """A ballot above all that this node's acceptors have ever promised."""
        self._node.proposer.observe((self._replica.ballot_bound, ""))
        return self._node.proposer.ballot()


def _without(name: str, nodes: tuple[str, ...]) -> Group:
    others = tuple([node for node in nodes if node != name])
    return Group(others, len(nodes) - len(nodes) // 2 if name in nodes else len(nodes) // 2 + 1)


def _is_past(place: Placement, key: str) -> bool:
    """Whether `key` is a past decision about a layout. Nodes with the new layout do not answer questions of
    the epoch before."""
    number = key.removeprefix(LAYOUT_KEY)
    return number != key and number.isdecimal() and int(number) <= place.epoch


def _reason(groups: tuple[Group, ...], answers: Answers, agreed: Agreed) -> str:
    """The reason why a record is not repaired: missing answers, or other nodes that cannot answer either."""
    agreeing = [peer for peer, _ in agreed]
    outbid = [peer for peer, _ in of_type(answers, BallotRefused)]
    unable = sorted([peer for peer, _ in answers if peer not in (*agreeing, *outbid)])
    text = f"{len(agreeing)} of the {max(need for _, need in groups)} other replicas needed have answered"
    return f"{text}, {', '.join(unable)} cannot" if unable else text
