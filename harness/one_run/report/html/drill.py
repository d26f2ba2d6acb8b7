"""The section of a drill's page: its table, and a timeline for each incident that was played."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Final, NamedTuple

from stormcellar.checkers.history import NEMESIS, Op
from stormcellar.checkers.operations import sentence
from stormcellar.escape import for_html
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.one_run.analysis.drill import IncidentResult
from stormcellar.harness.one_run.analysis.performance import OUTCOMES, usual_peak
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.one_run.report import drill_table
from stormcellar.harness.one_run.report.fault_table import describe, evidence_of
from stormcellar.harness.one_run.report.plots import nice_step

WIDTH: Final = 1000
LEFT: Final = 130
RIGHT: Final = 20
BARS_HEIGHT: Final = 70
LANE_HEIGHT: Final = 20
BUCKETS: Final = 100
BUCKET_MIN_S: Final = 0.2
LEAD_IN_S: Final = 2.0
"""A timeline begins this long before the incident, to show the usual traffic."""
LEGEND: Final = (
    "In each timeline, the bars count the clients' reads and writes by their outcome: "
    '<b class="ok">ok</b>, <b class="fail">failed</b> or <b class="info">unknown</b>. '
    "The clients send fewer requests while they only wait for the servers, and the gap before the next "
    "incident is the time in which they read everything back."
)


class _Window(NamedTuple):
    """The times of the history that a timeline shows. Its axis counts from `zero_s`."""

    from_s: float
    zero_s: float
    until_s: float

    def x(self, at_s: float) -> float:
        share = (min(max(at_s, self.from_s), self.until_s) - self.from_s) / (self.until_s - self.from_s)
        return LEFT + share * (WIDTH - LEFT - RIGHT)


class _Band(NamedTuple):
    from_s: float
    until_s: float
    title: str


def section(run: RunSummary) -> str:
    """Empty unless the run is a drill."""
    if run.drill is None:
        return ""
    heads = "".join([f'<th scope="col">{head}</th>' for head in drill_table.HEADS])
    rows, timelines = [], []
    for number, incident in enumerate(run.drill.incidents):
        name, *figures = drill_table.cells_of(incident)
        name = for_html(name)
        if incident.from_s is not None:
            name = f'<a href="#incident-{number}">{name}</a>'
            timelines.append(_article(run, incident, number))
        rows.append(_row(name, figures))
    rows += [_row(for_html(name), figures) for name, *figures in drill_table.other_cells(run.drill)]
    notes = [f'<p class="faint">{for_html(sentence(line))}</p>' for line in drill_table.legend(run.drill)]
    if run.drill.stop:
        notes.insert(0, f'<p class="notice">{for_html(sentence(run.drill.stop))}</p>')
    if timelines:
        notes.append(f'<p class="faint">{LEGEND}</p>')
    return f"""<section id="drill"><h2>Incidents</h2>
