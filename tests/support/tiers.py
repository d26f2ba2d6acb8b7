"""The tiers of the tests, which `pytest --tier NAME` selects. tests/README.md explains them."""

from __future__ import annotations

from enum import StrEnum

import pytest

COSTLY = ("real", "slow", "needs", "containers", "optional")
"""The markers that keep a test out of the fast tier, unless it is also marked `smoke`."""
FAST_SEEDS = 2
"""How many values of a parameter named `seed` the fast tier tries."""


class Tier(StrEnum):
    FAST = "fast"
    REST = "rest"
    ALL = "all"
    NIGHTLY = "nightly"


current = Tier.ALL
"""The tier of this session. tests/conftest.py sets it before any test module is imported."""


def selected(items: list[pytest.Item], tier: Tier) -> list[pytest.Item]:
    """The tests of a tier. `FAST` and `REST` together do all that `ALL` does, so the property tests are in
    both: the fast tier gives them only a few examples."""
    if tier in (Tier.ALL, Tier.NIGHTLY):
        return items
    fast = _with_few_seeds([item for item in items if _is_cheap(item)])
    if tier is Tier.FAST:
        return fast
    done = {item for item in fast if not _is_property(item)}
    return [item for item in items if item not in done]


def _is_cheap(item: pytest.Item) -> bool:
    markers = {marker.name for marker in item.iter_markers()}
    return "smoke" in markers or markers.isdisjoint(COSTLY)


def _is_property(item: pytest.Item) -> bool:
    return hasattr(getattr(item, "obj", None), "hypothesis")


def _with_few_seeds(items: list[pytest.Item]) -> list[pytest.Item]:
    """Keeps the first `FAST_SEEDS` seeds of each test function, with every value of its other parameters."""
    seeds_of: dict[str, list[object]] = {}
    kept = []
    for item in items:
        parameters = item.callspec.params if hasattr(item, "callspec") else {}
        if "seed" in parameters:
            first = seeds_of.setdefault(item.nodeid.partition("[")[0], [])
            if parameters["seed"] not in first:
                if len(first) == FAST_SEEDS:
                    continue
                first.append(parameters["seed"])
        kept.append(item)
    return kept
