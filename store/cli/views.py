"""Tables for a terminal. Only `Output.answer` imports this module, as Rich takes long to import."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from shutil import get_terminal_size
from typing import Any, Final

import msgspec
from rich.box import SIMPLE_HEAD
from rich.console import Group, RenderableType
from rich.table import Table

from stormcellar.store.cli.data import content_of
from stormcellar.store.cli.reports import (
    NodeReport,
    amount_of,
    entries,
    hints_of,
    in_doubt,
    keys_text,
    state_of,
    strangers,
)
from stormcellar.store.client.jsonform import not_serving_reason
from stormcellar.store.core.messages import Failed, ReadResponse
from stormcellar.terminal import Text

BORDER_COLUMNS: Final = 6


def table(*headings: str, right: Iterable[str] = (), title: str | None = None) -> Table:
    found = Table(box=SIMPLE_HEAD, title=title, title_justify="left", pad_edge=False, collapse_padding=True)
    for heading in headings:
        found.add_column(heading, justify="right" if heading in right else "left", overflow="fold")
    return found


def rows_view(
    headings: Iterable[str],
    rows: Iterable[tuple[str, ...]],
    right: Iterable[str],
    title: str,
    notes: Iterable[str] = (),
) -> RenderableType:
    found = table(*headings, right=right, title=title)
    for row in rows:
        found.add_row(*map(Text, row))
    return Group(found, *map(Text, notes))


def status_view(status: Mapping[str, Any]) -> Table:
    found = Table(box=None, show_header=False)
    found.add_column(style="bold")
    found.add_column()
    for name, value in entries(status):
        found.add_row(Text(name), Text(value))
    return found


SHOWN: Final = ("node", "address", "state", "sees", "quorum", "hints", "served", "failed")


def cluster_view(reports: Iterable[NodeReport], remarks: Iterable[str] = ()) -> RenderableType:
    """A table for 80 columns with a one-word state for each node, and details of problems below it."""
    everyone = list(reports)
    epochs = [report.status.get("epoch", 0) for report in everyone if report.status is not None]
    newest = max(epochs, default=0)
    found = table(*SHOWN, right=SHOWN[4:], title=f"epoch {newest}" if newest else None)
    notes: list[Text] = []
    for report in everyone:
        row, why = _brief(report, newest)
        style = "" if not why else "red" if report.status is None else "yellow"
        found.add_row(*map(Text, row), style=style)
        if why:
            who = str(report.address) if row[0] == "?" else row[0]
            notes.append(Text(f"{who} {why}", style=style))
    doubts = [Text(line, style="yellow") for line in (*remarks, *strangers(everyone), *in_doubt(everyone))]
    return Group(found, *_amounts(everyone), *notes, *doubts)


def _amounts(reports: Iterable[NodeReport]) -> list[Text]:
    """A line for each node's data, because the table has no room for them."""
    lines = []
    for report in reports:
        if report.status is not None and (amount := amount_of(report.status)):
            lines.append(Text(f"{report.status['node']} holds {keys_text(*amount)}", style="dim"))
    return lines


def _brief(report: NodeReport, newest: int) -> tuple[tuple[str, ...], str]:
    """The node's row in the table, and the details of its problem, if any."""
    status = report.status
    if status is None:
        return (report.name, str(report.address), "silent"), report.error.removeprefix(
            f"node at {report.address} "
        )
    state = state_of(status)
    states = [member["state"] for member in status.get("members", {}).values() if member["state"] != "left"]
    row = (
        str(status["node"]),
        str(report.address),
        "serves" if state == "serves" else _word(status),
        f"{states.count('alive')} of {len(states)}",
        _percent(str(status.get("ranges_with_quorum", "-"))),
        hints_of(status.get("hints")),
        short(status["requests_served"]),
        short(status["requests_failed"]),
    )
    epoch = status.get("epoch", newest)
    why = [] if state == "serves" else [state]
    if epoch < newest:
        why.append(f"is still at epoch {epoch}")
    return row, ", and ".join(why)


def _word(status: Mapping[str, Any]) -> str:
    if not_serving_reason(status):
        standing = status.get("standing", "serves")
        return "waits" if standing == "serves" else str(standing)
    if status.get("disk_hangs"):
        return "disk hangs"
    return "disk full" if status.get("disk_full") else "cut off"


def _percent(part: str) -> str:
    """75% for "3 of 4"; 100% only for all."""
    some, of, whole = part.partition(" of ")
    return f"{100 * int(some) // int(whole)}%" if of and int(whole) else "-"


def short(count: int) -> str:
    """At most 6 characters, for counts up to 10**12."""
    for limit, divisor, unit in ((10**4, 1, ""), (10**6, 10**3, "k"), (10**9, 10**6, "M")):
        if count < limit:
            return f"{count / divisor:,.{0 if divisor == 1 else 1}f}{unit}"
    return f"{count / 10**9:,.1f}G"


def content_table(items: Iterable[tuple[str, ReadResponse]], heading: str = "key") -> Table:
    """Long keys leave half of the terminal to the values."""
    rows = [
        (Text(key), Text(_shown(response), style="red" if isinstance(response, Failed) else ""))
        for key, response in items
    ]
    room = get_terminal_size().columns - BORDER_COLUMNS
    held = min(room // 2, max([text.cell_len for _, text in rows], default=0))
    named = min(room - held, max([len(heading), *(text.cell_len for text, _ in rows)]))
    table = Table(box=SIMPLE_HEAD)
    table.add_column(heading, no_wrap=True, max_width=named)
    table.add_column("holds", overflow="ellipsis", no_wrap=True, max_width=room - named)
    for row in rows:
        table.add_row(*row)
    return table


def _shown(response: ReadResponse) -> str:
    held = content_of(response)
    if held is None:
        return "(nothing)"
    return held if isinstance(held, str) else msgspec.json.encode(held).decode()