<div class="wide"><table class="figures plain"><thead><tr>{heads}</tr></thead>
<tbody>{"".join(rows)}</tbody></table></div>
{"".join(notes)}{"".join(timelines)}</section>
"""


def _row(name_html: str, figures: Sequence[str]) -> str:
    cells = "".join([f"<td>{for_html(figure)}</td>" for figure in figures])
    return f'<tr><th scope="row">{name_html}</th>{cells}</tr>'


def _article(run: RunSummary, incident: IncidentResult, number: int) -> str:
    assert incident.from_s is not None
    assert incident.until_s is not None
    window = _Window(max(0.0, incident.from_s - LEAD_IN_S), incident.from_s, incident.until_s + BUCKET_MIN_S)
    own = [entry for entry in run.entries if incident.from_s <= entry.intended_s < incident.until_s]
    lanes = [*_fault_lanes(own, window), *_leader_lanes(run, window)]
    height = BARS_HEIGHT + 10 + LANE_HEIGHT * len(lanes)
    drawn = [*_axis(window, height), *_bars(run.history, window)]
    for position, (label, kind, bands) in enumerate(lanes):
        drawn += _lane(label, kind, bands, window, BARS_HEIGHT + 10 + LANE_HEIGHT * position)
    name = for_html(incident.name)
    target = "the leader" if run.drill and run.drill.aims_at_leader else "a random node"
    return (
        f'<article class="incident" id="incident-{number}"><h3>{name}</h3>'
        f"<p>The target is {target}. {for_html(incident.about)}</p>"
        f"<p>{for_html(sentence(drill_table.in_words(incident)))}</p>"
        f'<div class="wide"><svg role="img" aria-label="The timeline of {name}" '
        f'viewBox="0 0 {WIDTH} {height + 20}">{"".join(drawn)}</svg></div>'
        f'<p class="faint">It began at {incident.from_s:.1f} s of the run, as the situation '
        f"<code>{for_html(incident.situation)}</code></p></article>"
    )


def _fault_lanes(entries: Sequence[FaultEntry], window: _Window) -> list[tuple[str, str, list[_Band]]]:
    by_fault: dict[str, list[_Band]] = {}
    for entry in entries:
        until_s = window.until_s if entry.healed_s is None else entry.healed_s
        title = f"{describe(entry.value)}; {evidence_of(entry)}"
        by_fault.setdefault(entry.fault, []).append(_Band(entry.intended_s, until_s, title))
    return [(fault, "fault", bands) for fault, bands in by_fault.items()]


def _leader_lanes(run: RunSummary, window: _Window) -> list[tuple[str, str, list[_Band]]]:
    """A node leads from the first sample that names it until the first one that does not."""
    samples = [sample for sample in run.servers.samples if sample.is_of_leaders] if run.servers else []
    lanes = []
    for node in run.plan.nodes:
        turns = [
            (leads, next(same).time_s)
            for leads, same in groupby(samples, lambda sample: node in (sample.leaders or ()))  # noqa: B023
        ]
        ends_s = [*[from_s for _, from_s in turns[1:]], window.until_s]
        bands = [
            _Band(from_s, until_s, f"the description names {node} as a leader")
            for (leads, from_s), until_s in zip(turns, ends_s, strict=False)
            if leads and from_s < window.until_s and until_s > window.from_s
        ]
        if bands:
            lanes.append((f"{node} leads", "leads", bands))
    return lanes


def _lane(label: str, kind: str, bands: Sequence[_Band], window: _Window, top: int) -> Iterator[str]:
    yield f'<text class="label" x="{LEFT - 8}" y="{top + 12}">{for_html(label)}</text>'
    for band in bands:
        left = window.x(band.from_s)
        width = max(2.0, window.x(band.until_s) - left)
        yield (
            f'<rect class="{kind}" x="{left:.1f}" y="{top}" width="{width:.1f}" '
            f'height="{LANE_HEIGHT - 6}" rx="3"><title>{for_html(band.title)}</title></rect>'
        )


def _bars(history: Sequence[Op], window: _Window) -> Iterator[str]:
    """Completions, stacked by their outcome. A burst is cut off at the top."""
    bucket_s = max(BUCKET_MIN_S, (window.until_s - window.from_s) / BUCKETS)
    counts: dict[int, Counter[str]] = {}
    for op in history:
        is_shown = window.from_s <= op.time / 1e9 < window.until_s
        if is_shown and op.type != "invoke" and op.process != NEMESIS and not op.final:
            counts.setdefault(int((op.time / 1e9 - window.from_s) / bucket_s), Counter())[op.type] += 1
    peak = usual_peak([bucket.total() for bucket in counts.values()]) or 1
    yield f'<text class="label" x="{LEFT - 8}" y="14">{peak / bucket_s:,.0f} a second</text>'
    for number, bucket in counts.items():
        left = window.x(window.from_s + number * bucket_s)
        width = max(0.5, window.x(window.from_s + (number + 1) * bucket_s) - left - 1)
        bottom = float(BARS_HEIGHT)
        for outcome in filter(bucket.get, OUTCOMES):
            top = max(0.0, bottom - BARS_HEIGHT * bucket[outcome] / peak)
            yield (
                f'<rect class="{outcome}" x="{left:.1f}" y="{top:.1f}" width="{width:.1f}" '
                f'height="{bottom - top:.1f}"/>'
            )
            bottom = top


def _axis(window: _Window, height: int) -> Iterator[str]:
    step_s = nice_step((window.until_s - window.zero_s) / 10)
    for tick in range(int((window.until_s - window.zero_s) / step_s) + 1):
        x = window.x(window.zero_s + tick * step_s)
        yield f'<path d="M{x:.1f} 0V{height}"/><text x="{x:.1f}" y="{height + 14}">{tick * step_s:g} s</text>'
