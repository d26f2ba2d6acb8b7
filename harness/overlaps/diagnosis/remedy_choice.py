"""Chooses the remedy for a stale read, by what was read and by what the code already does.

A remedy must cure the race if it is followed literally. Statements do not show what the application has
checked, so we never advise computing a value in the UPDATE: that keeps a sum right, but lets two requests
pass the same check. A lock is right with or without a check.
"""

from __future__ import annotations

import re
from typing import Final

from stormcellar.harness.overlaps.diagnosis import remedies
from stormcellar.harness.overlaps.diagnosis.causes import place_of
from stormcellar.harness.overlaps.diagnosis.remedies import in_users_words
from stormcellar.harness.overlaps.diagnosis.scene import Scene, Touch
from stormcellar.harness.statements.step import Step

_AGGREGATE: Final = re.compile(r"\b(count|sum|max|min|avg) ?\(", re.IGNORECASE)
_OF_LATEST: Final = re.compile(r"\b(DESC|OFFSET)\b", re.IGNORECASE)
_REFERENCE: Final = re.compile(r"\w+(_id|Id)")
_STATE: Final = re.compile(r"(\w+_)?(status|state|active)|(is|has)_\w+", re.IGNORECASE)


def for_stale_read(scene: Scene, read: Touch, change: Touch) -> str:
    """Takes a read that has missed another actor's change."""
    if read.step.uses_files:
        return remedies.LOCK_FILE
    if read.step.uses_keys:
        return remedies.IN_ONE_SCRIPT
    own = _touches_of_actor(scene, read)
    steps = [touch.step for touch in own]
    writes = [touch for touch in own if touch.changes and touch.access.name == read.access.name]
    if not _can_lock(read, change, writes):
        return _of_shared_row(scene, read)
    if late := [lock for lock in _later_locks(scene, read) if lock.is_same(change)]:
        has_written = any(scene.precedes(late[0].step, touch.step) for touch in own if touch.changes)
        remedy = remedies.LOCK_EARLIER if has_written else remedies.RESPOND_FROM_SECOND_READ
        return _of_late_lock(read, late[0], remedy)
    details = []
    if len({str(write.access.rows) for write in writes}) > 1 or "), (" in read.step.result:
        details.append(remedies.IN_ORDER)
    if "LEFT " in read.step.shape.upper():
        details.append(remedies.WITHOUT_JOIN)
    return in_users_words(remedies.LOCK_ROW, steps, details)


def for_written_back(scene: Scene, read: Touch, write: Touch) -> str:
    """Takes a write that has only done harm with columns that it did not mean to change."""
    remedy = remedies.SAVE_CHANGES if saves_whole_row(read, write) else remedies.WRITE_FEWER
    return in_users_words(remedy, _steps_of_actor(scene, read))


def saves_whole_row(read: Touch, write: Touch) -> bool:
    """Whether it writes all that was read, apart from the row's key."""
    return read.access.columns <= write.access.columns | write.access.rows.keys()


def for_second_insert(scene: Scene, check: Touch, insert: Touch) -> str:
    """Takes the later of two inserts, each of which has followed a check that found nothing.

    Of several columns, one may only select a kind of row. An order has one event of the type `created`, but
    an index on its id and the type would also forbid its second comment. The statements do not show whether
    that is so, and so such an index is only offered together with its condition."""
    steps = _steps_of_actor(scene, check)
    if insert.step.has_failed:
        must_undo = _has_committed_between(scene, check, insert)
        return in_users_words(remedies.UNDO_WITH_DUPLICATE if must_undo else remedies.HANDLE_DUPLICATE, steps)
    if not _is_check_of_equality(check, insert):
        return _of_shared_row(scene, check)
    columns = ", ".join(sorted(check.access.rows))
    if len(check.access.rows) == 1:
        return in_users_words(remedies.ADD_INDEX, steps).format(columns=columns)
    index = in_users_words(remedies.INDEX_INSTEAD, steps).format(columns=columns)
    return f"{_of_shared_row(scene, check)} {index}"


