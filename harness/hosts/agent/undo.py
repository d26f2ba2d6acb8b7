"""Undoes the open entries of the undo log."""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

from stormcellar.harness.hosts.agent.context import HostError
from stormcellar.harness.hosts.agent.deadline import TimeLimitExceeded, time_limit
from stormcellar.harness.hosts.agent.operations import UNDOERS
from stormcellar.harness.hosts.agent.undo_log import UNREADABLE, UndoLog

LOG = "undo.jsonl"
UNDO_LIMIT_S = 20.0
"""For one entry. Undoing takes milliseconds; a program that hangs must not block the other entries."""
ARGS_CHARS_MAX = 200
LINE_CHARS_MAX = 40


class Undone(NamedTuple):
    """Sentences on the entries that were undone, and on those that could not be; the latter stay in the
    log."""

    undone: list[str]
    failed: list[str]


def undo_entries(state_dir: Path, set_aside: bool = False) -> Undone:
    """Undoes the newest entry first. Reads the log from disk, since memory may be behind after an
    interruption. With `set_aside`, a log that holds only unreadable lines is renamed; these lines still count
    as failed."""
    log = UndoLog(state_dir / LOG)
    result = Undone([], [])
    lines: dict[int, str] = {}
    for entry in reversed(log.open()):
        if entry.kind == UNREADABLE:
            lines[-entry.n] = entry.args["line"]
            continue
        try:
            if entry.kind not in UNDOERS:
                raise HostError("this version cannot undo it")
            with time_limit(UNDO_LIMIT_S):
                result.undone.append(UNDOERS[entry.kind](entry.args))
            log.done(entry.n)
        except (Exception, TimeLimitExceeded) as error:
            result.failed.append(f"{entry.kind} {str(entry.args)[:ARGS_CHARS_MAX]}: {reason(error)}")
    if lines:
        remedy = "check the host for leftovers, then run harness heal --set-aside to use it again"
        if set_aside and not result.failed:
            remedy = f"moved to {log.set_aside()}, so the host can be used again"
        for number, line in lines.items():
            shown = repr(line if len(line) <= LINE_CHARS_MAX else line[:LINE_CHARS_MAX] + "...")
            result.failed.append(
                f"line {number} of {log.path} is unreadable ({shown}), so its fault may remain: {remedy}"
            )
    return result


def reason(error: BaseException) -> str:
    words = " ".join(str(error).split())
    return words if isinstance(error, (HostError, TimeLimitExceeded)) else f"{type(error).__name__}: {words}"
