"""The transactions that are in some cycle of dependencies, and searches among them."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from itertools import accumulate, chain
from typing import Final, NamedTuple

from stormcellar.checkers.graph import Graph
from stormcellar.checkers.history import OpPair
from stormcellar.checkers.models import Value
from stormcellar.checkers.transactions.hubs import NEVER, ORDER, missed, real_time, seen
from stormcellar.checkers.transactions.models import NO_ORDER, REAL_TIME, SESSIONS
from stormcellar.checkers.transactions.versions import LABEL_BITS, RW, WR, WW, Versions

LAST: Final = -1
"""Stands for the state in which a search began."""


class Precedence(NamedTuple):
    """The transaction `tail` comes before `head`; `reason` as in `Versions.edges`, or `ORDER`."""

    tail: int
    head: int
    reason: int


class CycleKind(NamedTuple):
    """Cycles of dependencies with `labels`, at least one of them `needed`.

    `apart`: no two `rw` are neighbours. `once`: there is at most one `rw`. If `wr` is the only
    label, it leads to a reader from the writers of all elements that it read, not only of the last one."""

    needed: int
    labels: frozenset[int]
    apart: bool = False
    once: bool = False


APART: Final = CycleKind(RW, frozenset({WW, WR, RW}), apart=True)


class Shown(NamedTuple):
    """The `version` that a read found, and the writers of all versions that it shows: the first `length` of
    all `writers` of the key, each with the reason of a `wr`. `first`: the number of the first one among the
    writers of all keys."""

    version: int
    writers: list[tuple[int, int]]
    first: int
    length: int


class CyclicCore:
    """Transactions are numbered by their start; `nodes` has their positions among the operations."""

    def __init__(self, operations: Sequence[OpPair], versions: Versions) -> None:
        starts = [operation.start for operation in operations]
        ends = [
            NEVER if operation.end is None or operation.outcome != "ok" else operation.end
            for operation in operations
        ]
        everything = dict.fromkeys(range(len(operations)), 0) if versions.unread else {}
        gaps = [(gap.readers, versions.written_by(gap)) for gap in versions.gaps(everything)]
        graph = Graph(2 * len(operations) + len(gaps))
        graph.add_each(versions.edges())
        graph.add_all(*real_time(starts, ends, len(operations)))
        graph.add_all(*missed(gaps, 2 * len(operations)))
        components = [[node for node in component if node < len(starts)] for component in graph.components()]
        home = {node: number for number, component in enumerate(components) for node in component}
        self.nodes = sorted(home)
        self.starts = [starts[node] for node in self.nodes]
        self.ends = [ends[node] for node in self.nodes]
        self.versions = versions
        self.place = {node: place for place, node in enumerate(self.nodes)}
        self.component = home
        self.steps = [
            Precedence(self.place[tail], self.place[head], reason)
            for tail, head, reason in (versions.edges() if home else ())
            if tail in home and home[tail] == home.get(head)
        ]
        self.steps += self._around_crashed()
        self._into = Graph(len(self.nodes))
        self._into.add_all(*([step[part] for step in self.steps] for part in (1, 0, 2)))
        self.sessions = [operations[node].process for node in self.nodes]
        self.assumed: dict[int, list[tuple[int, int]]] = defaultdict(list)
        """By transaction, the tails and reasons of further steps to it."""
        self.visited = 0
        """The number of transactions that searches have visited."""
        if self.nodes:
            self._add_accesses()
            self._add_gaps()
            self._add_orders()

    def _around_crashed(self) -> list[Precedence]:
        """The order of two versions between which only crashed transactions wrote: it remains if they were
        aborted."""
        writers, unread, steps = self.versions.writers, self.versions.unread, []
        for tail, head, reason in self.steps:
            waiting = []
            if reason & 3 == WW and self.ends[tail] < NEVER == self.ends[head]:
                waiting.append(reason >> LABEL_BITS)
            while waiting:
                version = waiting.pop()
                for later in unread.get(version, [version + 1]):
                    writer = self.place.get(writers[later]) if later < len(writers) else None
                    if writer is not None and self.ends[writer] == NEVER:
                        waiting.append(later)
                    elif writer not in (None, tail):
                        steps.append(Precedence(tail, writer, later << LABEL_BITS | WW))
        return steps

    def _add_accesses(self) -> None:
        keys, place = self.versions.keys, self.place
        self.reads: list[dict[Value, int]] = [{} for _ in self.nodes]
        """By transaction, the first version of each key that it read from others."""
        self.writes: list[dict[Value, int]] = [{} for _ in self.nodes]
        """By transaction, the last version of each key that it wrote."""
        for reader, version in zip(self.versions.readers, self.versions.read, strict=True):
            if reader in place:
                self.reads[place[reader]].setdefault(keys[version], version)
        for version, writer in enumerate(self.versions.writers):
            if writer in place:
                self.writes[place[writer]][keys[version]] = version
        self._add_shown()

    def _add_shown(self) -> None:
        place, size = self.place, len(self.versions.keys)
        keys: Sequence[Value] = self.versions.keys if self.versions.are_lists else range(size)
        """By version, its part in common with the others that a read of it shows."""
        writers: dict[Value, list[tuple[int, int]]] = defaultdict(list)
        for version, writer in enumerate(self.versions.writers):
            if writer in place:
                writers[keys[version]].append((place[writer], version << LABEL_BITS | WR))
        counts = accumulate(map(len, writers.values()), initial=0)
        first = dict(zip(writers, counts, strict=False))
        self.shown: list[list[Shown]] = [[] for _ in self.nodes]
        """By transaction, the versions that each of its reads shows, in their order."""
        self.written = sum(map(len, writers.values()))
        """The number of versions that the transactions wrote."""
        for reader, version in zip(self.versions.readers, self.versions.read, strict=True):
            if reader in place:
                line = writers.get(keys[version], [])
                count = bisect_right(line, version, key=lambda each: each[1] >> LABEL_BITS)
                self.shown[place[reader]].append(Shown(version, line, first.get(keys[version], 0), count))

    def _add_gaps(self) -> None:
        self._gaps: list[tuple[list[int], list[int]]] = []
        """The readers and the writers of each gap."""
        self._missed: list[list[tuple[list[int], int]]] = [[] for _ in self.nodes]
        """By transaction, the readers of each gap in which it wrote, and the reason of their `rw`."""
        for gap in self.versions.gaps(self.component):
            readers = [self.place[reader] for reader in gap.readers]
            writers = [self.place[writer] for writer in self.versions.written_by(gap)]
            self._gaps.append((readers, writers))
            first = dict(zip(reversed(writers), reversed(gap.later), strict=True))
            for writer, version in first.items():
                self._missed[writer].append((readers, version << LABEL_BITS | RW))

    def _add_orders(self) -> None:
        ended = sorted((end, node) for node, end in enumerate(self.ends) if end < NEVER)
        by_end = [node for _, node in ended]
        done: dict[int | str, list[int]] = defaultdict(list)
        self._before: dict[int, list[tuple[list[int], int]]] = {SESSIONS: [], REAL_TIME: []}
        """By order and transaction: a list, and the number of its first members that came before."""
        for node, session in enumerate(self.sessions):
            self._before[REAL_TIME].append((by_end, bisect_left(ended, (self.starts[node], 0))))
            self._before[SESSIONS].append((done[session], len(done[session])))
            if self.ends[node] < NEVER:
                done[session].append(node)

    # Components ---------------------------------------------------------------------------------------

    def components(self, kind: CycleKind, order: int) -> list[list[int]]:
        """The groups of transactions that are in cycles of a kind, other than `once`."""
        size = len(self.nodes)
        graph = Graph(self.layers_size)
        tails, heads = self.layers(kind, order)
        graph.add_all(tails, heads, [0] * len(tails))
        found = (
            {node % (2 * size) for node in component if node < 4 * size and node % (2 * size) < size}
            for component in graph.components()
        )
        return [sorted(component) for component in found if len(component) > 1]

    @property
    def layers_size(self) -> int:
        """The number of nodes in `layers`."""
        return 4 * len(self.nodes) + len(self._gaps)

    def layers(self, kind: CycleKind, order: int) -> tuple[list[int], list[int]]:
        """The tails and heads of edges between transactions, and nodes from which the order follows.

        With `apart` or `once`, a transaction has a second node, `2 * len(self.nodes)` later, to which the
        first one leads. An `rw` leads from a first to a second node. With `apart` the nodes are the snapshot
        and the commit, and all others lead from a commit to a snapshot (Cerone and Gotsman 2016). With
        `once` they lead from first to first, and from second to second nodes."""
        size = len(self.nodes)
        second = 2 * size if kind.apart or kind.once else 0
        tails, heads = self.edges(kind.labels - {RW}, order, size)
        if kind.apart:
            tails = [tail + second if tail < size else tail for tail in tails]
        if kind.once:
            tails += [tail + second for tail in tails]
            heads += [head + second for head in heads]
        if second:
            tails += range(size)
            heads += range(second, second + size)
        if RW in kind.labels:
            missing = [step for step in self.steps if step.reason & 3 == RW]
            tails += [step.tail for step in missing]
            heads += [step.head + second for step in missing]
            gaps = [(readers, [writer + second for writer in writers]) for readers, writers in self._gaps]
            more, later, _ = missed(gaps, 4 * size)
            tails += more
            heads += later
        return tails, heads

    def edges(self, labels: frozenset[int], order: int, moments: int) -> tuple[list[int], list[int]]:
        """The tails and heads of the dependencies with `labels`, and of edges from which the order follows.
        `moments`: the first number for nodes that are no transactions."""
        found = [step for step in self.steps if step.reason & 3 in labels]
        if labels == {WW}:
            found = [step for step in found if NEVER not in (self.ends[step.tail], self.ends[step.head])]
        tails, heads = [step.tail for step in found], [step.head for step in found]
        if labels == {WR}:
            lines = {read.first: read.writers for some in self.shown for read in some if read.length}
            writers = ((first, [writer for writer, _ in line]) for first, line in lines.items())
            reads = (
                (reader, read.first + read.length - 1)
                for reader, some in enumerate(self.shown)
                for read in some
                if read.length
            )
            tails, heads, _ = seen(writers, reads, moments + len(self.nodes))
        if order == REAL_TIME:
            more, later, _ = real_time(self.starts, self.ends, moments)
            return tails + more, heads + later
        if order == SESSIONS:
            for node, (line, count) in enumerate(self._before[SESSIONS]):
                if count:
                    tails.append(line[count - 1])
                    heads.append(node)
        return tails, heads

    # Shortest cycles ----------------------------------------------------------------------------------

    def cycle(
        self, last: int, kind: CycleKind, order: int, length_max: int, within: set[int]
    ) -> list[Precedence]:
        """A shortest cycle that ends with `last`, or [] if there is none of at most this length."""
        first = [step for step in self._steps_to(2 * last, kind, NO_ORDER, {}) if step[1] & 3 == kind.needed]
        return self._search(last, first, kind, order, length_max, within, lambda state: state == 2 * last)

    def stale(self, last: int, kind: CycleKind, order: int, length_max: int) -> list[Precedence]:
        """The same for a `single` kind. The cycle begins with a version that `last` did not see."""
        first = self._steps_to(2 * last, kind, order, {})
        anywhere = range(len(self.nodes))
        found = self._search(
            last,
            first,
            kind,
            order,
            length_max - 1,
            anywhere,
            lambda state: self.missed(last, state >> 1) > 0,
        )
        if not found:
            return []
        writer = found[0].tail
        return [Precedence(last, writer, self.missed(last, writer) << LABEL_BITS | RW), *found]

    def path(
        self, tail: int, head: int, kind: CycleKind, order: int, within: Container[int]
    ) -> list[Precedence]:
        """A shortest path, or []. With `kind.apart` it may begin and end with an `rw`."""
        first = self._steps_to(2 * head, kind, order, {})
        length_max = 2 * len(self.nodes)
        return self._search(head, first, kind, order, length_max, within, lambda state: state >> 1 == tail)

    def missed(self, reader: int, writer: int) -> int:
        """A version of `writer` that replaced one that `reader` read, or 0."""
        if reader != writer:
            written = self.writes[writer]
            for key, version in self.reads[reader].items():
                if written.get(key, 0) > version and self.versions.writers[version] != self.nodes[writer]:
                    return written[key]
        return 0

    def is_intermediate(self, version: int) -> bool:
        """Whether its writer wrote a later version of the same key."""
        writer = self.place.get(self.versions.writers[version])
        return writer is not None and self.writes[writer][self.versions.keys[version]] > version

    def found_before(self, reader: int, version: int) -> int:
        """The last version of the same key before this one that `reader` found."""
        keys, found = self.versions.keys, [read.version for read in self.shown[reader]]
        return max(other for other in found if keys[other] == keys[version] and other < version)

    def writer(self, version: int) -> int:
        return self.place[self.versions.writers[version]]

    def before(self, writer: int, version: int) -> int:
        """The last version before this one that `writer` wrote to the same key."""
        while self.versions.writers[version] != self.nodes[writer]:
            version -= 1
        return version

    def lost_updates(self) -> Iterator[list[Precedence]]:
        """Pairs of transactions that wrote a key, one of them without having seen the other's version."""
        writers, unread = self.versions.writers, self.versions.unread
        blind: dict[Value, int] = {}
        """By key of which several elements are unread, a transaction that read and appended one of them."""
        for node, reads in enumerate(self.reads):
            for key, version in reads.items():
                written = self.writes[node].get(key, 0)
                if written <= version:
                    continue
                other = self.place.get(writers[version + 1], node)
                if other != node:
                    missed = Precedence(node, other, version + 1 << LABEL_BITS | RW)
                    yield [missed, Precedence(other, node, written << LABEL_BITS | WW)]
                elif version in unread:
                    other = blind.setdefault(key, node)
                    if other != node:
                        one, two = self.writes[node][key], self.writes[other][key]
                        yield [
                            Precedence(node, other, two << LABEL_BITS | RW),
                            Precedence(other, node, one << LABEL_BITS | RW),
                        ]

    def _search(
        self,
        last: int,
        first: Iterable[tuple[int, int]],
        kind: CycleKind,
        order: int,
        length_max: int,
        within: Container[int],
        is_goal: Callable[[int], bool],
    ) -> list[Precedence]:
        """Goes backwards from the `first` steps to `last`. A state is a transaction and, in its last bit,
        whether an `rw` leads from it that must have no neighbour."""
        came: dict[int, tuple[int, int]] = {}
        taken: dict[int, int] = {}
        steps: Iterable[tuple[int, int, int]] = [(LAST, *step) for step in first]
        for _ in range(length_max):
            reached = []
            for state, new, reason in steps:
                if new not in came and new >> 1 in within:
                    came[new] = (state, reason)
                    if is_goal(new):
                        return _path(came, new, last)
                    reached.append(new)
            if not reached:
                break
            steps = (
                (state, *step) for state in reached for step in self._steps_to(state, kind, order, taken)
            )
        return []

    def _steps_to(
        self, state: int, kind: CycleKind, order: int, taken: dict[int, int]
    ) -> Iterator[tuple[int, int]]:
        """The states before this one, and the reasons. `taken`: by list in `_before`, the number of
        members that the search has reached."""
        self.visited += 1
        has_missed = kind.once and state & 1
        steps = self._into.edges_from(state >> 1)
        for tail, reason in chain(steps, self.assumed[state >> 1]) if self.assumed else steps:
            label = reason & 3
            if label in kind.labels and not (label == RW and state & 1):
                is_marked = label == RW and (kind.apart or kind.once)
                yield 2 * tail + (is_marked or has_missed), reason
        if RW in kind.labels and not state & 1:
            for readers, reason in self._missed[state >> 1]:
                for tail in _others(readers, state >> 1, taken):
                    yield 2 * tail + (kind.apart or kind.once), reason
        if kind.labels == {WR}:
            for _, writers, _, length in self.shown[state >> 1]:
                begin = taken.get(id(writers), 0)
                taken[id(writers)] = max(begin, length)
                for tail, reason in writers[begin:length]:
                    yield 2 * tail, reason
        if order != NO_ORDER:
            line, count = self._before[order][state >> 1]
            begin = taken.get(id(line), 0)
            taken[id(line)] = max(begin, count)
            for tail in line[begin:count]:
                yield 2 * tail + has_missed, ORDER


def _others(readers: list[int], writer: int, taken: dict[int, int]) -> Iterator[int]:
    """The readers of a gap, other than the writer itself, that no other writer's step has reached yet."""
    first = taken.setdefault(id(readers), writer)
    if first == writer:
        yield from (reader for reader in readers if reader != writer)
    elif first != LAST:
        taken[id(readers)] = LAST
        yield from (reader for reader in readers if reader == first)


def _path(came: dict[int, tuple[int, int]], state: int, last: int) -> list[Precedence]:
    """The steps from a state to `last`."""
    path = []
    while state != LAST:
        following, reason = came[state]
        path.append(Precedence(state >> 1, last if following == LAST else following >> 1, reason))
        state = following
    return path
