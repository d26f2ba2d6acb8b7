"""Chooses the few tests with which a guard is searched, because a whole suite for each one takes too long."""

from __future__ import annotations

import re
from collections.abc import Sequence, Set
from typing import Final, NamedTuple

from msgspec import Struct

from benchmarks.guards.listing import Guard, seeded_rank

NEED_PARTNERS: Final = ("update_fields", "row lock")
"""The kinds of guard that often protect a row from other code, and not from a second run of their own."""
STATEMENTS_MAX: Final = 400
"""The search of a test that sends more statements takes minutes."""
_ABOUT_RACES: Final = re.compile(r"[Cc]oncurren|[Ss]imultaneous|(?<![A-Za-z])rac(e|ing)|Rac(e|ing)")


class Change(Struct, frozen=True):
    """An UPDATE or DELETE. `path` has the project's functions that were on the stack. It `is_set_up` if
    a fixture or a factory has sent it, or if the test has only stored a row."""

    table: str
    columns: tuple[str, ...]
    path: str
    is_request: bool
    is_set_up: bool


class Reach(Change, frozen=True):
    """One execution of a guard. Its `table` is that of the next statement, and its `columns` are those
    of the next UPDATE of that table."""

    guard: str


class Traced(Struct, frozen=True):
    test: str
    has_passed: bool
    reached: list[Reach]
    changes: list[Change]
    statements: int


class Selection(Struct, frozen=True):
    """The `tests` run the guard, and the `partners` change its table elsewhere.

    `all` has both, in the suite's order."""

    tests: list[str]
    partners: list[str]
    all: list[str]
    runs_in_request: bool


class _Candidate(NamedTuple):
    traced: Traced
    change: Change


def select(
    guard: Guard, suite: Sequence[Traced], most_tests: int, most_partners: int, seed: int
) -> Selection:
    """Tests that fail in the unchanged project are never chosen. Neither are those whose names speak of
    races, because a team that had not thought of the guard would not have written them."""
    passing = [traced for traced in suite if traced.has_passed and not _ABOUT_RACES.search(traced.test)]
    own = [
        _Candidate(traced, reach)
        for traced in passing
        for reach in traced.reached
        if reach.guard == guard.name
    ]
    tests = _most_varied(list(filter(_changes_its_table, own)) or own, most_tests, seed, guard)

    guarded = {reach for _, reach in own}
    others = [
        _Candidate(traced, change)
        for traced in passing
        for change in traced.changes
        if traced.test not in tests and _is_partner(change, guard, guarded)
    ]
    partners = _most_varied(others, most_partners, seed, guard)

    in_order = [traced.test for traced in passing if traced.test in (*tests, *partners)]
    return Selection(tests, partners, in_order, any(reach.is_request for reach in guarded))


def _changes_its_table(candidate: _Candidate) -> bool:
    """A test may pass a lock that finds no row, as an order without a voucher does."""
    traced, reach = candidate
    return any(change.table == reach.table and not change.is_set_up for change in traced.changes)


def _is_partner(change: Change, guard: Guard, guarded: Set[Change]) -> bool:
    """`update_fields` only protects the columns that it leaves out."""
    if guard.kind not in NEED_PARTNERS or change.is_set_up or not change.path:
        return False
    of_table = [reach for reach in guarded if reach.table == change.table]
    if not of_table or any(change.path.endswith(reach.path) for reach in guarded):
        return False
    return guard.kind != "update_fields" or any(set(change.columns) - set(own.columns) for own in of_table)


def _most_varied(candidates: Sequence[_Candidate], most: int, seed: int, guard: Guard) -> list[str]:
    """One random test for each path of calls, and then further ones. Each time, requests come first."""
    shuffled = sorted(
        _searchable(candidates),
        key=lambda each: (not each.change.is_request, seeded_rank(seed, guard.name, each.traced.test)),
    )
    first_of_path: dict[str, str] = {}
    for traced, change in shuffled:
        first_of_path.setdefault(change.path, traced.test)
    tests = [*first_of_path.values(), *(traced.test for traced, _ in shuffled)]
    return list(dict.fromkeys(tests))[:most]


def _searchable(candidates: Sequence[_Candidate]) -> Sequence[_Candidate]:
    """Leaves out set-up, which is never searched, unless nothing else is left. If all other tests are long,
    only the shortest one remains."""
    operations = [each for each in candidates if not each.change.is_set_up] or candidates
    short = [each for each in operations if each.traced.statements <= STATEMENTS_MAX]
    return short or sorted(operations, key=lambda each: each.traced.statements)[:1]
