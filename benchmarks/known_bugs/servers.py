"""Searches releases of real servers for their published bugs, and keeps the score. See servers.md."""

import os
import re
import signal
import subprocess
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from statistics import fmean
from tempfile import TemporaryDirectory, mkdtemp
from typing import NamedTuple

import releases
from releases import Problem
from server_releases import HARNESS, Unavailable, environment_with

from stormcellar.harness.search.servers.journal import FILE, Journal, RunRecord

POLL_S = 2
LAST_RUN_S = 300
"""The time that a search gets beyond its limit, for the runs that are under way."""


class Search(NamedTuple):
    """One `harness fuzz`. Bugs with the same release and settings share it."""

    system: str
    release: str
    settings: tuple[str, ...]
    beside: tuple[str, ...]

    def __str__(self) -> str:
        return " ".join([self.release.partition(":")[2].replace("=", " "), *self.settings])


@dataclass(frozen=True)
class ServerBug:
    """An entry of servers.toml, whose fields servers.md describes."""

    summary: str
    link: str
    system: str
    bad: str
    harm: str
    fixed: str = ""
    settings: Sequence[str] = ()
    fixed_settings: Sequence[str] = ()
    beside: Sequence[str] = ()
    nodes: int = 0
    fault: str = ""

    def search(self, which: str) -> Search | None:
        """The search of its `bad` or its `fixed` release, if it has one."""
        if which == "bad":
            return Search(self.system, self.bad, tuple(self.settings), tuple(self.beside))
        settings = (*self.settings, *self.fixed_settings)
        return Search(self.system, self.fixed, settings, tuple(self.beside)) if self.fixed else None

    def is_shown_by(self, run: RunRecord) -> bool:
        trial = run.trial
        if trial.status != "invalid" or self.nodes not in (0, run.nodes):
            return False
        struck = [name for name, took_effect in trial.evidence.faults.items() if took_effect]
        if self.fault and not any(re.fullmatch(self.fault, name) for name in struck):
            return False
        return re.search(self.harm, f"{trial.cause}\n{trial.summary}") is not None


class Progress(NamedTuple):
    """How far a search has come. The `runs` are its random ones, and `load` is the mean load average."""

    minutes: float
    runs: int
    load: float

    def __str__(self) -> str:
        return f"{self.minutes:.1f} min, {self.runs} runs, load {self.load:.0f}"


@dataclass
class Outcome:
    """`shown` has the moment at which each bug first showed, and `others` the causes of other failures."""

    total: Progress | None = None
    shown: dict[str, Progress] = field(default_factory=dict)
    others: list[str] = field(default_factory=list)
    unavailable: str = ""


def planned(bugs: Mapping[str, ServerBug], which: Sequence[str]) -> dict[Search, dict[str, ServerBug]]:
    """The searches of these releases, each with the bugs for which it looks."""
    searches: dict[Search, dict[str, ServerBug]] = {}
    for release in which:
        for name, bug in bugs.items():
            if search := bug.search(release):
                searches.setdefault(search, {})[name] = bug
    return searches


def in_turn(bugs: Mapping[str, ServerBug], turn: int, count: int) -> dict[str, ServerBug]:
    """The bugs of `count` bad releases. Consecutive turns continue through the list."""
    groups = list(planned(bugs, ["bad"]).values())
    chosen = [groups[(turn * count + place) % len(groups)] for place in range(count)]
    return {name: bug for group in chosen for name, bug in group.items()}


def measure(
    bugs: Mapping[str, ServerBug], which: Sequence[str], limit_s: float, options: Sequence[str]
) -> dict[Search, Outcome]:
    outcomes = {}
    with TemporaryDirectory(prefix="stormcellar-releases-") as packages:
        Path(packages).chmod(0o755)  # some servers run as users of their own
        for search, wanted in planned(bugs, which).items():
            try:
                environment = environment_with(search.release, search.system, search.beside, Path(packages))
            except Unavailable as reason:
                outcomes[search] = Outcome(unavailable=str(reason))
                continue
            outcomes[search] = _search(search, wanted, environment, limit_s, options)
    return outcomes


