"""etcd's store with many writes of unknown outcome.

Each response has the store's revision, so the order of all answered calls is known. What remains is to find,
for each revision that no answered call made, the unanswered write that did. Reads nearly always tell: they
show each key with its value and the revision of its last change.

A candidate must have begun before any call with that revision or a later one returned. If a response shows
that a key was last changed at the revision, the candidate must put that value into that key. A candidate is
dropped if the next response about its key shows an older change, or shows that the key is absent although
nothing can delete it. Reads of past revisions, which the model does not judge, only decide which candidate is
tried first.

Three tests come first, because the search would otherwise try every earlier choice before it gave up on a
late contradiction: the order of the revisions must agree with real time, the answered calls must be legal if
arbitrary writes made the other revisions, and every revision needs a candidate.

Compactions make no revision, so they are fitted in afterwards (`compactions.py`). The result is checked
against the model. If that fails, and no two calls contradict each other outright, the general search decides.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from operator import attrgetter
from typing import Final

from stormcellar.checkers.linear.fast_paths.compactions import impossible_compactions, with_compactions
from stormcellar.checkers.linear.fast_paths.decision import (
    Decision,
    Effort,
    Impossibility,
    Method,
    TooHard,
)
from stormcellar.checkers.linear.problem import NEVER, Call, by_start
from stormcellar.checkers.models import ILLEGAL, EtcdWithOthers, Model, Value, show
from stormcellar.checkers.models.revisions import (
    GRANT,
    ORDERED,
    REVOKE,
    Sighting,
    Store,
    is_change,
    lease_of,
    leases_named,
    leases_used,
    revision_of,
    shows_revision,
    sightings,
    writes_of,
)

STEPS: Final = 200_000
STEPS_PER_CALL: Final = 10
"""The budget, in steps of the model."""


def etcd(calls: Sequence[Call], model: Model) -> Decision | None:
    """None if a response is missing from an acknowledged call, if the revisions do not show when a lease was
    granted, or if the budget is used up."""
    calls = _without_idle_grants(calls)
    ordered = [call for call in calls if call.end is not None and call.f in ORDERED]
    if any(revision_of(call.value) is None for call in ordered) or not _has_plain_leases(calls):
        return None
    search = _Search(ordered, [call for call in calls if call.end is None and call.f in ORDERED], model)
    suspect = search.out_of_order() or search.impossible_with_any_writes() or search.without_writer()
    if suspect is None and (found := next(impossible_compactions(calls), None)):
        suspect = found[0]
    if suspect is None:
        order = None
        with suppress(TooHard):
            order = search.run()
            suspect = search.stuck_at
        if order is not None:
            whole = with_compactions(order, [call for call in calls if call.f not in ORDERED], model)
            return None if whole is None else Decision(whole)
    return None if suspect is None else Decision(None, (suspect,), method=Method(etcd, _finding))


def _without_idle_grants(calls: Sequence[Call]) -> Sequence[Call]:
    """An unanswered grant makes no difference if no put uses its lease. Every grant that is in progress at
    the end of a prefix is one of those."""
    if not any(call.f == GRANT and call.end is None for call in calls):
        return calls
    used = {lease for call in calls for lease in leases_named(call.value)}
    return [
        call
        for call in calls
        if call.f != GRANT or call.end is not None or lease_of(GRANT, call.value) in used
    ]


def _has_plain_leases(calls: Sequence[Call]) -> bool:
    """Whether each lease is granted at most once, at a known revision, and before anybody revokes it. That
    is always so if the server chooses their numbers."""
    granted: dict[int, Call] = {}
    for call in calls:
        if call.f == GRANT:
            is_first = granted.setdefault(lease_of(GRANT, call.value), call) is call
            if not is_first or not shows_revision(call.value):
                return False
    revoked = ((call, granted.get(lease_of(REVOKE, call.value))) for call in calls if call.f == REVOKE)
    return all(grant is None or grant.deadline < call.start for call, grant in revoked)


def _revision(call: Call) -> int:
    return revision_of(call.value) or 0


def _is_change(call: Call) -> bool:
    return is_change(call.f, call.value)


class _Search:
    """The three tests that return a call find contradictions which no choice of writes can repair. Without
    them, the search would try all earlier choices before it gave up."""

    def __init__(self, answered: Sequence[Call], optional: Sequence[Call], model: Model) -> None:
        self._model = model
        self._answered = sorted(
            answered, key=lambda call: (_revision(call), not _is_change(call), call.start)
        )
        self._optional = sorted(optional, key=by_start)
        self._effort = Effort(STEPS + STEPS_PER_CALL * len(answered))
        self._last = _revision(self._answered[-1]) if answered else 1
        self._revisions = [_revision(call) for call in self._answered]
        self._at: dict[int, list[Call]] = defaultdict(list)
        for call in self._answered:
            self._at[_revision(call)].append(call)
        self._first_ends = [NEVER]
        """For each answered call, the first return of it and all later ones."""
        for call in reversed(self._answered):
            self._first_ends.append(min(self._first_ends[-1], call.deadline))
        self._first_ends.reverse()
        self._revokes = any(call.f == REVOKE for call in (*answered, *optional))
        self._writers: dict[str, list[Call]] = defaultdict(list)
        self._deletable: set[str] = set()
        for call in (*self._answered, *self._optional):
            for key, is_put, _ in writes_of(call.value):
                if call.end is None and self._writers[key][-1:] != [call]:
                    self._writers[key].append(call)
                if not is_put:
                    self._deletable.add(key)
        self._seen: dict[str, list[Sighting]] = defaultdict(list)
        """What the model will demand of each key, by revision."""
        self._changed: dict[int, Sighting] = {}
        """A key that was certainly put at each revision."""
        self._hinted: dict[tuple[str, Value], int] = {}
        """The revision at which any read, even one that the model does not judge, shows a key's value."""
        self._read_sightings()
        self._used: set[int] = set()
        self.stuck_at: Call | None = None

    def _read_sightings(self) -> None:
        keys = sorted(self._writers)
        for call in self._answered:
            for seen in sightings(call.f, call.value, keys):
                if seen.value is not None:
                    self._hinted[seen.key, seen.value] = seen.changed
                if seen.is_judged:
                    self._seen[seen.key].append(seen)
                    if seen.changed and (seen.value is not None or seen.changed not in self._changed):
                        self._changed[seen.changed] = seen
        for of_key in self._seen.values():
            of_key.sort(key=attrgetter("revision"))

    def out_of_order(self) -> Call | None:
        """A call that returned before one began that the revisions put before it, or whose revision cannot
        exist."""
        began = -1
        for number, call in enumerate(self._answered):
            revision, is_change = self._revisions[number], _is_change(call)
            is_first = number == 0 or self._revisions[number - 1] < revision
            if call.deadline < began or revision < 1 + is_change or (is_change and not is_first):
                return call
            began = max(began, call.start)
        writers = len(self._optional) + sum(_is_change(call) or call.f == REVOKE for call in self._answered)
        return self._answered[-1] if self._last > 1 + writers else None

    def impossible_with_any_writes(self) -> Call | None:
        """A call that is illegal whatever made the other revisions. With leases that is not known, because
        the effect of a revocation depends on the keys that those writes attached."""
        lenient = EtcdWithOthers()
        state = lenient.initial
        for call in () if self._revokes else self._answered:
            state = lenient.step(state, call.f, call.value)
            if state is ILLEGAL:
                return call
        return None

    def without_writer(self) -> Call | None:
        """The first call after a revision that no call can have made."""
        for revision in range(2, self._last + 1):
            if not self._candidates(revision):
                return self._answered[bisect_left(self._revisions, revision)]
        return None

    def run(self) -> list[Call] | None:
        """A linearization, by a depth-first search over the revisions."""
        blocks: list[list[Call]] = []
        first = self._after(self._model.initial, self._at[1])
        stack = [iter([] if first is None else [(first, self._at[1])])]
        while stack:
            if len(blocks) == len(stack):
                self._used.difference_update(call.start for call in blocks.pop()[:1])
            state, block = next(stack[-1], (None, []))
            if state is None:
                stack.pop()
                continue
            blocks.append(block)
            self._used.update(call.start for call in block[:1])
            if state.revision == self._last:
                return [call for block in blocks for call in block]
            self._note(self._answered[bisect_left(self._revisions, state.revision + 1)])
            stack.append(self._next(state))
        return None

    def _next(self, state: Store) -> Iterator[tuple[Store, list[Call]]]:
        """Each way to make the next revision: the state, and the write with the calls that saw it. The most
        likely write comes first."""
        revision = state.revision + 1
        tried: set[Value] = set()
        candidates = self._candidates(revision)
        self._effort.spend(len(candidates) // 4)
        for call in sorted(candidates, key=lambda call: (self._doubt(call, revision), -call.start)):
            if call.start in self._used or (call.end is None and call.value in tried):
                continue
            self._effort.spend(1)
            after = self._model.step(state, call.f, call.value)
            if after is ILLEGAL or after.revision != revision:
                continue
            if call.end is None:
                tried.add(call.value)
                if not self._has_future(after, call):
                    continue
            readers = [other for other in self._at[revision] if other is not call]
            if (after := self._after(after, readers)) is not None:
                yield after, [call, *readers]

    def _candidates(self, revision: int) -> list[Call]:
        """The calls that may have made a revision."""
        answered = self._at[revision]
        if answered and _is_change(answered[0]):
            return answered[:1]
        seen = self._changed.get(revision)
        if seen is None:
            calls = [*(call for call in answered if call.f == REVOKE), *self._optional]
        else:
            calls = [call for call in self._writers[seen.key] if _may_put(call, seen)]
        horizon = self._first_ends[bisect_left(self._revisions, revision)]
        return [call for call in calls if call.start < horizon]

    def _doubt(self, call: Call, revision: int) -> int:
        """0 if a read shows the call's value at that revision, 2 if at another one, and 1 if none does."""
        shown = {self._hinted.get((key, value)) for key, _, value in writes_of(call.value)} - {None}
        return 0 if revision in shown or call.end is not None else 2 if shown else 1

    def _has_future(self, state: Store, call: Call) -> bool:
        """False if the next sighting of a key that the call has just changed contradicts that change."""
        for key, _, _ in writes_of(call.value):
            entry, later = state.entry(key), self._seen[key]
            number = bisect_left(later, state.revision, key=attrgetter("revision"))
            if entry.as_of != state.revision or number == len(later):
                continue
            changed = later[number].changed
            may_be_deleted = not changed and (self._revokes or key in self._deletable)
            if changed <= state.revision and changed != entry.changed and not may_be_deleted:
                return False
        return True

    def _after(self, state: Store, readers: Sequence[Call]) -> Store | None:
        self._effort.spend(len(readers))
        for call in readers:
            after = self._model.step(state, call.f, call.value)
            if after is ILLEGAL:
                self._note(call)
                return None
            state = after
        return state

    def _note(self, call: Call) -> None:
        if self.stuck_at is None or _revision(call) >= _revision(self.stuck_at):
            self.stuck_at = call


def _may_put(call: Call, seen: Sighting) -> bool:
    puts = (value for key, is_put, value in writes_of(call.value) if is_put and key == seen.key)
    return any(None in (value, seen.value) or value == seen.value for value in puts)


def broken_rule(blocked: Call, calls: Sequence[Call], model: Model) -> Impossibility | None:
    """Why a call contradicts the compactions or the leases, if it does. `calls` end with its return."""
    for call, impossibility in impossible_compactions(calls):
        if call.start == blocked.start:
            return impossibility
        if any(other.start == blocked.start for other in impossibility.related):
            return Impossibility(f"although another call {model.in_words(call.f, call.value)}", [call])
    for lease in leases_used(blocked.value) if blocked.f == "txn" else ():
        of_lease = [
            call for call in calls if call.f in (GRANT, REVOKE) and lease_of(call.f, call.value) == lease
        ]
        grants = [call for call in of_lease if call.f == GRANT]
        if not grants:
            return Impossibility(f"but nobody had been granted the lease {lease}", [])
        granted_by = max(grant.deadline for grant in grants)
        for call in of_lease:
            if call.f == REVOKE and granted_by < call.start and call.deadline < blocked.start:
                return Impossibility(
                    f"but the lease {lease} had been revoked before it began", [grants[-1], call]
                )
    return None


def _finding(blocked: Call, calls: Sequence[Call], model: Model) -> Impossibility:
    if broken := broken_rule(blocked, calls, model):
        return broken
    revision = _revision(blocked)
    others = [call for call in calls if call.end is not None and call.f in ORDERED and call is not blocked]
    before = [call for call in others if call.deadline < blocked.start]
    newest = max(before, key=_revision, default=None)
    if newest is not None and _revision(newest) > revision - _is_change(blocked):
        return Impossibility(f"but revision {_revision(newest)} had been returned before it began", [newest])
    twins = [call for call in others if _revision(call) == revision and _is_change(call)]
    if twins and _is_change(blocked):
        return Impossibility("but another write made that revision", twins[:1])
    keys = sorted({key for call in calls for key, _, _ in writes_of(call.value)})
    own = {seen.key: seen for seen in sightings(blocked.f, blocked.value, keys) if seen.is_judged}
    for call in reversed(others):
        for other in sightings(call.f, call.value, ()):
            seen = own.get(other.key)
            if seen and other.is_judged and 0 < seen.changed < other.changed <= seen.revision:
                last = f"{show(seen.key)} last changed at revision {seen.changed}"
                return Impossibility(
                    f"and saw {last}, but another call saw its change at {other.changed}", [call]
                )
    unknown = sum(call.end is None for call in calls)
    clause = f"which no order of the {unknown} writes of unknown outcome explains, given the other responses"
    return Impossibility(clause, [] if newest is None else [newest])
