"""Celery's prefork pool and RQ's fork for each job, with a real Redis and workers that die."""

import sys
from pathlib import Path

import pytest
import redis

from stormcellar import Redis, Scenario, Service, eventually, operation, run

pytestmark = [
    pytest.mark.real,
    pytest.mark.slow,
    pytest.mark.needs("linux", "redis-server", "cc"),
    pytest.mark.usefixtures("shared_imports"),
]
PROGRAMS = Path(__file__).parents[2] / "support/programs"
CELERY = [sys.executable, "-m", "celery", "-A", "jobs:app", "worker", "--without-mingle"]
RQ = [sys.executable, "-m", "rq.cli", "worker", "--url", "{queue_url}"]


def connect(node):
    return redis.Redis(node.host, node.port)


class Jobs(Scenario):
    @eventually(within="30s")
    def every_job_is_done(self, node, history):
        done = {number.decode() for number in connect(node).smembers("done")}
        assert {str(job.id) for job in history.ok("submit")} <= done


class CeleryJobs(Jobs):
    @operation
    def submit(self, node, id):
        from celery import Celery

        with Celery(broker=f"redis://{node.address}") as app:
            app.send_task("add", [id])


class RqJobs(Jobs):
    retries = 0

    @operation
    def submit(self, node, id):
        from rq import Queue, Retry

        Queue(connection=connect(node)).enqueue("jobs.add", id, retry=Retry(9) if self.retries else None)


class RetriedRqJobs(RqJobs):
    retries = 9


@pytest.mark.parametrize(
    ("command", "scenario", "reject", "status"),
    [
        pytest.param(CELERY, CeleryJobs, "", "invalid", id="celery"),
        pytest.param(CELERY, CeleryJobs, "1", "valid", id="celery rejects"),
        pytest.param(RQ, RqJobs, "", "invalid", id="rq"),
        pytest.param(RQ, RetriedRqJobs, "", "valid", id="rq retries"),
    ],
)
def test_job_of_dead_worker(command, scenario, reject, status):
    env = {"REDIS_URL": "{queue_url}", "REJECT": reject, "PYTHONPATH": str(PROGRAMS), "C_FORCE_ROOT": "1"}
    service = Service({"worker": command, "queue": Redis()}, env=env)
    options = {"seed": 1, "time_limit": 3, "rate": 5, "shrink": False, "check_determinism": status == "valid"}
    result = run(service, scenario, cluster="sim", faults=["worker"], **options)
    assert result.status == status, result
    assert "worker took effect" in str(result) or status == "invalid"
