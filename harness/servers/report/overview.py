"""The table of a search's findings, which the terminal and the page share.

Several checkers often see the same harm, and each reports its own cause. The table has one row for them.
That is only a matter of presentation: each cause keeps its name for `--accept`, its files and its test case.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from stormcellar.checkers.dumps.namespaces import Severity
from stormcellar.checkers.operations import counted
from stormcellar.harness.servers.findings.finding import ServerFinding
from stormcellar.harness.servers.findings.journal import Journal
from stormcellar.harness.servers.model.crash_points import kind_of
from stormcellar.harness.servers.report import summary
from stormcellar.old_names import keep_attributes

keep_attributes(__name__)

HEADS: Final = ("seen in", "reproduced", "finding")


@dataclass
class FindingRow:
    """The causes `beside` the finding have never been the most basic one of a run. The `same_losses` are what
    other checkers have reported after the same kinds of fault, with the same settings. Those that need
    `other_faults` have the same symptom and the same place."""

    finding: ServerFinding
    beside: list[ServerFinding] = field(default_factory=list)
    same_losses: list[ServerFinding] = field(default_factory=list)
    other_faults: list[ServerFinding] = field(default_factory=list)

    @property
    def name(self) -> str:
        return self.finding.signature.name

    @property
    def runs(self) -> int:
        findings = (self.finding, *self.same_losses, *self.other_faults)
        return len({id(result) for finding in findings for result in finding.results})

    @property
    def seen(self) -> str:
        return counted(self.runs, "run")

    @property
    def reproduced(self) -> str:
        """The attempts that were like its command, which has the earlier rounds if they were needed."""
        with_past = bool(self.finding.tries(with_past=True))
        if tries := self.finding.tries(with_past):
            return f"{self.finding.repeated(with_past)} of {len(tries)}"
        return "when shrunk" if self.finding.record.evidence.is_shrunk else "not tried"

    def others(self) -> dict[str, list[ServerFinding]]:
        """Its further causes, by the words that introduce them."""
        others = {
            "the same symptom with another trigger": self.other_faults,
            "probably the same loss": self.same_losses,
            "also seen in its runs": self.beside,
        }
        return {words: findings for words, findings in others.items() if findings}


def rows_of(journal: Journal) -> list[FindingRow]:
    """The worst comes first. Each of the journal's findings is in exactly one row."""
    findings = sorted(summary.ranked(journal), key=_preference)
    rows: list[FindingRow] = []
    row_of: dict[str, FindingRow] = {}
    for position, finding in enumerate(findings):
        hosts = [row_of[cause] for cause in finding.record.trial.causes if cause in row_of]
        row = next((each for each in rows if _is_same_loss(each.finding, finding)), None)
        if hosts and not finding.is_main:
            row = hosts[0]
            row.beside.append(finding)
        elif twins := [row_of[each.name] for each in findings[:position] if _is_twin(each, finding)]:
            row = twins[0]
            row.other_faults.append(finding)
        elif row is not None:
            row.same_losses.append(finding)
        else:
            row = FindingRow(finding)
            rows.append(row)
        row_of[finding.name] = row
    return sorted(rows, key=_rank)


class DeploymentFindings(NamedTuple):
    """The findings of one deployment, whose `name` is empty if it is the only one. `shared` counts its failed
    namespaces that belong to the findings of other deployments."""

    name: str
    journal: Journal
    shared: Mapping[str, int] = {}


def joint_rows(
    deployments: Sequence[DeploymentFindings],
) -> list[list[tuple[DeploymentFindings, FindingRow]]]:
    """The rows of all deployments, grouped by their names, with the worst group first."""
    groups: dict[str, list[tuple[DeploymentFindings, FindingRow]]] = {}
    for deployment in deployments:
        for row in rows_of(deployment.journal):
            groups.setdefault(row.name, []).append((deployment, row))
    return sorted(groups.values(), key=lambda group: min(_rank(row) for _, row in group))


def _preference(finding: ServerFinding) -> tuple[bool, int]:
    """A row is named after the cause that has come back most often."""
    return not finding.is_main, -sum(each.has_failed for each in finding.repetitions)


def _rank(row: FindingRow) -> tuple[bool, int, int]:
    severity = min(each.failure.severity for each in (row.finding, *row.beside))
    return not row.finding.is_violation, severity, -row.runs


def _is_twin(one: ServerFinding, other: ServerFinding) -> bool:
    """One bug often shows under several faults, but seldom with two commands or in two places."""
    first, second = one.signature, other.signature
    is_alike = (first.trigger.command, first.last_words) == (second.trigger.command, second.last_words)
    return first.name == second.name or (one.cause_name == other.cause_name and is_alike)


def _is_same_loss(one: ServerFinding, other: ServerFinding) -> bool:
    if {one.failure.severity, other.failure.severity} != {Severity.LOST}:
        return False
    return one.failure.cause.checker != other.failure.cause.checker and bool(
        _conditions(one) & _conditions(other)
    )


def _conditions(finding: ServerFinding) -> set[Hashable]:
    """The faults and the settings of those of its runs for which they are known."""
    found: set[Hashable] = set()
    for run in finding.results:
        if run.evidence.failpoints:
            found.add((kind_of(run.evidence.failpoints), run.outline.settings))
        elif (
            run.coverage.rounds
            and (last := run.coverage.rounds[-1]).situation
            and last.status == run.trial.status
        ):
            found.add(
                (frozenset(last.evidence.faults), last.at_step, run.outline.nodes, run.outline.settings)
            )
    return found
