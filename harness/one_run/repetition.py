"""`harness run --check-determinism`: repeats a simulated run, and compares the histories."""

from __future__ import annotations

import os
import subprocess
import sys
from dataclasses import replace
from itertools import zip_longest
from pathlib import Path
from typing import Final

import msgspec

from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.one_run.analysis.summary import RunSummary

OTHER_HASHES: Final = {"PYTHONHASHSEED": "4711"}
"""Sets are iterated in another order."""
TEXT_MAX: Final = 300


def repeated(summary: RunSummary, run: RunDir) -> RunSummary:
    """The summary with a note if the histories are equal, or a failure that shows the first difference."""
    words = [sys.executable, "-m", "stormcellar.harness", "run", "--plan", str(run.path), "--json"]
    done = subprocess.run(words, capture_output=True, env=os.environ | OTHER_HASHES)
    try:
        again = RunDir(Path(msgspec.json.decode(done.stdout)["run_dir"]))
    except (msgspec.DecodeError, KeyError):
        error = done.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        return replace(summary, failures=[*summary.failures, f"the run could not be repeated: {error}"])
    difference = first_difference(run.history, again.history)
    if difference is None:
        return replace(summary, notes=[*summary.notes, f"a second run had the same history: {again.path}"])
    return replace(summary, failures=[*summary.failures, f"a second run differs: {difference}"])


def first_difference(first: Path, second: Path) -> str | None:
    """The first lines of two histories that differ."""
    with first.open(encoding="utf-8") as ours, second.open(encoding="utf-8") as theirs:
        for number, (line, other) in enumerate(zip_longest(ours, theirs, fillvalue="nothing"), 1):
            if line != other:
                return f"line {number} is {line.strip()[:TEXT_MAX]}, and then {other.strip()[:TEXT_MAX]}"
    return None
