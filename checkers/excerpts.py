"""Checks the middle of a history, as a bug report has it.

Whatever the excerpt reads and does not write was written by an operation before its first line. That one may
even have been in progress still, so each such value gets a write with an unknown outcome in front of the
excerpt. That is the mildest beginning: if a checker rejects it, it rejects every beginning that does not
write the excerpt's own values once more. For other objects, such as locks and queues, an earlier operation
that was still in progress can explain almost anything, so a violation there is not proved.

Explanations show the added writes under a process like `earlier-1`, and their event numbers include them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from stormcellar.checkers.choice import Choice
from stormcellar.checkers.history import Op, OpPair, pair
from stormcellar.checkers.models import EtcdWithOthers, Value, frozen, show
from stormcellar.checkers.models import transactions as accesses
from stormcellar.checkers.operations import CAS, READS, WRITES, counted
from stormcellar.checkers.registry import OF_REGISTERS
from stormcellar.checkers.transactions.accesses import TXN, is_transaction
from stormcellar.checkers.verdict import Status, Verdict

EARLIER: Final = "earlier-"
"""The prefix of the processes that stand for the operations before the first line."""
ANY_VALUE: Final = "some earlier value"

_NEED_NO_BEGINNING: Final = (
    *("bank", "bank-overdrafts", "echo", "long-fork", "streams", "unique-ids", "write-skew"),
    EtcdWithOthers.name,
)
_UNSEEN_OPERATIONS: Final = "operations that began before its first line may explain that"


class Beginning(NamedTuple):
    """The invocations of the `writes` that an excerpt needs before its first line. A `doubt` says why a
    violation after them is not proved. Without one, it may rest on an `assumption`."""

    writes: Sequence[Op] = ()
    doubt: str = ""
    assumption: str = ""

    def before(self, history: Sequence[Op]) -> list[Op]:
        """The history after these writes, whose outcomes are unknown."""
        time = history[0].time if history else -1
        begun = [replace(op, process=f"{EARLIER}{at}", time=time) for at, op in enumerate(self.writes, 1)]
        return [*begun, *(replace(op, type="info") for op in begun), *history]

    def applied_to(self, verdict: Verdict, begun_earlier: int) -> Verdict:
        """The verdict with what is true for every beginning. So many operations have `begun_earlier`."""
        facts = (
            [f"{counted(begun_earlier, 'operation')} began before the first line"] if begun_earlier else []
        )
        if self.writes:
            facts.append(f"{counted(len(self.writes), 'earlier change')} must have led to what it shows")
        note = "checked as an excerpt" + (f": {', and '.join(facts)}" if facts else "")
        details = verdict.details | {
            "excerpt": {"begun_earlier": begun_earlier, "earlier_changes": len(self.writes)}
        }
        is_unproved = verdict.status is Status.INVALID and bool(self.doubt)
        if is_unproved:
            note = f"this is an excerpt, and {self.doubt}; to get a verdict, check the whole history"
            verdict = replace(verdict, status=Status.UNKNOWN, parts=())
        elif verdict.status is Status.INVALID and self.assumption:
            note += f"; this holds for every beginning {self.assumption}"
        if explanation := details.get("explanation"):
            details["explanation"] = [*explanation, note]
        summary = f"not proved: {verdict.summary}" if is_unproved else verdict.summary
        return replace(verdict, summary=f"{summary}; {note}", details=details)


def beginning_of(history: list[Op], choice: Choice, initial: Value = None) -> Beginning:
    """The beginning for the model or checker of that `choice`. Keys may have had the `initial` value."""
    name = choice.checker or str(choice.model).partition(":")[0]
    if name in _NEED_NO_BEGINNING:
        return Beginning()
    operations = pair(history)
    if name in _CHANGES:
        mildest = _mildest(list(_CHANGES[name](operations)), initial)
        has_others = any(operation.f in ("append", "delete", "remove") for operation in operations)
        return mildest._replace(doubt=_UNSEEN_OPERATIONS) if has_others else mildest
    if name in _INSERTIONS:
        return Beginning(list(_INSERTIONS[name](operations)), _UNSEEN_OPERATIONS)
    return Beginning(doubt=_UNSEEN_OPERATIONS)


def without_beginning(history: list[Op]) -> list[Op]:
    """Only the events of the file."""
    if not history or not str(history[0].process).startswith(EARLIER):
        return history
    return [op for op in history if not str(op.process).startswith(EARLIER)]


class _Use(NamedTuple):
    """An operation has written or seen the `value` of some `place`. If it has seen it, `write` is the
    invocation that would have put it there. `at` is the position at which a write began, or a read ended."""

    place: Value
    value: Value
    at: int
    write: Op | None = None


def _mildest(uses: Sequence[_Use], initial: Value) -> Beginning:
    """A write for each value that was seen before the excerpt can have written it."""
    first_writes: dict[tuple[Value, Value], int] = {}
    repeated = []
    for use in uses:
        if use.write is None:
            if (use.place, use.value) in first_writes or use.value is None:
                repeated.append(use.value)
            first_writes.setdefault((use.place, use.value), use.at)
    earlier: dict[tuple[Value, Value], Op] = {}
    for use in uses:
        first = first_writes.get((use.place, use.value))
        if use.write is not None and use.value not in (None, initial) and (first is None or use.at < first):
            earlier.setdefault((use.place, use.value), use.write)
            repeated += [] if first is None else [use.value]
    doubt = ""
    if repeated:
        doubt = f"values such as {show(repeated[0])} are written more than once, so {_UNSEEN_OPERATIONS}"
    return Beginning(list(earlier.values()), doubt, "that does not write one of these values once more")


def _of_registers(operations: Sequence[OpPair]) -> Iterator[_Use]:
    """A cas that may have succeeded has seen the value that it expects."""
    put = "put" if any(operation.f in ("get", "put") for operation in operations) else "write"

    def seen(operation: OpPair, value: Any) -> _Use:
        end = operation.start if operation.end is None else operation.end
        return _Use(operation.key, frozen(value), end, Op(f=put, key=operation.key, value=value))

    for operation in operations:
        value, has_failed = operation.value, operation.outcome == "fail"
        is_cas = operation.f == CAS and isinstance(value, list | tuple) and len(value) == 2
        if operation.f in READS and operation.outcome == "ok":
            yield seen(operation, operation.answer)
        elif operation.f in WRITES and not has_failed:
            yield _Use(operation.key, None if operation.f == "delete" else frozen(value), operation.start)
        elif is_cas and not has_failed:
            yield seen(operation, value[0])
            yield _Use(operation.key, frozen(value[1]), operation.start)
        elif is_cas and value[0] is None:
            yield seen(operation, ANY_VALUE)


def _of_transactions(operations: Sequence[OpPair]) -> Iterator[_Use]:
    """Each value has one writer, so even a failed or a later one rules out that it was written earlier."""
    transactions = [each for each in operations if each.f == TXN and is_transaction(each.value)]
    verbs = [verb for each in transactions for verb, _, _ in each.value]
    write = next((verb for verb in verbs if verb not in accesses.READS), None)
    for operation in transactions:
        for verb, key, value in operation.value:
            place = operation.key, frozen(key)
            if verb not in accesses.READS:
                yield _Use(place, frozen(value), -1)
            elif operation.outcome == "ok":
                is_list = isinstance(value, list | tuple) and write not in accesses.WRITES
                usual = _APPEND if is_list else _WRITE[verb]
                for item in value if is_list else [value]:
                    yield _Use(
                        place,
                        frozen(item),
                        0,
                        Op(f=TXN, key=operation.key, value=[[write or usual, key, item]]),
                    )


_APPEND: Final = ":append"
_WRITE: Final = {":r": ":w", "r": "w", ":read": ":write", "read": "write"}


def _of_sets(operations: Sequence[OpPair]) -> Iterator[_Use]:
    seen: set[tuple[str | None, Value]] = set()
    for operation in operations:
        key, answer = operation.key, operation.answer
        if operation.f == "add":
            yield _Use(key, frozen(operation.value), -1)
        elif operation.outcome == "ok" and isinstance(answer, list | tuple):
            is_found = operation.f == "contains" and len(answer) == 2 and answer[1]
            for element in answer if operation.f == "read" else answer[:1] if is_found else ():
                if (key, frozen(element)) not in seen:
                    seen.add((key, frozen(element)))
                    yield _Use(key, frozen(element), 0, Op(f="add", key=key, value=element))


def _insertions(insert: str, *removals: str) -> Callable[[Sequence[OpPair]], Iterator[Op]]:
    """For a collection, into which everything must have been put that was taken out."""

    def find(operations: Sequence[OpPair]) -> Iterator[Op]:
        inserted = {(each.key, frozen(each.value)) for each in operations if each.f == insert}
        for each in operations:
            if each.f in removals and each.outcome == "ok" and each.answer is not None:
                taken = each.answer if each.f == "drain" and isinstance(each.answer, list) else [each.answer]
                yield from (
                    Op(f=insert, key=each.key, value=value)
                    for value in taken
                    if (each.key, frozen(value)) not in inserted
                )

    return find


def _acquisitions(operations: Sequence[OpPair]) -> Iterator[Op]:
    """A process that begins by releasing a lock must have acquired it earlier."""
    first = {(each.key, each.process): each for each in reversed(operations) if each.outcome != "fail"}
    return (
        Op(f="acquire", key=each.key, value=each.invoke.value)
        for each in first.values()
        if each.f == "release"
    )


_CHANGES: Final[dict[str, Callable[[Sequence[OpPair]], Iterator[_Use]]]] = {
    **dict.fromkeys(("register", "cas-register", "kv", *OF_REGISTERS), _of_registers),
    **dict.fromkeys(("isolation", "multi-register", "list-append"), _of_transactions),
    **dict.fromkeys(("set", "set-full"), _of_sets),
}
"""The models and checkers for which the mildest beginning is known."""
_INSERTIONS: Final[dict[str, Callable[[Sequence[OpPair]], Iterator[Op]]]] = {
    **dict.fromkeys(("fifo-queue", "unordered-queue", "queue"), _insertions("enqueue", "dequeue", "drain")),
    **dict.fromkeys(("mutex", "owner-aware-mutex", "reentrant-mutex", "semaphore"), _acquisitions),
    "stack": _insertions("push", "pop"),
    "priority-queue": _insertions("insert", "delete-min"),
}
"""Those for which a plausible beginning is known, with which a correct excerpt is usually valid."""
