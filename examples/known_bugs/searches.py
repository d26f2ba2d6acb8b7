"""Runs the search of one test with given releases, and returns what it found and what it cost."""

import json
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory

from releases import Problem, pytest


@dataclass(frozen=True)
class Outcome:
    """`runs` counts the runs by status. `cpu_s` is the processor time of the search without shrinking.
    `operations`, `faults`, `text` and `path` describe the shrunk run, if there is one. `notes` describe the
    exceptions that the search tolerated."""

    status: str
    runs: dict[str, int]
    cpu_s: float
    operations: int
    faults: list[str]
    text: str
    path: str = ""
    notes: list[str] = field(default_factory=list)

    @property
    def has_failed(self):
        return self.status in ("invalid", "failed")

    @property
    def run_count(self):
        return sum(self.runs.values())


def search(requirements, test, *, seed, runs, shrink_s, replay=""):
    """Uses one process, so that no run is made after the first failure. The limit is a number of runs, so
    the outcome does not depend on the load of the machine. `replay` is the directory of a run to repeat that
    many times instead."""
    with TemporaryDirectory() as folder:
        file = Path(folder, "outcome.json")
        arguments = ["-p", "measure", f"--outcome={file}", f"--shrink-time={shrink_s}", test, "--chaos-sim"]
        arguments += [f"--chaos-seed={seed}", f"--chaos-runs={runs}", "--chaos-jobs=1"]
        arguments += [f"--replay={replay}"] if replay else []
        ended = pytest(requirements, arguments, capture_output=True, text=True)
        if not file.exists():
            raise Problem(f"{test} did not run with {' '.join(requirements)}:\n{ended.stdout}{ended.stderr}")
        return Outcome(**json.loads(file.read_text()))
