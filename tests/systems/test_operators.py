"""Correct servers stay valid while their operators work, at the settings and behaviours of a search."""

import pytest

from tests.support.command import call_harness, part, result_of

pytestmark = [pytest.mark.real, pytest.mark.slow]


def verdicts(folder, options, *checkers):
    brief = "--cluster local --time-limit 4 --fault-interval 1 --rate 60 --concurrency 4 --seed 1 --json"
    result = result_of(call_harness(folder, "run", *options.split(), *brief.split()))
    return {part(result, checker)["status"] for checker in ("faults", *checkers)}


@pytest.mark.needs("linux", "pg_ctlcluster", "pip install psycopg")
def test_postgresql_checkpoints_and_vacuums(tmp_path):
    options = (
        "--system postgresql --set isolation=serializable --nodes 2 --workload list-append "
        "--behaviours savepoints,locked-reads,plain-updates,read-only --faults checkpoint,vacuum,vacuum-full"
    )
    assert verdicts(tmp_path, options, "isolation") == {"valid"}


@pytest.mark.needs("linux", "redis-server", "redis-sentinel", "pip install redis")
def test_redis_rewrites_its_log(tmp_path):
    options = (
        "--system redis --set appendfsync=always --nodes 1 --workload register --faults rewrite-log,kill"
    )
    assert verdicts(tmp_path, options, "linearizable") == {"valid"}


@pytest.mark.needs("linux", "pip install pysyncobj")
def test_pysyncobj_compacts_and_hands_over(tmp_path):
    options = (
        "--system pysyncobj --set batch_bytes=256 --set election_ms=200 "
        "--faults compact-log,transfer-leadership"
    )
    assert verdicts(tmp_path, options, "set") == {"valid"}


@pytest.mark.needs("linux", "redis-server", "redis-sentinel", "pip install redis")
def test_redis_compares_large_replicas(tmp_path):
    options = "--system redis --set wait=-1 --set backlog_kib=16 --behaviours large-values --faults save"
    assert verdicts(tmp_path, options, "set", "copies") == {"valid"}
