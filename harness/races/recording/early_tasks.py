"""Finds the tasks that an operation queues with the key of a row before it has committed that row.

A quick worker then finds no such row, or its old values. That needs no second request, so one run shows it.

The finding is only listed if the row existed before, if the test has mocked `on_commit`, or if we cannot
tell what the real `delay` does. A test that replaces the whole task hides it from us.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from stormcellar.harness.races.model.hazards import EarlyTask
from stormcellar.harness.races.recording.assessor import selected_values
from stormcellar.harness.races.recording.trace import Commit, Event, Execution, Queuing, SavedRow, Use

_OLD_ROW: Final = (
    "the row existed before, so the task may not need the change, or may wait for the row's lock",
    "queue the task after the commit, which is right either way",
)


def early_tasks(trace: Sequence[Event]) -> Iterator[EarlyTask]:
    """Only a commit that the operation itself makes later counts, because many tests replace `commit`."""
    commits = {event.transaction: at for at, event in enumerate(trace) if isinstance(event, Commit)}
    saved: list[tuple[Execution, SavedRow]] = []
    updates: list[Execution] = []
    uses: list[Use] = []
    for at, event in enumerate(trace):
        if isinstance(event, Use):
            uses.append(event)
        elif isinstance(event, Execution):
            saved += [(event, row) for row in event.saved]
            if event.sent.sql.kind.verb == "UPDATE" and not event.saved:
                updates.append(event)
            uses = []
        elif isinstance(event, Queuing) and commits.get(event.transaction, -1) > at:
            named = [
                (write, row)
                for write, row in saved
                if write.transaction == event.transaction and _names(event, row, uses)
            ]
            for write, row in sorted(named, key=lambda each: not each[1].is_new)[:1]:
                doubt = (event.doubt, event.remedy) if event.doubt or row.is_new else _OLD_ROW
                yield EarlyTask(event.task, event.frames, row.table, write.frames, row.is_new, *doubt)
            if not named:
                yield from _after_update(event, updates)


def _after_update(queuing: Queuing, updates: Sequence[Execution]) -> Iterator[EarlyTask]:
    """An update without an instance only names its rows in its condition."""
    for update in reversed(updates):
        if update.transaction == queuing.transaction and selected_values(update) & set(queuing.values):
            doubt = (queuing.doubt, queuing.remedy) if queuing.doubt else _OLD_ROW
            yield EarlyTask(
                queuing.task, queuing.frames, update.sent.sql.kind.table, update.frames, False, *doubt
            )
            return


def _names(queuing: Queuing, row: SavedRow, uses: Sequence[Use]) -> bool:
    """Whether the task has got the key of this row. In a test, the first rows of all tables have the key 1.
    So a number only counts if the code has just taken it from this row, and from no other since."""
    times = queuing.values.count(row.key) if row.key else 0
    if not (times and row.key and row.key.isdecimal()):
        return bool(times)
    sources = [use.column for use in uses if use.value == row.key][-times:]
    return any((column.table, column.name) == (row.table, row.key_column) for column in sources)
