"""The HTML page of a search of real servers: the verdict, the findings and the coverage, then the details."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import lru_cache
from importlib import resources
from pathlib import Path
from typing import Any
from urllib.parse import quote

import msgspec

from stormcellar.checkers.dumps.sides import SIDES, Sides
from stormcellar.checkers.kinds import causes
from stormcellar.checkers.linear.draw.page import document
from stormcellar.checkers.operations import counted, sentence
from stormcellar.errors import InvalidInput
from stormcellar.escape import for_html
from stormcellar.harness.core.interfaces.commands import DUMPS
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.one_run.report.html.page import styles
from stormcellar.harness.one_run.report.html.parts import failover_figures
from stormcellar.harness.servers.executors.single_node.format_9 import SIDES_FILE
from stormcellar.harness.servers.findings.finding import ServerFinding
from stormcellar.harness.servers.findings.journal import Journal
from stormcellar.harness.servers.model.purpose import Repeat
from stormcellar.harness.servers.report import summary
from stormcellar.harness.servers.report.headline import headline
from stormcellar.harness.servers.report.overview import HEADS, FindingRow, rows_of
from stormcellar.harness.servers.reproducer.location import REPORT, SCRIPT, folder_of
from stormcellar.harness.servers.strategies.strategy import Table


def page(
    journal: Journal,
    status: str,
    lead: str,
    facts: Mapping[str, str],
    notes: Sequence[str],
    situations: Sequence[str] = (),
    covered: Sequence[str] = (),
    further: Sequence[Table] = (),
    events: Sequence[str] = (),
    warning: str = "",
) -> str:
    """`lead` is the sentence below the `status`, `situations` are all that the search tries, and `covered`
    are the sentences about its coverage. The strategies add the `further` tables. The counts of `events`
    stand beside the status, and the `warning` below it."""
    rows = rows_of(journal)
    findings = [each for row in rows for each in (row.finding, *row.same_losses, *row.beside)]
    tables = {
        "Situations": _situations(journal, situations),
        "Faults": _faults(journal),
        "Steps": _steps(journal),
        **{
            table.title: _table(table.heads, table.rows, table.names_are_code)
            for table in further
            if table.rows
        },
        "Workloads and settings": _facts(summary.variety(journal), "facts plain"),
    }
    folded = [
        f"<details><summary>{for_html(name)}</summary>{html}</details>"
        for name, html in tables.items()
        if html
    ]
    counts = "".join(f"<li>{for_html(count)}</li>" for count in events)
    notice = warning and f'<p class="notice">{for_html(sentence(warning))}</p>'
    failovers = journal.coverage.failovers
    body = f"""<header>
<p class="brand">Stormcellar search</p>
<div class="badges"><h1><span class="verdict">{for_html(status)}</span></h1>
{counts and f'<ul class="events">{counts}</ul>'}</div>
<p class="lead">{for_html(lead)}</p>{notice}
{_facts(facts)}
</header>
<main>
{_section("findings", "Findings", _overview(rows, journal))}
{_section("failovers", "Failovers", failover_figures(failovers) if failovers else "")}
{_section("covered", "What was covered", _list(covered) + "".join(folded))}
{_section("notes", "Notes", _list(notes))}
{_section("details", "The findings in detail", "".join(_finding(each, journal) for each in findings))}
</main>"""
    own_styles = resources.files(__package__).joinpath("page.css").read_text("utf-8")
    return document(f"{status}: {lead}", status, styles() + own_styles, body, "")


def _section(name: str, title: str, html: str) -> str:
    return html and f'<section id="{name}"><h2>{title}</h2>{html}</section>'


def _list(lines: Sequence[str]) -> str:
    items = "".join(f"<li>{for_html(line)}</li>" for line in lines)
    return items and f"<ul>{items}</ul>"


def _overview(rows: Sequence[FindingRow], journal: Journal) -> str:
    seen, reproduced, finding = HEADS
    head = "".join(f'<th scope="col">{name}</th>' for name in (finding, seen, reproduced, "to send"))
    body = ""
    for row in rows:
        text = f"<b>{_name(row.finding, journal)}</b><p>{for_html(headline(row.finding.failure))}</p>"
        for relation, others in row.others().items():
            text += f'<p class="faint">{relation}: {", ".join(_name(each, journal) for each in others)}</p>'
        cells = (text, row.seen, row.reproduced, _bug_report(row.finding, journal))
        body += f"<tr>{''.join(f'<td>{cell}</td>' for cell in cells)}</tr>"
    return (
        body
        and f'<div class="wide"><table class="overview"><thead><tr>{head}</tr></thead>{body}</table></div>'
    )


def _anchor(finding: ServerFinding, journal: Journal) -> str:
    return f"finding-{1 + list(journal.findings).index(finding.name)}"


def _name(finding: ServerFinding, journal: Journal) -> str:
    return f'<a class="link" href="#{_anchor(finding, journal)}">{for_html(finding.signature.name)}</a>'


def _bug_report(finding: ServerFinding, journal: Journal) -> str:
    if (folder := folder_of(finding, journal)) is None:
        return ""
    place, files = (
        quote(str(folder.relative_to(journal.folder))),
        {REPORT: "bug report", SCRIPT: "reproducer"},
    )
    return ", ".join(
        f'<a class="link" href="{place}/{name}">{text}</a>'
        for name, text in files.items()
        if (folder / name).is_file()
    )


def _facts(facts: Mapping[str, str], kind: str = "facts") -> str:
    items = [f"<div><dt>{for_html(name)}</dt><dd>{for_html(text)}</dd></div>" for name, text in facts.items()]
    return f'<dl class="{kind}">{"".join(items)}</dl>' if items else ""


def _finding(finding: ServerFinding, journal: Journal) -> str:
    cause, kept = finding.name, journal.kept(finding.name)
    repeats = [run for run in kept if isinstance(run.purpose, Repeat)]
    links = [
        _link(journal, run.evidence.folder, f"seed {run.trial.seed}") for run in kept if run not in repeats
    ]
    links += [_link(journal, run.evidence.folder, "a repetition") for run in repeats]
    if cause in journal.shrunk and journal.shrunk[cause].folder:
        links.insert(0, _link(journal, journal.shrunk[cause].folder, "the smallest run"))
    if bug_report := _bug_report(finding, journal):
        links.insert(0, bug_report)
    commands = "\n".join(map(for_html, summary.commands_of(finding)))
    name, state = for_html(finding.signature.name), sentence(summary.state(finding, journal))
    return f"""<article class="counterexample" id="{_anchor(finding, journal)}"><h3>{name}</h3>
