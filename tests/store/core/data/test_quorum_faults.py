"""Losses, duplicates, crashes and partitions: acknowledged edits apply exactly once, definite failures
never."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from stormcellar.store.core.messages import Done, Increment
from tests.support.data_runs import Outcomes, counter_run, last_write_run, map_run, set_run, siblings_run
from tests.support.random_driver import BUCKETS, RandomDriver
from tests.support.seeds import seeds

SEEDS = seeds(12)


@pytest.mark.slow
@pytest.mark.parametrize("run", [counter_run, siblings_run, set_run, map_run, last_write_run])
def test_acknowledged_edits_apply_once(run: Callable[[int], Outcomes]) -> None:
    outcomes = [how for seed in SEEDS for how in run(seed).values()]
    assert outcomes.count("ok") > len(outcomes) // 3
    assert outcomes.count("info") > 10


@pytest.mark.parametrize("seed", range(10))
def test_repeated_messages_are_no_reason_to_give_up(seed: int) -> None:
    cluster = RandomDriver(seed, 5, loss=0.0, duplicates=0.7, early_timers=0.0, buckets=BUCKETS)
    for number in range(20):
        key, node = f"cnt/{number}", f"n{number % 5 + 1}"
        assert isinstance(cluster.call(node, Increment(key, 1, "quorum"), 5_000), Done)
