"""Finds the request that stands for a present one at the base of a change. Only the tests say that, because
similar source does not show that two requests are the same."""

from __future__ import annotations

from dataclasses import replace

from stormcellar.harness.races.model.operations import Operation, Suite


def same_operation(operation: Operation, base: Suite) -> Operation | None:
    """What the same test has sent in its place. If that writes nothing and ends in another way, as with an
    unknown URL, the test does not fit the base."""
    for old in _usable(base):
        if old.id == operation.id and (old.writes or old.status == operation.status):
            return _with_callers_of(operation, old)
    return None


def counterpart(operation: Operation, present: Suite, base: Suite) -> Operation | None:
    """Takes what the tests of the `base` have sent. The same route in the same test comes first. If the
    route has been renamed, the request in its place follows, and then the same route in any test."""
    routes, place = {each.route for each in present.operations}, _place_of(operation, present)
    ranked = []
    for old in _usable(base):
        is_of_test, is_in_place = old.id.test == operation.id.test, _place_of(old, base) == place
        is_renamed = is_of_test and is_in_place and old.route not in routes
        if bool(old.writes) == bool(operation.writes) and (old.route == operation.route or is_renamed):
            ranked.append(
                ((is_of_test, is_of_test and is_in_place, old.signature == operation.signature), old)
            )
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
    )
