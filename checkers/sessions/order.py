"""A graph of the constraints that the four session guarantees put on the order of writes.

After Viotti and Vukolić, *Consistency in Non-Transactional Distributed Storage Systems* (2016), section 5:
there is one order of all writes (arbitration), a read returns the last write of its key among those visible
to it, and a guarantee requires writes to be visible or in order. So a visible write that a read did *not*
return precedes the one that it returned. An edge means "not after", and a cycle with two different writes is
a contradiction.

The writes and reads of a session would need a quadratic number of edges. They are joined through additional
nodes, which are no writes.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Sequence
from copy import copy
from dataclasses import dataclass, field
from enum import Enum
from typing import Any, Final, NamedTuple

from stormcellar.checkers.graph import Graph
from stormcellar.checkers.history import HistoryError
from stormcellar.checkers.operations import some
from stormcellar.checkers.reads_from import INITIAL, UNSEEN, Access, ReadsFrom


class Rule(Enum):
    """The reason for which one write is not after another."""

    DATA = "the data"
    """The initial value is the first; a cas follows the write that it replaced; the store returned
    versions."""
    READ_YOUR_WRITES = "read your writes"
    MONOTONIC_READS = "monotonic reads"
    MONOTONIC_WRITES = "monotonic writes"
    WRITES_FOLLOW_READS = "writes follow reads"


GUARANTEES: Final = tuple(rule for rule in Rule if rule is not Rule.DATA)


class Reason(NamedTuple):
    """An edge, with the two accesses that cause it: `later` follows `earlier` in its session."""

    tail: int
    head: int
    rule: Rule
    earlier: int
    later: int


@dataclass(slots=True)
class _SessionKey:
    """The nodes of one session for one key, or -1: the write that it read last (`seen`, by the read
    `seen_by`); its own last write, all its writes, and all but the last."""

    seen: int = -1
    seen_by: int = -1
    own: int = -1
    all_own: int = -1
    older_own: int = -1


@dataclass(slots=True)
class _Session:
    """`wrote`: its last write; `read`: a node for all writes that it has read."""

    wrote: int = -1
    read: int = -1
    keys: dict[str | None, _SessionKey] = field(default_factory=lambda: defaultdict(_SessionKey))


class WriteOrder:
    """Nodes: the numbers of accesses, then one for each key's initial value, then the additional ones.

    Edges are in flat lists, since an object for each would slow down the garbage collector."""

    def __init__(self, accesses: Sequence[Access]) -> None:
        self.accesses: Final = accesses
        self._tails: list[int] = []
        self._heads: list[int] = []
        self._rules: list[Rule] = []
        self._earlier: list[int] = []
        self._later: list[int] = []
        self._access_of: Sequence[int] = range(len(accesses))
        keys = dict.fromkeys(access.key for access in accesses)
        self._initial = {key: len(accesses) + place for place, key in enumerate(keys)}
        self._writes_end = self._size = len(accesses) + len(keys)
        self._data()
        sessions: dict[int | str, _Session] = defaultdict(_Session)
        for access in accesses:
            session = sessions[access.process]
            if access.seen != UNSEEN:
                self._read(access, session)
            if access.writes:
                self._written(access, session)

    def is_write(self, node: int) -> bool:
        """Whether it is a write, or an initial value."""
        return node < self._writes_end

    def access_of(self, node: int) -> Access | None:
        """The write; None for an initial value, and for an additional node."""
        return self.accesses[self._access_of[node]] if node < len(self._access_of) else None

    def reasons(self) -> Iterator[Reason]:
        return map(Reason, self._tails, self._heads, self._rules, self._earlier, self._later)

    def reason(self, place: int) -> Reason:
        flat = (self._tails, self._heads, self._rules, self._earlier, self._later)
        return Reason._make(column[place] for column in flat)

    def contradictions(self, rules: Collection[Rule]) -> tuple[Graph, list[list[int]]]:
        """The graph of these rules and the data (`why` is the place of a reason), and its strongly connected
        components with at least two writes."""
        tails, heads, wanted = self._tails, self._heads, {Rule.DATA, *rules}
        kept = [place for place, rule in enumerate(self._rules) if rule in wanted]
        graph = Graph(self._size)
        graph.add_all([tails[place] for place in kept], [heads[place] for place in kept], kept)
        return graph, [
            component for component in graph.components() if sum(map(self.is_write, component)) > 1
        ]

    def within(self, components: Sequence[Sequence[int]]) -> WriteOrder:
        """The subgraph of the components, with new node numbers; `accesses` stay the same. The components of
        fewer rules lie within those of all rules, so the subgraph suffices to find them, and is smaller."""
        nodes = sorted(node for component in components for node in component)
        number_of = {node: number for number, node in enumerate(nodes)}
        ends = enumerate(zip(self._tails, self._heads, strict=True))
        kept = [place for place, (tail, head) in ends if tail in number_of and head in number_of]
        part = copy(self)
        part._size = len(nodes)
        part._writes_end = bisect_left(nodes, self._writes_end)
        part._access_of = nodes[: bisect_left(nodes, len(self.accesses))]
        part._tails = [number_of[self._tails[place]] for place in kept]
        part._heads = [number_of[self._heads[place]] for place in kept]
        part._rules = [self._rules[place] for place in kept]
        part._earlier = [self._earlier[place] for place in kept]
        part._later = [self._later[place] for place in kept]
        return part

    def _add(self, tail: int, head: int, rule: Rule, earlier: int, later: int) -> None:
        if tail not in (-1, head):
            self._tails.append(tail)
            self._heads.append(head)
            self._rules.append(rule)
            self._earlier.append(earlier)
            self._later.append(later)

    def _node(self) -> int:
        self._size += 1
        return self._size - 1

    def _data(self) -> None:
        versions: dict[str | None, dict[int, Any]] = defaultdict(dict)
        for access in self.accesses:
            number = access.number
            if access.writes:
                self._add(self._initial[access.key], number, Rule.DATA, number, number)
                if access.seen >= 0:
                    self._add(access.seen, number, Rule.DATA, access.seen, number)
            origin = number if access.writes else access.seen
            if access.version is not None and origin >= 0:
                versions[access.key].setdefault(origin, access.version)
        for key, known in versions.items():
            self._versions(key, known)

    def _versions(self, key: str | None, known: dict[int, Any]) -> None:
        try:
            by_version = sorted(known, key=known.__getitem__)
        except TypeError:
            versions = some(list(dict.fromkeys(known.values())))
            raise HistoryError(
                f"the versions of key {key} are of several kinds, and do not compare: {versions}; use only "
                "numbers or only texts"
            ) from None
        groups: dict[Any, list[int]] = {}
        for origin in by_version:
            groups.setdefault(known[origin], []).append(origin)
        before = -1
        for members in groups.values():
            after = self._node()
            for member in members:
                self._add(before, member, Rule.DATA, member, member)
                self._add(member, after, Rule.DATA, member, member)
            before = after

    def _read(self, access: Access, session: _Session) -> None:
        number, key = access.number, session.keys[access.key]
        seen = self._initial[access.key] if access.seen == INITIAL else access.seen
        own = key.older_own if seen == key.own else key.all_own
        self._add(own, seen, Rule.READ_YOUR_WRITES, number, number)
        self._add(key.seen, seen, Rule.MONOTONIC_READS, key.seen_by, number)
        if access.certain:
            key.seen, key.seen_by = seen, number
            known = self._node()
            self._add(session.read, known, Rule.WRITES_FOLLOW_READS, number, number)
            self._add(seen, known, Rule.WRITES_FOLLOW_READS, number, number)
            session.read = known

    def _written(self, access: Access, session: _Session) -> None:
        """Comes after `_read` for a cas, which so follows the write that it replaced."""
        number, key = access.number, session.keys[access.key]
        self._add(session.read, number, Rule.WRITES_FOLLOW_READS, number, number)
        self._add(session.wrote, number, Rule.MONOTONIC_WRITES, session.wrote, number)
        if access.certain:
            session.wrote = number
            known = self._node()
            self._add(key.all_own, known, Rule.READ_YOUR_WRITES, number, number)
            self._add(number, known, Rule.READ_YOUR_WRITES, number, number)
            key.own, key.older_own, key.all_own = number, key.all_own, known


def checked_operations(relation: ReadsFrom) -> Counter[Rule]:
    """By guarantee, the number of operations that could break it, always in one session: a read after a write
    of its key, a read after a read of its key, a write after a write, a write after a read. Without reads or
    versions, none can."""
    if not relation.reads and all(access.version is None for access in relation.accesses):
        return Counter()
    counts: Counter[Rule] = Counter()
    done: set[tuple[object, ...]] = set()
    for access in relation.accesses:
        process, key = access.process, access.key
        if access.reads:
            counts[Rule.READ_YOUR_WRITES] += (process, "write", key) in done
            counts[Rule.MONOTONIC_READS] += (process, "read", key) in done
        if access.writes:
            counts[Rule.MONOTONIC_WRITES] += (process, "write") in done
            counts[Rule.WRITES_FOLLOW_READS] += (process, "read") in done
        if access.certain and access.reads:
            done.update(((process, "read"), (process, "read", key)))
        if access.certain and access.writes:
            done.update(((process, "write"), (process, "write", key)))
    return counts
