"""The rounds of a search whose recovery or final reads have failed, without proving a violation.

Each is repeated with no other run beside it. A failure then settles it as a finding. A repetition that goes
well only settles it if the original had an excuse, because otherwise the bug may just be rare.
"""

from __future__ import annotations

import shutil
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from stormcellar.harness.core.plan.plan_file import SCHEDULE
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.one_run.analysis.doubt import Doubt
from stormcellar.harness.one_run.server_case import FILE as ROUNDS
from stormcellar.harness.one_run.trial import Trial
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

IN_VAIN_MAX: Final = 3
"""A repetition stops all other runs, so there are no more once this many have not cleared their rounds."""
FOLDERS_MAX: Final = 6
"""The number of settled rounds that keep their files, and that of unsettled ones."""


@dataclass
class InconclusiveRound:
    """A round in which the server may have stopped working. `again` is the doubt about its repetition. If it
    `is_inherited`, the server may have been fixed."""

    doubt: Doubt
    repetition: Trial | None = None
    again: Doubt | None = None
    is_inherited: bool = False

    @property
    def has_failed(self) -> bool:
        return self.repetition is not None and self.repetition.is_failure

    @property
    def is_cleared(self) -> bool:
        has_passed = self.repetition is not None and not self.has_failed and self.again is None
        return has_passed and (self.doubt.has_excuse or self.is_inherited)


class InconclusiveRounds:
    """The inconclusive rounds of a search, by their folders."""

    def __init__(self) -> None:
        self.by_folder: dict[str, InconclusiveRound] = {}

    def add(self, folder: str, doubt: Doubt) -> None:
        self.by_folder[folder] = InconclusiveRound(doubt)

    def note_repetition(self, folder: str, trial: Trial, doubt: Doubt | None) -> None:
        self.by_folder[folder].repetition, self.by_folder[folder].again = trial, doubt

    def reopen(self) -> None:
        """Gives the unsettled ones another repetition, when the search is resumed."""
        self.by_folder = {
            folder: InconclusiveRound(each.doubt, is_inherited=True)
            for folder, each in self.unsettled().items()
        }

    def unsettled(self) -> dict[str, InconclusiveRound]:
        return {
            folder: each
            for folder, each in self.by_folder.items()
            if not (each.is_cleared or each.has_failed)
        }

    def waiting(self) -> list[str]:
        """The folders of the rounds that are still to be repeated."""
        in_vain = sum(each.repetition is not None and not each.is_cleared for each in self.by_folder.values())
        if in_vain >= IN_VAIN_MAX:
            return []
        return [folder for folder, each in self.by_folder.items() if each.repetition is None]

    def limit_folders(self, search: Path, needed: Collection[str] = ()) -> None:
        """Removes the files of later rounds from the folder of the search, unless they are `needed`. An
        unsettled round still counts, and keeps its case, so that a resumed search can repeat it."""
        unsettled, spared = self.unsettled(), {*needed, *self.waiting()}
        settled = [folder for folder in self.by_folder if folder not in unsettled]
        for folder in set(settled[FOLDERS_MAX:]) - spared:
            shutil.rmtree(search / folder, ignore_errors=True)
        for folder in set(list(unsettled)[FOLDERS_MAX:]) - spared:
            for entry in (search / folder).glob("*"):
                if entry.is_dir():
                    shutil.rmtree(entry, ignore_errors=True)
                elif entry.name not in (RunDir(entry.parent).plan.name, ROUNDS, SCHEDULE):
                    entry.unlink()
