"""Reads and writes at all levels but `linearizable` (DeCandia et al. 2007, Dynamo, sections 4.5 and 4.6).

A write goes to all replicas, and succeeds when W have it durably. A read asks all replicas, and returns when
R have answered. Afterwards a read repairs outdated replicas (read repair), and a write leaves hints for
replicas that did not answer. While keys move, both the old and the new preference list must agree.

At a sloppy level, the next healthy nodes on the ring are fallbacks for replicas that are believed dead or
have not answered for a while. Left out: digests instead of values, and reads from only R replicas.

A failed read is always definite. A failed write is only definite if every replica that was contacted has
declined it. If it may have reached a replica, it fails with `timeout`, which is indefinite. So does one
that is too old (age.py), because it may have taken effect long ago.

Replicas remember what they have declined, and decline later duplicates of it too. They forget this when they
restart, so a duplicate that is delayed for even longer could still take effect, unless it is an edit.

If W is below a majority, a move can end before the write has reached the new owners. Reads then miss it for
as long as the replica that has it is unreachable. Data that only fallback nodes have are lost when their
hints expire.

Read repair sends no tombstone to a replica that has no record, because that replica may already have dropped
the tombstone together with all the others.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from stormcellar.levels import LevelError, parse_level
from stormcellar.marks import sometimes
from stormcellar.store.core.component import NodeContext, RequestContext
from stormcellar.store.core.data.record import dead_since_ms, merge
from stormcellar.store.core.messages import (
    DataRecord,
    Done,
    Failed,
    Fetch,
    Fetched,
    Question,
    Response,
    Stale,
    Store,
    Stored,
    Unable,
)
from stormcellar.store.core.ownership.layout import Placement, union
from stormcellar.store.core.procedure import Answers, Ask, Group, Linger, Procedure, Respond, Sleep
from stormcellar.store.core.reserve import may_await_reserve

FALLOVER_NANOS: Final = 100_000_000
"""A replica that does not answer for this time gets a fallback node, at sloppy levels."""
HINT_NANOS: Final = 500_000_000
"""The time for other replicas to confirm a write after it was answered. Then they get hints."""
REPAIR_NANOS: Final = 100_000_000
"""The time for other replicas to send their records after a read was answered."""
DECLINE_NANOS: Final = 20_000_000
"""The time for other replicas to decline a write, too, which makes its failure definite."""
RETRY_NANOS: Final = 5_000_000
RETRY_NANOS_MAX: Final = 160_000_000

Agreed = Sequence[tuple[str, object]]


class Targets(NamedTuple):
    """The nodes to ask about a key. `groups` must agree, each with its fallback nodes; `replicas` are all
    replicas of the key; `fallback_for` has the replica that each fallback node replaces."""

    groups: tuple[Group, ...]
    replicas: tuple[str, ...]
    fallback_for: dict[str, str]


class Gathered(NamedTuple):
    """The answers of at least R replicas, and their merged record."""

    place: Placement
    replicas: tuple[str, ...]
    answers: list[tuple[str, Fetched]]
    record: DataRecord | None


# Whom to ask ---------------------------------------------------------------------------------------------


def select_targets(
    node: NodeContext, place: Placement, key: str, level: str, writes: bool, silent: Collection[str] = ()
) -> Targets:
    """`silent`: replicas that did not answer. At a sloppy level they are asked again, together with fallback
    nodes."""
    lists = place.replicas(key)
    replicas = lists[0] if len(lists) == 1 else union(lists)
    if level.endswith("sloppy") and (silent or not all(node.alive(peer) for peer in replicas)):
        return _sloppy_aim(node, place, key, level, writes, silent)
    groups = tuple([Group(peers, need(level, len(peers), writes)) for peers in lists])
    return Targets(groups, replicas, {})


def need(level: str, n: int, writes: bool) -> int:
    """The number of replicas that `level` needs, at most `n`."""
    try:
        counts = parse_level(level, n)
    except LevelError:
        return n
    return counts.writes if writes else counts.reads


def _sloppy_aim(
    node: NodeContext, place: Placement, key: str, level: str, writes: bool, silent: Collection[str]
) -> Targets:
    count = place.bucket(key).n
    lists = [ring.preference(key, count) for ring in place.rings]
    replicas = union(lists)
    fallback_for: dict[str, str] = {}
    groups = []
    for ring, peers in zip(place.rings, lists, strict=True):
        asked = [peer for peer in peers if node.alive(peer)]
        absent = [peer for peer in peers if peer in silent or not node.alive(peer)]
        others = ring.successors(ring.arc(key), len(ring.nodes))[len(peers) :]
        healthy = [
            peer for peer in others if node.alive(peer) and peer not in silent and peer not in replicas
        ]
        for target, fallback in zip(absent, healthy, strict=False):
            sometimes("a fallback node replaced a replica", key)
            fallback_for.setdefault(fallback, target)
            asked.append(fallback)
        group = Group(tuple(asked), need(level, len(peers), writes))
        if group not in groups:
            groups.append(group)
    return Targets(tuple(groups), replicas, fallback_for)


# Reading -------------------------------------------------------------------------------------------------


def gather(c: RequestContext, key: str, level: str) -> Procedure[Gathered | Failed]:
    """Reads `key` from R replicas."""
    silent: Collection[str] = ()
    patience = FALLOVER_NANOS if level.endswith("sloppy") else 0
    attempt = 0
    while True:
        place = c.node.placement
        groups, replicas, _ = select_targets(c.node, place, key, level, False, silent)
        answers: Answers = yield Ask(groups, Fetch(c.node.next_rid(), place.epoch, key), {}, patience)
        fetched = [(peer, answer) for peer, answer in answers if type(answer) is Fetched]
        if enough(groups, fetched):
            return Gathered(place, replicas, fetched, merge_answers(None, fetched))
        if c.late():
            return unavailable(c, groups, fetched)
        silent = unanswered(groups, answers)
        attempt += 1
        if answers:
            yield pause(attempt)


def merge_answers(record: DataRecord | None, fetched: list[tuple[str, Fetched]]) -> DataRecord | None:
    for _, answer in fetched:
        if answer.record is not None:
            record = merge(record, answer.record)
    return record


def repair(c: RequestContext, key: str, gathered: Gathered) -> None:
    """Sends the merged record to outdated replicas. A tombstone is not sent to replicas without a record:
    they may have dropped it after all replicas had it."""
    node, record = c.node, gathered.record
    if record is None:
        return
    dead = dead_since_ms(record, node.wall // 1_000_000) is not None
    behind = [
        peer
        for peer, answer in gathered.answers
        if answer.record != record and peer in gathered.replicas and not (dead and answer.record is None)
    ]
    if behind:
        sometimes("a read repaired a replica", key)
        node.happened("read-repair", key=key, replicas=behind)
        question = Store(node.next_rid(), gathered.place.epoch, key, record, since_ms=c.since_ms)
        for peer in behind:
            node.send(peer, question)


def linger_and_repair(c: RequestContext, key: str, gathered: Gathered) -> Procedure[None]:
    """After the answer: waits for the other replicas, and repairs those that are outdated."""
    more: Answers = yield Linger(REPAIR_NANOS)
    fetched = [(peer, answer) for peer, answer in more if type(answer) is Fetched]
    record = merge_answers(gathered.record, fetched)
    repair(c, key, gathered._replace(answers=gathered.answers + fetched, record=record))


# Writing -------------------------------------------------------------------------------------------------


def write(
    c: RequestContext, key: str, level: str, record: DataRecord, bytes_max: int = 0, holder: str | None = None
) -> Procedure[Response]:
    """Writes `record` to the replicas of `key`; `holder` has it already. `bytes_max` as in `Store`."""
    question = Store(c.node.next_rid(), 0, key, record, "", bytes_max, c.since_ms)
    writing = _Write(c, level, question, holder)
    failed = yield from writing.until_enough()
    if failed is not None:
        return failed
    done = Done(c.request_id)
    yield Respond(done)
    yield from writing.linger()
    for peer in writing.missing():
        c.node.hints.keep(peer, key, record, c.since_ms)
    return done


class _Write:
    """A write in progress. `question` is the one for replicas; `has`: nodes that have the record durably;
    `absent`: replicas that get fallback nodes at a sloppy level; `maybe`: it may take effect without being
    confirmed."""

    def __init__(self, c: RequestContext, level: str, question: Store, holder: str | None) -> None:
        self._c = c
        self._level = level
        self._question = question
        self._has: dict[str, None] = {} if holder is None else {holder: None}
        self._maybe = holder is not None
        self._sloppy = level.endswith("sloppy")
        self._absent: list[str] = []
        self._asked = False

    def until_enough(self) -> Procedure[Failed | None]:
        """Returns None once enough replicas for the level have the record."""
        patience = FALLOVER_NANOS if self._sloppy else 0
        attempt = 0
        while True:
            self._select_targets()
            if self._has and self._enough(self._has):
                return None
            if self._c.late():
                return self._given_up()
            asked = self._still_to_agree()
            answers: Answers = yield Ask(asked, self._question, self._to_fallbacks(), patience)
            self._asked = True
            self._consider_all(answers)
            if self._enough(self._has):
                return None
            if any(type(answer) is Unable for _, answer in answers):
                more: Answers = yield Linger(DECLINE_NANOS)
                self._consider_all(more)
                answers = answers + more
            if any(type(answer) in (Unable, Stale) for _, answer in answers):
                # A replica declines all repetitions of a declined question.
                self._question = replace(self._question, rid=self._c.node.next_rid())
            ended = self._ended(asked, answers)
            if ended is not None:
                return ended
            attempt += 1
            if answers:
                yield pause(attempt)

    def linger(self) -> Procedure[None]:
        """After the answer: waits for the other replicas."""
        missing = self.missing()
        if not missing:
            return
        if not self._asked:
            self._consider_all((yield Ask((Group(missing, len(missing)),), self._question, {}, HINT_NANOS)))
        elif any(self._c.node.alive(peer) for peer in missing):
            self._consider_all((yield Linger(HINT_NANOS)))

    def missing(self) -> tuple[str, ...]:
        """Replicas that have not confirmed, and whose fallback nodes have not either."""
        covered = [self._fallback_for[peer] for peer in self._has if peer in self._fallback_for]
        return tuple([peer for peer in self._replicas if peer not in self._has and peer not in covered])

    def _select_targets(self) -> None:
        place = self._c.node.placement
        if self._asked and place.epoch != self._question.epoch:  # a replica may have lost its disk since
            sometimes("the layout changed during a write")
            self._maybe = self._maybe or bool(self._has)
            self._has = {}
        self._question = replace(self._question, epoch=place.epoch)
        self._groups, self._replicas, self._fallback_for = select_targets(
            self._c.node, place, self._question.key, self._level, True, self._absent
        )

    def _to_fallbacks(self) -> dict[str, Question]:
        return {peer: replace(self._question, target=target) for peer, target in self._fallback_for.items()}

    def _still_to_agree(self) -> tuple[Group, ...]:
        if not self._has:
            return self._groups
        groups = []
        for peers, count in self._groups:
            left = tuple([peer for peer in peers if peer not in self._has])
            groups.append(Group(left, count - (len(peers) - len(left))))
        return tuple(groups)

    def _consider_all(self, answers: Answers) -> None:
        self._has |= {peer: None for peer, answer in answers if type(answer) is Stored}

    def _enough(self, peers: Collection[str]) -> bool:
        return enough(self._groups, [(peer, None) for peer in peers])

    def _ended(self, asked: tuple[Group, ...], answers: Answers) -> Failed | None:
        """The failure if a retry is useless. It is definite only if every node has declined, and none has the
        record."""
        silent = unanswered(asked, answers)
        holds = any(type(answer) is Stale and answer.has for _, answer in answers)
        is_too_old = any(type(answer) is Unable and answer.code == "timeout" for _, answer in answers)
        if is_too_old:  # this node's clock may be behind
            self._c.node.clocks.refresh()
        self._maybe = self._maybe or holds or is_too_old or bool(silent) or bool(self._has)
        if self._c.late():
            return self._given_up()
        declined = {peer: answer for peer, answer in answers if type(answer) is Unable}
        before, self._absent = self._absent, sorted({*silent, *declined})
        if self._sloppy and self._absent != before:
            return None  # try fallback nodes
        stale = any(type(answer) is Stale for _, answer in answers)
        if not declined or stale or self._enough([*self._has, *silent]):
            return None
        if may_await_reserve(self._c) and all(answer.code == "disk-full" for answer in declined.values()):
            return None
        if self._maybe:
            sometimes("only some replicas refused a write")
            said = ", ".join(sorted({answer.code for answer in declined.values()}))
            return self._given_up(f"; replicas answered: {said}")
        first = next(iter(declined.values()))
        return Failed(self._c.request_id, first.code, first.text)

    def _given_up(self, why: str = "") -> Failed:
        if not self._maybe:
            text = "no replica accepted the write in time: all refused it or use another layout"
            return Failed(self._c.request_id, "unavailable", text)
        return unconfirmed(self._c, self._groups, [(peer, None) for peer in self._has], why)


# Counting ------------------------------------------------------------------------------------------------


def enough(groups: tuple[Group, ...], agreed: Agreed) -> bool:
    """Whether enough nodes of each group agree."""
    for peers, need in groups:
        if len(agreed) < need or sum([peer in peers for peer, _ in agreed]) < need:
            return False
    return True


def unanswered(groups: tuple[Group, ...], answers: Agreed) -> list[str]:
    answered = [peer for peer, _ in answers]
    return [peer for group in groups for peer in group.peers if peer not in answered]


def pause(attempt: int) -> Sleep:
    return Sleep(min(RETRY_NANOS << attempt, RETRY_NANOS_MAX))


def unavailable(c: RequestContext, groups: tuple[Group, ...], agreed: Agreed) -> Failed:
    count, need = _worst(groups, agreed)
    return Failed(c.request_id, "unavailable", f"{count} of the {need} replicas needed answered in time")


def unconfirmed(c: RequestContext, groups: tuple[Group, ...], agreed: Agreed, why: str = "") -> Failed:
    count, need = _worst(groups, agreed)
    text = f"{count} of the {need} replicas needed confirmed in time{why}"
    return Failed(c.request_id, "timeout", text)


def _worst(groups: tuple[Group, ...], agreed: Agreed) -> tuple[int, int]:
    """Of the group that lacks most: the number of its peers that agree, and the number needed."""
    counts = [(sum([peer in peers for peer, _ in agreed]), need) for peers, need in groups]
    return min(counts, key=lambda pair: pair[0] - pair[1], default=(0, 0))
