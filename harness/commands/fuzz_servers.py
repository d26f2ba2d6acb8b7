"""`harness fuzz` on real servers: the folder of the search, and its preparation."""

from __future__ import annotations

import dataclasses
import fcntl
import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from functools import partial
from hashlib import sha256
from pathlib import Path
from typing import Any, Final

import msgspec

from stormcellar.checkers.history import HistoryError
from stormcellar.harness.core.interfaces.delays import DELAY, CodeWatch
from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.core.plan.plan_file import read_plan_file
from stormcellar.harness.core.records.atomic_write import write_atomically
from stormcellar.harness.core.records.run_dir import ROOT, RunDir, create_run_dir
from stormcellar.harness.core.runner.signals import StopRequest
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.definition import NAMES_ONLY, Definition
from stormcellar.harness.one_run.report.heartbeat import heartbeat
from stormcellar.harness.one_run.run_plan import prepare
from stormcellar.harness.search.examination import Examination
from stormcellar.harness.search.fuzz.campaign import Campaign
from stormcellar.harness.search.fuzz.disk_space import DiskAlmostFull, check_space
from stormcellar.harness.search.fuzz.draw import drawn, space_of
from stormcellar.harness.search.fuzz.server_space import ServerSpace
from stormcellar.harness.search.kept_findings import KeptFindings
from stormcellar.harness.search.loop import Search
from stormcellar.harness.search.phase import Budget
from stormcellar.harness.servers.executors.fleet import JOBS_MAX, NoWorkers
from stormcellar.harness.servers.executors.isolated import call_isolated
from stormcellar.harness.servers.findings.journal_summary import summarize
from stormcellar.harness.servers.model import functions
from stormcellar.harness.servers.model.defects import Defect
from stormcellar.harness.servers.report.search_report import SearchReport, say
from stormcellar.harness.servers.reproducer.folder import SCRIPTS_SHARE
from stormcellar.harness.servers.scheduling import capabilities
from stormcellar.harness.servers.scheduling.admission import Admission
from stormcellar.harness.servers.search import ServerSearch
from stormcellar.harness.servers.strategies.strategy import Mode
from stormcellar.harness.servers.strategies.sweep.option import check_alone, store_mode, stored_mode
from stormcellar.old_names import keep_attributes
from stormcellar.terminal import Console

keep_attributes(__name__)

UNFINISHED: Final = "unfinished"
"""A file in the folder of a search that has not come to its end. It names the options, and is locked while a
command works on the search."""
SURVEYING: Final = "starting the system once, to see what works here"
SURVEY_LIMIT_S: Final = 3600.0
"""The first set-up may build images or install packages."""
EARLIER_MAX: Final = 20
TRYING_SCRIPTS: Final = "running the reproducer of each finding"
SCRIPTS_MIN_S: Final = 60.0
"""A script may need more time than was kept for it, and an untried one might call a broken release fixed.
So a search without a time limit allows them at least this long."""
SCRIPTS_GRACE_S: Final = 10.0
"""With a time limit, they may run this far beyond it."""


def campaign_for(
    given: Mapping[str, Any], has_seed: bool, console: Console, sweep: Mode = "auto"
) -> Campaign:
    """The latest interrupted search with these options, or else a new one."""
    name = _name_of(given) + (f" {given['seed']}" if has_seed else "")
    for marker in sorted((ROOT / "fuzz").glob(f"*/{UNFINISHED}"), reverse=True):
        with suppress(OSError), marker.open() as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            if file.read() == name and stored_mode(marker.parent) == sweep:
                say(console, f"continuing the interrupted search in {marker.parent}")
                return Campaign(marker.parent)
    campaign = Campaign(create_run_dir(ROOT, "fuzz", datetime.now(UTC)).path, given)
    write_atomically(campaign.path / UNFINISHED, name.encode())
    store_mode(campaign.path, sweep)
    RunDir(campaign.path).nodes.rmdir()  # each run has its own
    return campaign


