"""After a whole drill, an application has the same data, and the consumer of its changes still works.

Each test takes five to fifteen minutes. Put conda-forge's `mysqld` and `mongod` into your PATH."""

from __future__ import annotations

import pytest

from tests.support.command import eventually, result_of
from tests.support.staging import NEEDS, applications, staging

pytestmark = [pytest.mark.real, pytest.mark.slow, pytest.mark.optional, NEEDS]
DRILL_LIMIT_S = 2400
OPTIONS = ("--confirm", "db1,db2,db3", "--recovery-limit", "7m", "--json")
"""A member of Group Replication may wait for five minutes before it tries to rejoin."""
INCIDENTS = {"isolation", "silent-host", "crash", "planned-restart", "hung-server", "flapping"}


def has_exactly(words, orders):
    """A consumer may get a change twice."""
    return set(words.split()) == set(map(str, orders))


@pytest.mark.parametrize(
    "install",
    [
        pytest.param(applications.on_postgresql, marks=pytest.mark.needs("patroni", "etcd")),
        pytest.param(applications.on_mysql, marks=pytest.mark.needs(applications.OF_MYSQL, "mysql")),
        pytest.param(applications.on_mongodb, marks=pytest.mark.needs("mongod")),
        pytest.param(applications.on_redis, marks=pytest.mark.needs("redis-sentinel")),
        pytest.param(applications.on_etcd, marks=pytest.mark.needs("etcd", "etcdctl")),
    ],
)
def test_drill_harms_nothing(tmp_path, install):
    with staging(tmp_path, applications.HOSTS, applications.further_programs()) as lab:
        application = install(lab)

        def await_orders(orders):
            for host in lab.databases:
                eventually(lambda host=host: has_exactly(application.stored(host), orders), every_s=0.5)
            eventually(lambda: has_exactly(application.consumed(), orders), every_s=0.5)

        application.add(range(1, 51))
        await_orders(range(1, 51))
        cluster = ("--nodes-file", "hosts", "--units", application.units, "--url", application.url)
        done = lab.harness("drill", *cluster, *OPTIONS, timeout_s=DRILL_LIMIT_S)
        (tmp_path / "drill.out").write_text(done.stdout + done.stderr)
        await_orders(range(1, 51))
        application.add(range(51, 61))
        await_orders(range(1, 61))
        result = result_of(done)
        assert (result["failures"], result["drill"]["stop"]) == ([], "")
        left_out = [incident["name"] for incident in result["drill"]["left_out"]]
        assert ("second-failure" in left_out) == (install is applications.on_mysql)
        assert {
            row["name"] for row in result["drill"]["incidents"] if row["outcome"] == "played"
        } >= INCIDENTS
