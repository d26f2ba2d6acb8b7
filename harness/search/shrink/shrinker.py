"""The shrinker, which is made of a predicate and passes, as in Hypothesis.

A pass proposes smaller cases, and the predicate says whether they still fail. Only the predicate plays cases
and knows the time, so a search ends when it stops saying yes.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Sequence
from typing import Final, TypeVar

from msgspec.structs import replace

from stormcellar.harness.core.plan.plan import VALUE_SIZE_MIN
from stormcellar.harness.one_run.case import Case

ROUNDS_MAX: Final = 4

Fails = Callable[[Case], Case | None]
"""Returns None unless the case fails for the same reason. Otherwise it returns the case as it has failed,
which may have another seed, or lack what did not take place."""
Pass = Callable[[Case, Fails], Case]
"""Returns the smallest failing case that it has found, or else the one that it got."""

Whole = TypeVar("Whole")
Part = TypeVar("Part")


def shrink_case(
    case: Case, passes: Sequence[Pass], fails: Fails, on_round: Callable[[Case], None] = lambda _: None
) -> Case:
    """Repeats the passes while they remove operations, faults or nodes. `case` must be known to fail."""
    for _ in range(ROUNDS_MAX):
        before = _size(case)
        for make_smaller in passes:
            case = make_smaller(case, fails)
        on_round(case)
        if _size(case) == before:
            break
    return case


def fewer_behaviours(case: Case, fails: Fails) -> Case:
    """The pass that switches off the client's optional behaviours."""

    def without(case: Case, names: Sequence[str]) -> Case:
        kept = tuple([name for name in case.plan.behaviours if name not in names])
        return case._replace(plan=replace(case.plan, behaviours=kept))

    return with_fewer(case, case.plan.behaviours, without, fails)


def less_data(case: Case, fails: Fails) -> Case:
    """The pass that leaves out the padding and the preloaded keys, or else halves them."""

    def having(name: str, amount: int) -> Case | None:
        return fails(case._replace(plan=replace(case.plan, **{name: amount})))

    for name, least in (("value_size", VALUE_SIZE_MIN), ("preload_keys", 1)):
        if getattr(case.plan, name):
            case = having(name, 0) or case
        while (half := getattr(case.plan, name) // 2) >= least and (smaller := having(name, half)):
            case = smaller
    return case


def _size(case: Case) -> tuple[int, int]:
    return len(case.operations), len(case.plan.nodes)


def first_failing(cases: Iterable[Case], fails: Fails) -> Case | None:
    return next(filter(None, map(fails, cases)), None)


def with_fewer(
    case: Whole,
    parts: Sequence[Part],
    without: Callable[[Whole, Sequence[Part]], Whole],
    fails: Callable[[Whole], Whole | None],
    needs_some: bool = False,
) -> Whole:
    """Returns the smallest case of `halving` that `fails`."""
    steps, smaller = halving(case, parts, without, needs_some), None
    while True:
        try:
            candidate = steps.send(smaller)
        except StopIteration as end:
            smallest: Whole = end.value
            return smallest
        smaller = fails(candidate)


def halving(
    case: Whole,
    parts: Sequence[Part],
    without: Callable[[Whole, Sequence[Part]], Whole],
    needs_some: bool = False,
) -> Generator[Whole, Whole | None, Whole]:
    """Leaves out all of the parts, then halves of them, then quarters, and so on (Zeller and Hildebrandt,
    "Simplifying and Isolating Failure-Inducing Input", 2002). It begins with the earliest parts, because the
    violation is at the end. If the case is known to need some of them, `needs_some` skips the first try.

    It yields each candidate, and is sent that case as it has failed, or else None."""
    left, size = list(parts), len(parts)
    if needs_some:
        size //= 2
    while size:
        first = 0
        while first < len(left):
            fewer = without(case, left[first : first + size])
            smaller = case if fewer == case else (yield fewer)
            if smaller is None:
                first += size
            else:
                case = smaller
                del left[first : first + size]
        if size == 1:
            break
        size = max(1, min(size, len(left)) // 2)
    return case