def _has_committed_between(scene: Scene, check: Touch, insert: Touch) -> bool:
    """Whether the actor has made other changes after its check, which its failed insert has left behind."""
    return any(
        scene.precedes(check.step, touch.step) and scene.precedes(touch.step, insert.step)
        for touch in _touches_of_actor(scene, check)
        if touch.changes and scene.commit(touch.step)
    )


def _is_check_of_equality(check: Touch, insert: Touch) -> bool:
    """Whether it asks if a row with the very values of the insert exists.

    A count or the latest row may allow several. So may a check for any row of a parent, because other code
    may add further ones, such as an order's second payment. And so may a check for a state, because any
    number of rows may have another state."""
    shape, rows = check.step.shape, check.access.rows
    if not check.access.is_exact or _AGGREGATE.search(shape) or _OF_LATEST.search(shape):
        return False
    if any(len(values) > 1 or column not in insert.access.rows for column, values in rows.items()):
        return False
    if any(_STATE.fullmatch(column) or values[0] in ("true", "false") for column, values in rows.items()):
        return False
    is_of_parent = len(rows) == 1 and all(map(_REFERENCE.fullmatch, rows))
    return not is_of_parent


def _can_lock(read: Touch, change: Touch, writes: list[Touch]) -> bool:
    """Whether a lock on the rows of the read keeps the change out. An aggregate and a missing row cannot be
    locked. Two requests that each lock the other's row, and then write their own, would deadlock."""
    has_rows = bool(read.access.columns) and not (read.step.is_empty or _AGGREGATE.search(read.step.shape))
    updates = [write for write in writes if write.access.use != "insert"]
    covers_own = not updates or any(map(read.is_same, updates))
    return has_rows and change.access.use != "insert" and read.is_same(change) and covers_own


def _of_shared_row(scene: Scene, read: Touch) -> str:
    """Takes a read whose own rows cannot be locked."""
    own = _touches_of_actor(scene, read)
    theirs = [touch for touch in scene.touches if touch.access.use == "lock" and touch not in own]
    locks = _locks_before_write(scene, read)
    for lock in locks:
        if scene.precedes(read.step, lock.step) and any(map(lock.is_same, theirs)):
            return _of_late_lock(read, lock)
    remedy = remedies.LOCK_SAME_ROW if locks else remedies.LOCK_SHARED_ROW
    return in_users_words(remedy, _steps_of_actor(scene, read))


def _of_late_lock(read: Touch, lock: Touch, remedy: remedies.Remedy = remedies.LOCK_EARLIER) -> str:
    return in_users_words(remedy, [read.step, lock.step]).format(
        lock=place_of(lock.step) or lock.access.name, read=place_of(read.step) or read.access.name
    )


def _locks_before_write(scene: Scene, read: Touch) -> list[Touch]:
    """Leaves out the locks that follow the reader's last write of that table, which guard something else."""
    own = _touches_of_actor(scene, read)
    locks = [touch for touch in own if touch.access.use == "lock"]
    writes = [touch for touch in own if touch.changes and touch.access.name == read.access.name]
    if not writes:
        return locks
    return [lock for lock in locks if not all(scene.precedes(write.step, lock.step) for write in writes)]


def _later_locks(scene: Scene, read: Touch) -> list[Touch]:
    own = _touches_of_actor(scene, read)
    return [touch for touch in own if touch.access.use == "lock" and scene.precedes(read.step, touch.step)]


def _touches_of_actor(scene: Scene, touch: Touch) -> list[Touch]:
    return [other for other in scene.touches if scene.actor(other.step) == scene.actor(touch.step)]


def _steps_of_actor(scene: Scene, touch: Touch) -> list[Step]:
    return [other.step for other in _touches_of_actor(scene, touch)]
