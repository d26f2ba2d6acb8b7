"""Checks sets that only grow by a read at the end: are all acknowledged elements there, and no others?

Jepsen's `set`. `checkers/set_full.py` judges reads at any time, element by element.

Operations, by key: `add` of an element that is added once, and `read`, which returns the elements, in any
order. `copies` are ignored.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from stormcellar.checkers.accounting import Scope
from stormcellar.checkers.convergence import COPIES
from stormcellar.checkers.history import NEMESIS, HistoryError, Op, OpPair, pair
from stormcellar.checkers.kinds import BY_KIND, by_kind
from stormcellar.checkers.losses import earliest, first_missing, lost_by_node, where_lost
from stormcellar.checkers.models import Value, frozen, show
from stormcellar.checkers.operations import (
    SHOWN,
    counted,
    key_name,
    last_end,
    operation_details,
    refuse_others,
    some,
    some_keys,
    with_losses,
)
from stormcellar.checkers.remedies import FINAL_READS
from stormcellar.checkers.verdict import FIRST_SHOWN, Status, Verdict

Evidence = tuple[Value, OpPair]
"""An element, and the read that shows a violation about it."""


@dataclass(slots=True)
class OneSet:
    """The operations of one key: `adds` that may have happened, by element, and the elements of those that
    `failed`; the successful `reads`, by invocation."""

    adds: dict[Value, OpPair] = field(default_factory=dict)
    failed: set[Value] = field(default_factory=set)
    reads: list[OpPair] = field(default_factory=list)

    def unexpected(self, element: Value, read: OpPair) -> bool:
        """Whether no client can have added it by the end of `read`."""
        add = self.adds.get(element)
        return add is None or add.start > (read.end or 0)


def faults_end(history: Sequence[Op]) -> int:
    """The position of the nemesis' last event, or -1."""
    return max([place for place, op in enumerate(history) if op.process == NEMESIS], default=-1)


def last_reads(one: OneSet, since: int) -> list[OpPair]:
    """The last read at each node, if several nodes were read. A read only counts if it began after all
    acknowledged adds and after the position `since`, because its node may have lost an element later."""
    since = max(since, last_end(one.adds.values()))
    last_at = {read.server: read for read in one.reads if read.start > since}
    return [] if len(last_at) < 2 or None in last_at else list(last_at.values())


def held_elsewhere(one: OneSet, since: int) -> dict[Value, OpPair]:
    """The elements that the last read lacks, but another of the `last_reads` has, each with that read. They
    are not lost."""
    present = elements_of(one.reads[-1]) if one.reads else frozenset()
    return {element: read for read in last_reads(one, since) for element in elements_of(read) - present}


def missing_at_end(one: OneSet) -> list[Value] | None:
    """The acknowledged elements that the last read lacks. It is None if no read came late enough to tell."""
    if not one.reads:
        return None
    last, present = one.reads[-1], elements_of(one.reads[-1])
    missing = [element for element, add in one.adds.items() if add.outcome == "ok" and element not in present]
    return None if missing and last.start < last_end(one.adds.values()) else missing


def lost_adds(history: Sequence[Op]) -> list[OpPair] | None:
    """The acknowledged adds whose elements no node has in the end. It is None if a set was not read then, or
    if only some nodes have an acknowledged element, as a deposed leader may before it is rewound."""
    lost, healed = list[OpPair](), faults_end(history)
    for one in sets_of(history).values():
        acknowledged = {element for element, add in one.adds.items() if add.outcome == "ok"}
        if not acknowledged:
            continue
        missing = missing_at_end(one)
        lacking = {frozenset(acknowledged - elements_of(read)) for read in last_reads(one, healed)}
        if missing is None or len(lacking) > 1:
            return None
        lost += [one.adds[element] for element in missing]
    return lost


