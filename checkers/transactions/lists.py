"""Infers the dependencies of list-append transactions (Kingsbury and Alvaro 2020).

A read of a list shows all versions before it, so the longest read of a key gives the order of its versions.
Appends that no read shows come after those, in an unknown order."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final, NamedTuple

from stormcellar.checkers.history import HistoryError, OpPair
from stormcellar.checkers.models import Value, frozen, show
from stormcellar.checkers.models.transactions import READS
from stormcellar.checkers.transactions.anomaly import Anomaly, InferredAnomalies
from stormcellar.checkers.transactions.cycles import find_cycles
from stormcellar.checkers.transactions.versions import INITIAL, Versions

_PLAIN: Final = frozenset({int, str})
"""Types with values that need no freezing."""


class _Read(NamedTuple):
    """`own`: the number of elements at the end that the transaction itself had appended."""

    reader: int
    key: Value
    elements: list[Value]
    own: int
    returned: list[Value] | None = None
    """All its elements, if those of aborted transactions have been taken out."""

    def as_returned(self) -> _Read:
        return self if self.returned is None else self._replace(elements=self.returned)


def infer(operations: Sequence[OpPair], every: bool = False) -> InferredAnomalies:
    """`operations`: those named `txn`, by invocation. `every`: see `find_cycles`."""
    return _Lists(operations).infer(every)


class _Lists:
    def __init__(self, operations: Sequence[OpPair]) -> None:
        self._operations = operations
        self._writers: dict[Value, dict[Value, int]] = defaultdict(dict)
        """By key and element, for appends that may have taken effect."""
        self._aborted: dict[Value, dict[Value, int]] = defaultdict(dict)
        """The same for appends of failed transactions."""
        self._replaced: dict[Value, dict[Value, Value]] = defaultdict(dict)
        """By key and element, the next element that the same transaction appended."""
        self._reads: list[_Read] = []
        self._found: list[Anomaly] = []
        self._orders: dict[Value, _Read] = {}
        """By key, the longest read."""

    def infer(self, every: bool) -> InferredAnomalies:
        for number, operation in enumerate(self._operations):
            self._add(number, operation)
        self._order(self._remove_aborted())
        cycles = find_cycles(self._operations, self._versions(), every)
        return InferredAnomalies((*self._found, *cycles.anomalies), cycles.undecided)

    # Accesses -----------------------------------------------------------------------------------------

    def _add(self, number: int, operation: OpPair) -> None:
        done = operation.completion
        accesses = operation.invoke.value
        is_known = False
        if done is not None and done.type == "ok" and done.value is not None:
            accesses, is_known = done.value, True
        writers = self._aborted if operation.outcome == "fail" else self._writers
        own: dict[Value, list[Value]] = {}
        held: dict[Value, list[Value]] = {}
        """The lists as the transaction should find them."""
        for verb, key, value in accesses or ():
            if type(key) not in _PLAIN:
                key = frozen(key)
            if verb not in READS:
                self._append(writers, number, key, frozen(value), own.setdefault(key, []))
                if key in held:
                    self._check_future(number, key, own[key][-1])
                    held[key] = [*held[key], own[key][-1]]
            elif is_known:
                elements = _elements(value)
                self._read(number, key, elements, own.get(key, []), held.get(key))
                held[key] = elements

    def _append(
        self,
        writers: dict[Value, dict[Value, int]],
        number: int,
        key: Value,
        element: Value,
        own: list[Value],
    ) -> None:
        other = writers[key].get(element)
        if other is not None:
            outcomes = [self._operations[writer].outcome for writer in (other, number)]
            if outcomes == ["ok", "ok"] or other == number:
                raise HistoryError(
                    f"{show(element)} is appended to key {show(key)} twice, but elements must be unique"
                )
            if outcomes[0] == "ok":
                return
        writers[key][element] = number
        if own:
            self._replaced[key][own[-1]] = element
        own.append(element)

    def _read(
        self, number: int, key: Value, elements: list[Value], own: list[Value], held: list[Value] | None
    ) -> None:
        ends_with_own = elements[len(elements) - len(own) :] == own
        if not ends_with_own if held is None else elements != held:
            expected = own if held is None else held
            went_back = not ends_with_own or len(elements) < len(expected)
            self._found += (
                Anomaly(name, (), (self._operations[number],), key, tuple(elements), tuple(expected))
                for name in ("G-monotonic", "internal")[not went_back :]
            )
        self._reads.append(_Read(number, key, elements, len(own) if ends_with_own else 0))

    def _check_future(self, number: int, key: Value, element: Value) -> None:
        """Finds reads of an element that the transaction appends only now."""
        for read in reversed(self._reads):
            if read.reader != number:
                break
            if read.key == key and element in read.elements:
                self._add_anomaly("future-read", read, value=element)

    # Versions -----------------------------------------------------------------------------------------

    def _remove_aborted(self) -> list[tuple[_Read, _Read]]:
        """Finds elements of failed transactions, which have no place in the order, and removes them.
        Returns the remaining contradictions between reads.

        If reads of a key contradict each other, its crashed transactions may have failed too. Their elements
        are removed as well, but only one at which two reads begin to differ is an anomaly."""
        for key, writers in self._aborted.items():
            for element in writers.keys() & self._writers.get(key, {}).keys():
                del writers[element]  # another transaction tried it again
        self._remove(self._aborted, have_failed=True)
        contradictions = self._contradictions()
        crashed = {
            key: {
                element: writer
                for element, writer in self._writers[key].items()
                if self._operations[writer].outcome == "info"
            }
            for key in {read.key for read, _ in contradictions}
        }
        if not any(crashed.values()):
            return contradictions
        self._find_disputed(contradictions, crashed)
        self._remove(crashed, have_failed=False)
        for key, writers in crashed.items():
            for element in writers:
                del self._writers[key][element]
        return self._contradictions()

    def _find_disputed(
        self, contradictions: list[tuple[_Read, _Read]], crashed: dict[Value, dict[Value, int]]
    ) -> None:
        """Finds the elements of crashed transactions in whose place another read has a different one."""
        shown = set()
        for first, second in contradictions:
            pairs = zip(first.elements, second.elements, strict=False)
            at = next(place for place, (one, other) in enumerate(pairs) if one != other)
            for read, other in ((first, second), (second, first)):
                element = read.elements[at]
                writer = crashed[read.key].get(element)
                if writer is not None and (read.key, element) not in shown:
                    shown.add((read.key, element))
                    named = tuple(self._operations[number] for number in (read.reader, other.reader, writer))
                    self._found.append(Anomaly("G1a", (), named, read.key, element, other.elements[at]))

    def _remove(self, aborted: dict[Value, dict[Value, int]], have_failed: bool) -> None:
        shown = set()
        for number, read in enumerate(self._reads if aborted else ()):
            writers = aborted.get(read.key)
            if not writers or writers.keys().isdisjoint(read.elements):
                continue
            if len(set(read.elements)) < len(read.elements):
                self._add_anomaly("duplicate-elements", read)
            for element in writers.keys() & set(read.elements):
                if have_failed and (read.key, element) not in shown:
                    shown.add((read.key, element))
                    self._add_anomaly("G1a", read, writers[element], element)
            remaining = [element for element in read.elements if element not in writers]
            self._reads[number] = read._replace(elements=remaining, returned=read.as_returned().elements)

    def _contradictions(self) -> list[tuple[_Read, _Read]]:
        """The reads that are no prefix of the longest one of their key, with that one."""
        found = []
        longest = self._orders = {}
        for read in self._reads:
            if read.key not in longest or len(read.elements) > len(longest[read.key].elements):
                longest[read.key] = read
        for read in self._reads:
            other = longest[read.key]
            if read is not other and other.elements[: len(read.elements)] != read.elements:
                found.append((read, other))
        return found

    def _order(self, contradictions: list[tuple[_Read, _Read]]) -> None:
        """Finds the order of each key, and the reads that contradict it."""
        for read, other in contradictions:
            expected = other.as_returned().elements
            self._add_anomaly("incompatible-order", read.as_returned(), other.reader, expected=expected)
            self._check_elements(read)
        if contradictions:
            wrong = {id(read) for read, _ in contradictions}
            self._reads = [read for read in self._reads if id(read) not in wrong]
        for read in self._orders.values():
            self._check_elements(read)
            self._check_own_order(read)

    def _check_elements(self, read: _Read) -> None:
        writers = self._writers[read.key]
        if len(set(read.elements)) < len(read.elements):
            self._add_anomaly("duplicate-elements", read)
        for element in read.elements:
            if element not in writers:
                self._add_anomaly("unwritten", read, value=element)

    def _check_own_order(self, read: _Read) -> None:
        """Finds elements that do not follow the one that the same transaction appended before them."""
        replaced = self._replaced.get(read.key)
        if not replaced:
            return
        places = {element: place for place, element in enumerate(read.elements)}
        for element, following in replaced.items():
            place = places.get(following)
            writer = self._writers[read.key].get(following)
            if place is not None and writer is not None and places.get(element, place) >= place:
                name = "G1a" if self._operations[writer].outcome == "info" else "unwritten"
                self._add_anomaly(name, read, writer, tuple(read.elements[: place + 1]))

    def _versions(self) -> Versions:
        versions = Versions([], [], [], [], [], {}, set())
        begins: dict[Value, int] = {}
        seen = self._seen()
        for key, writers in self._writers.items():
            read = self._orders.get(key)
            elements = [] if read is None else read.elements
            begins[key] = versions.add_key(key, elements, _first_writers(elements, writers))
            if len(elements) < len(writers) or not writers.keys() <= set(elements):
                known = set(elements)
                unread = {
                    element: writer
                    for element, writer in writers.items()
                    if element not in known and (self._operations[writer].outcome == "ok" or writer in seen)
                }
                versions.add_unread(key, unread)
        for read in self._reads:
            if read.key not in begins:
                continue
            version = begins[read.key] + len(read.elements) - read.own
            versions.readers.append(read.reader)
            versions.read.append(version)
            writer = versions.writers[version]
            if writer not in (INITIAL, read.reader) and versions.values[version] in self._replaced[read.key]:
                self._add_anomaly("G1b", read, writer, versions.values[version])
        return versions

    def _seen(self) -> set[int]:
        """The transactions whose appends were read."""
        return {
            self._writers[key][element]
            for key, read in self._orders.items()
            for element in read.elements
            if element in self._writers[key]
        }

    def _add_anomaly(
        self,
        name: str,
        read: _Read,
        writer: int | None = None,
        value: Value = None,
        expected: Iterable[Value] | None = None,
    ) -> None:
        numbers = [read.reader] if writer is None else [read.reader, writer]
        self._found.append(
            Anomaly(
                name,
                (),
                tuple(self._operations[number] for number in numbers),
                read.key,
                tuple(read.elements) if value is None else value,
                None if expected is None else tuple(expected),
            )
        )


def _elements(value: Any) -> list[Value]:
    """A list that was read, frozen but not copied."""
    if type(value) is list and _PLAIN.issuperset(map(type, value)):
        return value
    elements = () if value is None else frozen(value)
    if not isinstance(elements, tuple):
        raise HistoryError(f"elements are appended to lists, so a read returns a list, not {show(elements)}")
    return list(elements)


def _first_writers(elements: Iterable[Value], writers: dict[Value, int]) -> Iterator[int]:
    """The writer of each element, but `INITIAL` where it appears again or was never written."""
    shown = set()
    for element in elements:
        yield INITIAL if element in shown else writers.get(element, INITIAL)
        shown.add(element)
