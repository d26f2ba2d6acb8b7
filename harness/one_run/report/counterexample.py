"""Counterexamples: the smallest contradictory part of a history, with one line and one bar per operation.

All bars share an axis that shows the order of events, not their distances: linearizability depends on the
order only, and the operations of a violation are often milliseconds long and seconds apart. Their times are
in the table.

Checkers describe a violation in `Verdict.details`: `operations`, `explanation` (sentences), `key` and
`blocked_at`, as `stormcellar.checkers.linear` does. A verdict without `operations` has no counterexample. If
two clients held a lock at once, its bars are the times of these `holders`.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import takewhile
from typing import Any, Final, NamedTuple

import msgspec
from rich import box
from rich.console import Group, RenderableType
from rich.panel import Panel
from rich.table import Table

from stormcellar.checkers.compose import title as title_of
from stormcellar.checkers.history import decimals_for, in_seconds
from stormcellar.checkers.linear.draw.picture import OperationRecord
from stormcellar.checkers.linear.draw.text import shortened
from stormcellar.checkers.operations import sentence
from stormcellar.checkers.transactions import draw_text
from stormcellar.checkers.transactions.accesses import is_transaction
from stormcellar.checkers.transactions.draw import drawing_of
from stormcellar.checkers.transactions.explain import accesses
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.escape import brief, one_line
from stormcellar.harness.one_run.report.checked_file import PANELS_MAX
from stormcellar.harness.one_run.report.timeline import ASCII, Glyphs
from stormcellar.old_names import keep_attributes
from stormcellar.terminal import Text

keep_attributes(__name__)

ROWS_MAX: Final = 24
BARS_MIN: Final = 16
FAULTS_MAX: Final = 4
NAME_CHARS_MAX: Final = 24


class LabeledOperation(OperationRecord, frozen=True):
    """An operation of a counterexample. `text` is its label, if the checker has written one."""

    text: str = ""
    has_assertion: bool = False

    @property
    def server(self) -> str | None:
        """The node that answered, else the one that was asked."""
        return self.via or self.node

    @property
    def place(self) -> str:
        """The entry of the column of nodes."""
        return f"client of {self.server}" if self.roams else self.server or ""

    @property
    def label(self) -> str:
        """`write 3`, `cas 3 -> 4`, `read = 3`; with `(failed)` or `(unknown)` unless it is `ok`."""
        if self.has_assertion:  # its failure says more than the outcome
            return self.text
        if self.text:
            text = self.text
        elif is_transaction(self.value):
            text = ", ".join(map(str, accesses(self.value)))
        else:
            text = self.caption(None)
        return text + {"ok": "", "fail": " (failed)"}.get(self.outcome, " (unknown)")


class Counterexample(NamedTuple):
    """`steps` are in order of invocation. `explanation` has at least one sentence; indented ones repeat the
    steps. `blocked_at` is the completion that no order of the operations allows."""

    verdict: Verdict
    steps: Sequence[LabeledOperation]
    explanation: Sequence[str]
    key: Any
    blocked_at: int | None

    @property
    def assertion(self) -> list[str]:
        """The lines of a failed assertion, if that is the violation."""
        return [one_line(line) for line in self.verdict.details.get("assertion", ())]

    @property
    def needs_steps(self) -> bool:
        """Whether it is about a broken rule or a finding, whose operations alone explain nothing."""
        return not self.verdict.details.keys().isdisjoint(("rule", "finding"))

    @property
    def has_several_keys(self) -> bool:
        """The key of a scenario's operation is only its id."""
        return not self.needs_steps and len({step.key for step in self.steps} - {None}) > 1

    @property
    def decimals(self) -> int:
        """The decimals of a second that tell its events apart."""
        ends_ns = [step.completed_ns for step in self.steps if step.last is not None]
        return decimals_for([*(step.invoked_ns for step in self.steps), *ends_ns])

    def start_of(self, step: LabeledOperation) -> str:
        if step.invoked_ns < 0:
            return f"event {step.start}"
        return f"{in_seconds(step.invoked_ns, self.decimals)} s"

    def is_blocked(self, step: LabeledOperation) -> bool:
        return step.last is not None and step.last == self.blocked_at

    def other_faults(self) -> list[str]:
        """The situations of nodes that the explanation does not mention. They may be from before an
        operation, or from after a lost one."""
        text = " ".join(self.explanation)
        first: dict[tuple[str | None, str], LabeledOperation] = {}
        for step in self.steps:
            if step.situation and step.situation not in text:
                first.setdefault((step.server, step.situation), step)
        return [
            f"{node}, {'whose client sent' if step.roams else 'which got'} the operation "
            f"at {self.start_of(step)}: {situation}"
            for (node, situation), step in first.items()
        ][:FAULTS_MAX]


