"""What to tell a user whose kept failure has passed when it was repeated."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from stormcellar.checkers.notes import Accepted, first_of
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.core.plan.plan_file import SCHEDULE
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.one_run.repetition import first_difference
from stormcellar.harness.one_run.server_case import FILE as ROUNDS_FILE

OTHER_COURSE: Final = (
    "this run has taken another course than the kept failure, which does not prove a fix: other timing, or "
    "any change of your code or its packages, can hide a bug from one run; the real test of a fix is a search"
)


def notes_on_repetition(plan_path: Path, again: RunDir, verdict: Verdict) -> list[str]:
    """Returns `OTHER_COURSE` if the plan belongs to a failure, but its repetition is valid. A run that only
    passes because it is judged differently has not taken another course, so it gets no such note."""
    if verdict.status is not Status.VALID or first_of(Accepted, verdict.all_notes):
        return []
    if not is_of_failure(plan_path):
        return []
    if (folder := _run_of(plan_path).path).joinpath(ROUNDS_FILE).is_file():
        return [
            f"the failure may need the earlier rounds of its cluster, which `harness replay {folder}` plays"
        ]
    history = _run_of(plan_path).history
    if history.is_file() and first_difference(history, again.history) is None:
        return []
    return [OTHER_COURSE]


def _run_of(plan_path: Path) -> RunDir:
    return RunDir(plan_path if plan_path.is_dir() else plan_path.parent)


def is_of_failure(plan_path: Path) -> bool:
    """Without a verdict, a failure is known by its place. Searches keep their failures in or below a folder
    `failures`, and users copy the plan of a shrunk run together with its schedule."""
    run = _run_of(plan_path)
    if (verdict := run.read_verdict()) is not None:
        return verdict.status is Status.INVALID
    folder = run.path.resolve()
    return "failures" in (folder.name, folder.parent.name) or (folder / SCHEDULE).is_file()
