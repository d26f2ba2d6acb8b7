"""The complete page: sections, styles, script and data in one file without external references."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import cache
from importlib import resources
from typing import Final

from stormcellar.checkers.linear.draw.page import document
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.runner.node_status import StatusSample
from stormcellar.harness.one_run.analysis.performance import operation_stats
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.one_run.report.explanation.of_run import bookkeeping_of, explanation_of
from stormcellar.harness.one_run.report.html import drill, parts, servers
from stormcellar.harness.one_run.report.html.data import packed, page_data
from stormcellar.harness.one_run.report.html.explanation import section
from stormcellar.harness.one_run.report.server_logs import find_logs
from stormcellar.harness.one_run.report.shortfalls import shortfalls
from stormcellar.harness.overlaps.diagnosis.value import Explanation
from stormcellar.harness.statements.traces.exchange import Traced

SCRIPTS: Final = (
    "data.js",
    "view.js",
    "lanes.js",
    "flow.js",
    "strips.js",
    "servers.js",
    "tools.js",
    "main.js",
)


def page(
    run: RunSummary,
    status_samples: Sequence[StatusSample] = (),
    traces: Mapping[int, Sequence[Traced]] = {},
    explanation: Explanation | None = None,
) -> str:
    """The page of one run, with the recorded states of its nodes, and the traces of operations by the
    position of their invocation."""
    explanation = explanation or explanation_of(run)
    found = page_data(run, status_samples)
    found["traces"] = next((spans[0][1].trace_id[:16] for spans in traces.values()), "")
    of_servers = ""
    if run.servers is not None:
        logs = find_logs(RunDir(run.run_dir), run.servers.samples)
        found["servers"] = servers.timeline_data(run.servers, logs, run.masking)
        of_servers = servers.section(run, run.servers, logs)
    has_figures = not bookkeeping_of(run.verdict)  # which would mostly be about our own operations
    drawn = has_figures and bool(found["ops"]["start"]) and found["span_s"] > 0
    data = f'<script type="text/plain" id="data">{packed(found)}</script>' if drawn else ""
    over_time = parts.truncation(found) + _file("over_time.html") if drawn else parts.untimed()
    body = f"""{parts.header(run, explanation.headline)}
<main>
{drill.section(run)}\
{section(explanation)}{parts.counterexamples(run, traces, bool(explanation.rows))}{servers.crashes(run)}
{servers.dumps(run)}
{"" if run.drill else parts.incidents(run)}{over_time if has_figures else ""}{of_servers}
{parts.checkers(run)}
{parts.operations(operation_stats(run.history), shortfalls(run)) if has_figures else ""}
{parts.faults(run)}
{parts.replay(run)}
</main>
{data}"""
    return document(title_of(run), run.status, styles(), body, _script() if drawn else "")


def title_of(run: RunSummary) -> str:
    plan = run.plan
    level = f", level {plan.level}" if plan.has_levels else ""
    return f"{run.status}: {plan.system}, {plan.workload}{level}, on {plan.cluster}, seed {plan.seed}"


def styles() -> str:
    return _file("page.css")


@cache
def _file(name: str) -> str:
    return resources.files(__package__).joinpath(name).read_text("utf-8")


@cache
def _script() -> str:
    pieces = "\n".join(_file(name) for name in SCRIPTS)
    return f'"use strict";\n(() => {{\n{pieces}}})();\n'
