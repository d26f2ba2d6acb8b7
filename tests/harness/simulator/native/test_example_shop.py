"""A default search finds each planted bug of examples/shop, and accepts the correct shop."""

from pathlib import Path

import pytest

from stormcellar import run

pytestmark = [
    pytest.mark.real,
    pytest.mark.slow,
    pytest.mark.needs("linux", "cc", "postgres", "redis-server"),
]
SHOP = Path(__file__).parents[4] / "examples/shop"


def searched(monkeypatch, bug, **options):
    monkeypatch.setenv("SHOP_BUG", bug)
    monkeypatch.syspath_prepend(SHOP)
    results = []

    def chaos_run(service, scenario):
        results.append(run(service, scenario, cluster="sim", seed=1, shrink=False, **options))
        return results[0]

    from test_shop import test_shop

    test_shop(chaos_run)
    return results[0]


@pytest.mark.parametrize(
    ("bug", "rule"),
    [
        ("oversell", "nothing_is_oversold"),
        ("lost", "each_order_is_paid_once"),
        ("double", "each_order_is_paid_once"),
    ],
)
def test_search_finds_planted_bug(monkeypatch, bug, rule):
    result = searched(monkeypatch, bug, runs=30, jobs=1, keep_going=False)
    assert (result.status, result.cause.kinds) == ("invalid", (rule,))


def test_correct_shop_is_valid(monkeypatch):
    result = searched(monkeypatch, "", faults=["kill", "power", "partition", "reset"], time_limit=6, rate=10)
    assert result.valid, result.text