class Strokes(NamedTuple):
    """The characters of a bar: its ends, its middle, and the middle of an open one."""

    left: str
    middle: str
    right: str
    open: str


PLAIN: Final = Strokes("├", "─", "┤", "╌")
MARKED: Final = Strokes("╞", "═", "╡", "═")
PLAIN_ASCII: Final = Strokes("|", "-", "|", ".")
MARKED_ASCII: Final = Strokes("|", "=", "|", "=")

_STYLES: Final = {"ok": "", "fail": "dim"}


def counterexamples(verdict: Verdict) -> Iterator[Counterexample]:
    """Those of a verdict and of its parts. One that a part also has comes only there."""
    details = verdict.details
    operations = details.get("operations")
    is_repeated = operations and any(part.details.get("operations") == operations for part in verdict.parts)
    if verdict.status is Status.INVALID and not is_repeated:
        try:
            steps = msgspec.convert(
                details.get("holders") or details.get("operations", []), list[LabeledOperation]
            )
        except msgspec.ValidationError:
            steps = []
        if steps:
            steps.sort(key=lambda step: step.start)
            explanation = [str(line) for line in details.get("explanation") or [verdict.summary]]
            yield Counterexample(verdict, steps, explanation, details.get("key"), details.get("blocked_at"))
    for part in verdict.parts:
        yield from counterexamples(part)


def panels(
    verdict: Verdict,
    width: int,
    glyphs: Glyphs,
    all_are: str = "in results.json",
    panels_max: int = PANELS_MAX,
    said: str = "",
    is_explained: bool = False,
) -> list[RenderableType]:
    """At most `panels_max` panels of `width` columns, and a reference to the place of the others. The first
    panel leaves out its opening sentences if they are in `said`, the text that stands right above it. An
    explanation takes the place of the panel of a rule or a finding."""
    found = [each for each in counterexamples(verdict) if not (is_explained and each.needs_steps)]
    shown: list[RenderableType] = [
        _panel(example, width, glyphs, "" if place else said)
        for place, example in enumerate(found[:panels_max])
    ]
    if len(found) > panels_max:
        more = len(found) - panels_max
        shown.append(Text(f"  and {more} more violation{'s' * (more != 1)}, all {all_are}", "dim"))
    return shown


def bars(
    steps: Sequence[LabeledOperation], blocked_at: int | None, width: int, ascii_only: bool = False
) -> list[str]:
    """A bar of at most `width` columns for each step; double strokes mark the blocked one."""
    positions = sorted(
        {step.start for step in steps} | {step.last for step in steps if step.last is not None}
    )
    column = {
        position: rank * (width - 2) // max(1, len(positions) - 1) for rank, position in enumerate(positions)
    }
    plain, marked = (PLAIN_ASCII, MARKED_ASCII) if ascii_only else (PLAIN, MARKED)
    drawn = []
    for step in steps:
        strokes = marked if step.last is not None and step.last == blocked_at else plain
        first = column[step.start]
        if step.last is None:
            bar = strokes.left + strokes.open * (width - first - 1)
        else:
            bar = strokes.left + strokes.middle * (column[step.last] - first - 1) + strokes.right
        drawn.append(" " * first + bar)
    return drawn


def _panel(found: Counterexample, width: int, glyphs: Glyphs, said: str) -> RenderableType:
    lines = [line if line[:1] == " " else sentence(line) for line in map(brief, found.explanation)]
    repeated = len(list(takewhile(lambda line: line[:1] != " " and line in said, found.explanation)))
    lines = lines[repeated:]
    drawing = drawing_of(found.verdict.details)
    if drawing is None:
        body = _with_table(found, lines, width, glyphs)
    else:
        drawn = draw_text.lines(drawing, width - 6, glyphs is ASCII)
        body = _with_drawing(lines, drawn)
    title = "Counterexample" if found.key is None else f"Counterexample: key {_name(found.key)}"
    if "count" in found.verdict.details:
        title = f"{title_of(found.verdict)}: {brief(found.verdict.summary)}"
    return Panel(
        Group(*body),
        title=Text(title, "bold red"),
        title_align="left",
        subtitle=Text(found.verdict.checker),
        subtitle_align="right",
        border_style="red",
        padding=(1, 2),
        box=box.ROUNDED,
    )


