"""Hands the violations of a search of real servers on to the next command with the same options.

That command tries them on today's server, and judges them by today's description. A finding is forgotten once
it has passed so many tries that luck is an unlikely explanation, which takes longer the rarer it was.
"""

from __future__ import annotations

import math
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.core.plan.plan_file import SCHEDULE
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.one_run.assembly.definition import NAMES_ONLY, Definition
from stormcellar.harness.one_run.server_case import ServerCase, as_described_today, read_rounds, write_rounds
from stormcellar.harness.one_run.trial import Trial
from stormcellar.harness.search.examination import REPEATS
from stormcellar.harness.search.kept_findings import FORMAT, Entry, KeptFindings
from stormcellar.harness.servers.findings.finding import ServerFinding
from stormcellar.harness.servers.findings.journal import Journal
from stormcellar.harness.servers.model.purpose import Retry
from stormcellar.harness.servers.model.result import CaseResult

LUCK_MAX: Final = 0.05


def chance_of_luck(entry: Entry) -> float:
    """The probability that a bug which is still there would have passed these tries, by Laplace's rule of
    succession. It falls below `LUCK_MAX` after 3 tries if the bug had come back in 3 of 3 repetitions, and
    after 77 if in none of them."""
    misses = entry.repetitions - entry.repeated
    return math.prod((misses + 1 + tries) / (entry.repetitions + 2 + tries) for tries in range(entry.passed))


class EarlierFindings:
    """The kept findings, and those that a resumed search has inherited. `obsolete` has the reason for each
    one that today's description rules out."""

    def __init__(
        self, kept_findings: KeptFindings, journal: Journal, definition: Definition = NAMES_ONLY
    ) -> None:
        self.obsolete: dict[str, str] = {}
        self._kept_findings = kept_findings
        self._journal = journal
        self._definition = definition
        self._kept = {entry.name: (folder, entry) for folder, entry in kept_findings.entries().items()}
        self._rounds: dict[str, ServerCase] = {}
        self._remembered: dict[str, tuple[str, Entry]] = {}
        """What was last copied to the kept findings for each cause, and from which folder."""
        for cause, (folder, _) in list(self._kept.items()):
            try:
                self._add(cause, read_rounds(folder), folder)
            except PlanError:  # a command was killed while it wrote the entry
                kept_findings.forget(self._kept.pop(cause)[0])
        for cause, finding in journal.inherited.items():
            if cause not in self._kept and finding.is_main:
                folder = journal.folder / finding.record.evidence.folder
                with suppress(PlanError):  # it has left no files
                    self._add(cause, read_rounds(folder), folder)

    def next(self, under_way: Collection[str]) -> tuple[str, ServerCase] | None:
        """The cause and the rounds of the waiting finding with the fewest tries."""
        waiting = [cause for cause in self._absent() if cause not in under_way]
        cause = min(waiting, key=lambda cause: len(self._tries(cause)), default=None)
        if cause is None or len(self._tries(cause)) >= REPEATS:
            return None
        return cause, self._rounds[cause]

    def untried(self) -> list[str]:
        return [cause for cause in self._absent() if not self._tries(cause)]

    def still_kept(self) -> dict[str, Path]:
        """The folders of the findings that have passed their tries, but may only be rare."""
        tried = [cause for cause in self._absent() if cause in self._kept and self._tries(cause)]
        return {cause: self._kept[cause][0] for cause in tried}

    def settle(self, cause: str, trial: Trial) -> None:
        """Counts the latest try of a kept finding, if that could have shown it."""
        if cause not in self._kept or cause not in self._absent():
            return
        if trial.is_failure or not self._tries(cause)[-1].outcome.is_conclusive:
            return
        folder, entry = self._kept.pop(cause)
        entry = replace(entry, passed=entry.passed + 1, format=FORMAT)
        if entry.passed >= REPEATS and chance_of_luck(entry) < LUCK_MAX:
            self._kept_findings.forget(folder)
            del self._rounds[cause]
        else:
            self._kept[cause] = folder, entry
            self._kept_findings.keep(entry)

    def remember(self) -> None:
        """Keeps the smallest known run of each violation."""
        journal = self._journal
        for cause, merged in journal.merged.items():
            if cause not in journal.findings:
                self._kept_findings.forget(self._kept_findings.folder_of(Entry(merged.record.trial.reason)))
        already_small = {
            cause: each
            for cause, each in journal.findings.items()
            if each.record.evidence.is_small and each.is_main and each.record.evidence.folder
        }
        for cause, finding in (journal.followed | already_small).items():
            shrunk = journal.shrunk.get(cause)
            folder = (shrunk and shrunk.folder) or (
                journal.repeated_in(cause) or finding.record
            ).evidence.folder
            entry = self._entry(cause, finding)
            if not finding.is_violation or self._remembered.get(cause) == (folder, entry):
                continue
            self._remembered[cause] = folder, entry
            run_dir = RunDir(journal.folder / folder)
            if not run_dir.plan.is_file():  # the user has deleted it since the search was interrupted
                continue
            plan = replace(run_dir.read_plan(), traces=False)
            if (run_dir.path / SCHEDULE).is_file():
                plan = replace(plan, schedule=str(run_dir.path / SCHEDULE))
            self._kept_findings.keep(entry, plan)
            write_rounds(self._kept_findings.folder_of(entry), read_rounds(run_dir.path))

    def _entry(self, cause: str, finding: ServerFinding) -> Entry:
        """The tries that it has passed on earlier nights show how rare it is, too."""
        with_past = not finding.repeated(with_past=False) and finding.repeated(with_past=True) > 0
        repetitions, repeated = len(finding.tries(with_past)), finding.repeated(with_past)
        if cause in self._kept:
            _, before = self._kept[cause]
            repetitions += before.repetitions + before.passed + 1
            repeated += before.repeated + 1
        entry = Entry(finding.record.trial.reason, cause, repetitions=repetitions, repeated=repeated)
        return (
            entry
            if cause == finding.cause_name
            else replace(entry, cause=finding.failure.cause, is_further=True)
        )

    def _add(self, cause: str, recorded: ServerCase, folder: Path) -> None:
        try:
            rounds = as_described_today(recorded, self._definition)
        except PlanError as error:
            self.obsolete[cause] = f"{error}; delete {folder} to forget it"
            return
        if withdrawn := sorted({*rounds.own_plan.unpromised} - {*recorded.own_plan.unpromised}):
            self.obsolete[cause] = (
                f"the description no longer promises to survive {withdrawn[0]}; delete {folder} to forget it"
            )
        else:
            self._rounds[cause] = rounds

    def _absent(self) -> list[str]:
        """The causes that have not come back. An earlier release may have named several kinds as one."""
        present = {*self._journal.findings, *[run.trial.cause for run in self._journal.recent]}
        for name, (_, entry) in self._kept.items():
            if entry.is_further and any(str(entry.cause) in run.trial.causes for run in self._tries(name)):
                present.add(name)
        return [cause for cause in self._rounds if cause not in present]

    def _tries(self, cause: str) -> list[CaseResult]:
        return [run for run in self._journal.recent if run.purpose == Retry(cause)]
