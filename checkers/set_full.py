"""Checks sets that only grow, element by element, by reads at any time.

The terms are those of Jepsen's `set-full`. An element is *known* from the end of its acknowledged add, or of
the first read that returned it. Consider the reads that began later, by invocation. The element is *stable*
if the last one returned it (from the last one without it on), *lost* if the last one did not, and *never
read* if there is none. A stable element that was missing from a read after it was known is *stale*. Where
stale reads are violations, an element also counts as stable if another node's final read has it.

The order is that of events; times only give latencies. Not judged: the order in which elements appeared,
which takes whole reads. `Linearizable(Set())` does that.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, Literal, NamedTuple, get_args

from stormcellar.checkers.history import Op, OpPair
from stormcellar.checkers.kinds import by_kind
from stormcellar.checkers.losses import lost_by_node
from stormcellar.checkers.models import Value
from stormcellar.checkers.operations import SHOWN, counted, operation_details, some
from stormcellar.checkers.remedies import FINAL_READS
from stormcellar.checkers.sets import (
    Evidence,
    OneSet,
    SetAtEnd,
    duplicates,
    elements_of,
    faults_end,
    held_elsewhere,
    read_details,
    sets_of,
    when_elements_lost,
    where_elements_lost,
)
from stormcellar.checkers.stats import quantile
from stormcellar.checkers.verdict import Status, Verdict

Demand = Literal["nothing", "eventual", "acknowledged", "linearizable"]
"""The elements that a read must return. `nothing`: none, but it may not return others than were added;
`eventual`: the last reads, all acknowledged ones; `acknowledged`: every read, those acknowledged before it
began; `linearizable`: also those that an earlier read returned."""
QUANTILES: Final = {"p0": 0.0, "p50": 0.5, "p95": 0.95, "p99": 0.99, "p100": 1.0}


class Fate(NamedTuple):
    """The history of one element. `known` and `acknowledged` are positions in the history (None: never);
    `known_ns` a time. `present` and `absent` are the last reads, by invocation, with it and without it."""

    key: str | None
    element: Value
    add: OpPair
    known: int | None
    known_ns: int
    present: OpPair | None
    absent: OpPair | None
    is_held_elsewhere: bool = False

    @property
    def acknowledged(self) -> int | None:
        return self.add.end if self.add.outcome == "ok" else None

    @property
    def stable(self) -> bool:
        if self.is_held_elsewhere:
            return True
        return self.present is not None and (self.absent is None or self.absent.start < self.present.start)

    @property
    def lost(self) -> bool:
        return not self.stable and self.missing_since(self.known)

    @property
    def stale(self) -> bool:
        return self.stable and self.missing_since(self.known)

    def missing_since(self, position: int | None) -> bool:
        """Whether it is missing from a read that began after that position."""
        return position is not None and self.absent is not None and self.absent.start > position

    def known_ms(self, read: OpPair | None) -> float:
        """The time for which it was known when `read` began."""
        return 0.0 if read is None else max(0, read.invoke.time - self.known_ns) / 1e6

    @property
    def stale_ms(self) -> float:
        return self.known_ms(self.absent)


class SetFull:
    """A `Checker`; operations as in `checkers/sets.py`.

    Invalid: an acknowledged element is lost, a read returned an element twice or one that no client can have
    added, or reads do not meet `demand` (at `linearizable`, an element that was only read must not be lost
    either; at `nothing`, any may). Unknown: an acknowledged element is `unread`. Vacuous: there are no adds
    or no reads, or no element was known before a read began.

    `details`, numbers: `attempted`, `acknowledged`, `reads`, `stable`, `lost`, `never_read`, `stale`,
    `recovered` (stable, though never acknowledged), `duplicated`, `unexpected`, `unread` (acknowledged after
    all reads had begun, and missing from the last one); `stable_ms` (from known to stable) and `lost_ms`
    (from known to the last read that returned it) with quantiles, `worst_stale`, and the `operations` of the
    counterexample.
    """

    name = "set-full"
    scope = SetAtEnd.scope

    def __init__(self, demand: Demand = "linearizable") -> None:
        if demand not in get_args(Demand):
            raise ValueError(f"demand is one of {', '.join(get_args(Demand))}, not {demand!r}")
        self._demand = demand

    def check(self, history: list[Op]) -> Verdict:
        fates: list[Fate] = []
        duplicated: list[Evidence] = []
        unexpected: list[Evidence] = []
        unread = attempted = reads = 0
        sets, healed = sets_of(history), faults_end(history)
        for key, one in sets.items():
            attempted += len(one.adds) + len(one.failed)
            reads += len(one.reads)
            own = _fates(key, one, duplicated, unexpected)
            if self._demand in ("acknowledged", "linearizable") and (held := held_elsewhere(one, healed)):
                own = [fate._replace(is_held_elsewhere=fate.element in held) for fate in own]
            fates += own
            last = one.reads[-1].start if one.reads else -1
            unread += sum((fate.acknowledged or -1) > last and not fate.stable for fate in own)
        counts = {
            "attempted": attempted,
            "acknowledged": sum(fate.acknowledged is not None for fate in fates),
            "reads": reads,
            "stable": sum(fate.stable for fate in fates),
            "lost": sum(fate.lost for fate in fates),
            "never_read": sum(not fate.stable and not fate.lost for fate in fates),
            "stale": sum(fate.stale for fate in fates),
            "recovered": sum(fate.stable and fate.acknowledged is None for fate in fates),
            "duplicated": len({element for element, _ in duplicated}),
            "unexpected": len({element for element, _ in unexpected}),
            "unread": unread,
        }
        worst = sorted([fate for fate in fates if fate.stale], key=lambda fate: -fate.stale_ms)[:SHOWN]
        details: dict[str, Any] = {
            **counts,
            "stable_ms": _quantiles([fate.stale_ms for fate in fates if fate.stable]),
            "lost_ms": _quantiles([fate.known_ms(fate.present) for fate in fates if fate.lost]),
            "worst_stale": [_stale_details(fate) for fate in worst],
        }
        lost = [fate.add for fate in fates if self._badly_lost(fate)]
        where = where_elements_lost(lost, sets, history) if lost else ""
        wrong, operations = self._violations(fates, duplicated, unexpected, where)
        if wrong:
            details |= {"operations": operations, **lost_by_node(lost), **when_elements_lost(lost, sets)}
            return Verdict(self.name, Status.INVALID, "; ".join(wrong.values()), details | by_kind(wrong))
        return self._verdict(counts, fates, details)

    def _violations(
        self, fates: Sequence[Fate], duplicated: list[Evidence], unexpected: list[Evidence], where: str
    ) -> tuple[dict[str, str], list[dict[str, Any]]]:
        """A clause for each kind of violation, and the operations that show them."""
        lost = [fate for fate in fates if self._badly_lost(fate)]
        stale = [fate for fate in fates if self._too_stale(fate)]
        elements = counted(len(lost), "element is", "elements are")
        wrong = {"lost": f"{elements} lost: {some([fate.element for fate in lost])}{where}"} if lost else {}
        operations = [operation for fate in [*lost[:SHOWN], *stale[:SHOWN]] for operation in _evidence(fate)]
        for kind, found, words in (
            ("duplicated", duplicated, "read twice"),
            ("unexpected", unexpected, "read that no client had added"),
        ):
            values = list(dict.fromkeys(element for element, _ in found))
            elements = counted(len(values), "element was", "elements were")
            if values:
                wrong[kind] = f"{elements} {words}: {some(values)}"
            operations += [read_details(read) | {"element": element} for element, read in found[:SHOWN]]
        if stale:
            worst = max(stale, key=lambda fate: fate.stale_ms)
            wrong["stale"] = (
                f"{counted(len(stale), 'element was', 'elements were')} missing from reads after being "
                f"acknowledged or read, {some([worst.element])} for {worst.stale_ms:.0f} ms"
            )
        distinct = {operation["start"]: operation for operation in operations}
        return wrong, [operation for _, operation in sorted(distinct.items())]

    def _verdict(self, counts: dict[str, int], fates: Sequence[Fate], details: dict[str, Any]) -> Verdict:
        if not counts["attempted"] or not counts["reads"]:
            return Verdict(self.name, Status.VACUOUS, "there are no adds, or no reads", details)
        if counts["unread"]:
            text = (
                f"{counts['unread']:,} elements were acknowledged after the last read of their set had begun"
            )
            return Verdict(self.name, Status.UNKNOWN, f"{text}; {FINAL_READS}", details)
        if not counts["stable"] and not counts["lost"]:
            text = "no element was acknowledged or read before another read began"
            return Verdict(self.name, Status.VACUOUS, text, details)
        text = f"all {counts['acknowledged']:,} acknowledged elements are present"
        lost = [fate.element for fate in fates if fate.lost and fate.acknowledged is not None]
        if lost:
            text = f"{len(lost):,} acknowledged elements are lost: {some(lost)}, which is allowed here"
        if counts["recovered"]:
            text += f", and {counts['recovered']:,} that were never acknowledged"
        if counts["stale"]:
            text += f"; {counts['stale']:,} were missing from reads at first, which is allowed here"
        return Verdict(self.name, Status.VALID, text, details)

    def _badly_lost(self, fate: Fate) -> bool:
        if not fate.lost or self._demand == "nothing":
            return False
        return self._demand == "linearizable" or fate.missing_since(fate.acknowledged)

    def _too_stale(self, fate: Fate) -> bool:
        if not fate.stable or self._demand in ("nothing", "eventual"):
            return False
        return fate.missing_since(fate.known if self._demand == "linearizable" else fate.acknowledged)


def _fates(
    key: str | None, one: OneSet, duplicated: list[Evidence], unexpected: list[Evidence]
) -> list[Fate]:
    """Element by element only for the differences between one read and the next."""
    seen = _first_seen(one.reads)
    unexpected += [(element, read) for element, read in seen.items() if one.unexpected(element, read)]
    current: set[Value] = set()
    present: dict[Value, OpPair] = {}
    absent: dict[Value, OpPair] = {}
    before: OpPair | None = None
    for read in one.reads:
        shown = elements_of(read)
        if read.answer is not None and len(read.answer) != len(shown):
            duplicated += [(element, read) for element in duplicates(read)]
        if before is not None:
            absent.update(dict.fromkeys(shown - current, before))
            present.update(dict.fromkeys(current - shown, before))
        current, before = shown, read
    fates = []
    for element, add in one.adds.items():
        if before is not None:
            (present if element in current else absent)[element] = before
        known, known_ns = _earliest(add if add.outcome == "ok" else None, seen.get(element))
        fates.append(Fate(key, element, add, known, known_ns, present.get(element), absent.get(element)))
    return fates


def _first_seen(reads: Sequence[OpPair]) -> dict[Value, OpPair]:
    """For each element, the read with it that ended first."""
    found: dict[Value, OpPair] = {}
    for read in sorted(reads, key=lambda read: read.end or 0):
        found.update(dict.fromkeys(elements_of(read).difference(found), read))
    return found


def _earliest(*operations: OpPair | None) -> tuple[int | None, int]:
    """The position and time of the first end."""
    ended = [(op.end, op.completion.time) for op in operations if op and op.completion and op.end is not None]
    return min(ended, default=(None, 0))


def _evidence(fate: Fate) -> list[dict[str, Any]]:
    """The add, and the last reads with the element and without it."""
    reads = [read for read in (fate.present, fate.absent) if read is not None]
    return [
        operation_details(fate.add) | ({"lost": True} if fate.lost else {}),
        *[read_details(read) | {"shows": read is fate.present, "element": fate.element} for read in reads],
    ]


def _stale_details(fate: Fate) -> dict[str, Any]:
    return {
        "key": fate.key,
        "element": fate.element,
        "stale_ms": round(fate.stale_ms, 3),
        "missing_from": None if fate.absent is None else read_details(fate.absent),
    }


def _quantiles(values: Sequence[float]) -> dict[str, float]:
    ordered = sorted(values)
    return {name: round(quantile(ordered, part), 3) for name, part in QUANTILES.items()} if ordered else {}
