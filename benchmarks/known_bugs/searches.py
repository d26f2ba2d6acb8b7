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

PLAIN_LIMIT_S = 40
"""A plain run only takes this long if something is wrong, such as a worker that crashes at each start."""
OUTPUT = "output.txt"
STOPPED = "stopped"
"""The status of a search that was interrupted at its limit of processor time."""


@dataclass(frozen=True)
class Limits:
    """Where a search begins and ends. `runs` is for `--chaos-runs`, which also bounds the aimed tries. Unless
    it `keeps_going`, the search ends at its first failure, and otherwise at one with the words `until`. None
    of that depends on the machine. `limit_s` does, so a search that reaches it has the status `STOPPED`."""

    seed: int
    runs: int
    limit_s: float = math.inf
    shrink_s: float = 0
    keeps_going: bool = False
    until: str = ""


@dataclass(frozen=True)
class Outcome:
    """`runs` counts the runs by status. `cpu_s` is the processor time of the search without shrinking.
    `operations`, `faults`, `text` and `path` describe the shrunk run, if there is one. `notes` describe the
    exceptions that the search tolerated. `names` are those of all findings, as a test would accept them, and
    `other_statuses` those of the findings after the first. `used_runs` is how far the search went, as a
    value of `--chaos-runs`."""

    status: str
    runs: dict[str, int]
    cpu_s: float
    operations: int
    faults: list[str]
    text: str
    path: str = ""
    notes: list[str] = field(default_factory=list)
    names: list[str] = field(default_factory=list)
    other_statuses: list[str] = field(default_factory=list)
    used_runs: int = 0

    @property
    def has_failed(self):
        return self.status in ("invalid", "failed")

    @property
    def run_count(self):
        return sum(self.runs.values())


def has_words(text: str, words: str) -> bool:
    """Whether the text has these words, wherever its lines are broken."""
    return words in " ".join(text.split())


def search(
    requirements: list[str], test: str, limits: Limits, *, folder: Path | None = None, replay: str = ""
) -> Outcome:
    """Uses one process, so that the seed decides the order of the tries. The runs are kept in `folder`, if
    there is one. `replay` is the directory of a run to repeat in place of a search."""
    options = [
        f"--shrink-time={limits.shrink_s}",
        f"--chaos-seed={limits.seed}",
        f"--chaos-runs={limits.runs}",
        "--chaos-jobs=1",
        f"--until={limits.until}",
        "--chaos-keep-going" if limits.keeps_going else "--exitfirst",
    ]
    if folder:
        options.append(f"--keep={folder}")
    if replay:
        options.append(f"--replay={replay}")
    return _measured(requirements, test, *options, limit_s=limits.limit_s)


def default_search(requirements: list[str], test: str, seed: int, limit_s: float, folder: Path) -> Outcome:
    """Makes the search that a user gets, but in one process and without shrinking. `folder` gets its
    runs, and everything that it prints."""
    options = ["--default", f"--chaos-seed={seed}", "--chaos-jobs=1", f"--keep={folder / 'runs'}"]
    return _measured(requirements, test, *options, limit_s=limit_s, output=folder / OUTPUT)


def plain_run(requirements, test):
    """Runs the test with one client, and without faults or overlaps."""
    return _measured(requirements, test, "--plain", limit_s=PLAIN_LIMIT_S)


def _measured(requirements, test, *options, limit_s=math.inf, output=None):
    with TemporaryDirectory() as folder, (output or Path(folder, OUTPUT)).open("w+") as log:
        file = Path(folder, "outcome.json")
        arguments = ["-p", "measure", f"--outcome={file}", test, "--chaos-sim", *options]
        with pytest(requirements, arguments, stdout=log, stderr=log) as process:
            was_stopped = _wait(process, limit_s)
        log.seek(0)
        if was_stopped:
            return Outcome(STOPPED, {}, limit_s, 0, [], log.read())
        if file.exists():
            return Outcome(**json.loads(file.read_text()))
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
