"""Notices that another tool's history ends before its final reads, or in the middle of them.

Sets, broadcasts and queues are tested by reading them at the end, and so is anything whose reads are marked
as final. Plain registers, counters and transactions promise no such reads, and the checker of logs counts
its unpolled messages by itself.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final

from msgspec.structs import replace

from stormcellar.checkers.convergence import COPIES
from stormcellar.checkers.history import Op, OpPair, pair
from stormcellar.checkers.kinds import each_kind
from stormcellar.checkers.operations import READS, counted, keys_of
from stormcellar.checkers.queues import TotalQueue
from stormcellar.checkers.transactions.accesses import TXN
from stormcellar.checkers.unread import NAME, Key, find_unread, key_changed_by, key_shown_by, keys_in_steps
from stormcellar.checkers.verdict import Status, Verdict

ADDS: Final = ("add", "broadcast")
OF_QUEUES: Final = frozenset({"enqueue", "dequeue"})
CONVERGING: Final = frozenset({"broadcast", "set-full-eventual"})
"""The checkers for which an element that the last read lacks is lost, although it may only be late."""


def with_ending(verdict: Verdict, history: list[Op], checker: str | None, asks_for_model: bool) -> Verdict:
    """Makes the verdict of this `checker` unknown if something remains unread. If the user `asks_for_model`,
    the question is only about consistency, so only reads that are marked as final can be missing."""
    may_be_late = checker in CONVERGING and [each.kinds for each in each_kind(verdict)] == [("lost",)]
    if verdict.status is Status.INVALID and not may_be_late:
        return verdict
    operations = pair(history)
    unread = _of_marked_reads(history, operations)
    if unread is None and not asks_for_model:
        unread = _of_containers(history, {operation.f for operation in operations})
    if unread is None:
        return verdict
    summary = f"{unread.summary}; so far, {verdict.summary}"
    return replace(
        verdict,
        status=Status.UNKNOWN,
        summary=summary,
        details=verdict.details | {NAME: unread.details["unread"]},
    )


def _of_containers(history: list[Op], kinds: Collection[str]) -> Verdict | None:
    if OF_QUEUES.issuperset(kinds):
        drained = TotalQueue().check(history)
        left = {"unread": drained.details["left"]}
        return replace(drained, details=left) if drained.status is Status.UNKNOWN else None
    if not {*ADDS, *READS, COPIES}.issuperset(kinds):
        return None
    unread = find_unread(history, key_changed_by(*ADDS), key_shown_by(*READS, COPIES), is_foreign=True)
    return None if unread is None else unread.verdict


def _of_marked_reads(history: list[Op], operations: Sequence[OpPair]) -> Verdict | None:
    marked = [operation for operation in operations if operation.invoke.final is True]
    if any(map(_is_read, marked)):
        unread = find_unread(history, _changes, _shows, is_foreign=True)
        if unread is not None:
            return unread.verdict
    if unfinished := sum(operation.completion is None for operation in marked):
        summary = (
            f"the history ends during {counted(unfinished, 'final operation')}, so a loss would have gone "
            "unnoticed; to get a verdict, let the test continue until it has read everything"
        )
        return Verdict(NAME, Status.UNKNOWN, summary, {"unread": unfinished})
    return None


def _is_read(operation: OpPair) -> bool:
    if operation.f == TXN:
        return bool(keys_of(operation)) and all(step[0] == "r" for step in operation.invoke.value)
    return operation.f in READS


def _changes(op: Op) -> list[Key]:
    if op.f == TXN:
        return keys_in_steps(op, "w", "append")
    return [] if op.f in (*READS, COPIES) else [op.key]


def _shows(operation: OpPair, keys: Collection[Key]) -> Collection[Key]:
    """A read without a key shows everything, as that of a bank does."""
    if not (operation.invoke.final and _is_read(operation)):
        return ()
    return keys_of(operation) or keys
