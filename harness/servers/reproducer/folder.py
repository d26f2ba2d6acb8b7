"""Gives each finding of a search a folder, which is a copy of its smallest run with a few more files:

findings/N/  report.md          the bug report
             reproduce.sh       the script that shows the bug
             finding.plan.json  the regression test
             description/       the user's code, unless the description is bundled
             data/              an archive of each node's data

It is brought up to date after each job, so it is complete whenever the search is interrupted. A failed
`harness run` gets the same folder.
"""

from __future__ import annotations

import math
import os
import shutil
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from stormcellar.checkers.verdict import Verdict
from stormcellar.harness.core.plan.plan_file import SCHEDULE
from stormcellar.harness.core.records.atomic_write import ArtifactsError
from stormcellar.harness.core.records.node_data import DATA
from stormcellar.harness.core.records.run_dir import RunDir, make_private_folder
from stormcellar.harness.core.runner.node_logs import logs_of
from stormcellar.harness.core.runner.signals import StopRequest
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.rounds import CLUSTER
from stormcellar.harness.servers.findings.finding import ServerFinding
from stormcellar.harness.servers.findings.journal import Journal
from stormcellar.harness.servers.model.purpose import Repeat, Retry
from stormcellar.harness.servers.reproducer.bug_report import Facts
from stormcellar.harness.servers.reproducer.description import copy_description
from stormcellar.harness.servers.reproducer.location import OF_RUN, REGRESSION_TEST, place_of
from stormcellar.harness.servers.reproducer.regression_test import of_run, write_kept
from stormcellar.harness.servers.reproducer.reproducer import Reproducer

SCRIPT_START_S: Final = 5.0
COMMANDS_SCRIPT_S: Final = 3.0
"""For the script of one namespace, however long the run took that has filled hundreds."""
SCRIPTS_SHARE: Final = 0.2
"""The largest part of its time that a search keeps for trying the scripts."""


def _script_s(finding: ServerFinding) -> float:
    """The time that its script is expected to take."""
    return COMMANDS_SCRIPT_S if finding.script else SCRIPT_START_S + finding.took_s


class FindingFolders:
    """The writer of the folders of a search's findings."""

    def __init__(self, journal: Journal, definition: Definition) -> None:
        self._journal = journal
        self._definition = definition
        self._sources: dict[str, str] = {}
        """The run that each finding's folder was copied from."""
        self._reported: dict[str, Facts] = {}
        self._places: dict[str, Path] = {}
        self.untried = 0
        """The number of plain scripts for which the time was not enough."""
        self.why_untried = ""
        """The reason if the plain scripts could not be tried safely."""

    def update(self) -> None:
        """Raises `ArtifactsError`."""
        journal = self._journal
        for name, place in list(self._places.items()):
            if name not in journal.findings or place != place_of(name, journal):  # a merge has changed it
                shutil.rmtree(place, ignore_errors=True)
                del self._sources[name], self._places[name]
        for name, finding in journal.findings.items():
            try:
                self._update(name, finding)
            except OSError as error:
                raise ArtifactsError(f"{place_of(name, journal)} could not be written: {error}") from None

    @property
    def scripts_s(self) -> float:
        """The time that `try_scripts` is expected to take."""
        return sum(map(_script_s, self._journal.findings.values()))

    def try_scripts(self, limit_s: float, due_s: float = math.inf) -> None:
        """Runs the script of each finding once, as far as the time allows, and notes the result in its
        report. Plain scripts come first, because only they are new evidence, and among them the shrunk and
        short ones. One that is slower than expected leaves half of the time to the others. A script that
        calls `harness replay` stays as it is whatever its result, so it must not hold up a search that is due
        to end at `due_s`. Raises `ArtifactsError`."""
        end_s, journal, replaying = time.monotonic() + limit_s, self._journal, {}
        expected_s = {name: _script_s(journal.findings[name]) for name in self._sources}
        names = sorted(expected_s, key=lambda name: (journal.findings[name].is_unshrunk, expected_s[name]))
        try:
            for name in names:
                if (left_s := end_s - time.monotonic()) <= 0:
                    self.untried += 1
                    continue
                spared_s = (
                    0.0 if name == names[-1] else min(left_s / 2, max(0, left_s - 2 * expected_s[name]))
                )
                reproducer = Reproducer(place_of(name, journal), self._reported[name], self._definition)
                reproducer.try_plain(end_s - spared_s)
                self.untried += reproducer.lacks_time
                self.why_untried = self.why_untried or reproducer.why_untried
                if reproducer.obstacle:
                    replaying[name] = reproducer
            for name, reproducer in replaying.items():
                finding = journal.findings[name]
                if finding.is_violation and time.monotonic() + finding.took_s < min(end_s, due_s):
                    reproducer.try_replay(min(end_s, due_s))
        except OSError as error:
            raise ArtifactsError(f"the reproducers in {journal.folder} could not be tried: {error}") from None

    def _update(self, name: str, finding: ServerFinding) -> None:
        """The regression test has the run whose rate is known, because a smaller one may fail less often."""
        journal, cause = self._journal, finding.cause_name
        runs = [journal.repeated_in(name), finding.record, *journal.kept(name)]
        measured = next((run for run in runs if run and self._has_files(run.evidence.folder)), None)
        if measured is None:
            return
        shrunk = journal.shrunk.get(name)
        source = shrunk.folder if shrunk and self._has_files(shrunk.folder) else measured.evidence.folder
        purpose = measured.purpose
        tries = finding.tries(purpose.with_past) if isinstance(purpose, Repeat) else finding.repetitions
        repeated = sum(each.has_failed for each in tries)
        facts = Facts(
            cause,
            measured.trial.causes[cause],
            len(tries),
            repeated,
            source != measured.evidence.folder,
            has_come_back=measured.evidence.is_shrunk or isinstance(purpose, Retry),
            signature=finding.signature,
            witness=next((run.evidence.witness for run in journal.runs if run.evidence.witness), ""),
        )
        if (self._sources.get(name), self._reported.get(name)) == (source, facts):
            return
        folder = draft = place_of(name, journal)
        if self._sources.get(name) != source or not folder.is_dir():
            draft = folder.with_name(f".{folder.name}")
            _copy_run(RunDir(journal.folder / source), draft, folder)
        kept = of_run(RunDir(journal.folder / measured.evidence.folder))
        kept = replace(
            kept, cause=cause, signature=finding.signature, repetitions=len(tries), repeated=repeated
        )
        write_kept(draft / REGRESSION_TEST, kept)
        Reproducer(draft, facts, self._definition).write()
        if draft != folder:
            _put_in_place(draft, folder)
        self._sources[name], self._reported[name], self._places[name] = source, facts, folder

    def _has_files(self, run: str) -> bool:
        return bool(run) and RunDir(self._journal.folder / run).plan.is_file()


