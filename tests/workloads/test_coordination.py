"""The workloads for the store's client library, in the simulator."""

from __future__ import annotations

import pytest

from stormcellar.checkers.verdict import Status
from stormcellar.harness.bundled_store.node_config import PACE
from stormcellar.harness.bundled_store.sim.cluster import SimOptions
from stormcellar.harness.planning.plan import Plan, node_names
from tests.support.judged import judged
from tests.support.seeds import seeds


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(2))
@pytest.mark.parametrize(
    ("workload", "faults"),
    [
        ("expiry", "packets:delay,pause"),
        ("lock", "packets:delay,pause"),
        ("watch", "kill,partition"),
        ("revisions", "kill,partition"),
    ],
)
def test_promises_hold_under_faults(workload, faults, seed, tmp_path):
    plan = Plan(
        workload=workload,
        nodes=node_names(3),
        faults=tuple(faults.split(",")),
        time_limit_s=4,
        fault_interval_s=1,
        rate=150,
        seed=seed,
    )
    verdict = judged(plan, tmp_path, options=SimOptions(core=PACE))
    assert verdict.status is Status.VALID, verdict
