"""The one table of a drill, whose cells and sentences the terminal, the page, CI and comparisons share."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace
from rich import box
from rich.console import Group, RenderableType
from rich.table import Table

from stormcellar.checkers.incidents.rows import IncidentRow
from stormcellar.checkers.incidents.writes import OUTAGE_S
from stormcellar.checkers.operations import joined
from stormcellar.harness.one_run.analysis import notes
from stormcellar.harness.one_run.analysis.drill import DrillResult, IncidentResult, Outcome
from stormcellar.harness.one_run.report import incident_table
from stormcellar.terminal import Text

SHOWN: Final = ("outage_s", "slowdown", "lost", "leaders", "back_s")
"""The figures of an ordinary run that fit into a terminal beside the longer names."""
COLUMNS: Final = tuple([column for column in incident_table.COLUMNS if column.figure in SHOWN])
FIGURES: Final = {column.figure: column.head for column in COLUMNS}
HEADS: Final = ("incident", *FIGURES.values())
UNTIL_HEALED: Final = "*"
RANDOM_TARGETS: Final = (
    "each incident hit a random node, because the description names no leader in primaries"
)


def figures_of(row: IncidentRow) -> dict[str, str]:
    """The cells, by the field of `IncidentRow`."""
    cells = {column.figure: column.cell(row) for column in COLUMNS}
    if _lasted_until_healed(row):
        cells["outage_s"] += UNTIL_HEALED
    return cells


def _lasted_until_healed(row: IncidentRow) -> bool:
    """Whether we may have ended an outage ourselves, so that a longer fault would have cost more."""
    if row.needs_operator:
        return False
    healings_s = [
        each.healing_s for each in row.injections if each.healing_s is not None and not each.is_brief
    ]
    return any(gap.from_s + OUTAGE_S <= at_s < gap.until_s for gap in row.outages for at_s in healings_s)


def cells_of(incident: IncidentResult) -> list[str]:
    """Even an incident that was not played properly shows its row, because that may have lost writes."""
    name = incident.name if incident.outcome is Outcome.PLAYED else f"{incident.name} ({incident.outcome})"
    return [name, *(figures_of(incident.row).values() if incident.row else [""] * len(FIGURES))]


def other_cells(drill: DrillResult) -> list[list[str]]:
    """The rows that belong to no incident."""
    return [[f"{row.name}, at {row.at_s:.0f} s", *figures_of(row).values()] for row in drill.other_rows]


def in_words(incident: IncidentResult) -> str:
    """All its figures as one line, also those for which the table has no room."""
    figures = []
    if row := incident.row:
        cells = figures_of(row)
        for column in incident_table.columns_for([row]):
            if column.figure in cells:
                figures.append(f"{column.head}: {cells[column.figure]}")
            elif column.figure in ("took_s", "two_leaders_s") and column.figure not in row.unknown:
                figures.append(f"{column.head}: {column.cell(row)}")
    remark = "" if incident.outcome is Outcome.PLAYED else f"{incident.outcome}: {incident.reason}"
    return "; ".join(filter(None, [remark, ", ".join(figures), *_events(incident)]))


def _events(incident: IncidentResult) -> list[str]:
    """What has happened to the nodes, besides the faults themselves."""
    injections = incident.row.injections if incident.row else ()
    events = [
        f"the restart policy left {joined(injection.stranded)} down after our kill"
        for injection in injections
        if injection.stranded
    ]
    return list(dict.fromkeys([*events, *map(notes.in_words, incident.departures)]))


def legend(drill: DrillResult) -> list[str]:
    """Says why figures are missing, what else has happened to the nodes, and why incidents are missing."""
    rows = [*[incident.row for incident in drill.incidents if incident.row], *drill.other_rows]
    lines = incident_table.legend(list(map(_as_shown, rows)))
    if any(map(_lasted_until_healed, rows)):
        lines.insert(0, f"{UNTIL_HEALED} writes were still failing when the drill healed a fault")
    lines += [f"during {each.name}, {event}" for each in drill.incidents for event in _events(each)]
    lines += [
        f"{incident.name} was not tested, because {incident.reason}"
        for incident in drill.incidents
        if incident.outcome is Outcome.NO_EFFECT
    ]
    lines += [
        f"{incident.name} was cut short, so its figures may be too small"
        for incident in drill.incidents
        if incident.outcome is Outcome.CUT_SHORT
    ]
    if not drill.aims_at_leader:
        lines.append(RANDOM_TARGETS)
    return [*lines, *not_played(drill), *_way_to_continue(drill)]


def _way_to_continue(drill: DrillResult) -> list[str]:
    """Many clusters need an operator after each failover, so their first drill stops after one incident."""
    unfinished = (Outcome.CUT_SHORT, Outcome.NOT_REACHED)
    rest = [incident.name for incident in drill.incidents if incident.outcome in unfinished]
    if len(rest) in (0, len(drill.incidents)):
        return []
    return [f"to play the rest, repeat the command with --incidents {','.join(rest)}"]


def _as_shown(row: IncidentRow) -> IncidentRow:
    return replace(row, unknown={figure: why for figure, why in row.unknown.items() if figure in SHOWN})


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