def folder_of_run(run: RunDir, verdict: Verdict, definition: Definition) -> Path:
    """Gives a failed run the folder of a finding, and tries a plain script. Raises `ArtifactsError`."""
    folder = run.path / OF_RUN
    try:
        _copy_run(run, folder, folder)
        write_kept(folder / REGRESSION_TEST, of_run(run))
        reproducer = Reproducer(folder, Facts(str(verdict.cause), verdict.summary), definition)
        reproducer.write()
        with suppress(KeyboardInterrupt), StopRequest(abandons=True):
            reproducer.try_plain()
    except OSError as error:
        raise ArtifactsError(f"{folder} could not be written: {error}") from None
    return folder


def _copy_run(run: RunDir, draft: Path, folder: Path) -> None:
    """The test that a shrinker writes is left out, because pytest would import it."""
    shutil.rmtree(draft, ignore_errors=True)
    draft.parent.mkdir(exist_ok=True)
    make_private_folder(draft)
    records = [path for path in run.path.iterdir() if path.is_file() and path.suffix != ".py"]
    for path in (*records, *logs_of(run), *logs_of(RunDir(run.path / CLUSTER))):
        copy = draft / path.relative_to(run.path)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(path, copy)
    for archive in (*run.path.glob(f"{DATA}/*"), *run.path.glob(f"{CLUSTER}/{DATA}/*")):
        (draft / DATA).mkdir(exist_ok=True)
        try:
            os.link(archive, draft / DATA / archive.name)
        except OSError:
            shutil.copyfile(archive, draft / DATA / archive.name)
    plan = run.read_plan()
    if plan.schedule and (draft / SCHEDULE).is_file():
        RunDir(draft).write_plan(replace(plan, schedule=str(folder / SCHEDULE)))
    RunDir(draft).history.touch()
    copy_description(plan, draft)


def _put_in_place(draft: Path, folder: Path) -> None:
    former = draft.with_name(f"{draft.name}-former")
    shutil.rmtree(former, ignore_errors=True)
    if folder.exists():
        folder.rename(former)
    draft.rename(folder)
    shutil.rmtree(former, ignore_errors=True)
