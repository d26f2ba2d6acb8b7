"""Decides whether a plain function is reached without a lock, so that its races fail the run.

A helper may rely on its caller's lock, which its own test does not take. So we look for a way from a view, a
task or a command to the helper on which nothing is locked: first among the stacks of the tests, and then in
the source. A function that nothing in the project calls is an entry of its own, and its test is its caller.

A function may also rely on getting a row that its caller has just created, which no second call can have.
Or it may rely on the lock that Django's admin takes by saving a row, but only after it has read that row.

A replay commits what a call leaves to its caller. But if the function can also commit by itself, a call that
does not may be a dry run, which its caller rolls back.

The stacks come first, because the source cannot tell whether a conditional lock is taken. Any lock counts,
because locking a parent row is as good as locking the row itself. A helper's race also fails the run if
another request takes no lock at all, and undoes its change by saving a whole row.
"""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Iterator, Sequence, Set
from dataclasses import replace
from pathlib import Path
from typing import Final, NamedTuple

from stormcellar.harness.races.model.code import digest_of
from stormcellar.harness.races.model.messages import Frame
from stormcellar.harness.races.model.operations import ModelTable, Operation, Reach, Suite
from stormcellar.harness.races.planning.sources import Definition, Sources
from stormcellar.harness.simulator.inside.origins import FRAMES_MAX

CALLERS_MAX: Final = 3


def with_callers(suite: Suite, root: Path) -> list[Operation]:
    """The suite's operations. Each call of a plain function says who calls it, and whether it is a helper."""
    committing = {operation.route for operation in suite.operations if operation.committer == "itself"}
    operations = [
        replace(each, may_be_dry_run=True) if each.route in committing and not each.committer else each
        for each in suite.operations
    ]
    if not any(operation.function for operation in operations):
        return operations
    callers = Callers(Sources(root, suite.files, set(suite.tests.values())), suite.reaches)
    operations = [_with_tables(callers.described(operation), suite.models) for operation in operations]
    if not any(operation.is_helper for operation in operations):
        return operations
    updates = [write for write in suite.writes if write.updates]
    locking = {write.request for write in updates if callers.may_lock(write.frames)}
    return [replace(each, shows_no_lock=not (each.is_helper or each.id in locking)) for each in operations]


def _with_tables(operation: Operation, models: Set[ModelTable]) -> Operation:
    """If two models have the name of a new row's class, we cannot tell which of them is meant."""
    tables = set[ModelTable]()
    for name in operation.new_rows:
        if len(own := [each for each in models if each.model == name]) == 1:
            tables.update(own)
    return replace(operation, new_tables=frozenset(tables))


class _Use(NamedTuple):
    """The fields of an `Operation` that say how its function is used."""

    is_helper: bool
    callers: str
    has_atomic_caller: bool = False
    new_rows: frozenset[str] = frozenset()
    follows_admins_save: bool = False


