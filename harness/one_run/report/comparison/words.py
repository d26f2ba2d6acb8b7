"""The comparison of two runs as table rows and sentences, for the terminal and for the web page."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from stormcellar.checkers.history import Op
from stormcellar.checkers.models import show
from stormcellar.checkers.verdict import Status
from stormcellar.harness.one_run.analysis.drill import IncidentResult, Outcome
from stormcellar.harness.one_run.report.comparison.runs import Comparison, Divergence, Side
from stormcellar.harness.one_run.report.drill_table import FIGURES, figures_of

SIGNIFICANCE: Final = (
    "Changes in parentheses are within the variation inside each run. Runs with other seeds may differ more."
)
INCIDENT_HEADS: Final = ("incident, A to B", *{**FIGURES, "leaders": "new leaders"}.values())


def rows(found: Comparison) -> Iterator[tuple[str, str, str, str]]:
    """A label, the values of A and B, and the relative change of a figure."""
    a, b = found.a, found.b
    yield "verdict", a.status or "-", b.status or "-", ""
    for name in dict.fromkeys([*a.checkers, *b.checkers]):
        yield f"  {name}", a.checkers.get(name, "-"), b.checkers.get(name, "-"), ""
    yield "duration, s", _number(a.duration_s), _number(b.duration_s), ""
    for name, figures in found.changes.items():
        for label, figure in figures.items():
            change = _change(figure.a, figure.b)
            shown = change if figure.beyond_noise or not change else f"({change})"
            yield f"{name}: {label}", _number(figure.a), _number(figure.b), shown
    for name in dict.fromkeys([*a.faults, *b.faults]):
        yield f"{name}: took effect", _effects(a, name), _effects(b, name), ""


def incident_rows(found: Comparison) -> list[list[str]]:
    """For two drills, the cells under `INCIDENT_HEADS`. A cell has both figures, unless they are equal."""
    a, b = found.a.incidents, found.b.incidents
    if not (a and b):
        return []
    cells = []
    for name in dict.fromkeys([*a, *b]):
        before, after = _incident_figures(a.get(name)), _incident_figures(b.get(name))
        if before and after:
            pairs = zip(before, after, strict=True)
            cells.append([name, *[one if one == other else f"{one} to {other}" for one, other in pairs]])
        elif before or after:
            cells.append([f"{name} (only {'A' if before else 'B'})", *before, *after])
    return cells


def _incident_figures(incident: IncidentResult | None) -> list[str]:
    """Empty unless it was played properly. The names of the leaders differ from run to run, so only their
    changes are counted."""
    if incident is None or incident.row is None or incident.outcome is not Outcome.PLAYED:
        return []
    cells, leaders = figures_of(incident.row), incident.row.leaders
    if leaders:
        cells["leaders"] = str(len(leaders) - 1)
    return list(cells.values())


def sentences(found: Comparison) -> list[str]:
    """The reasons for verdicts other than valid, the differences between the plans (indented) and the first
    between the histories, and the meaning of parentheses."""
    reasons = [
        f"{name} is {side.status}: {side.summary}"
        for name, side in (("A", found.a), ("B", found.b))
        if side.status not in (None, Status.VALID.value)
    ]
    plans = [
        f"  {difference.field}: {show(difference.a)} in A, {show(difference.b)} in B"
        for difference in found.plans
    ]
    plans.insert(0, "The plans differ in" if plans else "The plans are the same.")
    if found.divergence is None:
        return [*reasons, *plans, "The histories are the same, event by event."]
    return [*reasons, *plans, _describe(found.divergence), SIGNIFICANCE]


def _describe(found: Divergence) -> str:
    if found.a is None or found.b is None:
        return f"The history of {'A' if found.a is None else 'B'} ends before event {found.event}."
    return f"The histories differ from event {found.event}: {_event(found.a)} in A, {_event(found.b)} in B."


def _event(op: Op) -> str:
    key = "" if op.key is None else f" of key {op.key}"
    return f"process {op.process} {op.type} {op.f}{key} at {op.time / 1e9:.6f} s"


def _change(a: float | None, b: float | None) -> str:
    if a is None or b is None or a == b:
        return ""
    return f"{(b - a) / a:+.0%}" if a else "from 0"


def _number(value: float | None) -> str:
    if value is None:
        return "-"
    return f"{value:,}" if isinstance(value, int) else f"{value:,.0f}" if value >= 100 else f"{value:.2f}"


def _effects(side: Side, name: str) -> str:
    faults = side.faults.get(name)
    return "-" if faults is None else f"{faults.took_effect} of {faults.injected}"
