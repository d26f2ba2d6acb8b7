"""Checks numbers that count operations: the sums that increments return, and tallies of streams."""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator
from math import inf
from typing import Any, Final

from stormcellar.checkers.accounting import Scope
from stormcellar.checkers.history import Op, OpPair, pair
from stormcellar.checkers.operations import describe_as, refuse_others
from stormcellar.checkers.shapes import AMOUNT, NUMBER, TEXT, Either, Fields, Row, demand_answer
from stormcellar.checkers.verdict import Verdict
from stormcellar.checkers.violations import Violation, judged

_TALLY: Final = Either(Row({"count": AMOUNT, "sum": NUMBER}), TEXT)
"""A text says why a stream cannot be read."""


class Counted:
    """The operations that add one to a key and return its count, without those that failed."""

    def __init__(self, operations: Iterable[OpPair]) -> None:
        self.operations = [each for each in operations if each.outcome != "fail"]
        self.acknowledged = [each for each in self.operations if each.outcome == "ok"]
        for operation in self.acknowledged:
            demand_answer(operation, NUMBER)
        self._starts = [each.start for each in self.operations]

    def at_least(self, position: float) -> int:
        """The highest count that had been returned before this position of the history."""
        return max([_result(each) for each in self.acknowledged if (each.end or 0) < position], default=0)

    def at_most(self, position: int) -> int:
        return bisect_left(self._starts, position)


def _counted(operations: list[OpPair], f: str) -> dict[str | None, Counted]:
    by_key = defaultdict(list)
    for operation in operations:
        if operation.f == f:
            by_key[operation.key].append(operation)
    return {key: Counted(some) for key, some in by_key.items()}


class Increments:
    """A `Checker` of the operation `incr`, which adds 1 to its key and returns the sum."""

    name = "increments"
    scope = Scope(("incr",))

    def check(self, history: list[Op]) -> Verdict:
        operations = pair(history)
        refuse_others(operations, (), "a number", self.scope.judged)
        keys = _counted(operations, "incr").values()
        found = [violation for counted in keys for violation in self._violations(counted)]
        count = sum([len(counted.acknowledged) for counted in keys])
        return judged(self.name, found, count, "increments returned the next number")

    def _violations(self, counted: Counted) -> Iterator[Violation]:
        first: dict[int, OpPair] = {}
        for incr in counted.acknowledged:
            total = _result(incr)
            if first.setdefault(total, incr) is not incr:
                yield Violation("same-sum", f"two increments returned {total}", [first[total], incr])
            elif total <= (least := counted.at_least(incr.start)):
                yield Violation("lost-increment", f"{total} was returned after {least}", [incr])
            elif total > (most := counted.at_most(incr.end or 0)):
                yield Violation("repeated-increment", f"{total} was returned after {most} attempts", [incr])


class Tallies:
    """A `Checker` of read models and backups of streams.

    `append` returns the version of its event. `project`, `rebuild` and `restore` have a prefix as their key,
    and return `[number of events, sum of their versions]` for each stream with it. So an event that is
    missing or there twice shows in the sum. A tally must include the events from before its operation, or
    from before a rebuild that may have replaced the model meanwhile."""

    name = "tallies"
    scope = Scope(("append", "project", "rebuild", "restore"))

    def check(self, history: list[Op]) -> Verdict:
        operations = pair(history)
        refuse_others(operations, (), "read models", self.scope.judged)
        streams = _counted(operations, "append")
        rebuilds = [each for each in operations if each.f == "rebuild"]
        tallies = [
            each
            for each in operations
            if each.f in ("project", "rebuild", "restore") and each.outcome == "ok"
        ]
        found = []
        for tally in tallies:
            demand_answer(tally, Fields({}))
            others = [each.start for each in rebuilds if each.key == tally.key and _end(each) > tally.start]
            for stream, counted in streams.items():
                if (stream or "").startswith(tally.key or ""):
                    demand_answer(tally, Fields({}, {stream: _TALLY}))
                    row = _result(tally).get(stream, [0, 0])
                    least, most = (
                        counted.at_least(min([tally.start, *others])),
                        counted.at_most(tally.end or 0),
                    )
                    found += [
                        Violation(kind, f"{stream} {text}", [tally])
                        for kind, text in _faults(row, least, most)
                    ]
        return judged(self.name, found, len(tallies), "tallies have each event once", _in_words)


def _in_words(tally: OpPair) -> str:
    did = {"project": "read the model", "rebuild": "rebuilt the model", "restore": "restored a backup"}
    return describe_as(tally, f"{did[tally.f]} of {tally.key or 'all streams'}")


def _faults(row: Any, least: int, most: int) -> Iterator[tuple[str, str]]:
    if isinstance(row, str):
        yield "unreadable", f"cannot be read: {row}"
        return
    count, total = row
    if total != count * (count + 1) // 2:
        yield "wrong-events", f"has {count} events, but not those with the versions 1 to {count}"
    elif count < least:
        yield "missing-events", f"has {count} events, although {least} had been acknowledged"
    elif count > most:
        yield "extra-events", f"has {count} events after {most} attempts"


def _result(operation: OpPair) -> Any:
    assert operation.completion is not None
    return operation.completion.value


def _end(operation: OpPair) -> float:
    """A rebuild counts as a read, so even one that failed may take effect later."""
    return operation.end or 0 if operation.outcome == "ok" else inf
