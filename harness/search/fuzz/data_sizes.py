"""Chooses the size of the values and the number of preloaded keys for a run of a search.

They are chosen last, and are made to fit the rest of the plan, so a seed's other choices do not depend on
them. Bytes cost time, so most runs get none.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final, NamedTuple

from stormcellar.harness.core.generators.seeded import choice, fork, log_uniform, uniform_int
from stormcellar.harness.core.plan.plan import VALUE_SIZE_MIN, Plan

WITH_DATA_ONE_IN: Final = 8


class DataBudget(NamedTuple):
    """The most that a run may get: the size of a value, and the keys and bytes that are preloaded."""

    size: int
    keys: int
    preloaded_bytes: int


def data_sizes(plan: Plan, budget: DataBudget, fixed: Collection[str], seed: int) -> dict[str, int]:
    """The settings that are not `fixed`, by the field of `Plan`."""
    if uniform_int(fork(seed, "has data"), WITH_DATA_ONE_IN):
        return {}
    chosen = {}
    size_max = min(budget.size, budget.preloaded_bytes // max(1, plan.preload_keys))
    if "value_size" not in fixed and size_max >= VALUE_SIZE_MIN:
        chosen["value_size"] = _up_to(VALUE_SIZE_MIN, size_max, fork(seed, "size"))
    size = chosen.get("value_size", plan.value_size)
    keys_max = min(budget.keys, budget.preloaded_bytes // max(1, size))
    if "preload_keys" not in fixed and keys_max:
        chosen["preload_keys"] = _up_to(1, keys_max, fork(seed, "keys"))
    return chosen


def _up_to(least: int, most: int, seed: int) -> int:
    """Half of the choices are the limit itself, because that is where pages and queues overflow."""
    return choice(fork(seed, "at the limit"), (most, round(log_uniform(seed, least, most))))
