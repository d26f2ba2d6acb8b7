"""The verdict on a simulated run of any store."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from stormcellar.checkers.verdict import Status, Verdict
from stormcellar.harness.bundled_store.sim.cluster import SimCluster, SimOptions
from stormcellar.harness.bundled_store.sim.host import MakeMachine
from stormcellar.harness.core.interfaces.workload import Workload
from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.core.records.run_dir import RunDir
from stormcellar.harness.core.runner.run import execute
from stormcellar.harness.one_run.analysis.analyze import analyze
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.store.core.node import Node

ORDINARY = SimOptions()


def judged(
    plan: Plan,
    run_dir: Path,
    *,
    make: MakeMachine = Node,
    options: SimOptions = ORDINARY,
    cluster: Callable[..., SimCluster] = SimCluster,
    workload: Workload | None = None,
) -> Verdict:
    """Runs `plan` on nodes made by `make`, with `workload` instead of the plan's if given."""
    run_dir.mkdir(parents=True, exist_ok=True)
    pieces = catalog.assemble(plan)
    nodes = cluster(plan.nodes, plan.replication, plan.seed, options, make)
    pieces = pieces._replace(workload=workload or pieces.workload, cluster=nodes)
    recorded = execute(plan, pieces, RunDir(run_dir))
    assert not recorded.failures, recorded.failures
    return analyze(plan, pieces.workload, pieces.requested, recorded, RunDir(run_dir)).verdict


def judged_conclusively(plan: Plan, run_dir: Path, **options: Any) -> Verdict:
    """The same for a test that must pass with any seed. With some seeds, a short run is vacuous, for example
    because no client happens to read old data after a crash. A longer run then takes its place."""
    for factor in (1, 2, 4, 8):
        shutil.rmtree(run_dir / "run", ignore_errors=True)
        verdict = judged(replace(plan, time_limit_s=factor * plan.time_limit_s), run_dir / "run", **options)
        if verdict.status is not Status.VACUOUS:
            break
    return verdict