<p>{for_html(finding.summary)}</p>
{commands and f'<pre class="log">{commands}</pre>'}
{_side_by_side(finding, journal)}
{_list(summary.at_steps(finding))}
<p>Seen in {counted(1 + len(finding.alike), "run")}. {for_html(state)}</p>
<p>Reports: {", ".join(links) or "none"}</p>
<p>Run it again with <code class="command">{for_html(summary.command(finding, journal))}</code></p>
</article>"""


def _side_by_side(finding: ServerFinding, journal: Journal) -> str:
    cause, folder = finding.cause_name, finding.record.evidence.folder
    if not (folder and finding.failure.cause.checker == DUMPS):
        return ""
    if (sides := _read_sides((journal.folder / folder).absolute(), cause)) is None:
        return ""
    head = "".join(f'<th scope="col">{for_html(name)}</th>' for name in ("in the dump", *sides.heads))
    body = ""
    for row in sides.rows:
        path, left, right = map(for_html, (row.path, row.left, row.right))
        kind = "faint"
        if row.is_wrong:
            kind, left, right = "wrong", f"<mark>{left}</mark>", f"<mark>{right}</mark>"
        body += f'<tr class="{kind}"><th scope="row">{path}</th><td>{left}</td><td>{right}</td></tr>'
    if sides.omitted:
        body += f'<tr class="faint"><td colspan="3">and {counted(sides.omitted, "more value")}</td></tr>'
    return f'<table class="sides"><thead><tr>{head}</tr></thead>{body}</table>'


@lru_cache
def _read_sides(folder: Path, cause: str) -> Sides | None:
    """None if the finding is no difference, or if its files are gone or damaged."""
    try:
        if (folder / SIDES_FILE).is_file():
            return msgspec.json.decode((folder / SIDES_FILE).read_bytes(), type=Sides)
        verdict = RunDir(folder).read_verdict()
        details = {str(name): each.details for name, each in causes(verdict).items()} if verdict else {}
        return msgspec.convert(details[cause][SIDES], Sides)
    except (OSError, KeyError, InvalidInput, msgspec.DecodeError):
        return None


def _link(journal: Journal, folder: str, text: str) -> str:
    """A run that has hung has no report, but its history and its logs."""
    target = f"{folder}/report.html" if (journal.folder / folder / "report.html").exists() else f"{folder}/"
    return f'<a class="link" href="{quote(target)}">{for_html(text)}</a>'


def _situations(journal: Journal, situations: Sequence[str]) -> str:
    """Those that were never reached stand last."""
    reaches = [(name, journal.coverage.of(name)) for name in situations]
    rows = [(name, each.rounds, each.reached, each.failed) for name, each in reaches]
    rows.sort(key=lambda row: not row[2])
    return _table(("situation", "rounds", "reached", "invalid"), rows) if rows else ""


def _steps(journal: Journal) -> str:
    """Those that had a failpoint stand first."""
    rows = [
        (name, step.rounds, step.armed.total(), step.struck.total(), step.failed)
        for name, step in sorted(journal.steps.by_name.items())
    ]
    rows.sort(key=lambda row: (-row[4], not row[3]))
    return _table(("step", "seen in rounds", "armed", "reached", "invalid"), rows) if rows else ""


def _faults(journal: Journal) -> str:
    rows = summary.fault_coverage(journal)
    if journal.crash_points.tries and not rows:
        return ""
    return _table(("fault", "rounds", "took effect in"), rows) if rows else "<p>No fault was injected.</p>"


def _table(heads: Sequence[str], rows: Iterable[Sequence[Any]], names_are_code: bool = False) -> str:
    """Each row has a name, followed by numbers or texts."""
    head = "".join(f'<th scope="col">{for_html(name)}</th>' for name in heads)
    body = ""
    for name, *values in rows:
        cells = "".join(map(_cell, values))
        label = f"<code>{for_html(name)}</code>" if names_are_code else for_html(name)
        body += f'<tr><th scope="row">{label}</th>{cells}</tr>'
    return (
        f'<div class="wide"><table class="figures plain"><thead><tr>{head}</tr></thead>{body}</table></div>'
    )


def _cell(value: str | int) -> str:
    return f'<td class="text">{for_html(value)}</td>' if isinstance(value, str) else f"<td>{value:,}</td>"
