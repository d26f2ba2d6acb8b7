"""`--stop-on-violation` for workloads whose checkers need a whole history."""

from __future__ import annotations

from pathlib import Path

import pytest

from stormcellar.checkers.history import Op
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.one_run.analysis import stopping
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.run_plan import prepare
from tests.support.command import call_harness, result_of
from tests.support.stores import WORKLOADS


def adds_and_reads(count: int, lost: int | None = None) -> list[Op]:
    events = []
    for element in range(count):
        seen = [each for each in range(element + 1) if each != lost]
        for f, asked, answer in (("add", element, element), ("read", None, seen)):
            for kind, value in (("invoke", asked), ("ok", answer)):
                events.append(
                    Op(index=len(events), time=len(events), process=0, type=kind, f=f, key="s", value=value)
                )  # type: ignore[arg-type]
    return events


@pytest.mark.parametrize("lost", [None, 70])
def test_only_lossy_set_is_stopped(lost: int | None) -> None:
    plan = Plan(workload="set-full", stop_on_violation=True)
    watcher = stopping.with_watcher(plan, catalog.assemble(plan)).watcher
    assert watcher is not None
    assert any(watcher.feed(op) for op in adds_and_reads(120, lost)) == (lost is not None)


@pytest.mark.parametrize("workload", WORKLOADS)
def test_every_workload_takes_the_option(workload: str) -> None:
    plan = Plan(workload=workload, stop_on_violation=True)
    assert stopping.can_stop_early(plan, prepare(plan).workload)


@pytest.mark.slow
def test_simulated_transactions_are_stopped(tmp_path: Path) -> None:
    words = "run --workload list-append --level one --expect serializable --time-limit 8h --seed 1"
    result = result_of(call_harness(tmp_path, *words.split(), "--stop-on-violation", "--json"))
    assert result["status"] == "invalid"
    assert result["interrupted_s"] is not None
