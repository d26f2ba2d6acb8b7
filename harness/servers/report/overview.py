"""The table of a search's findings, which the terminal and the page share.

Several checkers often see the same harm, and each reports its own cause. The table has one row for them.
That is only a matter of presentation: each cause keeps its name for `--accept`, its files and its test case.
"""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import dataclass, field
from typing import Final

from stormcellar.checkers.dumps.namespaces import Severity
from stormcellar.checkers.operations import counted
from stormcellar.harness.servers.findings.journal import Journal, ServerFailure, ServerFinding
from stormcellar.harness.servers.report import summary

HEADS: Final = ("seen in", "reproduced", "finding")
LOSSES: Final = frozenset(
    {"lost", "lost write", "lost-write", "lost message", "lost-value", "lost-increment"}
)
"""The kinds with which our checkers report that an acknowledged change is gone."""
OUTAGES: Final = frozenset({"crashes", "recovery"})


@dataclass
class FindingRow:
    """The causes `beside` the finding have never been the most basic one of a run. The `same_losses` are what
    other checkers have reported after the same kinds of fault, with the same settings."""

    finding: ServerFinding
    beside: list[ServerFinding] = field(default_factory=list)
    same_losses: list[ServerFinding] = field(default_factory=list)

    @property
    def name(self) -> str:
        return self.finding.suspect.name

    @property
    def runs(self) -> int:
        failures = [each for finding in (self.finding, *self.same_losses) for each in _failures(finding)]
        return len({id(failure.run) for failure in failures})

    @property
    def seen(self) -> str:
        return counted(self.runs, "run")

    @property
    def reproduced(self) -> str:
        """The attempts that were like its command, which has the earlier rounds if they were needed."""
        with_past = bool(self.finding.tries(with_past=True))
        if tries := self.finding.tries(with_past):
            return f"{self.finding.repeated(with_past)} of {len(tries)}"
        return "when shrunk" if self.finding.record.is_shrunk else "not tried"

    def others(self) -> dict[str, list[ServerFinding]]:
        """Its further causes, by the words that introduce them."""
        others = {"probably the same loss": self.same_losses, "also seen in its runs": self.beside}
        return {words: findings for words, findings in others.items() if findings}


def rows_of(journal: Journal) -> list[FindingRow]:
    """The worst comes first. Each of the journal's findings is in exactly one row."""
    findings = sorted(summary.ranked(journal), key=_preference)
    rows: list[FindingRow] = []
    row_of: dict[str, FindingRow] = {}
    for finding in findings:
        first = finding.suspect
        hosts = [row_of[cause] for cause in first.run.trial.causes if cause in row_of]
        row = next((each for each in rows if _is_same_loss(each.finding, finding)), None)
        if hosts and not first.is_main:
            row = hosts[0]
            row.beside.append(finding)
        elif row is not None:
            row.same_losses.append(finding)
        else:
            row = FindingRow(finding)
            rows.append(row)
        row_of[first.name] = row
    return sorted(rows, key=_rank)


def _preference(finding: ServerFinding) -> tuple[bool, int]:
    """A row is named after the cause that has come back most often."""
    return not finding.suspect.is_main, -sum(each.has_failed for each in finding.repetitions)


def _rank(row: FindingRow) -> tuple[bool, int, int]:
    severity = min(_severity(each.suspect) for each in (row.finding, *row.beside))
    return not row.finding.suspect.is_violation, severity, -row.runs


def _severity(failure: ServerFailure) -> int:
    """Any other broken promise, such as a stale read, ranks like data that has come back."""
    if failure.is_of_dumps:
        return failure.severity
    if _checker(failure) in OUTAGES:
        return Severity.UNAVAILABLE
    return Severity.LOST if _is_loss(failure) else Severity.RESURRECTED


def _is_same_loss(one: ServerFinding, other: ServerFinding) -> bool:
    if not (_is_loss(one.suspect) and _is_loss(other.suspect)):
        return False
    return _checker(one.suspect) != _checker(other.suspect) and bool(_conditions(one) & _conditions(other))


def _is_loss(failure: ServerFailure) -> bool:
    """The sweep adds its strike to the kind."""
    kind = failure.name.partition(": ")[2].partition(" after ")[0]
    return kind in LOSSES or _checker(failure) == "durability"


def _conditions(finding: ServerFinding) -> set[Hashable]:
    """The faults and the settings of those of its runs for which they are known."""
    found: set[Hashable] = set()
    for run in (failure.run for failure in _failures(finding)):
        if run.strikes:
            found.add((run.trigger, run.settings))
        elif run.rounds and (last := run.rounds[-1]).situation and last.status == run.trial.status:
            found.add((frozenset(last.evidence.faults), last.at_step, run.nodes, run.settings))
    return found


def _checker(failure: ServerFailure) -> str:
    return failure.name.partition(":")[0]


def _failures(finding: ServerFinding) -> list[ServerFailure]:
    return [finding.suspect, *finding.alike]
