"""The store's workloads with the largest values that each allows."""

import pytest

from stormcellar.checkers.verdict import Status
from stormcellar.harness.bundled_store.padding import IN_REGISTERS, VALUES_PER_MESSAGE, value_limits
from stormcellar.harness.bundled_store.sim.disk import SimDisk
from stormcellar.store.core.journal import size_of
from tests.support.simulated_runs import short_plan, verdicts


@pytest.mark.slow
@pytest.mark.parametrize(
    ("workload", "level"),
    [("kv", "quorum"), *[(name, "linearizable") for name in (*VALUES_PER_MESSAGE, *IN_REGISTERS)]],
)
def test_largest_values_are_stored(workload, level, monkeypatch):
    sizes, persist = [], SimDisk.persist

    def noting(disk, effect):
        sizes.append(size_of(effect.record))
        persist(disk, effect)

    monkeypatch.setattr(SimDisk, "persist", noting)
    given = {"workload": workload, "level": level, "rate": 5.0, "time_limit_s": 8.0, "op_timeout_s": 5.0}
    size = value_limits(short_plan(**given)).size_max
    verdict = verdicts(**given, value_size=size)["run"]
    assert verdict.status is Status.VALID, verdict.summary
    assert max(sizes) >= size
