"""The data that a search gives its runs."""

import pytest
from msgspec.structs import replace

from stormcellar.harness.core.plan.plan import Plan
from stormcellar.harness.search.fuzz.data_sizes import DataBudget, data_sizes
from stormcellar.harness.search.fuzz.draw import drawn

BUDGET = DataBudget(size=1000, keys=50, preloaded_bytes=10_000)


def test_few_runs_reach_the_limits():
    chosen = [sizes for seed in range(800) if (sizes := data_sizes(Plan(), BUDGET, (), seed))]
    assert 50 < len(chosen) < 150
    assert max(sizes["value_size"] for sizes in chosen) == BUDGET.size
    assert max(sizes["preload_keys"] for sizes in chosen) == BUDGET.keys
    assert max(sizes["value_size"] * sizes["preload_keys"] for sizes in chosen) == BUDGET.preloaded_bytes


@pytest.mark.slow
@pytest.mark.parametrize("given", [{}, {"system": "etcd", "cluster": "netns", "workload": "register"}])
def test_other_choices_stay(given):
    plans = [drawn(given, seed)[0] for seed in range(30)]
    assert any(plan.value_size and plan.preload_keys for plan in plans)
    none = {"value_size": 0, "preload_keys": 0}
    assert [replace(plan, **none) for plan in plans] == [drawn(given | none, seed)[0] for seed in range(30)]
