"""`harness fuzz` on real servers: the folder of the search, its progress and its results."""

from __future__ import annotations

import dataclasses
import fcntl
import os
import time
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from functools import partial
from hashlib import sha256
from pathlib import Path
from typing import Any, Final

import msgspec

from stormcellar.checkers.operations import counted
from stormcellar.checkers.verdict import Status
from stormcellar.escape import brief
from stormcellar.harness.core.plan.plan import PlanError, without_secrets
from stormcellar.harness.core.records.atomic_write import write_atomically
from stormcellar.harness.core.records.run_dir import ROOT, RunDir, create_run_dir
from stormcellar.harness.core.runner.signals import StopRequest
from stormcellar.harness.one_run.analysis.summary import FAILED
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.report.checked_file import STYLES
from stormcellar.harness.one_run.report.heartbeat import heartbeat
from stormcellar.harness.one_run.run_plan import prepare
from stormcellar.harness.search.examination import Examination
from stormcellar.harness.search.fuzz.campaign import STATUSES, Campaign
from stormcellar.harness.search.fuzz.disk_space import DiskAlmostFull, check_space
from stormcellar.harness.search.fuzz.draw import drawn, space_of
from stormcellar.harness.search.fuzz.server_space import ServerSpace
from stormcellar.harness.search.ledger import Ledger
from stormcellar.harness.search.loop import Search
from stormcellar.harness.search.phase import Budget
from stormcellar.harness.search.servers import site, summary
from stormcellar.harness.search.servers.isolated import call_isolated
from stormcellar.harness.search.servers.page import page
from stormcellar.harness.search.servers.room import Room
from stormcellar.harness.search.servers.search import ServerRuns
from stormcellar.terminal import Console, Text

UNFINISHED: Final = "unfinished"
"""A file in the folder of a search that has not come to its end. It names the options, and is locked while a
command works on the search."""
SURVEYING: Final = "starting the system once, to see what works here"
SURVEY_LIMIT_S: Final = 3600.0
"""The first set-up may build images or install packages."""


def campaign_for(given: Mapping[str, Any], has_seed: bool, console: Console) -> Campaign:
    """The latest interrupted search with these options, or else a new one."""
    name = _name_of(given) + (f" {given['seed']}" if has_seed else "")
    for marker in sorted((ROOT / "fuzz").glob(f"*/{UNFINISHED}"), reverse=True):
        with suppress(OSError), marker.open() as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            if file.read() == name:
                _say(console, f"continuing the interrupted search in {marker.parent}")
                return Campaign(marker.parent)
    campaign = Campaign(create_run_dir(ROOT, "fuzz", datetime.now(UTC)).path, given)
    write_atomically(campaign.path / UNFINISHED, name.encode())
    RunDir(campaign.path).nodes.rmdir()  # each run has its own
    return campaign


def search_servers(campaign: Campaign, budget: Budget, jobs: int | None, console: Console) -> str:
    """Makes the search, and returns its status. `jobs` is the number of runs at once that the user has asked
    for. Raises `PlanError` and `Failed`."""
    began_s, space = time.monotonic(), _space(campaign)
    budget, room = _with_jobs(space, budget, jobs)
    with _locked(campaign.path / UNFINISHED), site.with_machines(space, campaign.path / "lab") as definition:
        _say(console, f"searching {space.usual.system} on the cluster {space.usual.cluster}")
        lacking = _lacking(space, definition, campaign.path, console)
        campaign.definition = dataclasses.replace(definition, skip_faults=tuple(lacking))
        budget = dataclasses.replace(budget, seconds=budget.seconds - (time.monotonic() - began_s))
        ledger = Ledger(ROOT / "failures" / f"fuzz-{_name_of(campaign.given)}")
        runs = ServerRuns(campaign, budget, ledger, room)
        report = _Report(runs, lacking, console, began_s)
        search: Search[Any, Any] = Search(
            [runs], runs.player(), examination=Examination(runs, budget), admits=runs.admits
        )
        unfinished = ""
        try:
            with console.status(report.progress()) as shown, heartbeat(console, report.line):
                for _ in search.play():
                    report.update()
                    shown.update(report.progress())
        except DiskAlmostFull as error:
            unfinished = str(error)
        if search.was_interrupted:
            unfinished = "the search was interrupted"
        if not unfinished:
            (campaign.path / UNFINISHED).unlink(missing_ok=True)
    report.conclude(unfinished)
    return report.status


