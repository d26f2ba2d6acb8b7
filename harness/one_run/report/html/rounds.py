"""The page of a long run. It shows the whole time, and leads to the page of each round."""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Mapping

from stormcellar.checkers.linear.draw.page import document
from stormcellar.checkers.operations import sentence
from stormcellar.checkers.verdict import Status
from stormcellar.escape import for_html
from stormcellar.harness.core.records.rounds import RoundRecord
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.one_run.report import round_table
from stormcellar.harness.one_run.report.html import parts
from stormcellar.harness.one_run.report.html.page import styles, title_of


def page_of_rounds(run: RunSummary, pictures: Mapping[str, str]) -> str:
    """`pictures` are SVG texts by their file names."""
    body = f"""{parts.header(run, run.reason)}
<main>
{_decisive(run)}{_over_time(pictures)}
{parts.checkers(run)}
{_rounds(run)}
{parts.incidents(run)}{parts.replay(run)}
</main>"""
    return document(title_of(run), run.status, styles(), body, "")


def _decisive(run: RunSummary) -> str:
    if (record := run.decisive_round) is None:
        return ""
    link = _link(record, f"the report of {record.reading.title}")
    return f'<section id="wrong"><p class="notice">The details are in {link}.</p></section>\n'


def _over_time(pictures: Mapping[str, str]) -> str:
    images = [
        f'<div class="wide"><img alt="The {for_html(name.removesuffix(".svg"))} of each round" '
        f'src="data:image/svg+xml;base64,{b64encode(drawn.encode()).decode()}"></div>'
        for name, drawn in pictures.items()
    ]
    return f'<section id="time"><h2>Over time</h2>{"".join(images)}</section>' if images else ""


def _rounds(run: RunSummary) -> str:
    heads = "".join(f'<th scope="col">{head}</th>' for head in round_table.HEADS)
    rows, reasons = [], []
    for record in round_table.listed(run.rounds):
        name, until, status, *figures = map(for_html, round_table.cells(record))
        rows.append(
            f'<tr><th scope="row">{_link(record, name)}</th><td>{until}</td>'
            f'<td><span class="status {status}">{status}</span></td>'
            f"{''.join(f'<td>{figure}</td>' for figure in figures)}</tr>"
        )
        if record.status != Status.VALID.value:
            name = _link(record, sentence(record.reading.title).removesuffix("."))
            reasons.append(f"<p>{name} is {status}: {for_html(record.summary)}</p>")
    return f"""<section id="rounds"><h2>Rounds</h2>{"".join(reasons)}
<div class="wide"><table class="figures plain"><thead><tr>{heads}</tr></thead>
<tbody>{"".join(rows)}</tbody></table></div></section>"""


def _link(record: RoundRecord, text: str) -> str:
    return f'<a class="link" href="{for_html(record.folder)}/report.html">{text}</a>'
