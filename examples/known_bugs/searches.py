"""Runs the search of one test with given releases, and returns what it found and what it cost."""

import json
import math
import signal
from contextlib import suppress
from subprocess import TimeoutExpired
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory

from releases import Problem, pytest

from stormcellar.harness.one_run.processor_time import processor_time_s

DEFAULT_LIMIT_S = 100
"""A default search is interrupted after this much processor time."""
PLAIN_LIMIT_S = 40
"""A plain run only takes this long if something is wrong, such as a worker that crashes at each start."""
STOPPED = "stopped"
ANNOUNCEMENT = "stormcellar: found "
"""How a search begins the line that it prints as soon as a try has failed."""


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
        if self.status == STOPPED:
            return ANNOUNCEMENT in self.text
        return self.status in ("invalid", "failed")

    @property
    def run_count(self):
        return sum(self.runs.values())


def search(requirements, test, *, seed, runs, shrink_s, replay=""):
    """Uses one process, so that no run is made after the first failure. The limit is a number of runs, so
    the outcome does not depend on the load of the machine. `replay` is the directory of a run to repeat that
    many times instead."""
    options = [f"--shrink-time={shrink_s}", f"--chaos-seed={seed}", f"--chaos-runs={runs}", "--chaos-jobs=1"]
    options.append("--exitfirst")
    return _measured(requirements, test, *options, *[f"--replay={replay}"] * bool(replay))


def default_search(requirements, test, folder, limit_s=DEFAULT_LIMIT_S):
    """What `pytest --chaos-sim` does the first time, with a random seed, but in one process and without
    shrinking. The runs are kept in `folder`. If the search has to be interrupted, the outcome's text is what
    it has printed, which includes its findings."""
    return _measured(requirements, test, f"--keep={folder}", "--chaos-jobs=1", limit_s=limit_s)


def plain_run(requirements, test):
    """Runs the test with one client, and without faults or overlaps."""
    return _measured(requirements, test, "--plain", limit_s=PLAIN_LIMIT_S)


def _measured(requirements, test, *options, limit_s=math.inf):
    with TemporaryDirectory() as folder, Path(folder, "log").open("w+") as log:
        file = Path(folder, "outcome.json")
        arguments = ["-p", "measure", f"--outcome={file}", test, "--chaos-sim", *options]
        with pytest(requirements, arguments, stdout=log, stderr=log) as process:
            was_stopped = _wait(process, limit_s)
        if file.exists():
            return Outcome(**json.loads(file.read_text()))
        log.seek(0)
        if was_stopped:
            return Outcome(STOPPED, {}, limit_s, 0, [], log.read())
        raise Problem(f"{test} did not run with {' '.join(requirements)}:\n{log.read()}")


def _wait(process, limit_s):
    """Returns whether it had to interrupt the process."""
    end_s = processor_time_s() + limit_s
    while processor_time_s() < end_s:
        with suppress(TimeoutExpired):
            process.wait(1)
            return False
    process.send_signal(signal.SIGINT)
    return True