def check_options(given: Mapping[str, Any], jobs: int | None, dask: str | None) -> None:
    """Raises `PlanError` for options that no run could have, before anything is written."""
    usual, _ = drawn(given, given["seed"])
    prepare(usual)
    if site.is_shared(usual) and (dask or (jobs or 1) > 1):
        raise PlanError(
            f"{'--dask' if dask else '--jobs'} needs nodes of their own for each run, but here all runs "
            f"share those of the cluster {usual.cluster}; leave it out"
        )
    if dask and usual.cluster == "containers":
        raise PlanError("--dask cannot send containers to its workers; leave it out")


def _space(campaign: Campaign) -> ServerSpace:
    space = space_of(campaign.given, campaign.definition)
    assert isinstance(space, ServerSpace)
    return space


def _with_jobs(space: ServerSpace, budget: Budget, jobs: int | None) -> tuple[Budget, Room | None]:
    if site.is_shared(space.usual):
        return dataclasses.replace(budget, jobs=1), None
    if jobs or budget.dask:
        return dataclasses.replace(budget, jobs=jobs or os.cpu_count() or 1), None
    room = Room()
    return dataclasses.replace(budget, jobs=room.most), room


def _lacking(space: ServerSpace, definition: Definition, folder: Path, console: Console) -> site.Lacking:
    """Prints and returns the faults that the search leaves out. Faults that the user has named are never left
    out, so their runs fail if the cluster lacks them. The system is started once in any case, so that
    concurrent runs do not each make what they share, such as an image."""
    chooses, began_s = "faults" not in space.given, time.monotonic()
    survey = partial(
        site.survey, space.usual, space.menu if chooses else (), definition, folder / "first-start"
    )
    with (
        StopRequest(abandons=True),
        console.status(SURVEYING),
        heartbeat(console, lambda: f"{time.monotonic() - began_s:.0f} s: still {SURVEYING}"),
    ):
        lacking = (site.left_out(space) if chooses else {}) | call_isolated(
            survey, SURVEY_LIMIT_S, check=partial(check_space, folder)
        )
    for line in summary.lacking_faults(lacking):
        _say(console, line)
    return lacking


def _name_of(given: Mapping[str, Any]) -> str:
    """Is the same for searches whose options only differ in the seed."""
    options = {name: value for name, value in given.items() if name != "seed"}
    return sha256(msgspec.json.encode(options, order="deterministic")).hexdigest()[:12]


@contextmanager
def _locked(marker: Path) -> Iterator[None]:
    with marker.open("a") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise PlanError(f"another command is working on {marker.parent}; wait for its end") from None
        yield


