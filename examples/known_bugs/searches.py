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
    exceptions that the search tolerated. `causes` name its failures, of which a journey can have several."""

    status: str
    runs: dict[str, int]
    cpu_s: float
    operations: int
    faults: list[str]
    text: str
    path: str = ""
    notes: list[str] = field(default_factory=list)
    causes: list[str] = field(default_factory=list)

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
    options = [f"--shrink-time={shrink_s}", f"--chaos-seed={seed}", f"--chaos-runs={runs}", "--chaos-jobs=1"]
    return _measured(requirements, test, *options, *[f"--replay={replay}"] * bool(replay))


def default_search(requirements, test, folder):
    """What `pytest --chaos --chaos-sim` does the first time, with a random seed, but without shrinking. The
    runs are kept in `folder`."""
    return _measured(requirements, test, f"--keep={folder}")


def _measured(requirements, test, *options):
    with TemporaryDirectory() as folder:
        file = Path(folder, "outcome.json")
        arguments = ["-p", "measure", f"--outcome={file}", test, "--chaos-sim", *options]
        ended = pytest(requirements, arguments, capture_output=True, text=True)
        if not file.exists():
            raise Problem(f"{test} did not run with {' '.join(requirements)}:\n{ended.stdout}{ended.stderr}")
        return Outcome(**json.loads(file.read_text()))
