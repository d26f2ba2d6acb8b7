"""The traces of simulated runs, read by OpenTelemetry's own decoder."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import chdir
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import pytest
from opentelemetry.proto_json.trace.v1.trace import Span, TracesData

from stormcellar.checkers.history import OpPair, pair
from stormcellar.harness.core.plan.plan import SETTINGS
from stormcellar.harness.core.records.run_dir import RunDir, start_run_dir
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.harness.one_run.run_plan import run_plan
from stormcellar.harness.statements.traces.recorder import operation_id

CLIENT, PRODUCER = Span.SpanKind.SPAN_KIND_CLIENT, Span.SpanKind.SPAN_KIND_PRODUCER


class Found(NamedTuple):
    service: str
    span: Span


@pytest.fixture(autouse=True)
def in_own_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def run(**given: object) -> RunSummary:
    options = {"seed": 7, "time_limit_s": 2.0, "fault_interval_s": 1.0, "traces": True} | given
    plan = complete(options, ("harness", "run"))
    run_dir, _ = start_run_dir(plan, "register")
    return run_plan(plan, catalog.assemble(plan), run_dir)


def spans(summary: RunSummary) -> list[Found]:
    return list(_spans(RunDir(summary.run_dir).traces))


def _spans(path: Path) -> Iterator[Found]:
    for line in path.read_text().splitlines():
        for part in TracesData.from_json(line).resource_spans:
            [name] = [each.value.string_value for each in part.resource.attributes]
            for scope in part.scope_spans:
                yield from (Found(name, span) for span in scope.spans)


def of(operation: OpPair, found: list[Found]) -> list[Found]:
    end = bytes.fromhex(operation_id(operation.start))
    return [each for each in found if each.span.trace_id.endswith(end)]


def assert_connected(found: list[Found]) -> None:
    """Each span has an id of its own, and a parent in its trace, but for the operation's."""
    ids = [(each.span.trace_id, each.span.span_id) for each in found]
    assert len(set(ids)) == len(ids)
    parents = {(each.span.trace_id, each.span.parent_span_id) for each in found if each.span.parent_span_id}
    assert parents
    assert parents <= set(ids)


@pytest.fixture(scope="module")
def traced(tmp_path_factory: pytest.TempPathFactory) -> RunSummary:
    """The bundled store under faults."""
    with chdir(tmp_path_factory.mktemp("traced")):
        summary = run()
        return replace(summary, run_dir=summary.run_dir.absolute())


@pytest.mark.slow
def test_store_under_faults(traced: RunSummary) -> None:
    assert traced.digest == run(traces=False).digest
    found = spans(traced)
    assert_connected(found)
    written = [each for each in pair(traced.history) if each.f == "write" and each.outcome == "ok"]
    for operation in written:
        disks = {each.service for each in of(operation, found) if each.span.name == "Persist"}
        assert len(disks) >= 2
    assert any(each.span.kind == CLIENT and each.span.status for each in found)


@pytest.mark.slow
def test_same_traces_for_same_seed(traced: RunSummary) -> None:
    first, second = (RunDir(each.run_dir).traces.read_bytes() for each in (traced, run()))
    assert first == second


def test_other_options_give_other_ids() -> None:
    runs = [run(level=level, faults=(), time_limit_s=0.1) for level in ("linearizable", "one")]
    first, second = ({each.span.trace_id for each in spans(summary)} for summary in runs)
    assert first
    assert first.isdisjoint(second)


@pytest.mark.slow
def test_transactions_belong_to_their_operation() -> None:
    found = spans(run(workload="list-append", faults=(), time_limit_s=1.0))
    assert_connected(found)
    assert {"Transact", "Accept", "Persist"} <= {each.span.name for each in found}


@pytest.mark.real
def test_python_programs() -> None:
    given = {
        "cluster": "sim",
        "system": "tests.support.programs:Registers",
        "rate": 50.0,
        "nodes": ("n1", "n2"),
    }
    given |= {"faults": SETTINGS["faults"].parse("partition"), "time_limit_s": 1.0}
    traced = run(**given)
    assert traced.digest == run(**given, traces=False).digest
    found = spans(traced)
    assert_connected(found)
    passed_on = [each for each in pair(traced.history) if each.outcome == "ok" and each.invoke.node == "n2"]
    for operation in passed_on:
        assert {each.service for each in of(operation, found)} == {"clients", "n1", "n2"}


@pytest.mark.real
def test_maelstrom_programs() -> None:
    node = Path(__file__).parents[3] / "support/maelstrom_node.py"
    command = (sys.executable, str(node), "proxy:lin-kv")
    traced = run(
        system="maelstrom", workload="lin-kv", bin=command, nodes=("n1",), faults=(), time_limit_s=1.0
    )
    found = spans(traced)
    assert_connected(found)
    for operation in pair(traced.history):
        sent = [each for each in of(operation, found) if each.span.kind == PRODUCER]
        assert [each.service for each in sorted(sent, key=lambda each: each.span.start_time_unix_nano)] == [
            "clients",
            "n1",
            "lin-kv",
            "n1",
        ]


@pytest.mark.real
def test_real_nodes() -> None:
    traced = run(cluster="local", nodes=("n1", "n2", "n3"), faults=(), min_operations=100, rate=50.0)
    found = spans(traced)
    assert_connected(found)
    late = [each for each in pair(traced.history) if each.f == "write" and each.invoke.time > 1e9]
    assert late
    for operation in late:
        assert len({each.service for each in of(operation, found) if each.span.name == "Persist"}) >= 2
