"""The timeline of a run in text: throughput by outcome, and below it the periods of each fault.

All rows share their columns: column c starts at c * bucket_s. Each throughput row is scaled to its own usual
peak, which is printed beside it, and bursts above that are marked.
A bucket with any completion is never blank.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from rich.console import Console

from stormcellar.checkers.history import Op
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.one_run.analysis import performance
from stormcellar.terminal import Text, joined

LABEL_CHARS: Final = 10
PEAK_CHARS: Final = 7
COLUMNS_MIN: Final = 8
COLUMNS_MAX: Final = 120
STYLES: Final = {"ok": "green", "fail": "yellow", "info": "magenta"}


class Glyphs(NamedTuple):
    """The characters of a timeline. `spark` has the bars in ascending order; `effect` marks a fault that
    took effect, `no_effect` any other, and `burst` a rate above the scale."""

    spark: str
    effect: str
    no_effect: str
    axis: str
    tick: str
    burst: str


UNICODE: Final = Glyphs("▁▂▃▄▅▆▇█", "█", "░", "─", "┴", "▲")
ASCII: Final = Glyphs(".:-=+*#@", "#", "?", "-", "+", "^")


def glyphs_of(console: Console) -> Glyphs:
    return ASCII if console.options.ascii_only else UNICODE


_TICKS_S: Final = (0.5, 1, 2, 5, 10, 20, 30, 60, 120, 300, 600, 1200, 1800, 3600, 7200, 14400)


def strip(
    history: Sequence[Op], entries: Sequence[FaultEntry], span_s: float, width: int, glyphs: Glyphs = UNICODE
) -> Text | None:
    """At most `width` columns; None for a run without recorded times."""
    if span_s <= 0:
        return None
    flow = performance.throughput(
        history, span_s, max(COLUMNS_MIN, min(COLUMNS_MAX, width - LABEL_CHARS - PEAK_CHARS - 1))
    )
    lines = []
    for outcome, counts in flow.counts.items():
        if any(counts):
            peak = f"{performance.usual_peak(counts) / flow.bucket_s:,.0f}/s"
            lines.append(_line(outcome, peak, sparkline(counts, glyphs.spark, glyphs.burst), STYLES[outcome]))
    has_burst = any(max(counts) > performance.usual_peak(counts) for counts in flow.counts.values())
    columns = len(flow.counts["ok"])
    lines += _axis(columns, flow.bucket_s, glyphs)
    for fault in dict.fromkeys(entry.fault for entry in entries):
        own = [entry for entry in entries if entry.fault == fault and entry.applied_s is not None]
        lines.append(_line(fault, f"x{len(own)}", fault_bar(own, columns, flow.bucket_s, glyphs), "red"))
    burst = f"; {glyphs.burst} is a higher burst" * has_burst
    lines.append(_line("", "", f"a full bar is the rate on its left{burst}", "dim"))
    if any(entry.applied_s is not None and not entry.observed for entry in entries):
        legend = f"{glyphs.effect} the fault took effect   {glyphs.no_effect} no effect was seen"
        lines.append(_line("", "", legend, "dim"))
    return joined(*lines)


def sparkline(counts: Sequence[int], spark: str, burst: str = "^") -> str:
    """A character for each count, scaled to the usual peak. Only zero is a space."""
    most = int(performance.usual_peak(counts))
    return "".join(
        burst if count > most else spark[(count * len(spark) - 1) // most] if count else " "
        for count in counts
    )


def fault_bar(entries: Sequence[FaultEntry], columns: int, bucket_s: float, glyphs: Glyphs) -> str:
    """The columns from the injection of each fault to its healing, or to the end."""
    cells = [" "] * columns
    for entry in entries:
        if entry.applied_s is None:
            continue
        first = min(columns - 1, int(entry.from_s / bucket_s))
        last = columns - 1 if entry.healed_s is None else min(columns - 1, int(entry.healed_s / bucket_s))
        for column in range(first, last + 1):
            if cells[column] != glyphs.effect:
                cells[column] = glyphs.effect if entry.observed else glyphs.no_effect
    return "".join(cells)


def _axis(columns: int, bucket_s: float, glyphs: Glyphs) -> list[Text]:
    """A rule with ticks, and a line with their times."""
    step_s = next((tick for tick in _TICKS_S if tick / bucket_s >= 8), columns * bucket_s)
    rule = [glyphs.axis] * columns
    labels = [" "] * columns
    at_s = 0.0
    while (column := round(at_s / bucket_s)) < columns:
        rule[column] = glyphs.tick
        label = f"{at_s:g}" + (" s" if at_s == 0 else "")
        if column + len(label) <= columns:
            labels[column : column + len(label)] = label
        at_s += step_s
    return [_line("", "", "".join(rule), "dim"), _line("", "", "".join(labels).rstrip(), "dim")]


def _line(label: str, figure: str, cells: str, style: str) -> Text:
    shown = label if len(label) < LABEL_CHARS else label[: LABEL_CHARS - 2] + "~"
    return Text.assemble(
        f"{shown:<{LABEL_CHARS}}",
        (f"{figure:>{PEAK_CHARS}} ", "dim"),
        (cells, style),
        no_wrap=True,
    )
