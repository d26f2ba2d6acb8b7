"""Judges a run that has not got to its end.

The time limit of a search may end a round at once. Its crashes count, and so does whatever its clients have
seen. But some checkers rely on a wait at the end of the run, such as the one for equal replicas, and would
take the unfinished wait for a violation.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from stormcellar.checkers.history import Op
from stormcellar.checkers.ladder import LINEARIZABLE
from stormcellar.checkers.notes import Awaiting, WaitExpired
from stormcellar.checkers.verdict import Checker, Status, Verdict
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.runner.run import RecordedRun

NEED_NO_END: Final = frozenset(
    {"linearizable", "isolation", "sessions", "monotonic", "unique-ids", "lock", "revisions", "bank", "dumps"}
)
"""The checkers whose violations no later event can undo."""
NEED_NO_END_IF_LINEARIZABLE: Final = frozenset({"promises", "set", "set-full", "counter", "last-reads"})
"""The same where each read has to be up to date, so that any of them can stand for a final one."""
SO_FAR: Final = "so_far"
"""The detail of a verdict with what would have been a violation at the end of a whole run."""


def needs_the_end(plan: Plan, checker: str) -> bool:
    """Whether a later event could undo a violation that this checker of the workload finds."""
    is_strict = all(plan.promises.get(level, level) == LINEARIZABLE for level in plan.levels)
    return not (checker in NEED_NO_END or (is_strict and checker in NEED_NO_END_IF_LINEARIZABLE))


def so_far(plan: Plan, checker: Checker) -> Checker:
    """A checker of the workload, for a history without its end."""
    return _Undecided(checker.name, checker) if needs_the_end(plan, checker.name) else checker


def unfinished_end(recorded: RecordedRun) -> Verdict | None:
    """The verdict on final operations that were given up, whatever the workload's checkers make of that."""
    expired = [note for note in recorded.typed_notes if isinstance(note, WaitExpired)]
    at_s = next((note.at_s for note in expired if note.event is Awaiting.END), None)
    if at_s is None:
        return None
    summary = (
        f"the run had to end at {at_s:.1f} s, before everything was read back, because it made no more "
        "progress; the nodes' logs may say why"
    )
    return Verdict("final phase", Status.UNKNOWN, summary)


@dataclass
class _Undecided:
    name: str
    checker: Checker

    def check(self, history: list[Op]) -> Verdict:
        verdict = self.checker.check(history)
        if verdict.status is not Status.INVALID:
            return verdict
        summary = f"the time ran out before the end, which might have changed this: {verdict.summary}"
        return Verdict(self.name, Status.UNKNOWN, summary, {SO_FAR: verdict.summary})
