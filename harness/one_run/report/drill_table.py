"""The one table of a drill, whose cells and sentences the terminal, the page, CI and comparisons share."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from rich import box
from rich.console import Group, RenderableType
from rich.table import Table

from stormcellar.checkers.incidents.rows import IncidentRow
from stormcellar.checkers.operations import joined
from stormcellar.harness.one_run.analysis.drill import DrillResult, IncidentResult, Outcome
from stormcellar.terminal import Text

FIGURES: Final = {
    "outage_s": "no writes",
    "slowdown": "slowdown",
    "lost": "writes lost",
    "leaders": "leaders",
    "back_s": "all back",
}
"""The heading of each column, by the field of `IncidentRow`."""
HEADS: Final = ("incident", *FIGURES.values())
UNKNOWN: Final = "?"
DOES_NOT_APPLY: Final = "-"
RANDOM_TARGETS: Final = (
    "each incident hit a random node, because the description names no leader in primaries"
)


def figures_of(row: IncidentRow) -> dict[str, str]:
    """The cells, by the field of `IncidentRow`."""
    known = {
        "outage_s": None if row.outage_s is None else f"{row.outage_s:.1f} s",
        "slowdown": None if row.slowdown is None else f"{row.slowdown:,.1f}x",
        "lost": _lost(row),
        "leaders": None if row.leaders is None else " > ".join(row.leaders),
        "back_s": None if row.back_s is None else f"{row.back_s:.1f} s",
    }
    return {
        field: cell or (UNKNOWN if field in row.unknown else DOES_NOT_APPLY) for field, cell in known.items()
    }


def _lost(row: IncidentRow) -> str | None:
    if row.lost is not None:
        return f"{row.lost:,}"
    return f"{row.surely_lost:,} or more" if row.surely_lost else None


def cells_of(incident: IncidentResult) -> list[str]:
    """Even an incident that was not played properly shows its row, because that may have lost writes."""
    name = incident.name if incident.outcome is Outcome.PLAYED else f"{incident.name} ({incident.outcome})"
    return [name, *(figures_of(incident.row).values() if incident.row else [""] * len(FIGURES))]


def other_cells(drill: DrillResult) -> list[list[str]]:
    """The rows that belong to no incident."""
    return [[f"{row.name}, at {row.at_s:.0f} s", *figures_of(row).values()] for row in drill.other_rows]


def in_words(incident: IncidentResult) -> str:
    """Its figures as one line."""
    cells = figures_of(incident.row) if incident.row else {}
    figures = [f"{FIGURES[field]}: {cell}" for field, cell in cells.items() if cell != DOES_NOT_APPLY]
    remark = "" if incident.outcome is Outcome.PLAYED else f"{incident.outcome}: {incident.reason}"
    return "; ".join(filter(None, [remark, ", ".join(figures)]))


def legend(drill: DrillResult) -> list[str]:
    """Says why figures are missing, and why incidents are."""
    rows = [*[incident.row for incident in drill.incidents if incident.row], *drill.other_rows]
    reasons = [(field, why) for row in rows for field, why in row.unknown.items() if field in FIGURES]
    lines = [f"{UNKNOWN} under {FIGURES[field]!r}: {why}" for field, why in dict.fromkeys(reasons)]
    lines += [
        f"{incident.name} was not tested, because {incident.reason}"
        for incident in drill.incidents
        if incident.outcome is Outcome.NO_EFFECT
    ]
    if not drill.aims_at_leader:
        lines.append(RANDOM_TARGETS)
    return [*lines, *not_played(drill)]


def not_played(drill: DrillResult) -> list[str]:
    """A sentence for each reason."""
    by_reason: dict[str, list[str]] = {}
    for incident in drill.left_out:
        by_reason.setdefault(incident.reason, []).append(incident.name)
    return [f"{joined(names)} could not be played: {reason}" for reason, names in by_reason.items()]


def drill_table(drill: DrillResult) -> RenderableType:
    table = table_of(HEADS, [*map(cells_of, drill.incidents), *other_cells(drill)])
    stop = [Text(drill.stop, "yellow")] if drill.stop else []
    return Group(table, *[Text(line, "dim") for line in legend(drill)], *stop)


def table_of(heads: Sequence[str], rows: Sequence[Sequence[str]]) -> Table:
    table = Table(box=box.SIMPLE_HEAD, show_edge=False, pad_edge=False, header_style="dim")
    for head in heads:
        is_text = head in (heads[0], FIGURES["leaders"])
        table.add_column(head, justify="left" if is_text else "right", overflow="fold")
    for row in rows:
        table.add_row(*map(Text, row))
    return table
