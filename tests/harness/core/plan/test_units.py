"""`--units`, and the cluster that it implies."""

from __future__ import annotations

import pytest

from stormcellar.harness.core.plan.plan import PlanError
from stormcellar.harness.core.plan.units import database_hosts, units_by_host
from stormcellar.harness.one_run.assembly import catalog
from stormcellar.harness.one_run.assembly.plan_defaults import complete

HOSTS = ("db1", "db2", "w1")


def test_host_with_other_units():
    units = ("patroni", "etcd", "w1=etcd", "db2=patroni+pgbouncer")
    assert units_by_host(units, HOSTS) == {
        "db1": ("patroni", "etcd"),
        "db2": ("patroni", "pgbouncer"),
        "w1": ("etcd",),
    }
    assert database_hosts(units, HOSTS) == ("db1", "db2")


@pytest.mark.parametrize("units", ["a*", "-a", "a,a", "a,w2=b", "a,w1=b,w1=c", "w1=a", "a,w1=", "a b"])
def test_wrong_units(units):
    with pytest.raises(PlanError, match="--units"):
        units_by_host(units.split(","), HOSTS)


@pytest.mark.parametrize(
    "given",
    [
        {"faults": (fault,)}
        for fault in ("clock", "disk", "power", "files", "wipe", "replace", "upgrade", "stress")
    ]
    + [{"workload": "dumps"}, {"namespaces": 5}, {"faults": ("program:pause=other",)}, {"cluster": "ssh"}],
)
def test_harm_is_refused(given, tmp_path):
    (tmp_path / "hosts").write_text("".join([f"root@127.0.0.{n} name=db{n}\n" for n in range(1, 5)]))
    usual = {"system": "redis", "units": ("redis",), "nodes_file": str(tmp_path / "hosts")}
    assert catalog.assemble(complete(usual, ())).cluster.nodes == ("db1", "db2", "db3", "db4")
    with pytest.raises(PlanError):
        catalog.assemble(complete({**usual, **given}, ()))
