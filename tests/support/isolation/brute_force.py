"""Decides which isolation models a small history satisfies, by trying every commit order.

A model holds if some total order of the committed transactions, the commit order, has these properties. It
contains the model's order: none, that of the sessions, or real time. Each transaction T sees a set of earlier
ones, which the axioms of Cerone, Bernardi and Gotsman (2015) demand. The smallest such set is enough, because
seeing more only rules out more reads.

- read uncommitted: PL-1 of Adya (1999). Transactions write in the commit order (no G0). Reads may see
  unfinished and aborted transactions, but only values that somebody wrote.
- read committed: PL-2 of Adya. Also, reads see final values (no G1b) of transactions that committed (no G1a)
  earlier in the commit order (no G1c), and no later values of their own transaction.
- monotonic read committed: the read committed of Biswas and Enea (2019). Also, a read sees the transactions
  from which earlier reads of T came, and T's own writes.
- read atomic: INT and EXT. T sees those from which it read, and those before it in the order. It reads
  its own writes, else the last version of all that it sees.
- causal: also TRANSVIS. T sees all that they see.
- parallel snapshot isolation: also NOCONFLICT. T sees all earlier writers of the keys that it writes.
- snapshot isolation: also PREFIX. T sees all that committed before any that it sees.
- serializable: T sees all earlier ones.
- repeatable read: PL-2.99 of Adya (no G2-item), as Jepsen has it, not SQL's. Without predicates, that is
  serializable.

Biswas and Enea (2019) have the same definitions. With Adya's and Elle's read committed, each read may ask
another replica.

An append writes a version of the list, as in Elle. A transaction that reads [1 2] sees the one that appended
2, and also that of 1. The reader's own elements at the end do not count: it had read the version before them.
All versions are prefixes of the final list.

A failed transaction has not committed. A crashed one has if a committed one read its writes; but for read
uncommitted, all crashed ones may have aborted. They have no end, so nothing follows them in real time or in
their sessions.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import inf
from typing import Any, Final

from stormcellar.checkers.history import OpPair
from stormcellar.checkers.transactions.models import IMPLIED, MODELS, IsolationModel

UNCOMMITTED, COMMITTED, MONOTONIC, ATOMIC, CAUSAL, PARALLEL, SNAPSHOT, REPEATABLE, SERIALIZABLE = range(9)
BASES: Final = tuple(IMPLIED)
"""In this order."""
ORDERS: Final = 3
INITIAL: Final = -1
"""The writer of the value that every key has at first."""


def satisfied(operations: Sequence[OpPair]) -> frozenset[IsolationModel]:
    """The models that a history of `txn` satisfies."""
    reads = [each for each in operations if each.outcome == "ok"]
    seen = _seen(reads)
    crashed = [
        each
        for each in operations
        if each.outcome == "info" and any((key, value) in seen for _, key, value in _writes(each))
    ]
    held = _held(reads + crashed, operations)
    if crashed:
        held |= _held(reads, operations)
    return frozenset(
        model for model in MODELS.values() if held >> (BASES.index(model.base) * ORDERS + model.order) & 1
    )


def _held(committed: list[OpPair], operations: Sequence[OpPair]) -> int:
    """Bit `base * ORDERS + order` is set if this model holds when only `committed` did."""
    transactions = _Transactions(committed, operations)
    transactions.earlier = _earlier_versions(committed, operations)
    if transactions.possible:
        transactions.place(0, transactions.possible)
    return transactions.held


class _Transactions:
    """The committed transactions by number; sets of them are bits."""

    def __init__(self, committed: list[OpPair], operations: Sequence[OpPair]) -> None:
        self.count: int = len(committed)
        self.held: int = 0
        self.possible: int = (1 << len(BASES) * ORDERS) - 1
        """The models that no read breaks by itself."""
        self.writer: dict[tuple[Any, Any], int] = {}
        """Of aborted transactions: numbers from `count`."""
        self.last: dict[tuple[int, Any], Any] = {}
        """The last value that a transaction wrote to a key."""
        self.writers: dict[Any, int] = {}
        self.appends: list[list[tuple[Any, Any]]] = [[] for _ in committed]
        self.lists: dict[Any, list[Any]] = {}
        """The longest list read of each key, without the elements of aborted transactions."""
        self.sources: list[list[tuple[int, int, int]]] = [[] for _ in committed]
        """The writers from which a transaction read, each with all writers of the same key, and those whose
        writes it had read before."""
        self.shown: list[int] = [0] * self.count
        """The writers of all elements that a transaction read."""
        self.conflicts: list[int] = [0] * self.count
        """The writers of the keys that a transaction writes."""
        others = [each for each in operations if not any(each is one for one in committed)]
        for number, operation in enumerate([*committed, *others]):
            self._add_writes(number, operation)
        for number, operation in enumerate(committed):
            self.conflicts[number] = _union(self.writers[key] for _, key, _ in _writes(operation))
            if operation.outcome == "ok":
                self._add_reads(number, operation)
        self.before: list[list[int]] = [_before(committed, order) for order in range(ORDERS)]
        self.until: list[int] = [0] * (self.count + 1)
        """The transactions up to each one in the commit order; last that of `INITIAL`."""
        self.seen: list[list[int]] = [[0] * self.count for _ in range(2 * ORDERS)]
        """What each transaction sees: causally, and under parallel snapshot isolation."""
        self.earlier: list[int] = []
        """Those that wrote an earlier version of one of the transaction's keys, by `Op.position`."""

    # Reads ------------------------------------------------------------------------------------------------

    def _add_writes(self, number: int, operation: OpPair) -> None:
        for verb, key, value in _writes(operation):
            self.writer[key, value] = number
            self.last[number, key] = value
            if number < self.count:
                self.writers[key] = self.writers.get(key, 0) | 1 << number
                if verb == "append":
                    self.appends[number].append((key, value))

    def _add_reads(self, number: int, operation: OpPair) -> None:
        own: dict[Any, list[Any]] = {}
        expected: dict[Any, Any] = {}
        for verb, key, value in operation.value:
            if verb == "r":
                is_list = isinstance(value, (list, tuple))
                versions = list(value) if is_list else [] if value is None else [value]
                if is_list and not self._add_list(key, versions):
                    self.possible = 0
                    return
                written = own.get(key, [])
                if any(self.writer.get((key, each)) == number and each not in written for each in versions):
                    self._break(COMMITTED)
                foreign = versions
                if is_list and written and versions[-len(written) :] == written:
                    foreign = versions[: -len(written)]
                self._add_read(number, key, foreign)
                if versions != expected.get(key, foreign + written):
                    self._break(ATOMIC)
                last = written if is_list else written[-1:]
                if last and versions[-len(last) :] != last:
                    self._break(MONOTONIC)
                expected[key] = versions
            else:
                own.setdefault(key, []).append(value)
                if verb == "w":
                    expected[key] = [value]
                elif key in expected:
                    expected[key] = [*expected[key], value]

    def _add_list(self, key: Any, versions: list[Any]) -> bool:
        """Whether the list can be a prefix of the final one, as the others that were read."""
        if len(set(versions)) < len(versions) or any((key, each) not in self.writer for each in versions):
            return False
        lasting = [each for each in versions if self.writer[key, each] < self.count]
        if len(lasting) < len(versions):
            self._break(COMMITTED)
        shorter, longer = sorted((lasting, self.lists.get(key, [])), key=len)
        self.lists[key] = longer
        return longer[: len(shorter)] == shorter

    def _add_read(self, number: int, key: Any, versions: list[Any]) -> None:
        """A read of the last one of the `versions`."""
        before = self.shown[number]
        writers = {self.writer.get((key, each), number) for each in versions}
        self.shown[number] |= _union(1 << each for each in writers if each < self.count and each != number)
        writer = self.writer.get((key, versions[-1])) if versions else INITIAL
        if writer is None:
            self.possible = 0
        elif writer >= self.count:
            self._break(COMMITTED)
        elif writer != number:
            self.sources[number].append((writer, self.writers.get(key, 0), before))
            if versions and self.last[writer, key] != versions[-1]:
                self._break(COMMITTED)

    def _break(self, base: int) -> None:
        """Of all models only those weaker than `base` remain."""
        self.possible &= (1 << base * ORDERS) - 1

    # Orders -----------------------------------------------------------------------------------------------

    def place(self, placed: int, held: int) -> None:
        """Tries every commit order that begins with `placed`, for which the models `held` hold."""
        if placed == (1 << self.count) - 1:
            self.held |= held
            return
        for number in range(self.count):
            if placed >> number & 1 or self.earlier[number] & ~placed:
                continue
            if self._appends_in_order(number, placed):
                holding = self._holding(number, placed, held)
                if holding & ~self.held:
                    self.until[number] = placed | 1 << number
                    self.place(placed | 1 << number, holding)

    def _appends_in_order(self, number: int, placed: int) -> bool:
        """Whether the lists that were read can continue with the appends of a transaction."""
        lengths: dict[Any, int] = {}
        for key, value in self.appends[number]:
            known = self.lists.get(key, [])
            if key not in lengths:
                lengths[key] = sum(
                    1
                    for other in range(self.count)
                    if placed >> other & 1
                    for changed, _ in self.appends[other]
                    if changed == key
                )
            if lengths[key] < len(known) and known[lengths[key]] != value:
                return False
            lengths[key] += 1
        return True

    def _holding(self, number: int, placed: int, held: int) -> int:
        """Which of the models `held` still hold if the transaction commits next after `placed`."""
        holding = 0
        sources = 0
        for writer, _, _ in self.sources[number]:
            if writer != INITIAL:
                sources |= 1 << writer
        for order in range(ORDERS):
            before = self.before[order][number]
            if before & ~placed:
                continue
            holding |= 1 << UNCOMMITTED * ORDERS + order
            if sources & ~placed:
                continue
            holding |= 1 << COMMITTED * ORDERS + order
            if all(
                not seen & writers & ~self.until[writer] for writer, writers, seen in self.sources[number]
            ):
                holding |= 1 << MONOTONIC * ORDERS + order
            direct = before | sources | self.shown[number]
            changed = direct | self.conflicts[number] & placed
            causal, parallel, prefix = direct, changed, 0
            for other in range(self.count):
                if direct >> other & 1:
                    causal |= self.seen[order][other]
                if changed >> other & 1:
                    parallel |= self.seen[ORDERS + order][other]
                    prefix |= self.until[other]
            self.seen[order][number] = causal
            self.seen[ORDERS + order][number] = parallel
            for base, seen in (
                (ATOMIC, direct),
                (CAUSAL, causal),
                (PARALLEL, parallel),
                (SNAPSHOT, prefix),
                (REPEATABLE, placed),
                (SERIALIZABLE, placed),
            ):
                if self._reads_last(number, seen):
                    holding |= 1 << base * ORDERS + order
        return holding & held

    def _reads_last(self, number: int, seen: int) -> bool:
        """Whether the transaction read the last versions of those that it sees."""
        return all(not seen & writers & ~self.until[writer] for writer, writers, _ in self.sources[number])


