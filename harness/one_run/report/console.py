"""The terminal report of a run: the verdict, the plan, the figures and the evidence, and at the end the
counterexamples, because that is what stays on the screen.

Rich omits colours and box characters that a terminal lacks, and the timeline and the counterexamples have an
ASCII form. The status is always a word as well as a colour.
"""

from __future__ import annotations

from collections.abc import Mapping
from itertools import islice
from typing import Final

from rich import box
from rich.console import Console, Group, RenderableType
from rich.measure import Measurement
from rich.padding import Padding
from rich.panel import Panel
from rich.table import Table

from stormcellar.checkers.dumps.check import Dumps
from stormcellar.checkers.notes import Aftermath, first_of
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.escape import brief, one_line
from stormcellar.harness.core.records import own_logs
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.one_run.analysis import node_crashes
from stormcellar.harness.one_run.analysis.notes import aftermath_lines, in_words
from stormcellar.harness.one_run.analysis.performance import (
    OUTCOMES,
    QUANTILES,
    OperationStats,
    operation_stats,
)
from stormcellar.harness.one_run.analysis.summary import RunSummary, judged
from stormcellar.harness.one_run.report import counterexample, timeline
from stormcellar.harness.one_run.report.checked_file import PANELS_MAX, STYLES
from stormcellar.harness.one_run.report.drill_table import drill_table
from stormcellar.harness.one_run.report.explanation import text
from stormcellar.harness.one_run.report.explanation.of_run import explanation_of
from stormcellar.harness.one_run.report.fault_table import ledger_table
from stormcellar.harness.one_run.report.incident_table import incident_table
from stormcellar.harness.one_run.report.round_table import round_table
from stormcellar.harness.one_run.report.shortfalls import shortfalls
from stormcellar.harness.overlaps.diagnosis.value import Explanation
from stormcellar.terminal import Text, joined

LATENCY_COLUMNS: Final = (tuple(QUANTILES), ("p50 ms", "p99 ms"), ("p50 ms",), ())
"""For wide terminals first."""
OUTCOMES_LEGEND: Final = "ok: succeeded   fail: had no effect   info: outcome unknown"


def render(console: Console, run: RunSummary, verbose: bool = False) -> None:
    """Prints the report of one run; with `verbose`, it lists every fault. The end has the verdict and the
    path of the page, for readers who see nothing else, and the very last line of a violation is its reason.

    A run that could not start has nothing to report but its failures, which the caller has printed."""
    if run.failures and not run.history:
        for kept in sorted(RunDir(run.run_dir).nodes.glob(f"*{own_logs.SUFFIX}")):
            console.print(Text(f"a node's own log files are kept in {kept}"), soft_wrap=True)
        _print_aftermath(console, run)
        console.print(Text.assemble(_status(run), f": see {run.run_dir}"), soft_wrap=True)
        return
    glyphs, explanation = timeline.glyphs_of(console), explanation_of(run)
    _print(console, banner(run, explanation.headline))
    _print(console, _facts(run.facts()))
    if run.rounds:
        _section(console, "Rounds", round_table(run.rounds, verbose))
    else:
        _section(console, "Operations", _operations(run, console))
        if lines := shortfalls(run):
            _section(console, "Errors and load", joined(*lines))
    _section(console, "Checkers", _checkers(run))
    if run.entries:
        _section(console, "Faults", ledger_table(run.entries, verbose))
    if run.incidents and run.drill is None:
        _section(console, "Incidents", incident_table(run.incidents, verbose))
    if not run.rounds:
        strip = timeline.strip(run.history, run.entries, run.duration_s, console.width - 2, glyphs)
        if strip is not None:
            _section(console, "Timeline", strip)
    _print_footer(console, run)
    _print_counterexamples(console, run, explanation)
    if run.drill is not None:
        _print(console, Text("Incidents", "bold cyan"), Padding(drill_table(run.drill), (0, 0, 1, 2)))
    for warning in run.warnings:
        console.print(Text(warning, "yellow"), soft_wrap=True)
    _print_aftermath(console, run)
    page = run.run_dir / "report.html"
    console.print(
        Text.assemble(_status(run), f": see {page if page.exists() else run.run_dir}"), soft_wrap=True
    )
    if run.status == Status.INVALID.value:
        console.print(Text(brief(explanation.headline)), soft_wrap=True)


def _print_aftermath(console: Console, run: RunSummary) -> None:
    if aftermath := first_of(Aftermath, run.typed_notes):
        for line in aftermath_lines(aftermath):
            console.print(Text(one_line(line), "yellow" if aftermath.problems else ""), soft_wrap=True)