def _opening(sentences: Sequence[str]) -> list[RenderableType]:
    return [Text(sentences[0], "bold"), *map(Text, sentences[1:]), Text()] if sentences else []


def _with_drawing(lines: Sequence[str], drawn: Sequence[str]) -> list[RenderableType]:
    """The reasons, the transactions as a drawing, and each of them in words."""
    reasons = [line for line in lines if not line.startswith(" ")]
    transactions = Table.grid(padding=(0, 1))
    for line in lines:
        if line.startswith(" "):
            name, _, words = line.strip().partition(" ")
            transactions.add_row(Text(name, "bold"), Text(words))
    body = _opening(reasons)
    return [*body, *(Text(line, no_wrap=True) for line in drawn), Text(), transactions]


def _with_table(
    found: Counterexample, lines: Sequence[str], width: int, glyphs: Glyphs
) -> list[RenderableType]:
    """The explanation, with the table of operations in place of its indented lines or after its first."""
    before = list(takewhile(lambda line: not line.startswith(" "), lines))
    if len(before) == len(lines):
        before = list(lines[:1])
    after = [line for line in lines[len(before) :] if not line.startswith(" ")]
    body = _opening(before)
    if found.assertion:
        body += [*(Text(line, "red" if line.startswith("E") else "") for line in found.assertion), Text()]
    body.append(_table(found, width - 6, glyphs is ASCII))
    if len(found.steps) > ROWS_MAX:
        body.append(Text(f"{len(found.steps) - ROWS_MAX} earlier operations are not shown", "dim"))
    body += map(Text, found.other_faults())
    if any(map(found.is_blocked, found.steps)):
        mark = (MARKED_ASCII if glyphs is ASCII else MARKED).middle * 3
        complete = found.verdict.details.get("out_of", len(found.steps)) == len(found.steps)
        others = "the other operations" if complete else "the operations in the history"
        body.append(Text(f"{mark} is impossible in any order of {others}", "red"))
    if after:
        body += [Text(), *map(Text, after)]
    return body


def _table(found: Counterexample, width: int, ascii_only: bool) -> Table:
    steps = found.steps[-ROWS_MAX:]
    located = any(step.server for step in steps)
    timed = all(step.invoked_ns >= 0 for step in steps)
    decimals = found.decimals
    unit = "s" if timed else "event"
    header = (
        "process",
        *["node"] * located,
        *(["key"] if found.has_several_keys else []),
        "operation",
        f"from {unit}",
        f"to {unit}",
        "order in time",
    )
    table = Table.grid(padding=(0, 2))
    for name in header:
        figures = name == "process" or name.endswith(unit)
        table.add_column(justify="right" if figures else "left", no_wrap=name != "operation", overflow="fold")
    cells = [
        (
            _name(step.process),
            *[_name(step.place)] * located,
            *([_name(step.key or "")] if found.has_several_keys else []),
            one_line(step.label),
            *_span(step, timed, decimals),
        )
        for step in steps
    ]
    taken = sum(max(map(len, column)) + 2 for column in zip(header[:-1], *cells, strict=True))
    drawn = bars(steps, found.blocked_at, max(BARS_MIN, width - taken), ascii_only)
    table.add_row(*(Text(word, "dim") for word in header))
    for step, words, bar in zip(steps, cells, drawn, strict=True):
        style = "bold red" if found.is_blocked(step) else _STYLES.get(step.outcome, "magenta")
        table.add_row(*(Text(word, style) for word in words), Text(bar, style))
    return table


def _name(text: object) -> str:
    return shortened(one_line(text), NAME_CHARS_MAX)


def _span(step: LabeledOperation, timed: bool, decimals: int) -> tuple[str, str]:
    """Start and end in seconds, or as positions in a history without times."""
    begin = in_seconds(step.invoked_ns, decimals) if timed else str(step.start)
    if step.last is None:
        return begin, "open"
    return begin, in_seconds(step.completed_ns, decimals) if timed else str(step.last)