def _search(
    search: Search,
    wanted: Mapping[str, ServerBug],
    environment: Mapping[str, str],
    limit_s: float,
    options: Sequence[str],
) -> Outcome:
    """Each search gets a new folder, because it would otherwise begin with the findings of the last one."""
    (releases.RESULTS / "servers").mkdir(parents=True, exist_ok=True)
    folder = Path(mkdtemp(prefix=re.sub(r"[^\w.]+", "-", f"{search} "), dir=releases.RESULTS / "servers"))
    print(f"searching {search} in {folder}", flush=True)
    settings = [word for setting in search.settings for word in ("--set", setting)]
    command = [HARNESS, "fuzz", "--system", search.system, *settings, "--time", str(limit_s), *options]
    with (folder / "output.txt").open("w") as output:
        process = subprocess.Popen(command, cwd=folder, env=environment, stdout=output, stderr=output)
    try:
        outcome = _follow(process, folder, wanted, limit_s)
    finally:
        process.send_signal(signal.SIGINT)  # which stops its nodes
        process.wait()
    if not any(run.trial.status != "failed" for run in _runs(folder)):
        raise Problem(f"the search of {search} has completed no run:\n{(folder / 'output.txt').read_text()}")
    return outcome


def _follow(
    process: subprocess.Popen, folder: Path, wanted: Mapping[str, ServerBug], limit_s: float
) -> Outcome:
    """Reads the search's journal until all bugs have shown, or its time is over."""
    outcome, began, loads = Outcome(), time.monotonic(), []
    while True:
        has_ended = _has_ended(process)
        loads.append(os.getloadavg()[0])
        runs, elapsed_s = _runs(folder), time.monotonic() - began
        outcome.total = Progress(elapsed_s / 60, sum(run.purpose == "random" for run in runs), fmean(loads))
        for run in runs:
            names = [name for name, bug in wanted.items() if bug.is_shown_by(run)]
            for name in names:
                if name not in outcome.shown:
                    outcome.shown[name] = outcome.total
                    print(f"{name} after {outcome.total}: {run.trial.summary}", flush=True)
            if run.trial.is_failure and not names and run.trial.cause not in outcome.others:
                outcome.others.append(run.trial.cause)
        if has_ended or len(outcome.shown) == len(wanted) or elapsed_s > limit_s + LAST_RUN_S:
            return outcome


def _has_ended(process: subprocess.Popen) -> bool:
    try:
        process.wait(POLL_S)
    except subprocess.TimeoutExpired:
        return False
    return True


def _runs(folder: Path) -> list[RunRecord]:
    return [run for path in folder.glob(f"runs/fuzz/*/{FILE}") for run in Journal(path.parent).runs]


def report(bugs: Mapping[str, ServerBug], outcomes: Mapping[Search, Outcome]) -> bool:
    """Prints and saves the score. Returns whether all controls are free of their bug's harm.

    A miss does not fail the command, because a real run depends on timing even with the same seed."""
    lines = ["| bug | bad release | result | control | result |", "|---|---|---|---|---|"]
    searched = found = alarms = 0
    for name, bug in bugs.items():
        bad, fixed = bug.search("bad"), bug.search("fixed")
        of_bad, of_fixed = outcomes.get(bad), outcomes.get(fixed)
        cells = [bad, _result(name, of_bad, "found", "missed"), fixed or "none"]
        cells.append(_result(name, of_fixed, "**the same harm**", "free of it") if fixed else "")
        lines.append(f"| [{name}]({bug.link}) | {' | '.join(map(str, cells))} |")
        searched += of_bad is not None and not of_bad.unavailable
        alarms += of_fixed is not None and name in of_fixed.shown
        if of_bad is not None and name in of_bad.shown:
            found += of_fixed is None or name not in of_fixed.shown
    lines += ["", f"Found {found} of the {searched} bugs whose releases were searched."]
    for search, outcome in outcomes.items():
        lines += [f"- {search} also had this finding: {cause}" for cause in outcome.others]
    text = "\n".join(lines)
    print(text)
    releases.RESULTS.mkdir(parents=True, exist_ok=True)
    (releases.RESULTS / "servers.md").write_text(f"{text}\n")
    if summary := os.environ.get("GITHUB_STEP_SUMMARY"):
        with Path(summary).open("a") as file:
            print(text, file=file)
    return not alarms


def _result(name: str, outcome: Outcome | None, if_shown: str, otherwise: str) -> str:
    if outcome is None:
        return "not searched"
    if outcome.unavailable:
        return f"not searched: {outcome.unavailable}"
    if name in outcome.shown:
        return f"{if_shown} ({outcome.shown[name]})"
    return f"{otherwise} ({outcome.total})"
