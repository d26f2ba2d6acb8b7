"""What the page shows of real servers: how they were started, their leaders, and their logs."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Mapping
from itertools import groupby, islice
from typing import Any, Final
from urllib.parse import quote

from stormcellar.checkers.dumps.check import Dumps
from stormcellar.checkers.kinds import causes
from stormcellar.escape import for_html
from stormcellar.harness.core.interfaces.servers import ServerSetup
from stormcellar.harness.core.records.servers import RecordedServers
from stormcellar.harness.core.runner.masking import Masking
from stormcellar.harness.one_run.analysis import node_crashes
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.one_run.report.counterexample import counterexamples
from stormcellar.harness.one_run.report.html.data import shown
from stormcellar.harness.one_run.report.server_logs import LogLine

Logs = Mapping[str, Iterable[LogLine]]
"""A log is read several times, and may be too long to be loaded."""

BEFORE_S: Final = 5.0
AFTER_S: Final = 1.5
"""The span around a violation whose log lines are shown."""
LINES_MAX: Final = 150
"""For each log. The file has the others."""
TIP_LINES: Final = 6
BATCHES_MAX: Final = 1000
FILE_CHARS_MAX: Final = 20_000


def timeline_data(recorded: RecordedServers, logs: Logs, masking: Masking | None = None) -> dict[str, Any]:
    """The input of the script's tracks `Leaders` and `Logs`."""
    masking = masking or Masking(is_database=True)
    asked = [sample for sample in recorded.samples if sample.is_of_leaders]
    return {
        "began_at": recorded.servers.began_at,
        "leaders": [{"time_s": sample.time_s, "nodes": sample.leaders} for sample in asked],
        "logs": {
            shown(name): batches for name, lines in logs.items() if (batches := _batches(lines, masking))
        },
    }


def section(run: RunSummary, recorded: RecordedServers, logs: Logs) -> str:
    setups = recorded.servers.nodes
    started = "".join(_setup(node, setup, not number) for number, (node, setup) in enumerate(setups.items()))
    span = _span_of_violation(run)
    if span is None or all(line.seen_s is None for lines in logs.values() for line in lines):
        span, about = None, "These are the last lines of each log."
    else:
        about = f"These are the lines around the violation, from {max(0, span[0]):.1f} s to {span[1]:.1f} s."
    excerpts = "".join(_excerpt(name, lines, span, run.masking) for name, lines in logs.items())
    return f"""<section id="logs"><h2>Logs</h2>
<p class="faint">{about} The time before a line is when the harness saw it, up to a second after it was
written.</p>{excerpts or "<p>The nodes wrote nothing.</p>"}</section>
<section id="servers"><h2>Servers</h2>{_releases(recorded)}{started}</section>"""


def crashes(run: RunSummary) -> str:
    """The log of the node whose crash is the run's violation, if there is one."""
    for part in run.verdict.parts:
        if part.checker == node_crashes.NAME and part.details.get("log"):
            lines = "\n".join(map(for_html, part.details["log"]))
            faults = for_html(", ".join(part.details["faults_before"]) or "none")
            return f"""<section id="crash"><h2>Crash</h2><article class="counterexample">
<p>{for_html(part.summary)}</p><pre>{lines}</pre><p class="faint">Faults before it: {faults}</p>
</article></section>"""
    return ""


def dumps(run: RunSummary) -> str:
    """The commands of one namespace for each symptom."""
    articles = ""
    for cause, violation in causes(run.verdict).items():
        if cause.checker == Dumps.name and "script" in violation.details:
            lines = "\n".join(map(for_html, violation.details["explanation"]))
            articles += f"""<article class="counterexample"><h3>{for_html(str(cause))}</h3>
<pre>{lines}</pre><p>{for_html(violation.summary)}</p></article>"""
    return articles and f'<section id="dumps"><h2>Commands</h2>{articles}</section>'


