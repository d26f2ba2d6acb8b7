"""Hands the violations of a search of real servers on to the next search with the same options."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path

from msgspec.structs import replace

from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.core.plan.plan_file import SCHEDULE
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.one_run.rounds import Rounds, read_rounds, write_rounds
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.search.examination import REPEATS
from stormcellar.harness.search.kept_findings import Entry, KeptFindings
from stormcellar.harness.search.servers.journal import Journal


class EarlierFindings:
    """A search that is resumed has tried them already."""

    def __init__(self, kept_findings: KeptFindings, journal: Journal) -> None:
        self._kept_findings = kept_findings
        self._journal = journal
        self._waiting: dict[str, tuple[Path, Rounds]] = {}
        self._remembered: dict[str, str] = {}
        """The folder from which each cause was last copied to the kept findings."""
        for folder, entry in ({} if journal.runs else kept_findings.entries()).items():
            try:
                self._waiting[entry.name] = folder, read_rounds(folder)
            except PlanError:  # a command was killed while it wrote the entry
                kept_findings.forget(folder)

    def next(self, under_way: Collection[str]) -> tuple[str, Rounds] | None:
        """The cause and the rounds of a finding that still has to be tried."""
        waiting = [(cause, rounds) for cause, (_, rounds) in self._waiting.items() if cause not in under_way]
        return next(iter(waiting), None)

    def settle(self, cause: str, trial: Trial) -> None:
        """A finding is forgotten once it has had its chances in runs that could have shown it."""
        tries = [run.trial for run in self._journal.runs if (run.purpose, run.of_cause) == ("earlier", cause)]
        is_found = cause in (trial.cause, *trial.causes)  # an earlier release may have named several kinds
        if is_found or len(tries) >= REPEATS:
            folder, _ = self._waiting.pop(cause)
            is_searched = all(each.status == "valid" for each in tries)
            self._kept_findings.settle(folder, is_found or cause in self._journal.findings, is_searched)

    def remember(self) -> None:
        """Keeps the smallest known run of each violation."""
        journal = self._journal
        for cause, finding in journal.followed.items():
            shrunk = journal.shrunk.get(cause)
            folder = (shrunk and shrunk.folder) or (journal.repeated_in(cause) or finding.record).folder
            if not finding.suspect.is_violation or self._remembered.get(cause) == folder:
                continue
            self._remembered[cause] = folder
            run_dir = RunDir(journal.folder / folder)
            if not run_dir.plan.is_file():  # the user has deleted it since the search was interrupted
                continue
            plan = replace(run_dir.read_plan(), traces=False)
            if (run_dir.path / SCHEDULE).is_file():
                plan = replace(plan, schedule=str(run_dir.path / SCHEDULE))
            entry = Entry(finding.record.trial.reason, cause)
            self._kept_findings.keep(entry, plan)
            write_rounds(self._kept_findings.folder_of(entry), read_rounds(run_dir.path))
