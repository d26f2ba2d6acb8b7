"""Registers at `linearizable` while members come and go, nodes die and the network parts, on a network that
also loses and doubles messages; judged as a run of the harness is."""

from __future__ import annotations

from pathlib import Path

import pytest

from stormcellar.checkers.verdict import Status
from stormcellar.harness.bundled_store.node_config import PACE
from stormcellar.harness.bundled_store.sim.cluster import SimOptions
from stormcellar.harness.core.plan.plan import Plan, node_names
from stormcellar.harness.core.world.network import NetworkOptions
from tests.support.judged import judged_conclusively
from tests.support.seeds import seeds

LOSSY = SimOptions(core=PACE, spares=1, network=NetworkOptions(loss_fraction=0.01, duplicate_fraction=0.05))


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(3))
def test_linearizable_during_membership_changes(seed: int, tmp_path: Path) -> None:
    plan = Plan(
        nodes=node_names(4),
        faults=("kill", "membership", "partition"),
        fault_interval_s=1.0,
        time_limit_s=20,
        rate=150,
        seed=seed,
    )
    verdict = judged_conclusively(plan, tmp_path, options=LOSSY)
    assert verdict.status is Status.VALID, verdict.summary  # so each fault took effect, too
