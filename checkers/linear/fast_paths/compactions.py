"""Fits the compactions of etcd's store into an order of its other calls, or shows that they fit none.

A compaction makes no revision, so its response does not say where it belongs. But it is never harmful to let
it take effect later: the store then has more revisions, and more ranges of the past have been served.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from itertools import accumulate
from operator import itemgetter

from stormcellar.checkers.linear.fast_paths.decision import Impossibility
from stormcellar.checkers.linear.problem import NEVER, Call, by_end, by_start
from stormcellar.checkers.models import ILLEGAL, Model, State
from stormcellar.checkers.models.revisions import (
    COMPACT,
    ORDERED,
    TOO_NEW,
    TOO_OLD,
    Store,
    asked_revision,
    compaction_behind,
    is_change,
    revision_of,
)


def with_compactions(order: Sequence[Call], others: Sequence[Call], model: Model) -> list[Call] | None:
    """A linearization of the `order` and the `others`, which have no revision of their own. Each call gets a
    position in the history: those of the order as early as possible, and compactions as late as possible.
    None if the result is not legal."""
    revisions = list(accumulate(order, _revision_after, initial=1))[1:]
    earliest = [call.start for call in order]
    for refusal in (call for call in others if call.f == TOO_NEW):
        if (at := bisect_left(revisions, _asked(refusal))) < len(order):
            earliest[at] = max(earliest[at], refusal.start)
    placed = [
        *zip(accumulate(earliest, max), [0] * len(order), order, revisions, strict=True),
        *((position, rank, call, 0) for position, rank, call in _placed(others)),
    ]
    placed.sort(key=itemgetter(0, 1))
    state: State = Store()
    for position, _, call, revision in placed:
        if not call.start <= position <= call.deadline:
            return None
        if call.f not in ORDERED:
            state = model.step(state, call.f, call.value)
        elif call.f == "range" and 0 < _asked(call) < state.compacted:
            return None
        elif revision != state.revision:
            state = state._replace(revision=revision)
        if state is ILLEGAL:
            return None
    return [call for _, _, call, _ in placed]


def _revision_after(before: int, call: Call) -> int:
    """An order only has an unanswered call if that has made a revision."""
    return revision_of(call.value) or before + 1


def _asked(call: Call) -> int:
    return asked_revision(call.value) or 0


def _revision(call: Call) -> int:
    return revision_of(call.value) or 0


def _newer(one: Call, other: Call) -> Call:
    return max(one, other, key=_revision)


def _higher(one: Call, other: Call) -> Call:
    return max(one, other, key=_asked)


def _compactions(calls: Sequence[Call]) -> list[Call]:
    """By revision."""
    found = [call for call in calls if call.f == COMPACT and asked_revision(call.value) is not None]
    return sorted(found, key=lambda call: (_asked(call), call.deadline))


def _placed(others: Sequence[Call]) -> Iterator[tuple[int, int, Call]]:
    """Each call that takes effect, with its position, and its rank among the calls at that position."""
    compactions = _compactions(others)
    latest = {call.start: call.deadline for call in compactions if call.end is not None}
    for refusal in sorted((call for call in others if call.f == TOO_OLD), key=by_end):
        yield refusal.deadline, NEVER, refusal
        causes = _causes(refusal, compactions)
        if causes and not any(latest.get(call.start, NEVER) <= refusal.deadline for call in causes):
            latest[causes[0].start] = refusal.deadline
    position = NEVER
    for call in reversed(compactions):
        if call.start in latest:
            position = min(position, latest[call.start])
            yield position, 1 + _asked(call), call
    starts = {call.start for call in compactions}
    for call in others:
        if call.end is not None and call.f != TOO_OLD and call.start not in starts:
            yield call.start, -1, call


def _causes(refusal: Call, compactions: Sequence[Call]) -> list[Call]:
    """The compactions that can explain a refusal."""
    first = bisect_left(compactions, compaction_behind(refusal.value), key=_asked)
    return [call for call in compactions[first:] if call.start < refusal.deadline]


def impossible_compactions(calls: Sequence[Call]) -> Iterator[tuple[Call, Impossibility]]:
    """The calls that contradict the compactions, whatever the unanswered calls did."""
    compactions = _compactions(calls)
    done = sorted((call for call in compactions if call.end is not None), key=by_end)
    highest = list(accumulate(done, _higher))
    ends = [call.deadline for call in done]
    first_of: dict[int, Call] = {}
    for call in done:
        if (twin := first_of.setdefault(_asked(call), call)) is not call:
            yield call, Impossibility("but another compaction of that revision succeeded, too", [twin])
    for call in calls:
        if call.f == TOO_OLD and not _causes(call, compactions):
            yield call, Impossibility("but nobody had asked for such a compaction", [])
        elif call.f in ("range", COMPACT) and call.end is not None and (at := bisect_left(ends, call.start)):
            earlier = highest[at - 1]
            if 0 < _asked(call) < _asked(earlier):
                clause = f"but revision {_asked(earlier)} had been compacted before it began"
                yield call, Impossibility(clause, [earlier])
    yield from _against_revisions(calls, done)


def _against_revisions(calls: Sequence[Call], done: Sequence[Call]) -> Iterator[tuple[Call, Impossibility]]:
    """Compactions of a revision that did not exist yet, and refusals of one that did."""
    refusals = [call for call in calls if call.f == TOO_NEW]
    if not done and not refusals:
        return
    answered = sorted((call for call in calls if call.end is not None and call.f in ORDERED), key=by_start)
    starts = [call.start for call in answered]
    for call in done:
        at = bisect_left(starts, call.deadline)
        for later in answered[at : at + 1]:
            if _revision(later) - is_change(later.f, later.value) < _asked(call):
                yield call, Impossibility("but a later call found the store at an older revision", [later])
    returned = sorted(answered, key=by_end) if refusals else []
    ends = [call.deadline for call in returned]
    newest = list(accumulate(returned, _newer))
    for call in refusals:
        at = bisect_left(ends, call.start)
        if at and _revision(newest[at - 1]) >= _asked(call):
            yield call, Impossibility("but the store had reached that revision before", [newest[at - 1]])
