"""Finds the request that stands for a present one at the base of a change. Only the tests say that, because
similar source does not show that two requests are the same."""

from __future__ import annotations

from dataclasses import replace

from stormcellar.harness.races.model.operations import Operation, Suite


def same_operation(operation: Operation, base: Suite) -> Operation | None:
    """What the same test has sent in its place. If that does not write, the test may not fit the base, as
    when it leaves out a field that was required there."""
    for old in _usable(base):
        if old.id == operation.id and (
            old.writes or (old.status == operation.status and not operation.writes)
        ):
            return _with_callers_of(operation, old)
    return None


def counterpart(operation: Operation, present: Suite, base: Suite, first: Suite) -> Operation | None:
    """Takes what the tests of the `base` have sent, and what the present ones had `first` sent there.

    The same route in the same test comes first. If the route has been renamed, the request in its place
    follows, and then the same route in any test. But a request that the base has served without a write is a
    new use of its route, for which no other test can stand."""
    routes, place = {each.route for each in present.operations}, _place_of(operation, present)
    was_served = any((old.id, old.status) == (operation.id, operation.status) for old in first.operations)
    ranked = []
    for old in _usable(base):
        is_of_test = old.id.test == operation.id.test
        is_in_place = is_of_test and _place_of(old, base) == place
        has_route = old.route == operation.route and (is_of_test or not was_served)
        if bool(old.writes) == bool(operation.writes) and (
            has_route or (is_in_place and old.route not in routes)
        ):
            ranked.append(((is_of_test, is_in_place, old.signature == operation.signature), old))
    return _with_callers_of(operation, max(ranked, key=lambda each: each[0])[1]) if ranked else None


def _usable(suite: Suite) -> list[Operation]:
    return [operation for operation in suite.operations if operation.status < 500]


def _place_of(operation: Operation, suite: Suite) -> int:
    """Its position within its test. The id of a call has its line, which any edit may move."""
    return [each.id for each in suite.operations if each.id.test == operation.id.test].index(operation.id)


def _with_callers_of(present: Operation, old: Operation) -> Operation:
    """Only the sandbox has the source of the base, so its functions are taken to have today's callers."""
    return replace(
        old,
        is_helper=present.is_helper,
        callers=present.callers,
        has_atomic_caller=present.has_atomic_caller,
        new_tables=present.new_tables,
        follows_admins_save=present.follows_admins_save,
        may_be_dry_run=present.may_be_dry_run,
        shows_no_lock=present.shows_no_lock,
        staged_writes=present.staged_writes if old.id == present.id else (),
    )