def sets_of(history: Iterable[Op]) -> dict[str | None, OneSet]:
    """HistoryError for other operations, an element that is added twice, and a read that returned something
    else than a list."""
    found: dict[str | None, OneSet] = {}
    operations = pair(history)
    for operation in operations:
        f = operation.f
        if f not in ("add", "read"):
            continue
        one = found.setdefault(operation.key, OneSet())
        if f == "read":
            if operation.outcome == "ok":
                _elements(operation)
                one.reads.append(operation)
            continue
        element = frozen(operation.invoke.value)
        if operation.outcome == "fail":
            one.failed.add(element)
            continue
        if element in one.adds:
            raise HistoryError(
                f"event {operation.start}: {show(element)} is added again, as at event "
                f"{one.adds[element].start}; elements of a set must be unique"
            )
        one.adds[element] = operation
    refuse_others(operations, found, "a set", ("add", "read", COPIES))
    return found


def elements_of(read: OpPair) -> set[Value]:
    """The distinct elements that a read returned."""
    elements = _elements(read)
    try:
        distinct = set(elements)
    except TypeError:
        return set(frozen(elements))
    if (0 in distinct or 1 in distinct) and bool in map(type, elements):
        return set(frozen(elements))
    return distinct


def duplicates(read: OpPair) -> list[Value]:
    """The elements that a read returned more than once."""
    seen: set[Value] = set()
    again: dict[Value, None] = {}
    for element in frozen(_elements(read)):
        if element in seen:
            again[element] = None
        seen.add(element)
    return list(again)


def _elements(read: OpPair) -> Sequence[Any]:
    value = read.answer
    if value is None:
        return ()
    if not isinstance(value, (list, tuple)):
        shown = show(frozen(value))
        raise HistoryError(f"event {read.end}: a read of a set must return a list, not {shown}")
    return value


def where_elements_lost(adds: Sequence[OpPair], sets: Mapping[str | None, OneSet], history: list[Op]) -> str:
    """As `where_lost`, for the adds of lost elements."""
    add = earliest(adds)
    return where_lost(adds, _first_missing(add, sets), history, frozen(add.invoke.value))


def when_elements_lost(adds: Sequence[OpPair], sets: Mapping[str | None, OneSet]) -> dict[str, Any]:
    """The `details` that date the loss of these adds by the read that `where_elements_lost` names."""
    read = _first_missing(earliest(adds), sets) if adds else None
    if read is None or read.completion is None or read.completion.time < 0:
        return {}
    return {FIRST_SHOWN: {"lost": read.completion.time / 1e9}}


def _first_missing(add: OpPair, sets: Mapping[str | None, OneSet]) -> OpPair | None:
    element = frozen(add.invoke.value)
    return first_missing(((read, element in elements_of(read)) for read in sets[add.key].reads), add)


def read_details(read: OpPair) -> dict[str, Any]:
    """`operation_details`, with the number of elements in place of all elements."""
    return operation_details(read) | {"value": f"{len(_elements(read)):,} elements"}


