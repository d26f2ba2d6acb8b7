"""The table of a run's incidents, which the terminal and the page share."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from rich import box
from rich.console import Group, RenderableType
from rich.table import Table

from stormcellar.checkers.incidents.rows import UNKNOWN, IncidentRow
from stormcellar.checkers.operations import counted
from stormcellar.terminal import Text

ROWS_MAX: Final = 8
NOT_APPLICABLE: Final = "-"
ENDLESS: Final = "until somebody acts"


class Column(NamedTuple):
    """`figure` is the attribute of the row, and its key among the unknown ones."""

    head: str
    figure: str
    in_words: Callable[..., str]

    def cell(self, row: IncidentRow) -> str:
        if (value := getattr(row, self.figure)) is not None:
            return self.in_words(value)
        if self.figure == "outage_s" and row.needs_operator:
            return ENDLESS
        if self.figure == "lost" and row.surely_lost:
            return f"{row.surely_lost:,} or more"
        return UNKNOWN if self.figure in row.unknown else NOT_APPLICABLE


_in_seconds: Final = "{:.1f} s".format
COLUMNS: Final = (
    Column("fault", "name", str),
    Column("at", "at_s", _in_seconds),
    Column("outage", "outage_s", _in_seconds),
    Column("slowdown", "slowdown", "{:.1f}x".format),
    Column("writes lost", "lost", "{:,}".format),
    Column("leaders", "leaders", " to ".join),
    Column("took", "took_s", _in_seconds),
    Column("two leaders", "two_leaders_s", _in_seconds),
    Column("back", "back_s", _in_seconds),
)


def columns_for(rows: Sequence[IncidentRow]) -> list[Column]:
    """Leaves out those that apply to no row."""
    return [column for column in COLUMNS if any(column.cell(row) != NOT_APPLICABLE for row in rows)]


def legend(rows: Sequence[IncidentRow]) -> list[str]:
    """Says what would supply the unknown figures."""
    lines = list(dict.fromkeys(reason for row in rows for reason in row.unknown.values()))
    if shared := sum(row.lost_here_or_later for row in rows):
        lines.insert(0, f"the rows leave out {counted(shared, 'lost write')}")
    return lines


def worst_of(rows: Sequence[IncidentRow]) -> list[IncidentRow]:
    """The rows that lost the most or had the longest outages, in their original order."""
    ranked = sorted(rows, key=lambda row: (-row.surely_lost - row.lost_here_or_later, -(row.outage_s or 0)))
    return sorted(ranked[:ROWS_MAX], key=lambda row: row.at_s)


def incident_table(rows: Sequence[IncidentRow], everything: bool = False) -> RenderableType:
    shown = rows if everything else worst_of(rows)
    columns = columns_for(shown)
    table = Table(
        box=box.SIMPLE_HEAD, show_edge=False, pad_edge=False, header_style="dim", collapse_padding=True
    )
    for column in columns:
        is_text = column.figure in ("name", "leaders")
        is_word = not any(" " in column.cell(row) for row in shown) and " " not in column.head
        table.add_column(column.head, justify="left" if is_text else "right", no_wrap=is_word)
    for row in shown:
        table.add_row(*[Text(column.cell(row)) for column in columns])
    lines = legend(shown)
    if len(shown) < len(rows):
        lines.insert(0, f"these are the worst; the HTML report lists all {len(rows):,}")
    return Group(table, *[Text(line, "dim") for line in lines])
