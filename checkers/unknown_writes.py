"""Names both explanations of a violation that rests on a write with an unknown outcome.

Checkers take such a write as done once a client has read its value, and so they blame the read that misses it
later. But the write may have been rolled back. Then the first read was dirty, and the later one is correct.
A history cannot tell the two apart, whereas the write's error often can, so the verdict quotes it.

Either way the history is invalid, so nothing here changes a status.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from math import inf
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from stormcellar.checkers.faults import FaultTimeline
from stormcellar.checkers.history import HistoryError, Op, OpPair, pair
from stormcellar.checkers.models import Value, frozen, show
from stormcellar.checkers.models.transactions import APPENDS as TXN_APPENDS
from stormcellar.checkers.models.transactions import READS as TXN_READS
from stormcellar.checkers.operations import CAS, READS, WRITES, at_server, operation_details
from stormcellar.checkers.verdict import Status, Verdict

DETAIL: Final = "unknown_write"
ADDS: Final = frozenset({"add", "append"})
KNOWN: Final = frozenset({*READS, *WRITES, *ADDS, CAS, "txn", "copies"})
"""Any other operation, such as `remove`, may be the reason why a value is gone."""
ERROR_CHARS_MAX: Final = 200


class UnknownWrite(NamedTuple):
    """The outcome of `write` is unknown. The operation `seen` has returned its `value`, and `missed` has not.
    `missed` is None if the write contradicts other transactions in another way. Unless `is_certain`, the
    value may as well come from another write with an unknown outcome."""

    write: OpPair
    value: Value
    seen: OpPair
    missed: OpPair | None
    is_certain: bool = True


class _Change(NamedTuple):
    """`value` is the key's new one, or else an element that is added to it."""

    operation: OpPair
    key: Value
    value: Value
    is_element: bool


def with_unknown_write(verdict: Verdict, history: list[Op]) -> Verdict:
    """Adds both explanations to a verdict on registers, sets, lists or transactions, and to its parts, if the
    counterexample rests on a write with an unknown outcome."""
    if verdict.status is not Status.INVALID:
        return verdict
    parts = tuple(with_unknown_write(part, history) for part in verdict.parts)
    summary = verdict.summary
    for before, after in zip(verdict.parts, parts, strict=True):
        if before.summary and after.summary not in summary:
            summary = summary.replace(before.summary, after.summary)
    verdict = replace(verdict, parts=parts, summary=summary)
    listed = verdict.details.get("operations")
    if DETAIL in verdict.details or not isinstance(listed, list):
        return verdict
    starts = [each.get("start") for each in listed if isinstance(each, dict)]
    try:
        operations = pair(history)
    except HistoryError:  # a user's checker may judge a history whose events do not pair up
        return verdict
    shown = [operation for operation in operations if operation.start in starts]
    needs_commits = bool(verdict.details.get("cycle")) or verdict.details.get("anomaly") == "G1a"
    unknown = unknown_write(shown, operations, needs_commits)
    return verdict if unknown is None else naming_both(verdict, unknown, history)


def unknown_write(
    shown: Sequence[OpPair], operations: Sequence[OpPair], needs_commits: bool = False
) -> UnknownWrite | None:
    """The first write with an unknown outcome on which the counterexample `shown` rests. `needs_commits`: its
    transactions contradict each other only if those with an unknown outcome have committed."""
    if not any(operation.outcome == "info" for operation in operations):
        return None
    case = _Case(shown, operations)
    for change in case.doubtful_changes():
        found = case.seen_and_missed(change)
        if found is not None:
            return found
        if needs_commits and (readers := case.readers(change)):
            return UnknownWrite(change.operation, change.value, readers[0], None)
    return None


