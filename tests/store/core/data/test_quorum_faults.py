"""Losses, duplicates, crashes and partitions: acknowledged edits apply exactly once, definite failures
never."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from stormcellar.store.core.messages import Body, ChangeElements, Done, Increment, Put, Updated
from tests.support.data_runs import Outcomes, counter_run, last_write_run, map_run, set_run, siblings_run
from tests.support.random_driver import BUCKETS, RandomDriver, bucket_cluster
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


@pytest.mark.parametrize(
    ("key", "add"),
    [
        ("set/k", ChangeElements("set/k", (b"x",), (), "quorum")),
        ("sib/k", Put("sib/k", b"x", "quorum")),
    ],
)
def test_unconfirmed_edit_is_not_repeated(key: str, add: Body) -> None:
    """A second copy on another replica would bring the value back after a client has removed the first."""
    cluster = bucket_cluster()
    node = cluster.others(key)[0]
    cluster.is_lost = lambda source, peer, message: (
        isinstance(message, Updated) and source == cluster.replicas(key)[0]
    )
    cluster.call(node, add, 2_000)
    assert [name for name in cluster.names if cluster.record(name, key)] == [cluster.replicas(key)[0]]
