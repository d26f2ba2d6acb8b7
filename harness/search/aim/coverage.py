"""What the aimed search has covered."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from stormcellar.checkers.operations import counted
from stormcellar.harness.search.aim.attempts import Attempt, Rank
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)


def covered(
    attempts: Iterable[Attempt], done: Collection[str], unseen: Collection[tuple[object, ...]] = ()
) -> str:
    """For example, `3 of 3 conflicting pairs (14 holds) and 52 of 60 failures of single steps`. It is empty
    if no try was chosen. `unseen` are the pairs whose holds have not been chosen yet."""
    attempts = list(attempts)
    chosen = [attempt for attempt in attempts if attempt.rank not in (Rank.THREADS, Rank.VARIATION)]
    held = [attempt for attempt in chosen if attempt.part in ("twins", "holds") and attempt.subject]
    steps = [attempt for attempt in chosen if attempt.part == "steps" and attempt.subject]
    parts = []
    if held or unseen:
        pairs = {*unseen, *(attempt.subject for attempt in held)}
        whole = pairs - {*unseen} - {attempt.subject for attempt in held if attempt.digest not in done}
        holds = counted(sum(attempt.digest in done for attempt in held), "hold")
        begun = {attempt.subject for attempt in held if attempt.digest in done} - whole
        partly = f" completely and {len(begun)} in part" if begun else ""
        parts.append(f"{len(whole)} of {counted(len(pairs), 'conflicting pair')}{partly} ({holds})")
    if steps:
        kinds = {attempt.subject for attempt in steps}
        failures = "failure of a single step" if len(kinds) == 1 else "failures of single steps"
        failed = {attempt.subject for attempt in steps if attempt.digest in done}
        parts.append(f"{len(failed)} of {len(kinds)} {failures}")
    if any(attempt.digest in done and attempt.rank == Rank.AT_ONCE for attempt in chosen):
        parts.append("each operation twice at once")
    if stops := [attempt for attempt in attempts if attempt.rank == Rank.THREADS and attempt.subject]:
        lines = {attempt.subject for attempt in stops}
        stopped = {attempt.subject for attempt in stops if attempt.digest in done}
        parts.append(f"{len(stopped)} of {counted(len(lines), 'line')} where threads share a variable")
    if idle := [attempt for attempt in chosen if attempt.rank == Rank.IDLE and attempt.digest in done]:
        idle_ns = sum(turn.pause_ns for attempt in idle for turn in attempt.draft.turns)
        parts.append(f"{idle_ns / 1e9:.0f} s of idle time")
    return " and ".join(filter(None, [", ".join(parts[:-1]), *parts[-1:]]))