def _batches(lines: Iterable[LogLine], masking: Masking) -> list[dict[str, Any]]:
    """The lines that were seen at the same time. A talkative log is thinned out evenly."""
    batches = []
    for seen_s, group in groupby(lines, key=lambda line: line.seen_s):
        if seen_s is not None:
            first = [_text(line, masking) for line in islice(group, TIP_LINES)]
            batches.append({"time_s": seen_s, "count": len(first) + sum(1 for _ in group), "lines": first})
    return batches[:: 1 + len(batches) // BATCHES_MAX]


def _text(line: LogLine, masking: Masking) -> str:
    return shown(masking.log_line(line.text))


def _span_of_violation(run: RunSummary) -> tuple[float, float] | None:
    example = next(counterexamples(run.verdict), None)
    times_s = [step.invoked_ns / 1e9 for step in example.steps if step.invoked_ns >= 0] if example else []
    times_s = times_s or [
        part.details["at_s"]
        for part in run.verdict.parts
        if part.checker == node_crashes.NAME and "at_s" in part.details
    ]
    return (min(times_s) - BEFORE_S, max(times_s) + AFTER_S) if times_s else None


def _excerpt(name: str, lines: Iterable[LogLine], span: tuple[float, float] | None, masking: Masking) -> str:
    if span is not None:
        lines = (line for line in lines if line.seen_s is not None and span[0] <= line.seen_s <= span[1])
    last = deque(enumerate(lines), maxlen=LINES_MAX)
    rows = [f"{_time(line)}  {for_html(_text(line, masking))}" for _, line in last]
    if last and (earlier := last[0][0]):
        rows.insert(0, f"… {earlier:,} earlier lines are in the file")
    text = "\n".join(rows) or "no lines"
    link = f'<a class="link" href="nodes/{quote(name)}">the whole file</a>'
    start = "<details open>" if span is not None and rows else "<details>"
    return f'{start}<summary>{for_html(name)} ({link})</summary><pre class="log">{text}</pre></details>'


def _time(line: LogLine) -> str:
    return " " * 8 if line.seen_s is None else f"{line.seen_s:6.1f} s"


def _releases(recorded: RecordedServers) -> str:
    """Which release each node ran from when on."""
    changes: dict[str, list[tuple[str, float]]] = {}
    for sample in recorded.samples:
        for node, release in (sample.releases or {}).items():
            if node not in changes or changes[node][-1][0] != release:
                changes.setdefault(node, []).append((release, sample.time_s))
    if not changes:
        return ""
    facts = ""
    for node, ((first, _), *later) in changes.items():
        lines = [f"{first} from the start", *(f"{release} from {time_s:.1f} s" for release, time_s in later)]
        block = _block("\n".join(lines))
        facts += f"<div><dt>releases of {for_html(node)}</dt><dd>{block}</dd></div>"
    return f'<dl class="facts plain">{facts}</dl><p class="faint">The nodes were first started like this:</p>'


def _setup(node: str, setup: ServerSetup, is_open: bool) -> str:
    version = setup.version or "not known; a description can report it with its method version"
    texts = {"version": version} | {f"command of {name}": text for name, text in setup.commands.items()}
    if setup.environment:
        texts["environment"] = "\n".join(f"{name}={value}" for name, value in setup.environment.items())
    texts |= {f"file {path}": text for path, text in setup.files.items()}
    facts = "".join(
        f"<div><dt>{for_html(name)}</dt><dd>{_block(text)}</dd></div>" for name, text in texts.items()
    )
    return (
        f"<details{' open' if is_open else ''}><summary>{for_html(node)}</summary>"
        f'<dl class="facts plain">{facts}</dl></details>'
    )


def _block(text: str) -> str:
    if len(text) > FILE_CHARS_MAX:
        text = f"{text[:FILE_CHARS_MAX]}\n… the rest is in servers.json"
    lines = "\n".join(map(for_html, text.splitlines()))
    return f'<pre class="log">{lines}</pre>'
