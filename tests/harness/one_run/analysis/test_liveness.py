"""Runs that end with only a majority of the nodes repaired."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from stormcellar.checkers.history import NEMESIS
from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.core.plan.plan import Plan, PlanError, node_names
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.runner.majority import nodes_away
from stormcellar.harness.core.runner.run import execute
from stormcellar.harness.one_run.analysis.analyze import analyze
from stormcellar.harness.one_run.analysis.liveness import judge
from stormcellar.harness.one_run.analysis.summary import RunSummary
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.plan_defaults import complete
from stormcellar.store.core.repair import scrub

SHORT: dict[str, Any] = {
    "cluster": "sim",
    "time_limit_s": 2.0,
    "fault_interval_s": 1.5,
    "seed": 1,
    "rate": 100.0,
}
STUBBORN = {"system": "tests.support.stubborn_store:StubbornStore", "faults": ("kill:majority",)}


def ran(path: Path, **given: Any) -> RunSummary:
    plan = complete(SHORT | {"repair": "majority"} | given, ())
    pieces = catalog.assemble(plan)
    run_dir = RunDir(path)
    run_dir.nodes.mkdir()
    recorded = execute(plan, pieces, run_dir)
    return analyze(plan, pieces.workload, pieces.requested, recorded, run_dir)


def verdicts(path: Path, **given: Any) -> dict[str, Verdict]:
    """By checker."""
    return {part.checker: part for part in ran(path, **given).verdict.parts}


@pytest.mark.slow
@pytest.mark.parametrize("level", ["linearizable", "quorum"])
@pytest.mark.parametrize("fault", ["partition", "kill", "pause", "power", "disk:full", "restart:graceful"])
def test_correct_store_serves_without_minority(tmp_path: Path, fault: str, level: str) -> None:
    found = verdicts(tmp_path, faults=(fault,), level=level, workload="kv")
    assert found["liveness"].details["owed"] > 50
    assert {part.status for part in found.values()} == {Status.VALID}


@pytest.fixture(scope="module")
def stubborn(tmp_path_factory: pytest.TempPathFactory) -> RunSummary:
    return ran(tmp_path_factory.mktemp("stubborn"), **STUBBORN)


@pytest.mark.slow
def test_node_that_waits_for_all_is_found(stubborn: RunSummary) -> None:
    (liveness,) = [part for part in stubborn.verdict.parts if part.checker == "liveness"]
    assert liveness.status is Status.INVALID
    (stuck, *_) = liveness.details["operations"]
    assert stuck["node"] not in liveness.details["away"]
    assert all(f"{node} (killed at" in liveness.summary for node in liveness.details["away"])
    assert "did not answer in time" in liveness.summary


@pytest.mark.slow
def test_nothing_is_owed_by_nodes_without_repair(stubborn: RunSummary) -> None:
    """As in a smaller run, which may lack any fault or healing."""
    workload, requested = catalog.asked_for(stubborn.plan)
    assert judge(stubborn.plan, workload, requested, list(stubborn.history)).status is Status.INVALID
    repair = [op for op in stubborn.history if op.process == NEMESIS and op.f == "start"][-4:-2]
    assert {op.value["target"] for op in repair} == {"majority"}
    without = [op for op in stubborn.history if op not in repair]
    assert judge(stubborn.plan, workload, requested, without).status is Status.VALID


@pytest.mark.slow
@pytest.mark.parametrize("seed", [2, 7])
def test_transactions_go_on_without_minority(tmp_path: Path, seed: int) -> None:
    faults = {"faults": ("kill", "partition"), "fault_interval_s": 0.5, "time_limit_s": 10.0, "rate": 200.0}
    found = verdicts(tmp_path, workload="list-append", set=("network=lossy",), seed=seed, **faults)
    assert found["liveness"].details["owed"] > 50
    assert {part.status for part in found.values()} == {Status.VALID}


@pytest.mark.slow
def test_keys_locked_from_damaged_ones_are_not_owed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("stormcellar.harness.bundled_store.sim.cluster.ROT_ONE_IN", 1)
    # Slow repairs leave some records damaged when a node goes away for good.
    monkeypatch.setattr(scrub, "FIRST_AGAIN_NANOS", scrub.AGAIN_NANOS)
    given = {"faults": ("rot", "kill"), "nodes": node_names(4), "fault_interval_s": 0.5, "concurrency": 10}
    for seed in range(4, 40):  # few runs leave such a lock, but all must be valid
        (tmp_path / str(seed)).mkdir()
        summary = ran(tmp_path / str(seed), workload="list-append", seed=seed, **given)
        assert summary.verdict.status is Status.VALID, seed
        if any(op.error == "locked" and op.time > 7e9 for op in summary.history):
            return
    pytest.fail("no run has left a key locked")


def test_node_that_waits_for_all_recovers_with_all(tmp_path: Path) -> None:
    found = verdicts(tmp_path, repair="all", **STUBBORN)
    assert {part.status for part in found.values()} == {Status.VALID}


@pytest.mark.parametrize(("replication", "minority"), [(7, 3), (5, 2), (3, 1)])
def test_majority_of_copies_and_a_client_remain(replication: int, minority: int) -> None:
    for seed in range(50):
        nodes = node_names(7)
        plan = Plan(nodes=nodes, replication=replication, concurrency=2, repair="majority", seed=seed)
        away = nodes_away(plan)
        assert len(away) == minority
        assert not {"n1", "n2"} <= set(away)


@pytest.mark.parametrize(
    "given",
    [{"repair": "some"}, {"nodes": ("n1", "n2")}, {"faults": ("clock",)}, {"faults": ("kill", "membership")}],
)
def test_majority_that_cannot_be_tested_is_refused(given: dict[str, Any]) -> None:
    with pytest.raises(PlanError, match="--repair"):
        catalog.assemble(complete(SHORT | {"repair": "majority"} | given, ()))
