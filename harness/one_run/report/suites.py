"""Suites and cases for continuous integration: a suite is a run, a search or a checked file.

A case is a checker of the run, a requested fault, or an incident of a drill. Parts of other checkers are
not cases: a consistency hierarchy is valid although some of its levels are violated.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from stormcellar.checkers.set_full import SetFull
from stormcellar.checkers.sets import SetAtEnd
from stormcellar.checkers.verdict import Status, Verdict, deciding, worst
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.analysis.drill import DrillResult, IncidentResult, Outcome
from stormcellar.harness.one_run.analysis.summary import FAILED, RunSummary
from stormcellar.harness.one_run.analysis.time_limits import MISSED_AT
from stormcellar.harness.one_run.report import drill_table
from stormcellar.harness.one_run.report.explanation.of_run import explanation_of
from stormcellar.harness.one_run.report.explanation.text import body

RUN: Final = "run"
"""The case for the run itself, which fails if the run was not completed."""
FAULTS: Final = "faults"
REFUSED: Final = "refused"

CaseStatus = str
"""The status of a verdict, `FAILED` for an incomplete run, or `REFUSED` for a file that cannot be read."""


@dataclass(frozen=True, slots=True)
class Case:
    """`details` are the lines that follow the summary."""

    name: str
    status: CaseStatus
    summary: str
    details: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Suite:
    """`group` is a dotted name by which CI servers group cases. `facts` help to reproduce a failure.
    `notes` say what was covered, and what a reader should know whatever the verdict is."""

    name: str
    group: str
    status: CaseStatus
    cases: tuple[Case, ...]
    seconds: float = 0.0
    facts: Mapping[str, str] = field(default_factory=dict)
    notes: tuple[str, ...] = ()


def suite_of_run(run: RunSummary) -> Suite:
    plan = run.plan
    failures = [Case(RUN, FAILED, run.conclusion)] if run.failures else []
    facts = {
        "run again": run.replay,
        "seed": str(plan.seed),
        "written to": str(run.run_dir),
        "sha256": run.digest,
    }
    if run.drill is not None:
        cases = (*failures, *_incident_cases(run, run.drill), *_explained(run, _cases(run.verdict)))
        name, group = (
            f"drill of {plan.system} on {plan.cluster}",
            f"harness.drill.{plan.system}.{plan.cluster}",
        )
        notes = (*drill_table.legend(run.drill), *run.warnings, *run.notes)
        return Suite(name, group, run.status, cases, run.duration_s, facts, notes)
    if run.interrupted_s is not None:
        facts["stopped at"] = f"{run.interrupted_s:.1f} of {plan.time_limit_s:g} s"
    return Suite(
        f"{plan.workload}, level {plan.level}, on {plan.cluster}, faults: {', '.join(plan.faults) or 'none'}",
        f"harness.{plan.workload}.{plan.cluster}.{plan.level}.{'+'.join(plan.faults) or 'none'}",
        run.status,
        (*failures, *_explained(run, _cases(run.verdict))),
        run.duration_s,
        facts,
        (*run.warnings, *run.notes),
    )


def suite_of_search(
    usual: Plan,
    outcome: Case,
    findings: Sequence[Case],
    unfinished: str,
    seconds: float,
    facts: Mapping[str, str],
) -> Suite:
    """Each finding is a case. The `outcome` of the whole search is one only if no finding stands for it, and
    `unfinished` says why the search has not come to its end, if it has not."""
    cases = list(findings)
    if unfinished:
        cases.append(Case(outcome.name, FAILED, unfinished, outcome.details))
    elif not findings:
        cases.append(outcome)
    name, group = (
        f"search of {usual.system} on {usual.cluster}",
        f"harness.fuzz.{usual.system}.{usual.cluster}",
    )
    return Suite(name, group, outcome.status, tuple(cases), seconds, facts, outcome.details)


def suite_of_file(file: str, verdict: Verdict | str) -> Suite:
    """A checked file, or a refused one with the error message in place of a verdict."""
    if isinstance(verdict, str):
        case = Case(file, REFUSED, verdict)
    else:
        case = Case(file, verdict.status.value, verdict.summary, _explanation(verdict))
    return Suite(file, "harness.check", case.status, (case,))


def _incident_cases(run: RunSummary, drill: DrillResult) -> Iterator[Case]:
    """An incident fails if a checker has failed for a figure of its row. Any other violation only fails the
    case of its checker, because no row shows it."""
    for incident in drill.incidents:
        own = Status.VALID if incident.outcome is Outcome.PLAYED else Status.VACUOUS
        status = worst([own, *[_share_of(incident, part) for part in run.verdict.parts]])
        name, figures = f"incident: {incident.name}", drill_table.in_words(incident)
        yield Case(name, status.value, figures, (incident.about,))


def _share_of(incident: IncidentResult, verdict: Verdict) -> Status:
    """What this checker's verdict says about the incident."""
    row = incident.row
    if row is None or incident.from_s is None or incident.until_s is None:
        return Status.VALID
    if any(incident.from_s <= at_s <= incident.until_s for at_s in verdict.details.get(MISSED_AT, ())):
        return verdict.status
    if verdict.checker in (SetAtEnd.name, SetFull.name) and verdict.status is Status.INVALID:
        if row.surely_lost:
            return Status.INVALID
        if row.lost is None:
            return Status.UNKNOWN
    return Status.VALID


def _cases(verdict: Verdict) -> Iterator[Case]:
    for part in verdict.parts or (verdict,):
        if part.checker == FAULTS and part.parts:
            for fault in part.parts:
                yield Case(f"{FAULTS}: {fault.checker}", fault.status.value, fault.summary)
        else:
            yield Case(part.checker, part.status.value, part.summary, _explanation(part))


def _explained(run: RunSummary, cases: Iterator[Case]) -> Iterator[Case]:
    """Gives the explanation to the case of the checker that has decided the verdict."""
    explanation = explanation_of(run)
    decisive = [part.checker for part in deciding(Status.INVALID, run.verdict.parts)][:1]
    for case in cases:
        if explanation.rows and case.name in decisive:
            details = tuple([line.text for line in body(explanation)])
            yield Case(case.name, case.status, explanation.headline, details)
        else:
            yield case


def _explanation(verdict: Verdict) -> tuple[str, ...]:
    """The lines of the checker's explanation that its summary does not repeat."""
    found: Any = verdict.details.get("explanation", ())
    lines = [found] if isinstance(found, str) else [str(line) for line in found]
    return tuple([line for line in lines if line not in verdict.summary])
