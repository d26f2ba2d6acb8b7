"""What a search of real servers has done so far. It is a part of the campaign's folder:

runs/fuzz/<time>/  journal.jsonl   a record for each run and each shrinking, in the order of their ends
                   runs/NAME/      the directories of failed runs, and of the smallest ones
                   report.html     the page (`page.py`)

The follow-ups that are still due derive from these records, so a search that is resumed continues with them.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, Literal

import msgspec

from stormcellar.checkers.verdict import Status
from stormcellar.harness.core.records.atomic_write import ArtifactsError
from stormcellar.harness.core.records.run_dir import read_lines
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.search.servers.run import Timing

FILE: Final = "journal.jsonl"
KEPT_MAX: Final = 3
"""The number of run directories for each cause. Further failures only leave their plan."""
FOLLOWED_MAX: Final = 10
"""The number of causes that are repeated and shrunk, each of which takes minutes."""
CAUSES_MAX: Final = 100
"""A search stops at this many causes, because nobody would read more."""

Purpose = Literal["random", "repeat", "earlier"]


class RunRecord(msgspec.Struct, frozen=True, tag="run", kw_only=True):
    """A run. If its `purpose` is to repeat a finding of this search or of an earlier one, `of_cause` names
    that. `folder` is its directory below the campaign's, if that is kept."""

    purpose: Purpose
    of_cause: str = ""
    trial: Trial
    workload: str
    level: str
    nodes: int
    settings: tuple[str, ...]
    timing: Timing
    failed_starts: tuple[str, ...] = ()
    folder: str = ""


class ShrinkRecord(msgspec.Struct, frozen=True, tag="shrinking"):
    """`size` and `folder` are empty if no run has failed again."""

    cause: str
    size: str
    folder: str


@dataclass
class Finding:
    """The `failures` with one cause, apart from the `repeats` of the first one."""

    cause: str
    failures: list[RunRecord] = field(default_factory=list)
    repeats: list[RunRecord] = field(default_factory=list)
    shrunk: ShrinkRecord | None = None

    @property
    def original(self) -> RunRecord | None:
        """The first failure whose main cause this is. Only such a run can be shrunk towards it."""
        return next((run for run in self.failures if next(iter(run.trial.causes)) == self.cause), None)

    @property
    def first(self) -> RunRecord:
        return self.original or self.failures[0]

    @property
    def summary(self) -> str:
        return self.first.trial.causes[self.cause]

    @property
    def is_violation(self) -> bool:
        return self.first.trial.status == Status.INVALID.value

    @property
    def is_stray(self) -> bool:
        """Whether it has only shown once, in a repetition. It may then be the repeated bug in other words, as
        when a panic names a random id, and following it up would never end."""
        return [run.purpose for run in self.failures] == ["repeat"]

    @property
    def repeated(self) -> int:
        return sum(self.cause in repeat.trial.causes for repeat in self.repeats)

    @property
    def kept(self) -> list[RunRecord]:
        return [
            run for run in (*self.failures, *self.repeats) if run.folder and self.cause in run.trial.causes
        ]


class Journal:
    """`findings` are by cause, in the order in which they were found. Those that are `followed` get
    repetitions, and are shrunk."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.runs: list[RunRecord] = []
        self.findings: dict[str, Finding] = {}
        self.followed: dict[str, Finding] = {}
        self._path = folder / FILE
        records: list[RunRecord | ShrinkRecord] = read_lines(self._path, RunRecord | ShrinkRecord)  # type: ignore[arg-type]
        for record in records:
            self._note(record)

    def add(self, record: RunRecord | ShrinkRecord) -> None:
        """Raises `ArtifactsError`. A line that was cut off when the search was killed stays by itself."""
        try:
            with self._path.open("ab+") as file:
                file.seek(max(0, file.tell() - 1))
                is_whole = file.read(1) in (b"", b"\n")
                file.write((b"" if is_whole else b"\n") + msgspec.json.encode(record) + b"\n")
        except OSError as error:
            raise ArtifactsError(f"{self._path} could not be written: {error.strerror or error}") from None
        self._note(record)

    def has_room_for(self, cause: str) -> bool:
        """Whether another run with this cause keeps its directory."""
        return cause not in self.findings or len(self.findings[cause].kept) < KEPT_MAX

    def should_keep(self, trial: Trial) -> bool:
        """Whether a run keeps its directory. The first one with its main cause always does."""
        main = self.findings.get(next(iter(trial.causes), ""))
        return any(map(self.has_room_for, trial.causes)) or (main is not None and main.original is None)

    @property
    def is_full(self) -> bool:
        return len(self.findings) >= CAUSES_MAX

    def _note(self, record: RunRecord | ShrinkRecord) -> None:
        if isinstance(record, ShrinkRecord):
            self.findings[record.cause].shrunk = record
            return
        self.runs.append(record)
        expected: Collection[str] = ()
        if record.purpose == "repeat":
            repeated = self.findings[record.of_cause]
            repeated.repeats.append(record)
            expected = repeated.first.trial.causes
        for cause in record.trial.causes:
            if cause not in expected:
                finding = self.findings.setdefault(cause, Finding(cause))
                finding.failures.append(record)
                if finding.original and not finding.is_stray and len(self.followed) < FOLLOWED_MAX:
                    self.followed[cause] = finding
