from __future__ import annotations

import pytest
from msgspec.structs import replace

from stormcellar.harness.core.plan.plan import Plan, PlanError, defaults_for, node_names
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.systems.store import Store
from tests.support.containers import events


@pytest.mark.parametrize("count", [1, 2, 5])
@pytest.mark.parametrize("cluster", catalog.places_of(Store()))
def test_assemble_defaults_of_every_cluster(cluster: str, count: int) -> None:
    nodes = node_names(count)
    nodes_file = "hosts" if cluster == "ssh" else ""
    plan = replace(defaults_for(cluster, nodes), cluster=cluster, nodes_file=nodes_file, nodes=nodes)
    pieces = catalog.assemble(plan)
    assert pieces.cluster.name == cluster
    assert {fault.name for fault in pieces.requested} == set(plan.faults)


@pytest.mark.parametrize(
    ("plan", "named"),
    [
        (Plan(workload="poem"), "--workload: there is no 'poem'; allowed: register"),
        (Plan(cluster="moon"), "--cluster is 'moon'; allowed: sim, local"),
        (Plan(cluster="netns", faults=("heat",)), "--faults: the fault 'heat' is unknown"),
        (Plan(nodes=("a",), replication=2), "--replication"),
        (Plan(cluster="local", faults=(), set=("network=lossy",)), "network=lossy is only for --cluster sim"),
    ],
)
def test_assemble_with_impossible_plan(plan: Plan, named: str) -> None:
    with pytest.raises(PlanError, match=named):
        catalog.assemble(plan)


@pytest.mark.parametrize(
    ("level", "fault", "status"),
    [
        ("r=1,w=3", "partition", "invalid"),
        ("r=1,w=3", "membership", "valid"),
        ("quorum", "membership", "invalid"),
    ],
)
def test_stale_read_while_owners_change(level: str, fault: str, status: str) -> None:
    """An owner that was replaced while it was away may serve a minority's reads."""
    workload = catalog.assemble(Plan(workload="counter", level=level, faults=(fault,))).workload
    history = events("0add:3 0add:3= 1read 1read=0 0add:2 0add:2= 1read 1read=5")
    assert workload.checkers()[0].check(history).status.value == status
