"""Step 5, refutation: from "not linearizable" to the first impossible completion, and a short invalid part of
the history.

A short history goes to `minimize` whole. Of a long one, these parts are tried: the calls that a fast path
named as contradictory; else the calls shortly before the impossible return, from a point at which every order
leads to one state.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Final

from stormcellar.checkers.linear.combined import CombinedSearch
from stormcellar.checkers.linear.fast_paths import try_fast_paths
from stormcellar.checkers.linear.fast_paths.decision import Decision, Impossibility, Method
from stormcellar.checkers.linear.minimize import Counterexample, Minimizer
from stormcellar.checkers.linear.problem import Call, Problem, by_end, by_start, cut
from stormcellar.checkers.linear.rules import NEXT_RETURN, STATE, Config
from stormcellar.checkers.linear.search import SearchResult
from stormcellar.checkers.linear.sweep import Sweep
from stormcellar.checkers.models import ILLEGAL, Illegal, Model, State

STEPS: Final = 300_000
"""Steps of each search for a shorter counterexample or prefix."""
WHOLE: Final = 150
"""Histories up to this many calls are minimized whole,"""
WHOLE_AT_MOST: Final = 2_000
"""and up to this many if no smaller invalid part is found."""
STRETCHES: Final = (1024, 256, 64, 16)
"""The number of returns before the impossible one at which a part may begin."""
OPTIONAL_MAX: Final = 8
"""With more optional calls, the general search is not tried after a `Method` has refuted a history."""
SHOWN: Final = 100
"""Calls listed of a counterexample that was not minimized."""


def core_of_search(
    search: CombinedSearch, number: int, calls: Sequence[Call], model: Model
) -> Counterexample:
    """The counterexample after `search` found the return of required call `number` impossible."""
    blocked = search.problem.required[number]
    if len(calls) > WHOLE:
        short = cut(calls, blocked, model)
        if len(short) > WHOLE:
            if _alone(blocked, short, model) is SearchResult.IMPOSSIBLE:
                return Counterexample([blocked], model.initial, 0, minimal=True)
            core = _overwritten(blocked, short, model)
            return core or _stretch(search, number, model) or _last_of(short, blocked, model.initial, 0)
    core = Minimizer(model, STEPS).core(calls, blocked)
    return core or _last_of(cut(calls, blocked, model), blocked, model.initial, 0)


def core_of_path(decision: Decision, blocked: Call, calls: Sequence[Call], model: Model) -> Counterexample:
    """The counterexample among the calls that a fast path named, if they contradict each other at the return
    of `blocked`; else among more calls."""
    if blocked not in decision.core:
        decision = try_fast_paths(cut(calls, blocked, model), model) or decision
    elsewhere = decision.begins_as is not ILLEGAL
    initial = decision.begins_as if elsewhere else model.initial
    begun = max(1, min(call.start for call in decision.core)) if elsewhere else 0
    for named in _named(decision, blocked, calls, model):
        some = cut(sorted(named, key=by_start), blocked, model)
        if len(some) <= WHOLE_AT_MOST:
            core = Minimizer(model, STEPS).core(some, blocked, initial, begun)
            if core is not None and (elsewhere or _holds(core, blocked, calls, model)):
                return core._replace(quiet=core.begun != begun)
    return _last_of(some, blocked, initial, begun)


def refuting_search(calls: Sequence[Call], model: Model) -> CombinedSearch | None:
    """The general search, if it soon refutes calls that a `Method` has refuted. It is worth a try, because
    only the general search leads to a minimal counterexample."""
    if sum(call.end is None for call in calls) > OPTIONAL_MAX:
        return None
    search = CombinedSearch(Problem(calls, model))
    return search if search.run(STEPS + 4 * len(calls)) is SearchResult.IMPOSSIBLE else None


def refutation_by(
    method: Method, suspect: Call, calls: Sequence[Call], model: Model
) -> tuple[Call, Counterexample, str]:
    """The first impossible call, the calls to show with it, and the reason as a clause. The search for that
    call starts at `suspect`."""
    required = sorted((call for call in calls if call.end is not None), key=by_end)
    known = next(index for index, call in enumerate(required) if call.end == suspect.end)

    def is_wrong(last: Call) -> bool:
        decision = method.decide(cut(calls, last, model), model)
        return decision is not None and decision.order is None

    if known == len(required) - 1 or is_wrong(suspect):
        blocked = required[first_wrong(required, 0, known, is_wrong, from_low=False)]
    else:
        blocked = required[first_wrong(required, known + 1, len(required) - 1, is_wrong)]
    short = cut(calls, blocked, model)
    finding = method.describe(blocked, short, model)
    return blocked, core_of_finding(finding, blocked, len(short), model), finding.clause


def core_of_finding(finding: Impossibility, blocked: Call, out_of: int, model: Model) -> Counterexample:
    related = list({call.start: call for call in finding.related}.values())
    return _last_of(related, blocked, model.initial, 0)._replace(out_of=out_of)


def _named(
    decision: Decision, blocked: Call, calls: Sequence[Call], model: Model
) -> Iterator[Sequence[Call]]:
    """Sets of calls to find the counterexample in, small ones first."""
    sources = _sources(decision.core, calls, model)
    if sources:
        yield [*decision.core, *sources]
    yield decision.core
    short = cut(calls, blocked, model)
    again = try_fast_paths(short, model)
    if again is not None:
        yield again.core
        last = max(call.end or 0 for call in again.core)
        values = {call.value for call in short if call.end is None or call.end > last}
        named = {call.start for call in again.core}
        yield [call for call in short if call.start in named or call.value in values]
    yield short


def _sources(some: Sequence[Call], calls: Sequence[Call], model: Model) -> list[Call]:
    """For each call that needs a state which none of `some` leaves, the last call that left it."""
    left = {model.initial, ILLEGAL, *(_changes_to(call, model) for call in some)}
    missing = [(call, needed) for call in some if (needed := model.needs(call.f, call.value)) not in left]
    leaving: dict[State, list[Call]] = {needed: [] for _, needed in missing}
    for call in calls if missing else ():
        leaving.get(_changes_to(call, model), []).append(call)
    found = {}
    for call, needed in missing:
        before = [cause for cause in leaving[needed] if call.end is None or cause.start < call.end]
        found.update({cause.start: cause for cause in before[-1:]})
    return list(found.values())


def _changes_to(call: Call, model: Model) -> State | Illegal:
    """The state that the call leaves, unless it is the one that it needs."""
    left = model.leaves(call.f, call.value)
    return ILLEGAL if left == model.needs(call.f, call.value) else left


def _last_of(calls: Sequence[Call], blocked: Call, initial: State, begun: int) -> Counterexample:
    """The last `SHOWN` calls, `blocked` among them."""
    others = [call for call in calls if call is not blocked][1 - SHOWN :]
    shown = sorted([*others, blocked], key=by_start)
    return Counterexample(shown, initial, begun, minimal=False, quiet=False, out_of=len(calls))


def blocked_of_path(decision: Decision, calls: Sequence[Call], model: Model) -> Call:
    """The required call that completes the shortest invalid prefix. A binary search finds it, starting at the
    last return of the contradictory calls."""
    required = sorted((call for call in calls if call.end is not None), key=by_end)
    latest = max((call for call in decision.core if call.end is not None), key=by_end, default=required[-1])
    known = next(index for index, call in enumerate(required) if call.end == latest.end)

    def is_wrong(last: Call) -> bool:
        return _is_wrong(cut(calls, last, model), model)

    if _may_differ(required, known, model) and not is_wrong(required[known]):
        return required[first_wrong(required, known + 1, len(required) - 1, is_wrong)]
    return required[first_wrong(required, 0, known, is_wrong, from_low=False)]


def blocked_of_search(search: CombinedSearch, calls: Sequence[Call], model: Model) -> int:
    """The same for a search, as a number."""
    required, deepest = search.problem.required, search.deepest
    high = len(required) - 1 if _may_differ(required, deepest, model) else search.furthest
    return first_wrong(required, deepest, high, lambda last: _is_wrong(cut(calls, last, model), model))


def _may_differ(required: Sequence[Call], number: int, model: Model) -> bool:
    """Whether the answer of a call that is open at that return matters: with it, a shorter prefix may be
    invalid."""
    end = required[number].end or 0
    opened = (call for call in required[number + 1 :] if call.start < end)
    return any(model.unanswered(call.f, call.value) not in (None, call[:2]) for call in opened)


def first_wrong(
    required: Sequence[Call], low: int, high: int, is_wrong: Callable[[Call], bool], from_low: bool = True
) -> int:
    """The first of the returns from `low` to `high` that no order explains, by a galloping binary search;
    `high` is one. It may be a later one if a prefix takes too long to check. `is_wrong`: whether the history
    up to the return of that call is invalid."""
    stride = 1
    while low < high:
        middle = (low + high) // 2
        middle = min(middle, low + stride - 1) if from_low else max(middle, high - stride)
        stride *= 4
        if is_wrong(required[middle]):
            high = middle
        else:
            low = middle + 1
    return high


def _is_wrong(calls: Sequence[Call], model: Model) -> bool:
    decision = try_fast_paths(calls, model)
    if decision is not None:
        return decision.order is None
    return CombinedSearch(Problem(calls, model)).run(STEPS + 4 * len(calls)) is SearchResult.IMPOSSIBLE


def _holds(core: Counterexample, blocked: Call, calls: Sequence[Call], model: Model) -> bool:
    """Whether a counterexample holds with the calls that were open then, and with other causes of its
    answers."""
    if len(core.calls) == 1:
        return _alone(blocked, calls, model) is not SearchResult.LINEARIZABLE
    needed = {model.needs(call.f, call.value) for call in core.calls} - {ILLEGAL}
    others = [
        call
        for call in cut(calls, blocked, model)
        if (call.end is None or model.leaves(call.f, call.value) in needed) and call not in core.calls
    ]
    return len(others) > WHOLE_AT_MOST or Minimizer(model, STEPS).holds(core, others)


def _alone(blocked: Call, calls: Sequence[Call], model: Model) -> SearchResult:
    """IMPOSSIBLE if no other call can have led to the answer of `blocked`."""
    before = [call for call in cut(calls, blocked, model) if call.start != blocked.start]
    minimizer = Minimizer(model, STEPS)
    answer = SearchResult.UNDECIDED if len(before) > WHOLE_AT_MOST else minimizer.answerable(blocked, before)
    if answer is SearchResult.UNDECIDED:
        needed = model.needs(blocked.f, blocked.value)
        left = {model.leaves(call.f, call.value) for call in before if not model.pure(call.f, call.value)}
        if needed not in (ILLEGAL, model.initial) and ILLEGAL not in left:
            return SearchResult.LINEARIZABLE if needed in left else SearchResult.IMPOSSIBLE
    return answer


def _overwritten(blocked: Call, calls: Sequence[Call], model: Model) -> Counterexample | None:
    """For stale reads: the impossible call, a call that had overwritten the state it needs, and all calls
    that may have led to that state. None if these can be linearized, or if a call that is not blind might
    matter."""
    needed = model.needs(blocked.f, blocked.value)
    rest = [call for call in calls if not model.pure(call.f, call.value)]
    if needed is ILLEGAL or not all(model.blind(call.f, call.value) for call in rest):
        return None
    others = [call for call in rest if model.leaves(call.f, call.value) != needed]
    before = [call for call in others if call.end is not None and call.end < blocked.start]
    if not before:
        return None
    change = max(before, key=by_start)
    same = [call for call in rest if model.leaves(call.f, call.value) == needed]
    shielded = [call for call in same if call.end is not None and call.end < change.start]
    kept = [call for call in same if call.end is None or call.end > change.start]
    kept += [change, blocked, *([max(shielded, key=by_end)] if shielded else [])]
    if len(kept) > WHOLE:
        return None
    return Minimizer(model, STEPS).core(sorted(kept, key=by_start), blocked)


def _stretch(search: CombinedSearch, blocked: int, model: Model) -> Counterexample | None:
    """The shortest part before the impossible return that is invalid by itself."""
    problem = search.problem
    for p, ends in reversed(_single_states(search, blocked)):
        rest = _rest(problem, p, max(config[NEXT_RETURN] for config in ends), model)
        begun = problem.required[p - 1].deadline
        state = problem.table.states[ends[0][STATE]]
        core = Minimizer(model, STEPS).core(rest, problem.required[blocked], state, begun)
        if core is not None:
            return core._replace(quiet=core.begun != begun)
    return None


def _single_states(search: CombinedSearch, blocked: int) -> list[tuple[int, list[Config]]]:
    """Returns before the impossible one at which a single state is possible, with the configurations there;
    found by repeating the last section of the sweep."""
    begun, starts = search.checkpoint(STRETCHES[0])
    steps = STEPS
    found: list[tuple[int, list[Config]]] = []
    for length in STRETCHES:
        first = max(begun + 1, blocked - length)
        for p in range(first, blocked):
            sweep = Sweep(search.problem, starts, until=p)
            answer = sweep.run(steps)
            steps -= sweep.steps
            if answer is not SearchResult.LINEARIZABLE:
                return found
            starts, begun = sweep.ends, p
            if len({config[STATE] for config in starts}) == 1:
                found.append((p, starts))
                break
    return found


def _rest(problem: Problem, p: int, furthest: int, model: Model) -> list[Call]:
    """The calls from return `p` on, for orders that may have gone as far as return `furthest`: calls that can
    have taken effect by then are optional."""
    assert furthest < len(problem.required)
    known = problem.required[furthest].deadline
    rest = [
        call if call.start > known else call._replace(end=None)
        for call in problem.required[p:]
        if call.start > known or not model.pure(call.f, call.value)
    ]
    return sorted(rest + problem.optional, key=by_start)