def naming_both(verdict: Verdict, unknown: UnknownWrite, history: list[Op]) -> Verdict:
    """The verdict with both explanations in its summary and its `explanation`, and with the operations in
    `details["unknown_write"]`."""
    sentences = [_outcome(unknown, history, verdict.summary), _explanations(unknown)]
    explanation = list(verdict.details.get("explanation") or [verdict.summary])
    at = 1 if "model" in verdict.details else len(explanation)  # a model's operations come last
    explanation[at:at] = sentences
    facts = {
        "write": operation_details(unknown.write),
        "value": unknown.value,
        "seen_at": unknown.seen.end,
        "missed_at": None if unknown.missed is None else unknown.missed.end,
    }
    summary = verdict.summary
    if sentences[1] not in summary:  # it may quote the summary of a part
        summary += f"; {': '.join(sentences)}"
    return replace(
        verdict, summary=summary, details=verdict.details | {"explanation": explanation, DETAIL: facts}
    )


# Finding the write --------------------------------------------------------------------------------------


class _Case:
    """The counterexample `shown`, and the changes of all `operations` that may have happened."""

    def __init__(self, shown: Sequence[OpPair], operations: Sequence[OpPair]) -> None:
        self._shown = shown
        self._operations = operations
        self._changes: dict[Value, list[_Change]] = {}
        for operation in operations:
            if operation.outcome != "fail":
                for change in _changes(operation):
                    self._changes.setdefault(change.key, []).append(change)
        self._obscure = {operation.key for operation in operations if operation.f not in KNOWN}

    def doubtful_changes(self) -> list[_Change]:
        """The changes with an unknown outcome that matter to the counterexample: its own, and those whose
        values its reads of registers have returned. Those that it has read come first."""
        changes = [change for operation in self._shown for change in _changes(operation)]
        for operation in self._shown:
            if operation.f == "txn":  # it also reads keys that have nothing to do with the anomaly
                continue
            for key, value in _reads(operation):
                of_key = self._changes.get(key, ())
                changes += [change for change in of_key if not change.is_element and change.value == value]
        doubtful = [each for each in changes if each.operation.outcome == "info" and self._is_unique(each)]
        return sorted(doubtful, key=lambda change: not any(_shows(read, change) for read in self._shown))

    def readers(self, change: _Change) -> list[OpPair]:
        """The operations that have returned the change's value, in the order of their ends. Those of the
        counterexample are enough, if there are any."""
        readers = [operation for operation in self._shown if _shows(operation, change)]
        readers = readers or [operation for operation in self._operations if _shows(operation, change)]
        return sorted(readers, key=_end)

    def seen_and_missed(self, change: _Change) -> UnknownWrite | None:
        """A read with the change, and one that misses it later. A transaction may do both, with two keys."""
        for seen in self.readers(change)[:1]:
            for later in self._shown:
                if later is not seen and later.start < _end(seen):
                    continue
                if any(self._misses(later, each, seen) for each in _changes(change.operation)):
                    return UnknownWrite(change.operation, change.value, seen, later)
        return None

    def _is_unique(self, change: _Change) -> bool:
        """Whether only this change can have led to its value, and nothing but a newer write takes it away."""
        of_key = self._changes[change.key]
        is_plain = change.key not in self._obscure and len({each.is_element for each in of_key}) == 1
        writers = sum(each.value == change.value for each in of_key)
        return is_plain and change.value is not None and writers == 1

    def _misses(self, read: OpPair, change: _Change, seen: OpPair) -> bool:
        """Whether `read` has returned a state from before the change, which would be right without it."""
        for key, value in _reads(read):
            if key != change.key:
                continue
            if change.is_element:
                return value is None or (isinstance(value, tuple) and change.value not in value)
            return value != change.value and self._was_latest(key, value, seen, read)
        return False

    def _was_latest(self, key: Value, value: Value, seen: OpPair, read: OpPair) -> bool:
        """Whether the register had `value` before `seen` began, and no acknowledged write has replaced it
        before `read` began."""
        changes = [change for change in self._changes[key] if change.operation.start < _end(read)]
        written = max([self._done_at(change) for change in changes if change.value == value], default=-1)
        if written > seen.start:
            return False
        return not any(
            change.operation.start > written and _end(change.operation) < read.start for change in changes
        )

    def _done_at(self, change: _Change) -> float:
        """The position by which a change was acknowledged, or else was read."""
        if change.operation.outcome == "ok":
            return _end(change.operation)
        return min([_end(each) for each in self._operations if _shows(each, change)], default=inf)


