"""The table of failovers, which the terminal and the pages share."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from rich import box
from rich.console import Group, RenderableType
from rich.table import Table

from stormcellar.harness.one_run.analysis.failovers import Failover
from stormcellar.terminal import Text

HEADS: Final = ("fault", "at", "leader", "took", "writes refused", "writes lost", "two leaders")
UNKNOWN: Final = "?"
ROWS_MAX: Final = 8


def rows_of(failovers: Sequence[Failover]) -> list[tuple[str, ...]]:
    return [
        (
            failover.fault,
            _time(failover.at_s),
            f"{failover.leader} to {failover.successor}",
            _time(failover.took_s),
            _time(failover.refused_s),
            UNKNOWN if failover.lost is None else f"{failover.lost:,}",
            _time(failover.two_leaders_s),
        )
        for failover in failovers
    ]


def legend(failovers: Sequence[Failover]) -> list[str]:
    """Says why some figures are missing."""
    lines = []
    if any(failover.took_s is None for failover in failovers):
        lines.append("a successor that acknowledged no change without the old leader has no time")
    if any(failover.lost is None for failover in failovers):
        lines.append(
            "lost writes are only counted with the workload set, once the final reads at all nodes agree"
        )
    if any(failover.two_leaders_s is None for failover in failovers):
        lines.append(
            "the client does not name the node that responded, so two leaders cannot show, and each "
            "operation counts for the client's own node; return Answer(value, via=NODE)"
        )
    return lines


def worst_of(failovers: Sequence[Failover], count: int = ROWS_MAX) -> list[Failover]:
    """Those that lost the most or took the longest, in their original order."""
    ranked = sorted(failovers, key=lambda failover: (-(failover.lost or 0), -failover.refused_s))
    return [failover for failover in failovers if failover in ranked[:count]]


def failover_table(failovers: Sequence[Failover], everything: bool = False) -> RenderableType:
    shown = failovers if everything else worst_of(failovers)
    table = Table(box=box.SIMPLE_HEAD, show_edge=False, pad_edge=False, header_style="dim")
    for head in HEADS:
        table.add_column(head, justify="left" if head in ("fault", "leader") else "right")
    for row in rows_of(shown):
        table.add_row(*map(Text, row))
    lines = legend(shown)
    if len(shown) < len(failovers):
        lines.insert(0, f"these are the worst; the HTML report lists all {len(failovers):,}")
    return Group(table, *[Text(line, "dim") for line in lines])


def _time(seconds: float | None) -> str:
    return UNKNOWN if seconds is None else f"{seconds:.1f} s"
