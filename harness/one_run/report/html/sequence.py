"""The messages behind a counterexample as a sequence diagram: a lane for each node, and time downwards.

Only the order is to scale. Each arrival has a line of its own, so that labels do not overlap.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from stormcellar.checkers.linear.draw.axis import Band
from stormcellar.checkers.linear.draw.text import shortened
from stormcellar.escape import for_html, one_line
from stormcellar.harness.core.interfaces.fault_ledger import FaultEntry
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.one_run.report.counterexample import LabeledOperation
from stormcellar.harness.one_run.report.html.active_faults import active_faults
from stormcellar.harness.one_run.report.html.data import nodes_of
from stormcellar.harness.statements.traces.exchange import Sent, Traced, exchange
from stormcellar.harness.statements.traces.recorder import CLIENTS

MESSAGES_MAX: Final = 90
LABEL_CHARS: Final = 14
LANE, LEFT, TOP, ROW = 62, 50, 24, 15
"""In pixels: the distance of lanes, the room for times, the first line, the distance of arrivals."""
PAUSE_NS: Final = 20_000_000
"""After a longer pause the time is shown again."""


def sequence(
    run: RunSummary, steps: Sequence[LabeledOperation], traces: Mapping[int, Sequence[Traced]]
) -> str:
    """A figure, or an empty string if the operations were not traced. `traces`: by the position of the
    invocation. If there are too many messages, those of the last operations are drawn. What comes after the
    last operation has no part in it."""
    over_ns = max(max(step.invoked_ns, step.completed_ns) for step in steps)
    exchanges = {
        step.start: exchange(traces[step.start], step.invoked_ns, over_ns)
        for step in steps
        if step.start in traces
    }
    drawn: list[Sent] = []
    notes: list[str] = []
    ids: list[str] = []
    for step in reversed(steps):
        if step.start not in traces:
            break
        sent = exchanges[step.start]
        if drawn and len(drawn) + len(sent) > MESSAGES_MAX:
            notes.append(f"and earlier ones, which are in traces.jsonl: {step.label}")
            break
        named = [
            message._replace(name=step.label) if message.source == CLIENTS else message for message in sent
        ]
        drawn += named[:MESSAGES_MAX]
        ids.insert(0, f"{traces[step.start][0][1].trace_id} {step.label}")
    if not drawn:
        return ""
    used = {name for message in drawn for name in (message.source, message.target)}
    lanes = [CLIENTS, *(node for node in run.plan.nodes if node in used)]
    faults = active_faults(run, steps[0].start, max(step.end or step.start for step in steps))
    picture = _Picture(drawn, [*lanes, *sorted(used.difference(lanes))]).svg(faults)
    notes = [f"{number}: {band.name}" for number, band in enumerate(faults, 1)] + notes
    listed = f"{_list(notes)}<details><summary>ids of the traces</summary>{_list(ids)}</details>"
    title = "<figcaption>The messages behind these operations; red ones were lost or too late:</figcaption>"
    return f'<figure class="sequence">{title}<div class="wide">{picture}</div>{listed}</figure>'


def _list(lines: Sequence[str]) -> str:
    return f'<ul class="steps plain">{"".join(f"<li>{for_html(line)}</li>" for line in lines)}</ul>'


class _Picture:
    def __init__(self, drawn: Sequence[Sent], lanes: Sequence[str]) -> None:
        self._drawn = sorted(drawn, key=lambda each: each.sent_ns)
        self._x = {name: LEFT + LANE // 2 + LANE * number for number, name in enumerate(lanes)}
        self._width = LEFT + LANE * len(lanes)
        self._sent_y: dict[int, int] = {}
        self._arrived_y: dict[int, int] = {}
        self._times: list[tuple[int, int]] = []
        """(time, y) of each line."""
        self._arrange()

    def _arrange(self) -> None:
        events = [(message.sent_ns, 0, number) for number, message in enumerate(self._drawn)]
        events += [
            (message.arrived_ns or message.sent_ns, 1, number) for number, message in enumerate(self._drawn)
        ]
        y, before = TOP, (0, 1)
        for time, is_arrival, number in sorted(events):
            if (time, is_arrival) != before or is_arrival:
                y += ROW if is_arrival else ROW // 2
                if time > before[0] + PAUSE_NS:
                    y += ROW
            before = time, is_arrival
            (self._arrived_y if is_arrival else self._sent_y)[number] = y
            self._times.append((time, y))
        self._height = y + ROW

    def svg(self, faults: Mapping[Band, FaultEntry]) -> str:
        heads = [
            f'<line class="lane" x1="{x}" x2="{x}" y1="{TOP}" y2="{self._height}"/>'
            f'<text class="head" x="{x}" y="{TOP - 9}">{for_html(shortened(one_line(name), 9))}</text>'
            for name, x in self._x.items()
        ]
        arrows, labels = zip(*map(self._arrow, range(len(self._drawn))), strict=True)
        bands = [self._band(number, fault) for number, fault in enumerate(faults.values())]
        size = f'viewBox="0 0 {self._width} {self._height}" width="{self._width}"'
        content = "".join([*heads, *bands, *arrows, *labels, *self._clock()])
        return f'<svg role="img" aria-label="messages between nodes" {size}>{content}</svg>'

    def _clock(self) -> list[str]:
        shown, before = [], -PAUSE_NS
        for time, y in self._times:
            if time >= before + PAUSE_NS:
                shown.append(f'<text class="time" x="0" y="{y + 4}">{time / 1e9:.3f}</text>')
            before = time
        return shown

    def _arrow(self, number: int) -> tuple[str, str]:
        """The arrow and its label."""
        sent = self._drawn[number]
        x1, x2 = self._x[sent.source], self._x[sent.target]
        y1, y2 = self._sent_y[number], self._arrived_y[number]
        way = 1 if x2 > x1 else -1
        kind, head = "sent", f"M{x2 - 6 * way} {y2 - 4}L{x2} {y2}L{x2 - 6 * way} {y2 + 4}"
        if sent.arrived_ns is None:
            x2 -= way * LANE // 3
            kind, head = "lost", f"M{x2 - 4} {y2 - 4}l8 8m0 -8l-8 8"
        label = for_html(shortened(one_line(sent.name), LABEL_CHARS))
        side = "end" if way > 0 else "start"
        return (
            f'<path class="{kind}" d="M{x1} {y1}L{x2} {y2}{head}"/>',
            f'<text class="{side}" x="{x2 - 9 * way}" y="{y2 - 3}">{label}</text>',
        )

    def _band(self, number: int, fault: FaultEntry) -> str:
        """Its number and time on the lane of each node that it struck."""
        first, last = self._y(fault.applied_s), self._y(fault.healed_s)
        lanes = [self._x[node] + 9 * (number % 6) for node in set(nodes_of(fault.value)) & self._x.keys()]
        return "".join(
            f'<rect class="band" x="{x - 4}" y="{first}" width="8" height="{last - first}"/>'
            f'<text class="number" x="{x}" y="{first + 6}">{number + 1}</text>'
            for x in sorted(lanes)
        )

    def _y(self, time_s: float | None) -> int:
        """The line of the first event from `time_s` on."""
        later = [y for time, y in self._times if time_s is not None and time >= time_s * 1e9]
        return later[0] if later else self._height