class _Report:
    """Keeps the terminal and the page up to date. The command started at `began_s`."""

    def __init__(self, runs: ServerRuns, lacking: site.Lacking, console: Console, began_s: float) -> None:
        self._runs, self._journal = runs, runs.journal
        self._lacking = lacking
        self._console = console
        self._announced = set(self._journal.findings)
        self._began_s, self._runs_before = began_s, len(self._journal.runs)
        self._page = RunDir(runs.campaign.path).report
        self._unfinished = ""

    @property
    def status(self) -> str:
        statuses = {run.trial.status for run in summary.random_runs(self._journal)}
        statuses |= {finding.record.trial.status for finding in self._journal.findings.values()}
        if self._unfinished:
            statuses.add(FAILED)
        if not self._journal.findings and self._runs.verdict().status is Status.VACUOUS:
            statuses.discard("valid")
        return next((status for status in STATUSES if status in statuses), "vacuous")

    def progress(self) -> Text:
        statuses = Counter(run.trial.status for run in summary.random_runs(self._journal))
        text = Text(counted(statuses.total(), "run"))
        for status in STATUSES:
            if statuses[status]:
                text.append(f", {statuses[status]:,} ").append(status, STYLES[status])
        if self._journal.findings:
            text.append(f"; {counted(len(self._journal.findings), 'cause')}")
        if following := sum(task.purpose != "random" for task in self._runs.under_way):
            text.append(f"; repeating or shrinking {following}")
        return text

    def line(self) -> str:
        """For a log, while the search waits for its runs."""
        under_way = counted(len(self._runs.under_way), "run is", "runs are")
        return f"{time.monotonic() - self._began_s:.0f} s: {under_way} under way"

    def update(self) -> None:
        elapsed = f"{time.monotonic() - self._began_s:.0f} s"
        for cause, finding in self._journal.findings.items():
            if cause in self._announced:
                continue
            self._announced.add(cause)
            _say(self._console, Text.assemble(f"after {elapsed}, found ", (cause, "bold red")))
            _say(self._console, f"  {brief(finding.suspect.summary)}")
        if not self._console.is_terminal:
            _say(self._console, Text(f"{elapsed}: ").append(self.progress()))
        self._write_page()

    def conclude(self, unfinished: str) -> None:
        """`unfinished` says why the search has not come to its end, if it has not. The causes come last,
        because people read the end first."""
        self._unfinished = unfinished
        self._write_page()
        console = self._console
        for line in filter(None, [self._speed(), *self._notes()]):
            _say(console, brief(line))
        for finding in summary.ranked(self._journal):
            number = counted(1 + len(finding.alike), "run")
            _say(console, Text.assemble((finding.suspect.name, "bold red"), f"  {number}"))
            state = summary.state(finding, self._journal)
            for line in (brief(finding.suspect.summary), state, summary.command(finding, self._journal)):
                _say(console, f"  {line}")
        _say(console, self.progress().append(f"; see {self._page}"))

    def _speed(self) -> str:
        return summary.speed(self._journal.runs[self._runs_before :], time.monotonic() - self._began_s)

    def _notes(self) -> list[str]:
        evidence, owed = self._runs.evidence(), self._runs.space.owed_faults
        notes = summary.notes(self._journal)
        if skipped := self._runs.skipped_faults:
            why = "in the run that tried one of them, no node read the clock through the C library"
            notes += summary.lacking_faults(dict.fromkeys(skipped, why))
        coverage = [each for each in summary.fault_coverage(self._journal) if each.fault not in skipped]
        if idle := [each.fault for each in coverage if not each.effective]:
            notes.append(f"these faults never took effect: {', '.join(idle)}")
        if untried := [name for name in owed if name not in (*evidence.tried, *skipped)]:
            notes.append(f"the search has not tried these faults yet: {', '.join(untried)}")
        notes += self._runs.campaign.notes("--forbid-errors {}")
        if not self._journal.findings and (verdict := self._runs.verdict()).status is Status.VACUOUS:
            notes.append(f"the search is vacuous: {verdict.summary}")
        if self._unfinished:
            notes.append(f"{self._unfinished}; the same command continues it")
        return notes

    def _write_page(self) -> None:
        usual = without_secrets(self._runs.space.usual)
        facts = {"system": ", ".join([usual.system, *usual.set]), "cluster": usual.cluster}
        if speed := self._speed():
            facts["speed"] = speed
        notes = [*summary.lacking_faults(self._lacking), *self._notes()]
        html = page(self._journal, self.status, self.progress().plain, facts, notes)
        write_atomically(self._page, html.encode())


def _say(console: Console, line: str | Text) -> None:
    console.print(Text(line) if isinstance(line, str) else line, soft_wrap=True)
