"""Judges transactions over registers by the order in which the database committed their versions.

Reads alone do not show which of two versions came first, so strong models take a search. A history may have
the answer: the `position` of a completion is a commit timestamp, a place in a log or a revision. Then all
dependencies are known, and cycles of them are found as for lists.

- A position is a number, or a string if it has more digits than a double can hold. It applies to all writes
  of the transaction.
- A position may also be a list with one entry for each access: the position of the version that it read or
  wrote, or null. In this way, readers reveal the position of a transaction that was committed without a
  response.
- Of two versions of a key, the later one must have the greater position. Versions of different keys are not
  compared, because even serializable transactions may commit in an order that differs from their serial one.
- The anomaly `contradicted-order` means that the positions contradict what a transaction did: it replaced a
  version that it had read although its own position is not later, or it found a version at another position.
  Either the positions or the database must be wrong.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from contextlib import suppress
from decimal import Decimal, InvalidOperation
from itertools import accumulate, pairwise
from math import inf
from typing import Any, Final

from stormcellar.checkers.history import HistoryError, OpPair
from stormcellar.checkers.models import Value, frozen, show
from stormcellar.checkers.transactions.anomaly import CONTRADICTED, Anomaly, Dependency, InferredAnomalies
from stormcellar.checkers.transactions.cycles import find_cycles
from stormcellar.checkers.transactions.models import forbidding
from stormcellar.checkers.transactions.registers_reads import BEGINNING, READS, Registers, reads_in_order
from stormcellar.checkers.transactions.versions import Versions

Version = tuple[Value, int]
"""A key and the writer."""
Number = int | float | Decimal
Place = tuple[Number, int]
"""A position, and 1 for a version that came right after it."""


def infer_by_positions(registers: Registers) -> InferredAnomalies | None:
    """None if no position is known. Undecided: models that only versions without a position may violate.
    HistoryError if a position is malformed."""
    places, found = _places(registers)
    if not places:
        return None
    guessed = _guess(registers, places)
    lines: dict[Value, Sequence[int]] = {}
    for key, writers in registers.versions().items():
        line = lines[key] = sorted(writers, key=lambda writer, key=key: places[key, writer])  # type: ignore[misc]
        for one, other in pairwise(line):
            if places[key, one] == places[key, other]:
                guessed |= {(key, one), (key, other)}
    cycles = find_cycles(registers.operations, _versions(registers, lines))
    undecided = set(cycles.undecided)
    numbers = {operation.start: number for number, operation in enumerate(registers.operations)}
    for anomaly in cycles.anomalies:
        if guessed.isdisjoint(_ordered(anomaly, registers, numbers)):
            found.append(_with_evidence(anomaly, registers, numbers))
        else:
            undecided.update(forbidding(anomaly.name))
    return InferredAnomalies(tuple(found), tuple(undecided))


def _ordered(anomaly: Anomaly, registers: Registers, numbers: dict[int, int]) -> Iterator[Version]:
    """The versions whose order matters."""
    for dependency in anomaly.dependencies:
        if dependency.label in ("ww", "rw"):
            yield dependency.key, _replaced(dependency, registers, numbers[dependency.tail.start])
            yield dependency.key, numbers[dependency.head.start]


def _replaced(dependency: Dependency, registers: Registers, tail: int) -> int:
    """The writer of the version that `tail` wrote or read."""
    writers = (tail,) if dependency.label == "ww" else registers.seen[tail]
    key, value = dependency.key, dependency.value
    return next(
        (writer for writer in writers if registers.writes[writer].get(key, _OTHER) == value), BEGINNING
    )


_OTHER: Final = object()


def _places(registers: Registers) -> tuple[dict[Version, Place], list[Anomaly]]:
    """The position of each version, and the reads that found it at another one."""
    places: dict[Version, Place] = {}
    shown: dict[Version, tuple[int, Place]] = {}
    """By version, the first reader that has a position for it."""
    for number, operation in enumerate(registers.operations):
        reads = dict(registers.reads[number])
        for verb, key, place in _positions(operation):
            if verb not in READS:
                places[key, number] = place
                reads.pop(key, None)
            elif (writer := reads.pop(key, BEGINNING)) != BEGINNING:
                shown.setdefault((key, writer), (number, place))
    anomalies = []
    for (key, writer), (reader, place) in shown.items():
        if places.setdefault((key, writer), place) != place:
            operations = (registers.operations[reader], registers.operations[writer])
            anomalies.append(Anomaly(CONTRADICTED, (), operations, key, registers.value(writer, key)))
    return places, anomalies


def _guess(registers: Registers, places: dict[Version, Place]) -> set[Version]:
    """Adds the versions without a position: right after another one of the same transaction or, without any,
    after all that ended before it was first read. An order that explains all reads is a proof, however it was
    found."""
    missing = {
        (key, number)
        for number, writes in enumerate(registers.writes)
        for key in writes
        if (key, number) not in places
    }
    if not missing:
        return set()
    operations = registers.operations
    read: dict[int, int] = {}
    """By writer, the start of its first reader."""
    for reader, writers in enumerate(registers.seen):
        for writer in writers:
            read.setdefault(writer, operations[reader].start)
    ended = sorted((operations[number].end or 0, place) for (_, number), place in places.items())
    latest = list(accumulate((place for _, place in ended), max))
    own = {number: place for (_, number), place in places.items()}
    for key, number in missing:
        before = bisect_left(ended, (read.get(number, operations[number].end or 0),))
        place = own[number] if number in own else latest[before - 1] if before else (-inf, 0)
        places[key, number] = place[0], 1
    return missing


def _positions(operation: OpPair) -> Iterator[tuple[str, Value, Place]]:
    """The accesses of a transaction with a known position. A number is that of all writes."""
    given = None if operation.completion is None else operation.completion.position
    if given is None:
        return
    accesses = frozen(operation.value) or ()
    if not isinstance(given, (list, tuple)):
        place = _number(operation, given), 0
        yield from ((verb, key, place) for verb, key, _ in accesses if verb not in READS)
    elif len(given) != len(accesses):
        counts = f"{len(given)} positions, and {len(accesses)} accesses"
        raise HistoryError(f"event {operation.end}: a transaction has {counts}")
    else:
        for (verb, key, _), position in zip(accesses, given, strict=True):
            if position is not None:
                yield verb, key, (_number(operation, position), 0)


def _number(operation: OpPair, given: Any) -> Number:
    """Numbers with more digits than a double has are written as text."""
    if type(given) is int:
        return given
    with suppress(InvalidOperation):
        number = given if isinstance(given, float) else Decimal(given if isinstance(given, str) else "")
        if number == number:  # not NaN
            return number
    text = "a position is a number, or a list with one for each access"
    raise HistoryError(f"event {operation.end}: {text}, not {show(frozen(given))}")


def _versions(registers: Registers, lines: dict[Value, Sequence[int]]) -> Versions:
    """`lines`: the writers of each key in order."""
    versions = Versions([], [], [], [], [], {}, set(), are_lists=False)
    numbers: dict[Version, int] = {}
    for key, writers in lines.items():
        begin = versions.add_key(key, [registers.writes[writer][key] for writer in writers], writers)
        versions.values[begin] = registers.beginnings.get(key)
        numbers.update({(key, writer): number for number, writer in enumerate((BEGINNING, *writers), begin)})
    for reader, reads in enumerate(reads_in_order(registers, range(len(registers.operations)))):
        for version in reads:
            if version in numbers:
                versions.readers.append(reader)
                versions.read.append(numbers[version])
    return versions


def _with_evidence(anomaly: Anomaly, registers: Registers, numbers: dict[int, int]) -> Anomaly:
    """Marks the dependencies that rest on positions. If a transaction replaced the version that it had read,
    and the positions have the opposite order, they are wrong, or the database is."""

    def is_shown(step: Dependency) -> bool:
        """Whether `head` replaced the version that it had read itself, or the first one."""
        reads = registers.reads[numbers[step.head.start]]
        tail = numbers[step.tail.start]
        if step.label == "ww":
            return reads.get(step.key) == tail
        writer = _replaced(step, registers, tail)
        return writer == BEGINNING or reads.get(step.key) == writer

    steps = tuple(
        dependency._replace(by_position=dependency.label in ("ww", "rw") and not is_shown(dependency))
        for dependency in anomaly.dependencies
    )
    keys = {step.key for step in steps}
    is_contradicted = anomaly.name == "G1c" and len(steps) == 2 and len(keys) == 1
    return anomaly._replace(name=CONTRADICTED if is_contradicted else anomaly.name, dependencies=steps)
