"""The findings that a test keeps for its next command, as Hypothesis keeps its examples:

runs/failures/<test>.<finding>/  plan.json, schedule.jsonl   the smallest run that showed it
                                 finding.json                an `Entry`

Earlier releases kept one failure without a name, in `runs/failures/<test>/`.
"""

from __future__ import annotations

import shutil
from hashlib import sha256
from pathlib import Path
from typing import Final

import msgspec

from stormcellar.checkers.verdict import Cause
from stormcellar.harness.core.interleaving.turns import schedule_text
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.plan.plan_file import SCHEDULE
from stormcellar.harness.core.records.atomic_write import write_atomically
from stormcellar.harness.core.records.run_dir import RunDir, make_private_folder
from stormcellar.harness.one_run.case import Case
from stormcellar.harness.one_run.report.search_notes import Fate
from stormcellar.old_names import keep_attributes

ENTRY: Final = "finding.json"
FORMAT: Final = 3


class Entry(msgspec.Struct, frozen=True):
    """`is_confirmed` is false if the search ended before it had repeated the failure. One that
    `survives_restore` has been seen on a restored cluster, so it can be tried without a fresh start. A
    finding of `pytest --races` has no run, and is tried again through its `pair` of requests. A finding of a
    real server has come back in `repeated` of its `repetitions`, and has `passed` so many tries since then.
    It `is_further` if another finding has the same cause. Format 1 lacks these four, and format 2 the
    last."""

    cause: Cause | None = None
    name: str = ""
    is_confirmed: bool = True
    survives_restore: bool = False
    format: int = FORMAT
    pair: str = ""
    repetitions: int = 0
    repeated: int = 0
    passed: int = 0
    is_further: bool = False


class KeptFindings:
    """`stem` is the path with which the folders of one test begin."""

    def __init__(self, stem: Path) -> None:
        self._stem = stem

    def entries(self) -> dict[Path, Entry]:
        """By their folders."""
        folders = sorted(filter(Path.is_dir, self._stem.parent.glob(f"{self._stem.name}*")))
        return {folder: _read(folder) for folder in folders}

    def folder_of(self, entry: Entry) -> Path:
        key = f"{entry.cause}\n{entry.name}" if entry.is_further else str(entry.cause)
        digest = sha256(key.encode()).hexdigest()[:8]
        return self._stem.with_name(f"{self._stem.name}.{digest}")

    def keep(self, entry: Entry, run: Plan | Case | None = None) -> None:
        """Replaces the entry with the same cause, unless only that one is confirmed. Raises
        `ArtifactsError`."""
        folder = self.folder_of(entry)
        if folder.is_dir() and _read(folder).is_confirmed and not entry.is_confirmed:
            return
        if run is None:
            folder.mkdir(parents=True, exist_ok=True)
            write_atomically(folder / ENTRY, msgspec.json.encode(entry))
            return
        if isinstance(run, Case):
            plan, schedule = run.plan, schedule_text(run.operations, run.turns)
        else:
            plan, schedule = run, Path(run.schedule).read_bytes() if run.schedule else b""
        self.forget(folder)
        folder.parent.mkdir(parents=True, exist_ok=True)
        make_private_folder(folder)
        write_atomically(folder / ENTRY, msgspec.json.encode(entry))
        if schedule:
            write_atomically(folder / SCHEDULE, schedule)
            plan = msgspec.structs.replace(plan, schedule=str(folder / SCHEDULE))
        RunDir(folder).write_plan(plan)

    def settle(self, folder: Path, is_found: bool, is_searched: bool) -> Fate:
        """Says what has become of a finding that could not be tried exactly. It is only absent, and
        forgotten, if the command has made all tries that could have shown it."""
        if is_found:
            return "present"
        if not is_searched:
            return "untried"
        self.forget(folder)
        return "absent"

    def forget(self, folder: Path) -> None:
        shutil.rmtree(folder, ignore_errors=True)


def _read(folder: Path) -> Entry:
    """A failure can be tried again without its entry; it then only lacks a name."""
    try:
        return msgspec.json.decode((folder / ENTRY).read_bytes(), type=Entry)
    except (OSError, ValueError):
        return Entry()


keep_attributes(__name__)