def _changes(operation: OpPair) -> Iterator[_Change]:
    f, key, value = operation.f, operation.key, operation.invoke.value
    if f in WRITES:
        yield _Change(operation, key, None if f == "delete" else _without_version(value), False)
    elif f in ADDS:
        yield _Change(operation, key, frozen(value), True)
    elif f == CAS and _has_length(value, 2):
        yield _Change(operation, key, frozen(value[1]), False)
    elif f == "txn":
        for verb, name, given in _accesses(value):
            if verb not in TXN_READS:
                yield _Change(operation, name, given, verb in TXN_APPENDS)


def _reads(operation: OpPair) -> Iterator[tuple[Value, Value]]:
    """The keys and the values that a successful operation has found."""
    if operation.outcome != "ok":
        return
    if operation.f in READS:
        yield operation.key, _without_version(operation.answer)
    elif operation.f == CAS and _has_length(operation.invoke.value, 2):
        yield operation.key, frozen(operation.invoke.value[0])
    elif operation.f == "txn":
        for verb, key, value in _accesses(operation.answer):
            if verb in TXN_READS:
                yield key, value


def _shows(operation: OpPair, change: _Change) -> bool:
    values = [value for key, value in _reads(operation) if key == change.key]
    if change.is_element:
        return any(isinstance(value, tuple) and change.value in value for value in values)
    return change.value in values


def _accesses(transaction: Any) -> list[tuple[Value, ...]]:
    """Leaves out whatever is not [verb, key, value], because a user's `txn` may have any form."""
    if not isinstance(transaction, list | tuple):
        return []
    return [frozen(access) for access in transaction if _has_length(access, 3)]


def _has_length(value: Any, length: int) -> bool:
    return isinstance(value, list | tuple) and len(value) == length


def _without_version(value: Any) -> Value:
    is_versioned = isinstance(value, dict) and value.keys() == {"value", "version"}
    return frozen(value["value"] if is_versioned else value)


def _end(operation: OpPair) -> float:
    """An operation with an unknown outcome may take effect at any later time."""
    return operation.end if operation.outcome == "ok" and operation.end is not None else inf


# The sentences ------------------------------------------------------------------------------------------


def _outcome(unknown: UnknownWrite, history: list[Op], said: str) -> str:
    """Names the faults of the write's node, unless they are in `said`. A fault that began after the value had
    been read cannot have made that read dirty, so it is left out."""
    write = unknown.write
    faults = FaultTimeline(history).begun_before(_end(unknown.seen))
    situation = faults.situation(write.server, write)
    comes = "comes" if unknown.is_certain else "may come"
    text = f"{show(unknown.value)} {comes} from the {_noun(write)} of process {write.process}"
    text += at_server(write.server, write.roams)
    if situation and situation not in said:
        text += f" ({situation})"
    text += ", whose outcome is unknown"
    if write.completion is None:
        return f"{text} (it got no response)"
    return text if write.error is None else f"{text} ({str(write.error)[:ERROR_CHARS_MAX]})"


def _explanations(unknown: UnknownWrite) -> str:
    dirty = f"either it was rolled back, and {_read(unknown.seen)} was dirty"
    if unknown.missed is None:
        return f"{dirty}, or it committed, and then the transactions contradict each other"
    if unknown.missed is unknown.seen:
        return f"{dirty}, or it committed, and that read has missed a part of it"
    lost = f"{dirty}, or it took effect, and then it was lost"
    return lost if unknown.missed.f in ("send", *WRITES) else f"{lost} or {_read(unknown.missed)} was stale"


def _read(operation: OpPair) -> str:
    """`the read of process 3 at 14.204 s`"""
    time = -1 if operation.completion is None else operation.completion.time
    when = f"event {operation.end}" if time < 0 else f"{time / 1e9:.3f} s"
    read = f"read in the {_noun(operation)}" if operation.f in (CAS, "txn", "increment") else "read"
    return f"the {read} of process {operation.process} at {when}"


def _noun(operation: OpPair) -> str:
    return "transaction" if operation.f == "txn" else operation.f
