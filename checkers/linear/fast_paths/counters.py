"""Counters with many additions of unknown outcome.

The general search would try every subset of the unknown additions at every return, so counters get their own.

An *answer* is a call that shows the counter's value. Additions commute, so all that matters is the set of
additions between two successive answers, and its sum must be their difference. That is the subset-sum
problem, which is NP-hard in general but takes one shift of an integer for each addition if the amounts are
moderate.

The search steps from answer to answer. Each step chooses the next answer, and the first call to return that
is not linearized before that answer. Every acknowledged addition that returned earlier must precede the
answer, and any other addition that had begun by then may precede it. Every linearization consists of such
steps, and three rules leave out only steps that are not needed:

- If no amount is negative, the answer with the smallest value comes next.
- A read that is legal already is taken at once.
- Of additions with equal amounts, the one that returns first is taken first.

An unknown addition that explains one difference is no longer available for a later one, which may need it. So
the search runs several times:

1. It takes one choice for each difference, and prefers old additions, because recent ones are the most likely
   to be needed next. If it gets stuck because it has already used an addition, it starts again and saves that
   addition for later.
2. If that fails, a relaxed run lets an unknown addition explain any number of differences, provided that the
   total so far is a sum of unknown additions. If this run fails too, the history is not linearizable.
3. Otherwise the search tries more and more choices for each difference. A run that fails without having left
   out a choice refutes the history.

With amounts of many millions the integers get too long, and the budget is used up quickly.

Counters with few unknown outcomes are left to the general search. A polynomial algorithm exists, which is a
matching with windows (Glover 1967), but it would name all additions as the conflict.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter as Tally
from collections.abc import Iterator, Sequence
from heapq import nlargest
from itertools import islice
from operator import attrgetter
from typing import Final, NamedTuple

from stormcellar.checkers.linear.fast_paths.decision import Decision, Effort, Impossibility, Method, TooHard
from stormcellar.checkers.linear.fast_paths.subset_sums import Item, subsets
from stormcellar.checkers.linear.problem import Call, by_end, by_start
from stormcellar.checkers.models import ILLEGAL, Model, State

STEPS: Final = 1_000_000
STEPS_PER_CALL: Final = 500
"""The budget for one key."""
RETRIES: Final = 8
"""The number of narrow runs that may come before the relaxed one, which takes much longer."""
DEAD_ENDS: Final = 32
"""After a failed run, so many of its furthest nodes are asked what they lacked."""
RELAXED: Final = 0
"""The width of the search in which an unknown addition may explain several differences."""


def counter(calls: Sequence[Call], model: Model) -> Decision | None:
    """None if the budget is used up, which happens at once if the amounts are huge."""
    if any(call.f == "fetch-and-increment" and call.value is None for call in calls):
        return None
    search = _Search(calls, model)
    try:
        order = search.decide()
    except TooHard:
        return None
    if order is not None:
        return Decision(order)
    return Decision(None, (search.required[search.deepest.first],), method=Method(counter, _finding))


class _Node(NamedTuple):
    """A linearization up to an answer. It has the required calls before the `first` one by return, those of
    the later ones that are `early`, and the optional ones whose bits are `used`, which add up to `extra`.
    `added` are the calls since the node `before`."""

    first: int
    early: frozenset[int]
    value: int
    used: int = 0
    extra: int = 0
    added: Sequence[Call] = ()
    before: _Node | None = None


class _Search:
    """`is_complete`: the last run left out no choice. `deepest`: the furthest node that it reached."""

    def __init__(self, calls: Sequence[Call], model: Model) -> None:
        self.required = sorted((call for call in calls if call.end is not None), key=by_end)
        self.deepest = self._root = _Node(0, frozenset(), model.initial)
        self.is_complete = True
        self._optional = sorted((call for call in calls if call.end is None), key=by_start)
        self._starts = [call.start for call in self._optional]
        self._amounts = [_amount(call, model) for call in self.required]
        needs = enumerate(model.needs(call.f, call.value) for call in self.required)
        self._needs: dict[int, int] = {number: need for number, need in needs if need is not ILLEGAL}
        self._only_grows = all(_amount(call, model) >= 0 for call in calls)
        self._open = _open_calls(self.required)
        self._missed = Tally[int]()
        """How often a run got stuck for want of an optional call that it had used earlier."""
        self._effort = Effort(STEPS + STEPS_PER_CALL * len(calls))

    def decide(self) -> list[Call] | None:
        """A linearization, or None if there is none."""
        for _ in range(RETRIES):
            missed = self._missed.total()
            order = self.run(1)
            if order is not None or self.is_complete:
                return order
            if self._missed.total() == missed:
                break
        if self.run(RELAXED) is None:
            return None
        width = 2
        while (order := self.run(width)) is None and not self.is_complete:
            width += 1
        return order

    def run(self, width: int) -> list[Call] | None:
        """A linearization, if one is found with at most `width` choices of unknown additions at each step."""
        self.is_complete, self.deepest = True, self._root
        seen: dict[tuple[int, frozenset[int], int], set[int]] = {}
        visited: list[_Node] = []
        stack = [iter([self._root])]
        while stack:
            node = next(stack[-1], None)
            if node is None:
                stack.pop()
                continue
            self._effort.spend(1)
            choices = seen.setdefault((node.first, node.early, node.value), set())
            if node.used in choices:
                continue
            if choices and len(choices) >= width:
                self.is_complete = False
                continue
            choices.add(node.used)
            if self._next_answer(node) is None:
                return self._order(node)
            if node.first >= self.deepest.first:
                self.deepest = node
            visited.append(node)
            stack.append(self._children(node, width))
        for node in nlargest(0 if width == RELAXED else DEAD_ENDS, visited, key=attrgetter("first")):
            self._note_missed(node)
        return None

    def _next_answer(self, node: _Node) -> int | None:
        """The first call to return that shows the counter, and is not linearized."""
        later = range(node.first, len(self.required))
        return next((number for number in later if number in self._needs and number not in node.early), None)

    def _children(self, node: _Node, width: int) -> Iterator[_Node]:
        """The steps to a next answer. Those without unknown additions come first."""
        for number in self._open[node.first]:
            if (
                number not in node.early
                and not self._amounts[number]
                and self._needs.get(number) == node.value
            ):
                yield self._child(node, number, [], [])
                return
        for answer, _, certain, possible, missing in self._gaps(node):
            for taken in subsets(possible, missing, self._effort):
                yield self._child(node, answer, [*certain, *taken], [])
        for answer, horizon, certain, possible, missing in self._gaps(node):
            started = self._started(horizon)
            unused = [item for item in started if not node.used >> item[0] & 1]
            unused.sort(key=lambda item: (-self._missed[item[0]], -item[0]))
            for taken in subsets(possible, missing, self._effort, [amount for _, amount in unused]):
                rest = missing - sum(amount for _, amount in taken)
                if not rest:
                    continue
                if width == RELAXED:
                    if next(subsets(started, node.extra + rest, self._effort), None) is not None:
                        child = self._child(node, answer, [*certain, *taken], [])
                        yield child._replace(extra=node.extra + rest)
                    continue
                choices = subsets(unused, rest, self._effort)
                for unknown in islice(choices, width):
                    yield self._child(node, answer, [*certain, *taken], unknown)
                self.is_complete = self.is_complete and next(choices, None) is None

    def _gaps(self, node: _Node) -> Iterator[tuple[int, int, list[Item], list[Item], int]]:
        """Each answer that can come next, with each return before which it can take effect; the acknowledged
        additions that are then certain to precede it, those that may, and what the certain ones lack."""
        last = self._next_answer(node)
        assert last is not None
        answers = [
            number for number in self._open[last] if number in self._needs and number not in node.early
        ]
        if self._only_grows:
            answers = [min(answers, key=lambda number: (self._needs[number], self._amounts[number]))]
        for answer in answers:
            for horizon in range(last, node.first - 1, -1):
                if self.required[horizon].deadline < self.required[answer].start:
                    break
                if horizon in node.early:
                    continue
                certain = self._additions(node, range(node.first, horizon))
                missing = self._needs[answer] - node.value - sum(amount for _, amount in certain)
                yield answer, horizon, certain, self._additions(node, self._open[horizon]), missing

    def _additions(self, node: _Node, numbers: Sequence[int]) -> list[Item]:
        self._effort.spend(len(numbers) // 4)
        return [(n, self._amounts[n]) for n in numbers if n not in node.early and n not in self._needs]

    def _started(self, horizon: int) -> list[Item]:
        """The optional calls that began before that return."""
        count = bisect_left(self._starts, self.required[horizon].deadline)
        return [(number, call.value) for number, call in enumerate(self._optional[:count])]

    def _child(self, node: _Node, answer: int, known: list[Item], unknown: list[Item]) -> _Node:
        early = {*node.early, answer, *(number for number, _ in known)}
        first = node.first
        while first in early:
            early.remove(first)
            first += 1
        added = [self.required[number] for number, _ in known]
        added += [self._optional[number] for number, _ in unknown]
        return _Node(
            first,
            frozenset(early),
            self._needs[answer] + self._amounts[answer],
            node.used | sum(1 << number for number, _ in unknown),
            node.extra + sum(amount for _, amount in unknown),
            [*sorted(added, key=by_start), self.required[answer]],
            node,
        )

    def _note_missed(self, node: _Node) -> None:
        """Notes the unknown additions that would have helped at a dead end, for the next run to save."""
        for _, horizon, _, possible, missing in self._gaps(node):
            started = sorted(self._started(horizon), key=lambda item: (not node.used >> item[0] & 1, item[0]))
            for known in islice(subsets(possible, missing, self._effort, [each[1] for each in started]), 4):
                rest = missing - sum(amount for _, amount in known)
                taken = next(subsets(started, rest, self._effort), [])
                self._missed.update(number for number, _ in taken if node.used >> number & 1)

    def _order(self, node: _Node) -> list[Call]:
        rest = [self.required[n] for n in range(node.first, len(self.required)) if n not in node.early]
        blocks: list[Sequence[Call]] = [sorted(rest, key=by_start)]
        step: _Node | None = node
        while step is not None:
            blocks.append(step.added)
            step = step.before
        return [call for block in reversed(blocks) for call in block]


def _amount(call: Call, model: Model) -> int:
    change = model.unanswered(call.f, call.value)
    return 0 if change is None else int(change[1])


def _open_calls(required: Sequence[Call]) -> list[list[int]]:
    """For each return, the numbers of the calls that are open then, in the order of their returns."""
    starting = sorted(range(len(required)), key=lambda number: -required[number].start)
    found: list[list[int]] = []
    for call in required:
        running = found[-1][1:] if found else []
        while starting and required[starting[-1]].start < call.deadline:
            running.append(starting.pop())
        found.append(sorted(running))
    return found


def _finding(blocked: Call, calls: Sequence[Call], model: Model) -> Impossibility:
    needed = model.needs(blocked.f, blocked.value)
    others = [call for call in calls if call.start != blocked.start]
    before = sorted((call for call in others if call.deadline < blocked.start), key=by_end)
    running = [_amount(call, model) for call in others if call.deadline > blocked.start]
    certain = model.initial + sum(_amount(call, model) for call in before)
    least = certain + sum(amount for amount in running if amount < 0)
    most = certain + sum(amount for amount in running if amount > 0)
    additions = [call for call in before if _amount(call, model)][-1:]
    answers = [call for call in before if model.needs(call.f, call.value) is not ILLEGAL][-1:]
    if needed is not ILLEGAL and needed < least:
        return Impossibility(
            f"but the additions acknowledged before it add up to {least} at least", additions
        )
    if needed is not ILLEGAL and needed > most:
        return Impossibility(f"but all additions until then add up to {most} at most", additions)
    if answers and needed is not ILLEGAL and all(_amount(call, model) >= 0 for call in calls):
        found: State = model.needs(answers[0].f, answers[0].value)
        shown = found + _amount(answers[0], model)
        since = [call for call in before if call.start > answers[0].deadline and _amount(call, model)]
        added = sum(_amount(call, model) for call in since)
        if needed < shown + added:
            then = f", and acknowledged additions have added {added} since" if added else ""
            return Impossibility(f"but it had already been {shown}{then}", [*answers, *since[-1:]])
    unknown = sum(call.end is None for call in others)
    clause = f"which no choice among the {unknown} additions of unknown outcome explains"
    return Impossibility(f"{clause}, given the earlier answers", [*additions, *answers])
