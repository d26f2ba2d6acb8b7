"""A run is put together once, and none of its rules is ignored."""

import sys

import pytest

from stormcellar import Scenario, Service, invariant, operation
from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.definition import Definition
from stormcellar.harness.one_run.assembly.plan_defaults import complete


class Visits(Scenario):
    @operation
    def visit(self, node): ...

    @invariant
    def holds(self, node): ...


class NoScenario:
    def read(self, key): ...

    def write(self, key, value): ...

    @invariant
    def holds(self, node): ...


def test_cluster_is_built_once(monkeypatch: pytest.MonkeyPatch) -> None:
    definition = Definition(Service({"app": [sys.executable, "app.py", "{port}"]}), workload=Visits)
    plan = complete({"cluster": "local"}, (), definition)
    local, built = catalog.CLUSTERS["local"], []

    def place(*arguments):
        built.append(local.place(*arguments))
        return built[-1]

    monkeypatch.setitem(catalog.CLUSTERS, "local", local._replace(place=place))
    assert [catalog.assemble(plan, definition).cluster] == built


def test_rule_outside_scenario_refused() -> None:
    definition = Definition(Service(NoScenario))
    with pytest.raises(PlanError, match=r"NoScenario\.holds is marked with @invariant"):
        catalog.assemble(complete({"workload": "register"}, (), definition), definition)


@pytest.mark.parametrize(
    ("answer", "given", "message"),
    [
        ({"owns_nodes": False}, {"faults": ("wipe:n3",), "system": "etcd"}, "would damage nodes"),
        ({"owns_nodes": False}, {"faults": (), "set": ("backlog_kib=64",)}, "somebody else runs"),
        ({"shares_data": catalog.always}, {"faults": (), "workload": "dumps"}, "must not reach your own"),
        ({"shares_data": catalog.always}, {"system": "etcd", "workload": "watch"}, "compact"),
    ],
)
def test_guards_follow_the_answers(monkeypatch, answer, given, message):
    plan = complete({"cluster": "local", "system": "redis", **given}, ())
    catalog.assemble(plan)
    monkeypatch.setitem(catalog.CLUSTERS, "local", catalog.CLUSTERS["local"]._replace(**answer))
    with pytest.raises(PlanError, match=message):
        catalog.assemble(plan)


def test_cluster_of_earlier_release(monkeypatch):
    local = catalog.CLUSTERS["local"]
    monkeypatch.setitem(catalog.CLUSTERS, "mine", catalog.Place(*local[:3]))
    plan = complete({"cluster": "mine", "system": "redis", "faults": (), "workload": "dumps"}, ())
    assert catalog.assemble(plan).cluster.nodes == plan.nodes
