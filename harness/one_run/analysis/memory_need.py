"""Keeps a history from outgrowing the memory, because the kernel's SIGKILL would leave no verdict."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Final

from stormcellar.checkers.formats import load_history
from stormcellar.checkers.history import Op
from stormcellar.checkers.limits import Room
from stormcellar.harness.core.plan.plan import Plan, PlanError
from stormcellar.harness.core.plan.sizes import MIB
from stormcellar.harness.core.runner.run import Pieces
from stormcellar.harness.one_run.analysis.limits import memory_room, resident_bytes

OPERATION_BYTES_MIN: Final = 1000
"""No workload needs less for an operation, with its check and its report."""
ANALYSIS_FACTOR: Final = 2.0
"""The checkers and the report need up to this many times the memory of the history, in addition to it."""
SMALL_BYTES: Final = 64 * MIB
"""A run that has taken less is never stopped, because its history cannot be why the memory is short."""
EVENTS_PER_LOOK: Final = 2000


def check_room(plan: Plan, room: Room | None = None) -> None:
    """Raises `PlanError` if the history that `--one-history` asks for cannot fit."""
    room = room or memory_room(None)
    operations = max(plan.rate * plan.time_limit_s, plan.min_operations)
    if plan.one_history and (needed := operations * OPERATION_BYTES_MIN) > room.left():
        raise PlanError(
            f"--one-history: {operations:,.0f} operations need at least {needed / MIB:,.0f} MiB, and "
            f"{room.left() / MIB:,.0f} MiB are there ({room.source}); lower --time-limit or --rate, or leave "
            "the option out, so that a real cluster plays rounds"
        )


def with_memory_guard(plan: Plan, pieces: Pieces, remedy: str = "") -> Pieces:
    remedy = remedy or "lower --time-limit or --rate" + (
        ", or leave out --one-history" if plan.one_history else ""
    )
    return pieces._replace(outgrown=MemoryGuard(remedy))


class MemoryGuard:
    """Is called for each event. It returns a sentence once the run must stop, so that the rest of the memory
    still suffices for its analysis."""

    def __init__(
        self,
        remedy: str,
        room: Callable[[], Room] = lambda: memory_room(None),
        used_bytes: Callable[[], int] = resident_bytes,
    ) -> None:
        self._remedy, self._room, self._used_bytes = remedy, room, used_bytes
        self._before_bytes = used_bytes()
        self._events = 0

    def __call__(self) -> str:
        self._events += 1
        if self._events % EVENTS_PER_LOOK or (taken := self._used_bytes() - self._before_bytes) < SMALL_BYTES:
            return ""
        room = self._room()
        if room.left() > ANALYSIS_FACTOR * taken:
            return ""
        return (
            f"the run was stopped after {self._events:,} events, which take {taken / MIB:,.0f} MiB, because "
            f"their check needs the remaining {room.left() / MIB:,.0f} MiB ({room.source}); {self._remedy}"
        )


def read_if_it_fits(path: Path, notice: Callable[[str], None] | None = None) -> list[Op]:
    """The history of a run, which may have been killed. Raises `HistoryError`, as `harness check` does for a
    file that is too large."""
    return load_history(path, allow_torn_tail=True, notice=notice, room=memory_room(None)).history