class Callers:
    def __init__(self, sources: Sources, reaches: set[Reach]) -> None:
        self._sources = sources
        self._reaches = defaultdict[tuple[str, str], list[tuple[Reach, int]]](list)
        """The stacks that have each function, with its position."""
        for reach in sorted(reaches):
            for at, (file, _, name) in enumerate(reach.frames):
                self._reaches[file, name].append((reach, at))
        self._uses: dict[Frame, _Use] = {}
        self._locks: dict[Frame, bool] = {}
        self._admin_hooks = sources.hooks_after_admins_save()

    def described(self, operation: Operation) -> Operation:
        if operation.function is None:
            return operation
        if operation.function not in self._uses:
            self._uses[operation.function] = self._use_of(operation.function)
        use = self._uses[operation.function]
        signature = digest_of(operation.signature, use.is_helper, use.has_atomic_caller)
        function = self._sources.around(operation.function)
        if function and function.has_commit and not operation.committer:
            operation = replace(operation, may_be_dry_run=True)
        return replace(operation, **use._asdict(), signature=signature)

    def may_lock(self, frames: Sequence[Frame]) -> bool:
        """Whether the source may take a lock that no statement shows, on the way through these frames. They
        begin with the innermost one."""
        for frame in frames:
            if frame not in self._locks:
                function = self._sources.around(frame)
                self._locks[frame] = function is not None and self._sources.may_lock(
                    function, frame[1], None, with_row_locks=False
                )
        return len(frames) >= FRAMES_MAX or any(self._locks[frame] for frame in frames)

    def _use_of(self, frame: Frame) -> _Use:
        if (function := self._sources.around(frame)) is None:
            return _Use(True, "its source could not be read")
        use = self._use_without_admin(function)
        if use.is_helper or self._open_way(function, set(), self._admin_hooks) is not None:
            return use
        return use._replace(has_atomic_caller=True, follows_admins_save=True)

    def _use_without_admin(self, function: Definition) -> _Use:
        """Leaves aside the transaction and the lock of Django's admin."""
        if way := self._open_way(function, set(), set()):
            places = " > ".join(map(_place, way))
            is_atomic = any(map(self._sources.is_atomic, way))
            return _Use(
                False, f"no lock was seen on the call path {places}", is_atomic, self._new_rows(function)
            )
        callers = list(dict.fromkeys(self._all_callers(function)))
        if way is not None:
            return _Use(False, "" if function.is_entry or callers else self._without_callers(function))
        if not callers:
            return _Use(True, "called by a framework" if function.is_hook else "its test holds a lock")
        more = f" and {len(callers) - CALLERS_MAX} more" if len(callers) > CALLERS_MAX else ""
        return _Use(True, f"called by {', '.join(map(_place, callers[:CALLERS_MAX]))}{more}")

    def _without_callers(self, function: Definition) -> str:
        if path := self._sources.dotted_path_of(function):
            return f"named at {os.path.relpath(path[0])}:{path[1]}, and no lock was seen in its test"
        return "called by nothing in the project, and no lock was seen in its test"

    def _new_rows(self, function: Definition) -> frozenset[str]:
        """The classes of the rows that each caller has just created. It is empty if the function may also be
        called in a way that the source does not show."""
        references = self._sources.references(function)
        known = {reference.caller for reference in references}
        has_others = any(self._sources.around(frame) not in known for frame in self._all_callers(function))
        if not references or has_others or function.is_hook or self._sources.dotted_path_of(function):
            return frozenset()
        return frozenset.intersection(*(reference.new_rows for reference in references))

    def _open_way(
        self, function: Definition, visited: set[Definition], closed: Set[Definition]
    ) -> list[Frame] | None:
        """The callers through which it is reached without a lock, from the outside in. The way must not lead
        through the `closed` functions."""
        if function in visited or function in closed:
            return None
        visited.add(function)
        if function.is_entry:
            return []
        reaches = self._reaches_of(function)
        for reach, at in reaches:
            if not reach.is_locked and (way := self._seen_way(reach, at, visited, closed)) is not None:
                return way
        seen = {reach.frames[at - 1] for reach, at in reaches if at}
        for reference in self._sources.references(function):
            caller = reference.caller
            if reference.is_entry:
                return []
            if caller is None or not reference.is_certain or reference.frame in seen:
                continue
            is_open = not self._sources.may_lock(caller, reference.last_line, function)
            if is_open and (way := self._open_way(caller, visited, closed)) is not None:
                return [*way, reference.frame]
        is_called = function.is_hook or any(self._all_callers(function))
        return (
            None if is_called or (reaches and all(reach.is_under_test_lock for reach, _ in reaches)) else []
        )

    def _seen_way(
        self, reach: Reach, at: int, visited: set[Definition], closed: Set[Definition]
    ) -> list[Frame] | None:
        """Describes a stack on which no lock was seen. Its statements show the locks of rows, and whether
        anything can have claimed one, so the source is only asked for the other kinds of locks."""
        above = reach.frames[:at]
        definitions = [self._sources.around(frame) for frame in reach.frames[: at + 1]]
        for frame, caller, callee in zip(above, definitions, definitions[1:], strict=False):
            if caller is None or caller in closed:
                return None
            if self._sources.may_lock(
                caller, frame[1], callee, with_row_locks=False, with_claims=reach.follows_write
            ):
                return None
        if reach.is_of_entry:
            return list(above)
        outermost = next((each for each in definitions[:at] if each and not each.is_wrapper), None)
        way = self._open_way(outermost, visited, closed) if outermost else None
        return None if way is None else [*way, *above]

    def _reaches_of(self, function: Definition) -> Sequence[tuple[Reach, int]]:
        reaches = self._reaches.get((function.file, function.name), ())
        return [(reach, at) for reach, at in reaches if self._sources.around(reach.frames[at]) is function]

    def _all_callers(self, function: Definition) -> Iterator[Frame]:
        yield from (reference.frame for reference in self._sources.references(function))
        for reach, at in self._reaches_of(function):
            for frame in reversed(reach.frames[:at]):
                if (caller := self._sources.around(frame)) and not (caller.is_wrapper or caller is function):
                    yield frame
                    break


def _place(frame: Frame) -> str:
    file, line, name = frame
    return f"{name} ({os.path.relpath(file)}:{line})"
