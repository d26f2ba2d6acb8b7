"""Sets. Without removals: O(n log n) plus the size of the reads; reads are ordered by inclusion, and all
other calls by the elements that reads show. With removals, but without reads of the whole set: element by
element, if each is added and removed at most once. The terms are those of lifetimes.py.

*A set that only grows* has the operations `add`, `contains`, and a read of all elements, and an element may
be added more than once. The reads must be ordered by inclusion, or they conflict. Each element is added
between the last read without it and the first read with it, or after all reads. The calls of `contains` lie
on either side of its first add, and that add may be taken to be the one that started first. These constraints
form a partial order, so the earliest positions decide. A conflict consists of two calls and the read that
orders them, restricted to their elements.

*A set with removals* is decided if each element is added and removed at most once, and there are no reads of
all elements. The elements are then independent. For one element, let `a` be the position of its add, and `r`
that of its remove. The calls that found the element must lie between the two, and all others outside. So `a`
is at most the first end among the add and the calls that found the element, and `r` is at least the last
start among the remove and those calls. If these bounds allow one position for both, the algorithm uses it.
Otherwise it uses the latest `a` and the earliest `r`.

Removals together with reads of all elements, or with repeated adds or removes, are left to the search.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from stormcellar.checkers.linear.fast_paths.decision import Decision, with_unconstrained
from stormcellar.checkers.linear.problem import Call, by_start
from stormcellar.checkers.models import Model, Value
from stormcellar.checkers.models.sets import SHOWED


def set_of_elements(calls: Sequence[Call], model: Model) -> Decision | None:
    """Decides histories without removals, and those without reads of the whole set in which no element is
    added or removed twice."""
    silent = [call for call in calls if call.f == "contains" and call.value[1] is None]
    elements = _by_element(calls)
    reads = [call for call in calls if call.f == "read" and call.end is not None]
    if all(not element.removes for element in elements.values()):
        decision: Decision | None = _Growing(reads, elements).decide()
    else:
        decision = None if reads else _element_by_element(elements)
    if decision is None or decision.order is None:
        return decision
    saying_nothing = [(call.start, [call]) for call in silent if call.end is not None]
    return Decision(with_unconstrained(decision.order, saying_nothing))


@dataclass(slots=True)
class _Element:
    """The calls about one element."""

    adds: list[Call] = field(default_factory=list)
    removes: list[Call] = field(default_factory=list)
    found: list[Call] = field(default_factory=list)
    missed: list[Call] = field(default_factory=list)

    def all(self) -> list[Call]:
        return [*self.adds, *self.removes, *self.found, *self.missed]


def _by_element(calls: Iterable[Call]) -> dict[Value, _Element]:
    elements: dict[Value, _Element] = defaultdict(_Element)
    for call in calls:
        asked = call.f == "contains"
        if call.f == "read" or (asked and (call.end is None or call.value[1] is None)):
            continue
        name = call.value[0] if asked else call.value
        element = elements[name]
        if asked:
            (element.found if call.value[1] else element.missed).append(call)
        else:
            (element.adds if call.f == "add" else element.removes).append(call)
    return elements


# Sets without removals ----------------------------------------------------------------------------


class _Contradiction(Exception):
    """Calls that contradict each other: one must come after another one, but ended before that began."""


class _Floor(NamedTuple):
    """Later calls cannot come before position `at`, because of `call`."""

    at: int
    call: Call | None

    def under(self, call: Call) -> _Floor:
        """The later one of this floor and the start of `call`."""
        return _Floor(call.start, call) if call.start > self.at else self


class _Growing:
    """Gives each call the earliest position that its predecessors allow, group by group: reads of the same
    set, and before them the elements that they are the first to show."""

    def __init__(self, reads: list[Call], elements: dict[Value, _Element]) -> None:
        self._all_reads = sorted(reads, key=lambda read: len(frozenset(read.value or ())))
        self._elements = elements
        self._steps: list[tuple[float, int, Call]] = []
        self._group = 0
        self._floor = _Floor(-1, None)  # for the elements of this group
        self._rise = _Floor(-1, None)  # for its reads
        self._last_read: Call | None = None

    def decide(self) -> Decision:
        try:
            seen = self._shown()
            for name, element in self._elements.items():
                if name not in seen:
                    self._element(element, None)
        except _Contradiction as late:
            return self._invalid(late.args)
        self._steps.sort(key=lambda step: step[:2])
        return Decision([call for *_, call in self._steps])

    def _shown(self) -> frozenset[Value]:
        """Places the reads and the elements that they show; returns these elements."""
        seen: frozenset[Value] = frozenset()
        group: list[Call] = []
        for read in self._all_reads:
            now = frozenset(read.value or ())
            if now != seen:
                self._reads(group)
                if not seen <= now:
                    raise _Contradiction(group[-1], read)
                fresh = now - seen
                if not all(map(self._added, fresh)):
                    raise _Contradiction(read)
                begun = {name: min(call.start for call in self._elements[name].adds) for name in fresh}
                for name in sorted(fresh, key=begun.__getitem__):
                    self._element(self._elements[name], read)
                group = []
                seen = now
            group.append(read)
        self._reads(group)
        return seen

    def _added(self, name: Value) -> bool:
        """Whether some call may have added the element."""
        return name in self._elements and bool(self._elements[name].adds)

    def _element(self, element: _Element, read: Call | None) -> None:
        """Places the calls of an element. `read`: the first one to show it, or None."""
        floor = self._floor
        for call in element.missed:
            self._place(call, _Floor(-1, None), 0)
            floor = floor.under(call)
        needed = read is not None or bool(element.found)
        adds = [call for call in element.adds if needed or call.end is not None]
        if needed and not adds:
            raise _Contradiction(element.found[0])
        there = floor
        if adds:
            first = min(adds, key=by_start)
            there = floor.under(first)
            for call in adds:
                if call is first or call.end is not None:
                    self._place(call, floor, 1)
        for call in element.found:
            self._place(call, there, 2)
        if there.at > self._rise.at:
            self._rise = there

    def _reads(self, group: list[Call]) -> None:
        """Places reads of the same set; all later groups come after them."""
        floor = self._floor if self._floor.at > self._rise.at else self._rise
        for call in group:
            self._place(call, floor, 3)
            self._floor = self._floor.under(call)
            self._last_read = call
        if floor.at > self._floor.at:
            self._floor = floor
        self._group += 1

    def _place(self, call: Call, floor: _Floor, rank: int) -> None:
        if call.end is not None and call.end < floor.at:
            raise _Contradiction(call, floor.call)
        self._steps.append((max(call.start, floor.at), 4 * self._group + rank, call))

    def _invalid(self, contradiction: Sequence[Call]) -> Decision:
        """The core: the contradiction, the reads that force its order, and all adds of the elements, with
        reads restricted to these elements."""
        names = dict.fromkeys(call.value[0] if call.f == "contains" else call.value
                              for call in contradiction if call.f != "read")  # fmt: skip
        reads = [call for call in contradiction if call.f == "read"]
        if len(reads) == 2:
            names = dict.fromkeys(_differing(*reads) + _differing(*reversed(reads)))
        elif reads and not names:
            names = {next(element for element in reads[0].value if not self._added(element)): None}
        if len(names) > 1 and not reads and self._last_read is not None:
            reads = [self._last_read]
        core = {id(call): call for call in contradiction if call.f != "read"}
        for name in names:
            if name in self._elements:
                core |= {id(call): call for call in self._elements[name].adds}
        return Decision(None, core=(*core.values(), *(_restrict(read, names) for read in reads)))


def _differing(read: Call, other: Call) -> list[Value]:
    """The first element that `read` shows and `other` does not, if there is one."""
    shown = frozenset(other.value or ())
    return [element for element in read.value or () if element not in shown][:1]


def _restrict(read: Call, names: Iterable[Value]) -> Call:
    """The read, restricted to these elements."""
    shown = frozenset(read.value or ())
    present = tuple(name for name in names if name in shown)
    absent = tuple(name for name in names if name not in shown)
    return read._replace(f=SHOWED, value=(present, absent))


# Sets with removals -----------------------------------------------------------

Steps = list[tuple[float, int, Call]]


def _element_by_element(elements: dict[Value, _Element]) -> Decision | None:
    steps: Steps = []
    if any(len(element.adds) > 1 or len(element.removes) > 1 for element in elements.values()):
        return None
    for element in elements.values():
        found = _element_steps(element)
        if found is None:
            return Decision(None, core=tuple(element.all()))
        steps += found
    steps.sort(key=lambda step: step[:2])
    return Decision([call for *_, call in steps])


def _element_steps(element: _Element) -> Steps | None:
    """Steps for an element that is added at most once and removed at most once; None if there is no order."""
    add = element.adds[0] if element.adds else None
    remove = element.removes[0] if element.removes else None
    for option in _options(add):
        for other in _options(remove):
            found = _before(element, other, option)
            if found is None and option is not None and other is not None:
                found = _after(element, option, other)
            if found is not None:
                return found
    return None


def _options(call: Call | None) -> list[Call | None]:
    if call is None:
        return [None]
    return [call] if call.end is not None else [None, call]


def _before(element: _Element, remove: Call | None, add: Call | None) -> Steps | None:
    """Steps with the removal, if any, before the add, if any."""
    steps: Steps = [(call.start, 0, call) for call in element.missed]
    if remove is not None:
        steps.append((remove.start, 0, remove))
    if add is None:
        return None if element.found else steps
    at = max([add.start, *(call.start for *_, call in steps)])
    if at > min([add.deadline, *(call.deadline for call in element.found)]):
        return None
    return [*steps, (at, 1, add), *((max(at, call.start), 2, call) for call in element.found)]


def _after(element: _Element, add: Call, remove: Call) -> Steps | None:
    """Steps with the add before the removal."""
    latest = min([add.deadline, *(call.deadline for call in element.found)])
    earliest = max([remove.start, *(call.start for call in element.found)])
    if latest < add.start or earliest > remove.deadline or add.start > remove.deadline:
        return None
    into: float = latest - 0.5
    out: float = earliest
    if earliest < latest:
        into = out = max(add.start, earliest)
    steps: Steps = [(into, 1, add), (out, 3, remove)]
    steps += [(max(into, call.start), 2, call) for call in element.found]
    for call in element.missed:
        if call.start < into:
            steps.append((call.start, 0, call))
        elif call.deadline > out:
            steps.append((max(out, call.start), 4, call))
        else:
            return None
    return steps
