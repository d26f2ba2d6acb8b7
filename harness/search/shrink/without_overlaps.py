"""Makes a small run of real nodes independent of the machine's speed.

On a slower machine, its times could send a request to a node that is still restarting. So if the run also
fails when each operation or fault waits for the end of the previous one, it is kept in that form.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from stormcellar.checkers.history import Op
from stormcellar.harness.core.interleaving.turns import Turn, in_sequence
from stormcellar.harness.one_run.case import Case

OPERATIONS_MAX: Final = 20
"""Each operation may wait for its timeout, so more of them could take too long one after the other."""
REPEATS: Final = 2
"""These come before the run that is recorded. A single failure could be luck."""
END_WAIT_NS: Final = 3_600_000_000_000
"""This is long enough for any operation or fault to end by its own timeout first."""


def without_overlaps(case: Case, history: Sequence[Op], fails: Callable[[Case], bool]) -> Case | None:
    """Returns the case with such turns, if it then fails every time. `history` is that of the run from which
    its operations come."""
    if len(case.operations) > OPERATIONS_MAX:
        return None
    in_turn = case._replace(turns=_one_at_a_time(case.operations, history))
    return in_turn if all(fails(in_turn) for _ in range(REPEATS)) else None


def _one_at_a_time(operations: Sequence[Op], history: Sequence[Op]) -> list[Turn]:
    """Each pause is the time that lay between the end of one operation and the start of the next."""
    turns, end_ns = [], 0
    for op in operations:
        turns += in_sequence([op], END_WAIT_NS, max(0, op.time - end_ns))
        end_ns = op.time + _duration_ns(op.index, history)
    return turns


def _duration_ns(position: int, history: Sequence[Op]) -> int:
    """It is 0 for an operation that never ended."""
    start = history[position]
    ends = (
        event for event in history[position + 1 :] if (event.process, event.f) == (start.process, start.f)
    )
    return next(ends, start).time - start.time
