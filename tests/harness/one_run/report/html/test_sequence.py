"""The messages behind a counterexample, as the report draws them."""

from __future__ import annotations

from pathlib import Path
from xml.etree import ElementTree

import pytest

from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.run_dir import RunDir, start_run_dir
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.harness.one_run.report.counterexample import (
    Counterexample,
    LabeledOperation,
    counterexamples,
)
from stormcellar.harness.one_run.report.html import sequence as drawing
from stormcellar.harness.one_run.report.html.sequence import sequence
from stormcellar.harness.one_run.run_plan import run_plan
from stormcellar.harness.statements.traces.exchange import Traced, exchange, read_traces
from stormcellar.harness.statements.traces.otlp import SpanRecord, line
from stormcellar.harness.statements.traces.recorder import operation_id
from tests.support.sample_run import valid_verdict

HOSTILE = "</text><script>alert('owned')</script>\x00"


def figure(text: str) -> dict[str, int]:
    """The number of elements of each class."""
    classes = [element.get("class", "") for element in ElementTree.fromstring(text).iter()]
    return {name: classes.count(name) for name in classes}


@pytest.fixture
def stale(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> tuple[RunSummary, Counterexample]:
    """A run at level one, whose partition causes stale reads."""
    monkeypatch.chdir(tmp_path)
    given = {"level": "one", "expect": "linearizable", "faults": ("partition",), "traces": True}
    plan = complete(given | {"seed": 3, "time_limit_s": 2.0, "fault_interval_s": 1.0}, ("harness", "run"))
    run_dir, _ = start_run_dir(plan, "register")
    summary = run_plan(plan, catalog.assemble(plan), run_dir)
    return summary, next(counterexamples(summary.verdict))


@pytest.mark.slow
def test_messages_of_stale_read(
    stale: tuple[RunSummary, Counterexample], monkeypatch: pytest.MonkeyPatch
) -> None:
    summary, found = stale
    run_dir = RunDir(summary.run_dir)
    traces = read_traces(run_dir.traces, [step.start for step in found.steps])
    over_ns = max(step.completed_ns for step in found.steps)
    messages = [
        each for step in found.steps for each in exchange(traces[step.start], step.invoked_ns, over_ns)
    ]
    lost = [each for each in messages if each.arrived_ns is None]
    assert lost
    for step in found.steps:
        requests = [
            each
            for each in exchange(traces[step.start], step.invoked_ns, over_ns)
            if each.source == "clients"
        ]
        assert [(each.target, each.sent_ns) for each in requests] == [(step.node, step.invoked_ns)]
    drawn = sequence(summary, found.steps, traces)
    assert figure(drawn).items() >= {"lost": len(lost), "sent": len(messages) - len(lost)}.items()
    assert figure(drawn)["band"]
    assert drawn in run_dir.report.read_text()
    monkeypatch.setattr(drawing, "MESSAGES_MAX", 3)
    cut = figure(sequence(summary, found.steps, traces))
    assert cut.get("lost", 0) + cut["sent"] == 3


def span(number: int, parent: str, kind: int, name: str = HOSTILE) -> SpanRecord:
    times = {"start_time_unix_nano": str(number), "end_time_unix_nano": "9"}
    trace_id = operation_id(0) * 2
    return SpanRecord(
        trace_id=trace_id, span_id=str(number), parent_span_id=parent, name=name, kind=kind, **times
    )


def test_damaged_file(tmp_path: Path) -> None:
    path = tmp_path / "traces.jsonl"
    whole = line({"clients": [span(1, "", 1)]})
    path.write_bytes(whole + whole[:-20])
    assert [len(spans) for spans in read_traces(path, range(3)).values()] == [1]
    for damaged in (b'{"resourceSpans": 1, "traceId": "0000000000000001"}\n', b"\xff0000000000000001\n"):
        path.write_bytes(damaged)
        assert read_traces(path, range(3)) == {}
    path.unlink()
    assert read_traces(path, range(3)) == {}


def test_hostile_names() -> None:
    spans: list[Traced] = [("clients", span(1, "", 1)), (HOSTILE, span(2, "1", 2))]
    step = LabeledOperation(HOSTILE, HOSTILE, HOSTILE, "ok", 0, 1, invoked_ns=1, completed_ns=9)
    run = RunSummary(Plan(), [], valid_verdict(), [], "", Path())
    drawn = sequence(run, [step], {0: spans})
    assert "<script" not in drawn
    assert figure(drawn)["sent"] == 2
