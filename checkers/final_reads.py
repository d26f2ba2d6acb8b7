"""Checks that all clients read the same values at the end of a run.

The *final reads* of a key began after its changes and all faults had ended and, if its copies were compared
since, after they were found equal. If some reads are marked as final, earlier ones do not count. No change is
outstanding then, so all clients should read one value. But an indeterminate change may still take effect at
any later time, on some replicas before others. Reads may differ as far as such changes explain.

Not judged: whether the value is correct. Other checkers of the workload do that, many of them by the last
read alone.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from itertools import combinations
from typing import Any

from stormcellar.checkers.accounting import Scope
from stormcellar.checkers.convergence import COPIES, all_equal, value_after
from stormcellar.checkers.history import NEMESIS, Op, OpPair, pair
from stormcellar.checkers.models import Value, frozen
from stormcellar.checkers.operations import READS, SHOWN, counted, counterexample, describe, some_keys
from stormcellar.checkers.remedies import FINAL_READS
from stormcellar.checkers.shapes import ANYTHING, MapOf, demand_answer
from stormcellar.checkers.verdict import Status, Verdict

Explains = Callable[[Value, Value, Sequence[OpPair]], bool]
"""Whether two reads may return these values because of these indeterminate changes."""


def by_writes(one: Value, other: Value, changes: Sequence[OpPair]) -> bool:
    """For a register: a change replaces the value."""
    written = [value_after(change) for change in changes]
    return one in written or other in written


def by_sums(one: Value, other: Value, changes: Sequence[OpPair]) -> bool:
    """For a counter: a change adds its value, or 1."""
    if not isinstance(one, int) or not isinstance(other, int):
        return False
    amounts = [1 if change.invoke.value is None else abs(change.invoke.value) for change in changes]
    return bool(abs(one - other) <= sum(amounts))


def by_elements(one: Value, other: Value, changes: Sequence[OpPair]) -> bool:
    """For a set, read as a list: a change concerns one element."""
    if not isinstance(one, tuple) or not isinstance(other, tuple):
        return False
    return set(one) ^ set(other) <= {frozen(change.invoke.value) for change in changes}


@dataclass(slots=True)
class KeyHistory:
    """`over`: the end of the last change, or -1; `open`: the indeterminate changes. `snapshots` of all copies
    and `reads` are by invocation, with those that failed."""

    over: int = -1
    open: list[OpPair] = field(default_factory=list)
    snapshots: list[OpPair] = field(default_factory=list)
    reads: list[OpPair] = field(default_factory=list)


@dataclass
class FinalReads:
    """A `Checker`. Operations, by key: `read` or `get`, and `copies` ({node: value}); all others are changes.
    `agree`: reads are compared; otherwise they only have to exist. `explains`: compares reads of keys with
    indeterminate changes; without it they are not compared. `of`: the part of a read's value that is
    compared.

    Invalid: two final reads of a key differ without an explanation. Unknown: a changed key has no final read;
    if they are not `needed`, only when one was attempted through every node, because a shrunk schedule
    may lack them, and `unread.py` counts them in any other run. Vacuous: no key was changed and
    read.

    `details`: the number of changed `keys` and of final `reads`; `readers`: the number of processes with a
    successful read; `unanswered`: the processes without a successful read of some key that they tried;
    `open`: the number of keys with indeterminate changes; `differ`: the keys with differing reads, with the
    `operations` that show it.
    """

    name = "last-reads"
    scope = Scope((*READS, COPIES), for_any_data=True)

    agree: bool = True
    explains: Explains | None = None
    of: Callable[[Any], Value] = frozen
    needed: bool = True

    def check(self, history: list[Op]) -> Verdict:
        keys = {key: one for key, one in _by_key(history).items() if one.over >= 0}
        faults_end = max([place for place, op in enumerate(history) if op.process == NEMESIS], default=-1)
        attempts = {key: _final(one, faults_end) for key, one in keys.items()}
        final = {key: [read for read in reads if read.outcome == "ok"] for key, reads in attempts.items()}
        nodes = {op.node for op in history if op.process != NEMESIS and op.type == "invoke"}
        unread = [
            key
            for key, reads in final.items()
            if not reads and (self.needed or nodes <= {read.node for read in attempts[key]})
        ]
        differ = {key: both for key, reads in final.items() if (both := self._differing(keys[key], reads))}
        details: dict[str, Any] = {
            "keys": len(keys),
            "reads": sum(map(len, final.values())),
            "readers": len({read.process for reads in final.values() for read in reads}),
            "unanswered": sorted(
                {process for key in keys for process in _readers(attempts[key]) - _readers(final[key])},
                key=lambda process: (isinstance(process, str), process),
            ),
            "open": sum(bool(key_history.open) for key_history in keys.values()),
            "differ": list(differ),
        }
        if differ:
            one, other = next(iter(differ.values()))
            details["operations"] = counterexample(
                [read for both in list(differ.values())[:SHOWN] for read in both]
            )
            text = (
                f"the final reads of {some_keys(list(differ))} differ: {describe(one)}, but {describe(other)}"
            )
            return Verdict(self.name, Status.INVALID, text, details)
        if not any(key_history.reads for key_history in keys.values()):
            return Verdict(self.name, Status.VACUOUS, "no key was both changed and read", details)
        if unread:
            text = f"no client read {some_keys(unread)} after the last change"
            return Verdict(self.name, Status.UNKNOWN, f"{text}; {FINAL_READS}", details)
        if skipped := sum(not reads for reads in final.values()):
            text = f"the run ended before the final reads of {skipped:,} of {counted(len(keys), 'key')}"
            return Verdict(self.name, Status.VALID, text, details)
        return Verdict(self.name, Status.VALID, self._summary(details), details)

    def _differing(self, one: KeyHistory, reads: Sequence[OpPair]) -> tuple[OpPair, OpPair] | None:
        """The first two reads that differ without an explanation."""
        if not self.agree or (one.open and self.explains is None):
            return None
        firsts: dict[Value, OpPair] = {}
        for read in reads:
            firsts.setdefault(self.of(read.answer), read)
        for (a, first), (b, second) in combinations(firsts.items(), 2):
            if not one.open or self.explains is None or not self.explains(a, b, one.open):
                return first, second
        return None

    def _summary(self, details: dict[str, Any]) -> str:
        text = f"{details['readers']:,} clients read all {details['keys']:,} keys at the end"
        if details["unanswered"]:
            text = (
                f"{details['readers']:,} clients together read all {details['keys']:,} keys at the end "
                f"({len(details['unanswered']):,} of the clients could not read some keys)"
            )
        if not self.agree:
            return f"{text}; their values are not compared here"
        if not details["open"]:
            return f"{text} and saw the same values"
        unclear = f"{details['open']:,} key{'s' * (details['open'] != 1)}"
        if self.explains is not None:
            return (
                f"{text} and saw the same values, allowing for changes with an unknown outcome on {unclear}"
            )
        return (
            f"{text} and saw the same values for {details['keys'] - details['open']:,} of them; the rest "
            "could not be compared, because of changes with an unknown outcome"
        )


def _readers(reads: Sequence[OpPair]) -> set[int | str]:
    return {read.process for read in reads}


def _by_key(history: Sequence[Op]) -> dict[str | None, KeyHistory]:
    found: dict[str | None, KeyHistory] = {}
    for operation in pair(history):
        one = found.setdefault(operation.key, KeyHistory())
        if operation.f == COPIES:
            one.snapshots.append(operation)
        elif operation.f in READS:
            one.reads.append(operation)
        elif operation.outcome != "fail":
            if operation.outcome == "info":
                one.open.append(operation)
            one.over = max(one.over, operation.end or operation.start)
    return found


def _final(one: KeyHistory, faults_end: int) -> list[OpPair]:
    """The final reads, with those that failed."""
    since = max(one.over, faults_end)
    if marked := [read for read in one.reads if read.invoke.final is True and read.start > since]:
        return [read for read in one.reads if read.start >= marked[0].start]
    snapshots = [snapshot for snapshot in one.snapshots if snapshot.start > since]
    if snapshots:
        answered = [snapshot for snapshot in snapshots if snapshot.outcome == "ok"]
        for snapshot in answered:
            demand_answer(snapshot, MapOf("copy", ANYTHING))
        equal = [snapshot for snapshot in answered if all_equal(snapshot.answer)]
        if not equal:
            return []
        since = equal[0].end or 0
    return [read for read in one.reads if read.start > since]
