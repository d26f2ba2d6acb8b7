"""Chooses the few tests with which a guard is searched, because a whole suite for each one takes too long."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from msgspec import Struct

from benchmarks.guards.listing import Guard, seeded_rank

NEED_PARTNERS: Final = ("update_fields", "row lock")
"""The kinds of guard that often protect a row from other code, and not from a second run of their own."""


class Change(Struct, frozen=True):
    """An UPDATE or DELETE. `path` has the project's functions that were on the stack."""

    table: str
    path: str
    is_request: bool


class Reach(Change, frozen=True):
    """One execution of a guard. Its `table` is that of the next statement."""

    guard: str


class Traced(Struct, frozen=True):
    test: str
    has_passed: bool
    reached: list[Reach]
    changes: list[Change]


class Selection(Struct, frozen=True):
    """The `tests` run the guard, and the `partners` change its table elsewhere.

    `all` has both, in the suite's order."""

    tests: list[str]
    partners: list[str]
    all: list[str]
    runs_in_request: bool


class _Candidate(NamedTuple):
    test: str
    path: str
    is_request: bool


def select(
    guard: Guard, suite: Sequence[Traced], most_tests: int, most_partners: int, seed: int
) -> Selection:
    """Tests that fail in the unchanged project are never chosen."""
    passing = [traced for traced in suite if traced.has_passed]
    own, tables = [], set()
    for traced in passing:
        for reach in traced.reached:
            if reach.guard == guard.name:
                own.append(_Candidate(traced.test, reach.path, reach.is_request))
                tables.add(reach.table)
    tests = _most_varied(own, most_tests, seed, guard)

    own_paths = {candidate.path for candidate in own}
    others = []
    for traced in passing:
        for change in traced.changes:
            is_elsewhere = change.path and not any(change.path.endswith(path) for path in own_paths)
            if change.table in tables and is_elsewhere and traced.test not in tests:
                others.append(_Candidate(traced.test, change.path, change.is_request))
    partners = _most_varied(others, most_partners, seed, guard) if guard.kind in NEED_PARTNERS else []

    in_order = [traced.test for traced in passing if traced.test in (*tests, *partners)]
    return Selection(tests, partners, in_order, any(candidate.is_request for candidate in own))


def _most_varied(candidates: Sequence[_Candidate], most: int, seed: int, guard: Guard) -> list[str]:
    """One random test for each path of calls, and then further ones. Each time, requests come first."""
    shuffled = sorted(
        candidates,
        key=lambda candidate: (not candidate.is_request, seeded_rank(seed, guard.name, candidate.test)),
    )
    first_of_path: dict[str, str] = {}
    for candidate in shuffled:
        first_of_path.setdefault(candidate.path, candidate.test)
    tests = [*first_of_path.values(), *(candidate.test for candidate in shuffled)]
    return list(dict.fromkeys(tests))[:most]
