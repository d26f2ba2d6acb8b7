"""Searches releases of real servers for their published bugs, and keeps the score. See README.md."""

from __future__ import annotations


import os
import re
import shlex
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

from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.servers.findings.journal import FILE, Journal
from stormcellar.harness.servers.model.result import CaseResult

POLL_S = 2
LAST_RUN_S = 300
"""The time that a search gets beyond its limit, for the runs that are under way."""


class Search(NamedTuple):
    """One `harness fuzz`. Bugs with the same release and settings share it."""

    system: str
    release: str
    settings: tuple[str, ...]
    beside: tuple[str, ...]
    cluster: str

    def __str__(self) -> str:
        return " ".join([self.release.partition(":")[2].replace("=", " "), *self.settings])


@dataclass(frozen=True)
class ServerBug:
    """An entry of servers.toml. Its bug counts as found if any cause of a run shows its `harm`, that run had
    what the bug's mechanism needs, and no run of its control shows the same."""

    summary: str
    link: str
    system: str
    bad: str
    """The release with the bug, as `conda:NAME=VERSION`, `pypi:NAME=VERSION` or `debian:NAME=VERSION`. A
    release of Debian is left out, with a note, on a machine that has another one."""
    harm: str
    """A regular expression for a cause that shows the bug, followed by its sentence in a second line."""
    fixed: str = ""
    """The control, which is a release without the bug."""
    settings: Sequence[str] = ()
    """The values of `--set`. A setting is only given if the bug is about that setting."""
    fixed_settings: Sequence[str] = ()
    """Further settings of the control."""
    beside: Sequence[str] = ()
    """The Python packages that the client needs for this release."""
    cluster: str = ""
    """The value of `--cluster`, for a system that would otherwise be searched in the simulator."""
    nodes: Sequence[int] = ()
    """The numbers of nodes that a run with this bug may have. Like the next fields, it steers no search."""
    fault: str = ""
    """A regular expression for a fault that must have taken effect in that run."""
    behaviour: str = ""
    """A behaviour of the client that must have been on."""
    unless: str = ""
    """A regular expression for the faults, behaviours and settings with which another bug does the same harm.
    A run that had one does not count."""
    recorded: str = ""
    """A regular expression that the run's history must contain. `{name}` stands for a group of `harm`."""
    is_scored: bool = True
    """It is false for a bug that a search showed before it had an entry."""

    def search(self, which: str) -> Search | None:
        """The search of its `bad` or its `fixed` release, if it has one."""
        release, settings = self.bad, tuple(self.settings)
        if which != "bad":
            release, settings = self.fixed, (*settings, *self.fixed_settings)
        return Search(self.system, release, settings, tuple(self.beside), self.cluster) if release else None

    def causes_in(self, run: CaseResult, campaign: Path) -> list[str]:
        """Those causes of a run that show this bug. `campaign` is the folder of the run's search."""
        if run.trial.status != "invalid" or not self._could_occur(run):
            return []
        causes = []
        for cause, sentence in run.trial.causes.items():
            harm = re.search(self.harm, f"{cause}\n{sentence}", re.DOTALL)
            if harm and self._is_recorded(harm, run, campaign):
                causes.append(cause)
        return causes

    def _could_occur(self, run: CaseResult) -> bool:
        """Whether the run had what this bug needs, and nothing with which another bug does the same harm."""
        faults = [name for name, took_effect in run.trial.evidence.faults.items() if took_effect]
        words = shlex.split(run.trial.replay)
        behaviours = words[words.index("--behaviours") + 1].split(",") if "--behaviours" in words else []
        if self.nodes and run.nodes not in self.nodes:
            return False
        if self.fault and not any(re.fullmatch(self.fault, name) for name in faults):
            return False
        if self.behaviour and self.behaviour not in behaviours:
            return False
        return not any(re.fullmatch(self.unless, name) for name in (*faults, *behaviours, *run.settings))

    def _is_recorded(self, harm: re.Match[str], run: CaseResult, campaign: Path) -> bool:
        if not self.recorded:
            return True
        history = RunDir(campaign / run.folder).history
        pattern = self.recorded.format(**harm.groupdict())
        return history.is_file() and re.search(pattern, history.read_text()) is not None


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
    if search.cluster:
        settings += ["--cluster", search.cluster]
    command = [HARNESS, "fuzz", "--system", search.system, *settings, "--time", str(limit_s), *options]
    with (folder / "output.txt").open("w") as output:
        process = subprocess.Popen(command, cwd=folder, env=environment, stdout=output, stderr=output)
    try:
        outcome = _follow(process, folder, wanted, limit_s)
    finally:
        process.send_signal(signal.SIGINT)  # which stops its nodes
        process.wait()
    if not any(run.trial.status != "failed" for run, _ in _runs(folder)):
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
        random_runs = sum(run.purpose == "random" for run, _ in runs)
        outcome.total = Progress(elapsed_s / 60, random_runs, fmean(loads))
        for run, campaign in runs:
            explained = set()
            for name, bug in wanted.items():
                causes = bug.causes_in(run, campaign)
                explained.update(causes)
                if causes and name not in outcome.shown:
                    outcome.shown[name] = outcome.total
                    print(f"{name} after {outcome.total}: {run.trial.causes[causes[0]]}", flush=True)
            outcome.others += [each for each in run.trial.causes if each not in (*explained, *outcome.others)]
        if has_ended or len(outcome.shown) == len(wanted) or elapsed_s > limit_s + LAST_RUN_S:
            return outcome


def _has_ended(process: subprocess.Popen) -> bool:
    try:
        process.wait(POLL_S)
    except subprocess.TimeoutExpired:
        return False
    return True


def _runs(folder: Path) -> list[tuple[CaseResult, Path]]:
    """Each run with the folder of its search."""
    campaigns = [path.parent for path in folder.glob(f"runs/fuzz/*/{FILE}")]
    return [(run, campaign) for campaign in campaigns for run in Journal(campaign).runs]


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
        apart = "" if bug.is_scored else " (not scored)"
        lines.append(f"| [{name}]({bug.link}){apart} | {' | '.join(map(str, cells))} |")
        alarms += of_fixed is not None and name in of_fixed.shown
        if not bug.is_scored:
            continue
        searched += of_bad is not None and not of_bad.unavailable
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
