"""Correct services pass. The nightly tier gives each a default search of 100 runs."""

import pytest

from stormcellar import run
from tests.support import tiers
from tests.support.correct_services.scenarios import orders, reports, wallet
from tests.support.seeds import seeds

pytestmark = [
    pytest.mark.real,
    pytest.mark.slow,
    pytest.mark.needs("linux", "cc", "postgres", "redis-server"),
]


@pytest.mark.parametrize(
    ("make", "faults"),
    [(orders, ["power", "reset"]), (wallet, ["clock", "strobe", "drift"]), (reports, ["kill:broker"])],
)
@pytest.mark.parametrize("seed", [1, 2])
def test_correct_service_passes(make, faults, seed):
    if tiers.current is tiers.Tier.NIGHTLY and seed == 1:
        result = run(*make(), cluster="sim", seed=seeds(1)[0], runs=100)
        assert result.valid, result.text
    result = run(*make(), cluster="sim", seed=seed, faults=faults, time_limit=3, rate=10)
    assert result.valid, result.text
