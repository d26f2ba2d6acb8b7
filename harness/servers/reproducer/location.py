"""Where a search keeps the folder of each finding."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from stormcellar.harness.servers.findings.finding import ServerFinding
from stormcellar.harness.servers.findings.journal import Journal

FINDINGS: Final = "findings"
REPORT: Final = "report.md"
SCRIPT: Final = "reproduce.sh"
STEPS: Final = "steps.txt"
VALUES: Final = "values.json"
OF_RUN: Final = "finding"
"""The folder in the directory of a failed run."""
REGRESSION_TEST: Final = "finding.plan.json"
DESCRIPTION: Final = "description"


def place_of(name: str, journal: Journal) -> Path:
    return journal.folder / FINDINGS / str(journal.numbers[name])


def folder_of(finding: ServerFinding, journal: Journal) -> Path | None:
    """The folder for `harness replay`, which has the `REPORT`. None if the finding's run has left no
    files."""
    folder = place_of(finding.name, journal)
    return folder if (folder / REPORT).is_file() else None
