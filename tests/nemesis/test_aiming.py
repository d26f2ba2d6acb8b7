"""Injections prefer nodes on which they can take effect."""

from __future__ import annotations

from collections.abc import Collection
from itertools import permutations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stormcellar.checkers.history import Op
from stormcellar.harness.core.interfaces.cluster import NodeState
from stormcellar.nemesis.base import nemesis_op
from stormcellar.nemesis.partition import SHAPES
from stormcellar.nemesis.targets import SIZES
from tests.nemesis.test_faults import FIVE, Recording, invoke

seeds = st.integers(min_value=0, max_value=2**64 - 1)


class Partly(Recording):
    """A cluster in which only some nodes run."""

    def __init__(self, **others: NodeState) -> None:
        super().__init__()
        self._others = others

    def states(self) -> dict[str, NodeState]:
        return dict.fromkeys(FIVE, "up") | self._others


class Chatty(Partly):
    def __init__(self, links: Collection[tuple[str, str]], **others: NodeState) -> None:
        super().__init__(**others)
        self._links = links

    def talking(self) -> Collection[tuple[str, str]]:
        return self._links


def struck(cluster: Recording, f: str, target: str, seed: int) -> Op:
    return invoke(nemesis_op(f, {"target": target, "seed": seed}), cluster)


@given(seeds, st.sampled_from(["pause", "kill", "disk-full", "stress-cpu", "cut-clients", "packets"]))
def test_size_takes_running_nodes_first(seed: int, f: str) -> None:
    cluster = Partly(n1="down", n4="down")
    for size in ("one", "minority", "majority"):
        done = struck(cluster, f, size, seed)
        assert set(done.value["nodes"]) <= {"n2", "n3", "n5"}
        assert len(done.value["nodes"]) == SIZES[size](5)
        assert struck(cluster, f, size, seed) == done


@given(seeds)
def test_size_with_few_running_nodes(seed: int) -> None:
    nodes = struck(Partly(n1="down", n2="down", n4="down"), "pause", "majority", seed).value["nodes"]
    assert len(nodes) == 3
    assert {"n3", "n5"} < set(nodes)


def test_paused_node_can_be_killed() -> None:
    cluster = Partly(n1="paused", n2="down", n3="down", n4="down")
    killed = {struck(cluster, "kill", "one", seed).value["nodes"][0] for seed in range(40)}
    assert killed == {"n1", "n5"}
    paused = {struck(cluster, "pause", "one", seed).value["nodes"][0] for seed in range(40)}
    assert paused == {"n5"}


def test_named_target_that_is_down() -> None:
    cluster = Partly(n1="down")
    invoke(nemesis_op("pause", {"target": "n1", "nodes": ["n1"]}), cluster)
    assert cluster.told == [("pause", ("n1",))]


def separated(cluster: Recording, shape: str, seed: int) -> set[tuple[str, str]]:
    """The cut links, as (source, target)."""
    drawn = nemesis_op("partition", {"target": shape, "seed": seed})
    grudge = invoke(drawn, cluster, (f"partition:{shape}",)).value["grudge"]
    return {(unheard, node) for node, refused in grudge.items() for unheard in refused}


@given(seeds, st.sampled_from([*SHAPES, "isolate@one", "isolate@minority", "isolate@majority"]))
def test_partition_separates_running_nodes(seed: int, shape: str) -> None:
    cluster = Partly(n1="down", n3="paused", n4="down")
    assert separated(cluster, shape, seed) & {("n2", "n5"), ("n5", "n2")}


@given(seeds, st.sampled_from(sorted(SHAPES)))
def test_partition_separates_nodes_that_talk(seed: int, shape: str) -> None:
    cluster = Chatty({("n1", "n2"), ("n4", "n3")}, n4="down")
    assert ("n1", "n2") in separated(cluster, shape, seed)


@pytest.mark.parametrize("cluster", [Partly(**dict.fromkeys(FIVE, "down")), Chatty(set())])
def test_partition_without_traffic(cluster: Recording) -> None:
    assert separated(cluster, "halves", 1) <= set(permutations(FIVE, 2))
    assert [what for what, _ in cluster.told] == ["cut"]