@dataclass
class SetAtEnd:
    """A `Checker` of the last read of each key, if it began after all acknowledged adds had ended, or has all
    of their elements. `checkers/final_reads.py` compares the reads of all clients. `keeps_acknowledged`: the
    store promises to keep acknowledged elements; without it, missing ones are only counted.

    An element that another node still returns is not lost, but the last read is `stale`. That is invalid,
    too. With `reads_are_compared`, it is unknown here and left to the checker that compares the nodes, so
    that the cause does not depend on which node responds last.

    Invalid: an acknowledged element is `lost`, or one is `unexpected` (no client added it, or its add
    failed). Unknown: a key with acknowledged elements has no such read. Vacuous: no add was acknowledged.

    `details`, numbers of elements: `attempted`, `acknowledged`, `present`, `lost`, `unexpected` and
    `recovered` (present, though never acknowledged); `examples`, `operations` of the counterexample,
    `lost_by_node`, `first_shown_s`.
    """

    name = "set"
    scope = Scope(("add", "read"), harmless=(COPIES,))

    keeps_acknowledged: bool = True
    reads_are_compared: bool = False

    def check(self, history: list[Op]) -> Verdict:
        counts = dict.fromkeys(("attempted", "acknowledged", "present", "lost", "unexpected", "recovered"), 0)
        lost: list[Evidence] = []
        unexpected: list[Evidence] = []
        adds: list[OpPair] = []
        unread: list[str | None] = []
        stale: list[tuple[OpPair, OpPair, list[Value]]] = []
        sets, healed = sets_of(history), faults_end(history)
        for key, one in sets.items():
            acknowledged = {element: add for element, add in one.adds.items() if add.outcome == "ok"}
            counts["attempted"] += len(one.adds) + len(one.failed)
            counts["acknowledged"] += len(acknowledged)
            if (missing := missing_at_end(one)) is None:
                unread += [key] * bool(acknowledged)
                continue
            last = one.reads[-1]
            present = elements_of(last)
            counts["present"] += len(present)
            counts["recovered"] += sum(e in present for e in one.adds if e not in acknowledged)
            elsewhere = held_elsewhere(one, healed) if missing else {}
            if held := [element for element in missing if element in elsewhere]:
                other = elsewhere[held[0]]
                stale.append((last, other, [element for element in held if elsewhere[element] is other]))
                missing = [element for element in missing if element not in elsewhere]
            lost += [(element, last) for element in missing]
            adds += [acknowledged[element] for element in missing]
            unexpected += [(element, last) for element in present if one.unexpected(element, last)]
        counts["lost"], counts["unexpected"] = len(lost), len(unexpected)
        where = where_elements_lost(adds, sets, history) if adds and self.keeps_acknowledged else ""
        verdict = self._verdict(counts, lost, unexpected, adds, unread, where)
        if where:
            verdict.details.update(when_elements_lost(adds, sets))
        return self._with_stale(verdict, *stale[0]) if stale and self.keeps_acknowledged else verdict

    def _with_stale(self, verdict: Verdict, read: OpPair, other: OpPair, elements: list[Value]) -> Verdict:
        where = f"by a client of {read.server}" if read.roams else f"at {read.server}"
        still = f"a client of {other.server} still reads" if other.roams else f"{other.server} still returns"
        text = f"the last read of {key_name(read.key)} {where} lacks {some(elements)}, which {still}"
        is_invalid, details = verdict.status is Status.INVALID, verdict.details
        if self.reads_are_compared:
            return verdict if is_invalid else Verdict(self.name, Status.UNKNOWN, text, details)
        details = details | {
            "examples": details["examples"] | {"stale": elements[:SHOWN]},
            "operations": details.get("operations") or [read_details(other), read_details(read)],
            BY_KIND: details.get(BY_KIND, {}) | by_kind({"stale": text})[BY_KIND],
        }
        return Verdict(
            self.name, Status.INVALID, f"{verdict.summary}; {text}" if is_invalid else text, details
        )

    def _verdict(
        self,
        counts: dict[str, int],
        lost: list[Evidence],
        unexpected: list[Evidence],
        adds: list[OpPair],
        unread: list[str | None],
        where: str,
    ) -> Verdict:
        missing = [element for element, _ in lost]
        odd = [element for element, _ in unexpected]
        details: dict[str, Any] = {**counts, "examples": {"lost": missing[:SHOWN], "unexpected": odd[:SHOWN]}}
        acknowledged = f"{counts['acknowledged']:,} acknowledged elements"
        text = f"{len(missing):,} of {acknowledged} are missing: {some(missing)}"
        if odd or (missing and self.keeps_acknowledged):
            reads = {read.start: read for _, read in [*lost[:SHOWN], *unexpected[:SHOWN]]}
            details["operations"] = [*with_losses(adds[:SHOWN], adds), *map(read_details, reads.values())]
            details |= lost_by_node(adds if where else ())
            wrong = {"lost": text + where} if missing else {}
            if odd:
                elements = counted(len(odd), "element")
                wrong["unexpected"] = f"no client added {elements} that reads returned: {some(odd)}"
            summary = "; ".join(wrong.values())
            if not self.keeps_acknowledged:
                wrong.pop("lost", None)
            return Verdict(self.name, Status.INVALID, summary, details | by_kind(wrong))
        if unread:
            text = f"no client read {some_keys(unread)} after the last acknowledged add"
            return Verdict(self.name, Status.UNKNOWN, f"{text}; {FINAL_READS}", details)
        if not counts["acknowledged"]:
            return Verdict(self.name, Status.VACUOUS, "no add was acknowledged", details)
        if missing:
            text += ", which is allowed here"
        else:
            text = f"all {acknowledged} are present"
        if counts["recovered"]:
            text += f", and {counts['recovered']:,} that were never acknowledged"
        return Verdict(self.name, Status.VALID, text, details)
