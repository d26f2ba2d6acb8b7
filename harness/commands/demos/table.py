"""Rows of figures, and the tables and claims that are made of them.

A row has its figures by name, and a figure may have parts: `reads.percent`, `served[before]`. A column is
such a name, with a format and a heading if it needs them: `p50_ms=reads.p50_ms:.1f`.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from string import Formatter
from typing import Any, Final

from msgspec import Struct
from rich import box
from rich.padding import Padding
from rich.table import Table
from rich.text import Text

from stormcellar.checkers.history import OpPair
from stormcellar.harness.commands.demos.base import Claim
from stormcellar.harness.one_run.analysis.performance import stats_of

Row = dict[str, Any]


class Served(Struct, frozen=True):
    """`served` of the `asked` operations were ok. Latencies are of these, or None without any."""

    asked: int
    served: int
    p50_ms: float | None
    p99_ms: float | None

    @property
    def fraction(self) -> float:
        return self.served / self.asked if self.asked else 0.0

    @property
    def percent(self) -> str:
        """0% and 100% are exact; other values are not rounded to them."""
        if not self.asked:
            return "-"
        if 0 < self.served < self.asked:
            return f"{min(max(100 * self.fraction, 0.1), 99.9):.1f}%"
        return f"{100 * self.served // self.asked}%"

    def __str__(self) -> str:
        return f"{self.served} of {self.asked}"


def served(operations: Sequence[OpPair]) -> Served:
    stats = stats_of("", operations)
    latencies_ms = [stats.latency_ms(fraction) for fraction in (0.5, 0.99)]
    return Served(stats.total, stats.ok, *(None if ms is None else round(ms, 3) for ms in latencies_ms))


class Rows(list[Row]):
    """Methods take the name of a figure as in a format."""

    def where(self, **figures: Any) -> Rows:
        """The rows with these figures, each a value or a tuple of several."""
        wanted = {name: value if isinstance(value, tuple) else (value,) for name, value in figures.items()}
        return Rows([row for row in self if all(row[name] in values for name, values in wanted.items())])

    def by(self, label: str) -> dict[Any, Rows]:
        """The rows with each value of a label."""
        return {value: self.where(**{label: value}) for value in self.column(label)}

    def column(self, figure: str) -> list[Any]:
        """The figure of each row."""
        return [_CELLS.get_field(figure, (), row)[0] for row in self]

    def listed(self, columns: str) -> str:
        """Their names and values in each row."""
        return "; ".join(
            [
                ", ".join([f"{_name(column)} {_cell(row, column)}" for column in columns.split()])
                for row in self
            ]
        )

    def ratio(self, figure: str, of: str) -> str:
        """The sums of both. Unknown figures do not count."""
        return " of ".join([f"{sum(value or 0 for value in self.column(name)):,}" for name in (figure, of)])

    def some(self, text: str, figure: str, of: str) -> Claim:
        """The claim that a row has the figure, but not 0."""
        return Claim(text, self.ratio(figure, of), any(self.column(figure)))

    def none(self, text: str, figure: str, of: str) -> Claim:
        """The claim that the figure is 0 in every row, of a positive number."""
        return Claim(text, self.ratio(figure, of), {*self.column(figure)} == {0} and all(self.column(of)))

    def every(self, text: str, figure: str) -> Claim:
        """The claim that the figure is neither 0 nor unknown in any row."""
        found = [*map(bool, self.column(figure))]
        return Claim(text, f"{sum(found)} of {len(found)}", all(found))


class _Cells(Formatter):
    """Formats also unknown figures."""

    def format_field(self, value: Any, form: str) -> str:
        if value is None:
            return "-" if form else "?"
        if isinstance(value, bool):
            return "yes" if value else "no"
        return format(value, form or "," * isinstance(value, int))


_CELLS: Final = _Cells()


def _cell(row: Row, column: str) -> str:
    return _CELLS.vformat(f"{{{column.rpartition('=')[2]}}}", (), row)


def _name(column: str) -> str:
    return " ".join(re.findall("[a-z0-9]+", re.split("[=:]", column)[0]))


def table(title: str, rows: Sequence[Row], labels: str, figures: str) -> Table:
    """`labels` and `figures` are columns, with spaces between. Labels are left-aligned, and left out where
    they repeat those above."""
    made = Table(
        title=title,
        title_justify="left",
        title_style="bold",
        box=box.SIMPLE_HEAD,
        pad_edge=False,
        collapse_padding=True,
    )
    columns, texts = f"{labels} {figures}".split(), len(labels.split())
    for place, column in enumerate(columns):
        heading = Text(_name(column).replace(" ", "\n"))
        made.add_column(heading, justify="left" if place < texts else "right", overflow="fold")
    above: list[str] = []
    for row in rows:
        cells = [_cell(row, column) for column in columns]
        repeated = [place < texts and cells[: place + 1] == above[: place + 1] for place in range(len(cells))]
        made.add_row(*[Text("" if again else cell) for cell, again in zip(cells, repeated, strict=True)])
        above = cells
    return made


def legend(text: str) -> Padding:
    return Padding(Text(text, "dim"), (0, 0, 0, 2))
