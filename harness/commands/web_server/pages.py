"""The HTML pages of `harness serve`. They need no script, and escape all text from runs."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping, Sequence
from importlib import resources
from time import time
from typing import Final
from urllib.parse import quote, urlencode

from stormcellar.checkers.history import HistoryError
from stormcellar.escape import for_html
from stormcellar.harness.commands.web_server.paths import FILES_MAX, Name
from stormcellar.harness.core.plan.plan import Plan, PlanError, replay_command
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.one_run.analysis.summary import describe_plan
from stormcellar.harness.one_run.report.comparison import runs
from stormcellar.harness.one_run.report.comparison.words import INCIDENT_HEADS, incident_rows, rows, sentences

IN_PROGRESS_S: Final = 5.0
"""A run without results is in progress if its history was written to within this time."""
RUNS_MAX: Final = 200
"""Runs on one page of the list."""
STYLE: Final = resources.files(__package__).joinpath("page.css").read_text("utf-8")
COLUMNS: Final = ("workload", "cluster", "faults", "seed")


class _Run:
    """A run in a list or on its own page, with its plan and result as far as they can be read."""

    def __init__(self, name: Name, files: RunDir) -> None:
        self.name, self.files = name, files
        self.title = "/".join(name)
        self.path = "/runs/" + "/".join(map(_quoted, name))
        self.result = files.read_results(runs.Results)
        self.plan: Plan | None
        try:
            self.plan = files.read_plan()
        except PlanError:
            self.plan = None

    @property
    def facts(self) -> Mapping[str, str]:
        return dict.fromkeys(COLUMNS, "") if self.plan is None else describe_plan(self.plan)

    @property
    def status(self) -> str:
        if self.result is not None:
            return self.result.status
        if self.files.results.exists():
            return "unreadable results"
        return "in progress" if self._is_in_progress() else "not analyzed"

    @property
    def status_html(self) -> str:
        if self.result is None:
            return self.status
        stopped_s = self.result.interrupted_s
        stopped = "" if stopped_s is None else f", stopped at {stopped_s:.1f} s"
        return f'<b class="status {for_html(self.status)}">{for_html(self.status)}</b>{stopped}'

    def link(self) -> str:
        return f'<a href="{self.path}/">{for_html(self.title)}</a>'

    def matches(self, prefixes: Sequence[str]) -> bool:
        listed = _words(" ".join([*self.name, self.status, *self.facts.values()]))
        return all(any(word.startswith(prefix) for word in listed) for prefix in prefixes)

    def _is_in_progress(self) -> bool:
        try:
            return abs(time() - self.files.history.stat().st_mtime) < IN_PROGRESS_S
        except OSError:
            return False


def list_page(found: Sequence[tuple[Name, RunDir]], query: str, skipped: int) -> str:
    """The runs of `found`, newest first, in which each word of `query` is the beginning of a listed word,
    without the first `skipped` of them."""
    if not found:
        return _page("Runs", "<p>No runs yet. <code>harness run</code> creates one.</p>")
    prefixes = _words(query)
    matching = [entry for entry in found if not prefixes or _Run(*entry).matches(prefixes)]
    skipped = min(skipped, max(0, len(matching) - 1) // RUNS_MAX * RUNS_MAX)
    shown = [_Run(*entry) for entry in matching[skipped : skipped + RUNS_MAX]]
    search = (
        f'<form action="/"><input type="search" name="q" value="{for_html(query)}" aria-label="Filter" '
        f'placeholder="name, verdict, level, fault, seed..."><button>Filter</button></form>'
    )
    count = f"{len(found)} run{'s' * (len(found) != 1)}"
    title = f"{len(matching)} of {count}" if prefixes else count
    listed = _list(shown) if shown else "<p>No run matches.</p>"
    return _page(title, search + listed + _paging(query, skipped, len(matching)))


def run_page(name: Name, files: RunDir, found: Sequence[tuple[str, int]]) -> str:
    """A run and its files, given as (path, bytes)."""
    run = _Run(name, files)
    verdict = f"<p>{run.status_html} {for_html(run.result.summary if run.result else '')}</p>"
    report = f'<p><a href="{run.path}/report.html">Report</a></p>' if "report.html" in dict(found) else ""
    listed = "".join(
        f'<tr><td><a href="{run.path}/{_quoted(path, safe="/")}">{for_html(path)}</a></td>'
        f'<td class="right">{size:,}</td></tr>'
        for path, size in found
    )
    more = f"<p>Only {FILES_MAX} files are listed.</p>" if len(found) == FILES_MAX else ""
    return _page(
        run.title,
        f'{verdict}{report}{_facts(run)}<div class="wide"><table><tr><th>file</th>'
        f'<th class="right">bytes</th></tr>{listed}</table></div>{more}',
    )


def comparison_page(a: tuple[Name, RunDir], b: tuple[Name, RunDir]) -> str:
    try:
        found = runs.compare(a[1], b[1])
    except (PlanError, HistoryError) as error:
        return _page("Compare", f"<p>{for_html(error)}</p>")
    body = "".join(
        f"<tr><td>{for_html(label)}</td>"
        + "".join(f'<td class="right {for_html(cell)}">{for_html(cell)}</td>' for cell in cells)
        + "</tr>"
        for label, *cells in rows(found)
    )
    text = "".join(
        f'<p class="{"detail" if line.startswith(" ") else ""}">{for_html(line)}</p>'
        for line in sentences(found)
    )
    return _page(
        "Two runs",
        f"<p>A: {_Run(*a).link()}<br>B: {_Run(*b).link()}</p>{text}{_incidents(found)}"
        '<div class="wide"><table class="sides"><tr><th></th><th class="right">A</th><th class="right">B</th>'
        f'<th class="right">change</th></tr>{body}</table></div>',
    )


def _incidents(found: runs.Comparison) -> str:
    """The table that compares two drills, or nothing."""
    if not (compared := incident_rows(found)):
        return ""
    heads = "".join(f"<th>{head}</th>" for head in INCIDENT_HEADS)
    lines = ["".join(f"<td>{for_html(cell)}</td>" for cell in cells) for cells in compared]
    body = "".join(f"<tr>{line}</tr>" for line in lines)
    return f'<div class="wide"><table class="sides"><tr>{heads}</tr>{body}</table></div>'


def error_page(message: str) -> str:
    return _page("Error", f"<p>{for_html(message)}</p>")


def _list(shown: Sequence[_Run]) -> str:
    """The table, with buttons to select two runs for a comparison if there are several."""
    several = len(shown) > 1
    heads = "".join(f"<th>{name}</th>" for name in (*["A B"] * several, "run", "verdict", *COLUMNS))
    lines = []
    for number, run in enumerate(shown):
        cells = [run.link(), run.status_html, *(for_html(run.facts[name]) for name in COLUMNS)]
        cells[:0] = [_selectors(number, run)] * several
        lines.append(f"<tr>{''.join(f'<td>{cell}</td>' for cell in cells)}</tr>")
    button = '<p class="stays"><button>Compare A with B</button></p>' if several else ""
    return f"""<form action="/compare"><div class="wide"><table class="runs">