def _earlier_versions(committed: Sequence[OpPair], operations: Sequence[OpPair]) -> list[int]:
    writers = {(key, value): each.start for each in operations for _, key, value in _writes(each)}
    places: dict[tuple[Any, int], Any] = {}
    for each in committed:
        given = each.completion and each.completion.position
        for (verb, key, value), place in zip(each.value, given or (), strict=False):
            if place is not None:
                places[key, each.start if verb != "r" else writers[key, value]] = place
    return [
        _union(
            1 << number
            for number, other in enumerate(committed)
            for _, key, _ in _writes(one)
            if places.get((key, other.start), inf) < places.get((key, one.start), -1)
        )
        for one in committed
    ]


def _before(committed: list[OpPair], order: int) -> list[int]:
    """The transactions that come before each one."""
    return [
        _union(
            1 << number
            for number, other in enumerate(committed)
            if order
            and other.outcome == "ok"
            and other.end is not None
            and other.end < one.start
            and (order == 2 or other.invoke.process == one.invoke.process)
        )
        for one in committed
    ]


def _union(sets: Any) -> int:
    union = 0
    for each in sets:
        union |= each
    return union


def _writes(operation: OpPair) -> list[Any]:
    return [access for access in operation.value if access[0] != "r"]


def _seen(reads: Sequence[OpPair]) -> set[tuple[Any, Any]]:
    """The values that were read, each with its key."""
    return {
        (key, each)
        for operation in reads
        for verb, key, value in operation.value
        if verb == "r"
        for each in (value if isinstance(value, (list, tuple)) else [value])
    }
