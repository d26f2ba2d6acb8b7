"""The failures of a search that wait to be sorted.

Sorting takes far longer than finding, so a job reports its symptoms at once, and leaves the rest to later
jobs. Only one of those runs at a time, because two would shrink the same bug twice.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Final

from stormcellar.checkers.dumps.records import Script, verb_of
from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.server_case import as_described_today, read_rounds
from stormcellar.harness.search.examination import Purpose, next_purpose
from stormcellar.harness.servers.findings.finding import ServerFinding
from stormcellar.harness.servers.findings.journal import Journal, SortRecord
from stormcellar.harness.servers.model.backlog import Backlog, Unshrunk
from stormcellar.harness.servers.model.result import CaseResult, Sorted
from stormcellar.harness.servers.sorting.unshrunk import unshrunk_in

JOB_MAX: Final = 300
"""The number of failures for one job."""
WAITING_MAX: Final = 3000
TURNS_MAX: Final = 3
VOCABULARIES: Final = 3
"""The number of jobs whose commands the experiments may use."""


class SortingQueue:
    """No failure leaves it in silence. Unless it is traced to a defect, or stands for a finding, the journal
    counts it as unsorted. The methods raise `ArtifactsError`."""

    def __init__(self, journal: Journal, definition: Definition) -> None:
        self._journal, self._definition = journal, definition
        self._waiting: list[Unshrunk] = []
        self._under_way: Sequence[Unshrunk] = ()
        self._commands = deque[frozenset[str]](maxlen=VOCABULARIES)
        self._crashes: set[tuple[str, str]] = set()
        """Each crash that it has had, with the verb of its last command."""

    def add(self, backlog: Backlog) -> None:
        if backlog.failures:
            self._commands.append(backlog.commands)
        for failure in backlog.failures:
            if failure.is_crash:
                if (crash := (failure.symptom, verb_of(failure.script.commands[-1]))) in self._crashes:
                    continue
                self._crashes.add(crash)
            self._waiting.append(failure)

    def awaits(self, finding: ServerFinding) -> bool:
        """Whether a job is still to sort it, which may replace it by a smaller one."""
        names = finding.symptom, finding.cause_name
        return not finding.record.evidence.is_shrunk and any(
            failure.symptom in names for failure in (*self._waiting, *self._under_way)
        )

    def next(self, only_news: bool) -> Backlog | None:
        """The failures for the next job. Those of new findings get a job to themselves, because the defects
        that it finds will explain most of the others."""
        if self._under_way:
            return None
        self._adopt()
        new = self._keys_of(finding for finding in self._journal.findings.values() if not finding.sortings)
        news = [
            failure
            for failure in self._waiting
            if not failure.turns and (failure.is_crash or failure.key in new)
        ]
        if not (chosen := (news if news or only_news else self._waiting)[:JOB_MAX]):
            return None
        self._under_way, taken = chosen, set(map(id, chosen))
        self._waiting = [failure for failure in self._waiting if id(failure) not in taken]
        return Backlog(tuple(chosen), frozenset().union(*self._commands))

    def finish(self, result: CaseResult | None) -> None:
        """Takes the result of that job, after its proofs have been stored, or None if it has left none."""
        given, self._under_way = self._under_way, ()
        learned, left = (result.sorted, result.backlog.failures) if result else (Sorted(), ())
        again = [
            failure._replace(turns=failure.turns + 1) for failure in left if failure.turns + 1 < TURNS_MAX
        ]
        done = {*learned.explained, *[failure.key for failure in again]}
        waiting = [*again, *self._waiting]
        self._waiting = waiting[:WAITING_MAX]
        lost = [*[failure for failure in given if failure.key not in done], *waiting[WAITING_MAX:]]
        keys = {failure.key for failure in given}
        causes = [name for name, finding in self._journal.findings.items() if keys & self._keys_of([finding])]
        self._journal.add_sorting(learned, self._count(lost), causes)

    def give_up(self) -> None:
        """Called at the end of the search."""
        if unsorted := self._count([*self._waiting, *self._under_way]):
            self._journal.add(SortRecord(unsorted=unsorted))
        self._waiting, self._under_way = [], ()

    def _count(self, failures: Sequence[Unshrunk]) -> int:
        """The number of their namespaces, apart from those that a finding shows."""
        shown = self._keys_of(self._journal.findings.values())
        return len(
            {failure.original for failure in failures if not (failure.is_crash or failure.key in shown)}
        )

    def _keys_of(self, findings: Iterable[ServerFinding]) -> set[tuple[str, Script]]:
        unshrunk = [finding for finding in findings if finding.is_unshrunk]
        return {(finding.symptom, script) for finding in unshrunk for script in finding.unexplained()}

    def _adopt(self) -> None:
        """Adds the scripts of the findings that no job has handed over, or that have earned another try."""
        waiting = {failure.key for failure in self._waiting}
        for finding in self._journal.followed.values():
            if next_purpose(finding) is not Purpose.SORT:
                continue
            for script, result in finding.unexplained().items():
                if (finding.symptom, script) not in waiting:
                    self._adopt_script(finding, result, script)

    def _adopt_script(self, finding: ServerFinding, result: CaseResult, script: Script) -> None:
        """A script whose own run has left no files is tried in the finding's case."""
        for folder in filter(None, (result.evidence.folder, finding.record.evidence.folder)):
            with suppress(PlanError):
                case = as_described_today(read_rounds(self._journal.folder / folder), self._definition)
                self._waiting.append(unshrunk_in(case, script, finding.symptom))
                return