<tr>{heads}</tr>
{"".join(lines)}</table></div>{button}</form>"""


def _selectors(number: int, run: _Run) -> str:
    """Radio buttons; at first B is the newest run, and A the one before it."""
    value, title = for_html(_quoted(run.title, safe="/")), for_html(run.title)
    return "".join(
        f'<input type="radio" name="{side}" value="{value}" aria-label="{side.upper()}: {title}"'
        f"{' checked' * (number == default)}>"
        for side, default in (("a", 1), ("b", 0))
    )


def _paging(query: str, skipped: int, count: int) -> str:
    """The range of the listed runs, with links to newer and older ones."""
    if count <= RUNS_MAX and not skipped:
        return ""
    starts = {"Newer": skipped - RUNS_MAX, "Older": skipped + RUNS_MAX}
    links = "".join(
        f' <a href="/?{for_html(urlencode({"q": query, "from": max(0, start)}))}">{text}</a>'
        for text, start in starts.items()
        if -RUNS_MAX < start < count
    )
    return f"<p>From {skipped + 1} to {min(skipped + RUNS_MAX, count)}, newest first.{links}</p>"


def _facts(run: _Run) -> str:
    """The plan, and the commands that repeat the run or analyze it."""
    if run.plan is None:
        return "<p>The plan cannot be read.</p>"
    facts = {name: for_html(value) for name, value in run.facts.items()}
    facts["run again"] = f"<code>{for_html(replay_command(run.plan))}</code>"
    if run.result is None and not run.plan.is_test:
        command = shlex.join(["harness", "analyze", str(run.files.path)])
        facts["analyze"] = f"<code>{for_html(command)}</code>"
    return f"<dl>{''.join(f'<dt>{name}</dt><dd>{value}</dd>' for name, value in facts.items())}</dl>"


def _words(text: str) -> list[str]:
    return re.findall(r"[\w.:=]+", text.lower())


def _quoted(name: str, safe: str = "") -> str:
    return quote(name, safe=safe, errors="surrogateescape")


def _page(title: str, body: str) -> str:
    return f"""<!DOCTYPE html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<link rel="icon" href="data:,">
<title>{for_html(title)} - Stormcellar</title>
<style>{STYLE}</style>
</head>
<body><p class="faint"><a href="/">Stormcellar</a></p><h1>{for_html(title)}</h1>{body}</body>
</html>
"""