def finished_search(
    campaign: Campaign,
    budget: Budget,
    jobs: int | None,
    console: Console,
    before: Sequence[Path] = (),
    shared: Sequence[Defect] = (),
) -> SearchReport:
    """Makes the search, and prints all but its findings. `jobs` is the number of runs at once that the user
    has asked for. It begins with the situations that the searches in the folders `before` did not have, so a
    further deployment meets its own faults early, and it knows their `shared` defects. Raises
    `PlanError` and `Failed`."""
    began_s, space = time.monotonic(), _space_of(campaign.given, campaign.definition)
    due_s, earlier_rounds = began_s + budget.seconds, _earlier_rounds(campaign, before)
    budget, admission = _with_jobs(space, budget, jobs)
    with (
        _locked(campaign.path / UNFINISHED),
        capabilities.with_machines(space, campaign.path / "lab") as definition,
    ):
        say(console, f"searching {space.usual.system} on the cluster {space.usual.cluster}")
        sweep = stored_mode(campaign.path)
        lacking = {} if sweep == "only" else _lacking(space, definition, campaign.path, console)
        campaign.definition = dataclasses.replace(definition, skip_faults=tuple(lacking))
        budget = dataclasses.replace(budget, seconds=budget.seconds - (time.monotonic() - began_s))
        kept_findings = KeptFindings(ROOT / "failures" / f"fuzz-{_name_of(campaign.given)}")
        runs = ServerSearch(campaign, budget, kept_findings, admission, earlier_rounds, sweep, shared)
        examination = Examination(runs, budget, waits=lambda: runs.is_in_first_pass)
        report = SearchReport(runs, examination, lacking, console, began_s, is_further=bool(before))
        report.begin()
        search: Search[Any, Any] = Search(
            [runs],
            runs.player(),
            examination=examination,
            admits=runs.admits,
            watch=admission.watch if admission else None,
        )
        unfinished = ""
        try:
            with console.status(report), heartbeat(console, report.line):
                for _ in search.play():
                    report.update()
        except (DiskAlmostFull, NoWorkers) as error:
            unfinished = str(error)
        if search.was_interrupted:
            unfinished = "the search was interrupted"
        summarize(campaign.path)
        if not unfinished:
            (campaign.path / UNFINISHED).unlink(missing_ok=True)
            with suppress(KeyboardInterrupt), StopRequest(abandons=True), console.status(TRYING_SCRIPTS):
                limit_s = max(SCRIPTS_MIN_S, SCRIPTS_SHARE * (time.monotonic() - began_s))
                runs.folders.try_scripts(min(limit_s, due_s + SCRIPTS_GRACE_S - time.monotonic()), due_s)
    report.conclude(unfinished)
    return report


def check_options(given: Mapping[str, Any], jobs: int | None, dask: str | None, sweep: Mode = "auto") -> None:
    """Raises `PlanError` for options that no run could have, before anything is written."""
    if sweep == "only":
        check_alone(_space_of(given))
    usual, _ = drawn(given, given["seed"])
    prepare(usual)
    if "round" in given:
        raise PlanError("--round is for a single run, because a search chooses the keys itself; leave it out")
    _ = _space_of(given).short_timeouts
    if capabilities.is_shared(usual) and (dask or (jobs or 1) > 1):
        raise PlanError(
            f"{'--dask' if dask else '--jobs'} needs nodes of their own for each run, but here all runs "
            f"share those of the cluster {usual.cluster}; leave it out"
        )
    if dask and not catalog.kind_of(usual).owns_nodes:
        raise PlanError(f"--dask cannot send the cluster {usual.cluster} to its workers; leave it out")


def _space_of(given: Mapping[str, Any], definition: Definition = NAMES_ONLY) -> ServerSpace:
    space = space_of(given, definition)
    assert isinstance(space, ServerSpace)
    return space


def _with_jobs(space: ServerSpace, budget: Budget, jobs: int | None) -> tuple[Budget, Admission | None]:
    if capabilities.is_shared(space.usual):
        return dataclasses.replace(budget, jobs=1), None
    if jobs or budget.dask:
        return dataclasses.replace(budget, jobs=jobs or JOBS_MAX), None
    admission = Admission()
    return dataclasses.replace(budget, jobs=admission.most), admission


def _lacking(
    space: ServerSpace, definition: Definition, folder: Path, console: Console
) -> capabilities.Lacking:
    """Prints and returns the faults that the search leaves out. Faults that the user has named are never left
    out, so their runs fail if the cluster lacks them. The system is started once in any case, so that
    concurrent runs do not each make what they share, such as an image."""
    chooses, began_s = "faults" not in space.given, time.monotonic()
    faults = [*space.menu, *space.step_faults] if chooses else []
    faults += [str(spec) for spec in space.usual.fault_specs if spec.name == DELAY and not chooses]
    watch = CodeWatch(functions.FunctionCoverage(folder).unreached(), str(folder.absolute() / functions.FILE))
    definition = dataclasses.replace(definition, code_watch=watch)
    survey = partial(capabilities.survey, space.usual, faults, definition, folder / "first-start")
    with (
        StopRequest(abandons=True),
        console.status(SURVEYING),
        heartbeat(console, lambda: f"{time.monotonic() - began_s:.0f} s: still {SURVEYING}"),
    ):
        lacking = (capabilities.left_out(space) if chooses else {}) | call_isolated(
            survey, SURVEY_LIMIT_S, check=partial(check_space, folder)
        )
    for fault, reason in lacking.items() if not chooses else ():
        raise PlanError(f"the fault {fault} does not work here: {reason}; leave it out")
    for line in capabilities.lacking_faults(lacking):
        say(console, line)
    return lacking


def _earlier_rounds(campaign: Campaign, others: Sequence[Path]) -> Counter[str]:
    """The rounds of each situation in the last searches with the same options and in the `others`, so that
    short searches do not all try the same situations."""
    name, alike = _name_of(campaign.given), list[Path]()
    for options in sorted(campaign.path.parent.glob("*/options.json"), reverse=True):
        with suppress(PlanError, HistoryError):
            is_alike = _name_of(read_plan_file(str(options)).settings) == name
            if is_alike and options.parent != campaign.path:
                alike.append(options.parent)
        if len(alike) == EARLIER_MAX:
            break
    return sum([Counter(summarize(folder).rounds) for folder in (*alike, *others)], Counter[str]())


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
