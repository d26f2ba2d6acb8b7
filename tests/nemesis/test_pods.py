from __future__ import annotations

import pytest

from stormcellar.harness.core.interfaces.fault import FaultSpec
from stormcellar.nemesis.pods import PodFault


@pytest.mark.parametrize(
    ("text", "injected"), [("pod", {"pod-delete", "pod-evict", "pod-rollout"}), ("pod:force", {"pod-force"})]
)
def test_force_is_only_by_name(text, injected):
    fault = PodFault(["db-0", "db-1"], FaultSpec.parse(text))
    assert {fault.inject(seed).f for seed in range(50)} == injected