def _print_counterexamples(console: Console, run: RunSummary, explanation: Explanation) -> None:
    glyphs = timeline.glyphs_of(console)
    for line in text.body(explanation, console.width)[1:]:
        console.print(Text(*line), soft_wrap=True)
    if explanation.rows:
        _print(console, "")
    said, is_explained = brief(run.reason), bool(explanation.rows)
    for panel in counterexample.panels(
        run.verdict, console.width, glyphs, said=said, is_explained=is_explained
    ):
        _print(console, panel, "")
    for part in run.verdict.parts:
        if part.checker == node_crashes.NAME and part.details.get("log"):
            title = Text(f"The log of {part.details['node']} when it exited", "bold cyan")
            _print(console, title, Padding(joined(*part.details["log"]), (0, 0, 1, 2)))
        if part.checker == Dumps.name and "script" in part.details:
            title = Text(f"The commands in {part.details['namespace']}", "bold cyan")
            _print(console, title, Padding(joined(*part.details["explanation"]), (0, 0, 1, 2)))


def _status(run: RunSummary) -> tuple[str, str]:
    return run.status, f"bold {STYLES[run.status]}"


def banner(run: RunSummary, reason: str = "") -> RenderableType:
    """The status in large letters, and the reason."""
    style = STYLES[run.status]
    return Panel(
        Text.assemble((" ".join(run.status.upper()), f"bold {style}"), "    ", brief(reason or run.reason)),
        box=box.HEAVY,
        border_style=style,
        padding=(0, 2),
    )


def _print(console: Console, *parts: RenderableType) -> None:
    """Prints strings without markup or highlighting."""
    for part in parts:
        console.print(part, markup=False, highlight=False)


def _section(console: Console, title: str, body: RenderableType) -> None:
    _print(console, "", Text(title, "bold cyan"), Padding(body, (0, 0, 0, 2)))


def _facts(facts: Mapping[str, RenderableType]) -> RenderableType:
    table = Table.grid(padding=(0, 2))
    table.add_column(style="dim", no_wrap=True)
    table.add_column(overflow="fold")
    for label, value in facts.items():
        table.add_row(label, Text(value) if isinstance(value, str) else value)
    return Padding(table, (0, 0, 0, 2))


def _operations(run: RunSummary, console: Console) -> RenderableType:
    """The widest table that fits the terminal."""
    stats = operation_stats(run.history)
    if not stats:
        return Text("no operations were requested", "yellow")
    unlimited = console.options.update(max_width=1000)
    for columns in LATENCY_COLUMNS:
        table = _operations_table(stats, columns)
        if Measurement.get(console, unlimited, table).maximum <= console.width - 2:
            break
    return Group(table, Text(OUTCOMES_LEGEND, "dim"))


def _operations_table(stats: list[OperationStats], latencies: tuple[str, ...]) -> Table:
    table = Table(box=box.SIMPLE_HEAD, show_edge=False, pad_edge=False, header_style="dim")
    table.add_column("operation")
    for name in ("total", *OUTCOMES, *latencies):
        table.add_column(name, justify="right", no_wrap=True)
    for number, row in enumerate(stats, 1):
        is_total = number == len(stats) > 1
        if is_total:
            table.add_section()
        counts = [
            Text(f"{count:,}", timeline.STYLES[outcome] if count else "dim")
            for outcome, count in zip(OUTCOMES, (row.ok, row.fail, row.info), strict=True)
        ]
        cells = [row.latency_text(QUANTILES[name]) for name in latencies]
        table.add_row(row.f, f"{row.total:,}", *counts, *cells, style="bold" if is_total else "")
    return table


def _checkers(run: RunSummary) -> RenderableType:
    """A row for each checker. It does not repeat a violation that the end of the report explains."""
    panels = islice(counterexample.counterexamples(run.verdict), PANELS_MAX)
    said = "\n".join([brief(run.reason), *(brief(line) for found in panels for line in found.explanation)])
    table = Table.grid(padding=(0, 2))
    table.add_column(no_wrap=True)
    table.add_column(no_wrap=True)
    table.add_column(style="dim")
    for part in judged(run.verdict):
        status = part.status.value
        is_said = part.status is Status.INVALID and part.summary in said
        summary = "see below" if is_said else brief(part.summary) + _share(part)
        table.add_row(Text(status, STYLES[status]), part.checker, Text(summary))
    return table


def _share(part: Verdict) -> str:
    """The fraction of served operations, unless the summary contains it."""
    fraction = part.details.get("fraction")
    return f" ({fraction:.2%})" if isinstance(fraction, float) and "%" not in part.summary else ""


def _print_footer(console: Console, run: RunSummary) -> None:
    """A table would break the command and the paths into lines, which could not be pasted."""
    rows = [
        ("sha256", run.digest, ""),
        ("written to", str(run.run_dir), ""),
        ("run again", run.replay, "bold"),
    ]
    if not run.is_reproducible:
        rows.append(("", "(repeats the operations and faults, not their interleaving)", "dim"))
    shown_last = [in_words(note) for note in run.typed_notes if isinstance(note, Aftermath)]
    notes = [note for note in run.notes if note not in shown_last]
    rows += [("" if position else "notes", note, "") for position, note in enumerate(notes)]
    console.print()
    for label, value, style in rows:
        console.print(Text.assemble((f"  {label:<12}", "dim"), (value, style)), soft_wrap=True)
    console.print()
