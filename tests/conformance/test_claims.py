"""The capabilities that each cluster claims, all of which have scenarios."""

from __future__ import annotations

from pathlib import Path

import pytest

from stormcellar.harness.cluster.hosts.host_providers import OwnLab, listed_hosts
from stormcellar.harness.core.interfaces.cluster import Cluster
from tests.conformance import playing
from tests.conformance.faults import FAULTS
from tests.conformance.in_containers import StoreInContainers
from tests.conformance.on_kubernetes import StoreOnKubernetes
from tests.conformance.scenarios import SCENARIOS
from tests.support.fault_words import CAPABILITIES, NETEM, claims
from tests.support.stage import Scenario

EVERYWHERE = {"Kill", "Stop", "Pause", "Partition", "Distances", "Membership", "Roles"}
CLUSTERS: list[Cluster] = [
    playing.sim(0),
    playing.local(),
    playing.on_hosts(OwnLab()),
    playing.on_hosts(listed_hosts(Path("hosts"))),
    StoreInContainers(),
    StoreOnKubernetes(),
]


def test_capabilities_of_each_cluster() -> None:
    every = set(CAPABILITIES)
    assert {cluster.name: claims(cluster) for cluster in CLUSTERS} == {
        "sim": every - {"Files", "Stress"},
        "local": EVERYWHERE | {"ClientPartition", "Packets", "Stress"},
        "netns": every - {"Rot"},
        "ssh": every - {"Rot"},
        "containers": every - {"Distances", "Files", "Membership", "Power", "Rot", "Stress"},
        "kubernetes": EVERYWHERE - {"Distances", "Membership"} | {"ClientPartition"},
    }


@pytest.mark.parametrize("cluster", CLUSTERS, ids=lambda cluster: cluster.name)
def test_capabilities_have_scenarios(cluster: Cluster) -> None:
    played = playing.claimed((*SCENARIOS, *FAULTS), cluster)
    assert frozenset().union(*(scenario.requires for scenario in played)) - {NETEM} == claims(cluster)
    fewer = playing.one_for_each(played)
    assert frozenset().union(*(scenario.requires for scenario in fewer)) - {NETEM} == claims(cluster)
    assert len(fewer) <= len(CAPABILITIES)


def test_scenario_requirements_from_words() -> None:
    def about(*lines: str) -> set[str]:
        return set(Scenario("some", lines).requires)

    assert about("n1 put k 1 all -> done", "boots n1 -> recorded") == set()
    assert about("n1 put k 1 all -> lost & kill n1 once busy -> effect") == {"Kill"}
    assert about("shape n1 loss=0.1 -> effect", "unshape -> effect") == {"Packets"}
    assert about("shape n1 loss=0.1 delay_ms=5 -> effect") == {"Packets", NETEM}
    assert about("roles owner -> n1", "cut n1 / n2 -> effect") == {"Roles", "Partition"}
