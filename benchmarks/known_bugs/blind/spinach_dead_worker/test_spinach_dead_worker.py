"""A retryable job of Spinach either succeeds or is reported to the handler of failures."""

import sys
from pathlib import Path

from redis import Redis as Connection
from spinach import Engine, RedisBroker

from stormcellar import Redis, Scenario, Service, eventually, operation


class Exports(Scenario):
    def __init__(self, db_url):
        self.redis = Connection.from_url(db_url, socket_timeout=2)
        self.engine = Engine(RedisBroker(self.redis))
        self.engine.task(lambda id: None, name="export", max_retries=1)  # the worker has the code

    @operation
    def export(self, id):
        self.engine.schedule("export", id)

    @eventually(within="70m")  # a worker counts as dead after 30 minutes, and a job has two attempts
    def each_export_is_done_or_failed(self, history):
        ended = self.redis.hgetall("exports")
        for export in history.ok("export"):
            assert export.id.encode() in ended, export


def test_each_job_ends(chaos_run):
    service = Service(
        {"app": Exports, "worker": [sys.executable, "worker.py"], "db": Redis()},
        env={"REDIS_URL": "{db_url}"},
        supervised=["app", "worker"],
        cwd=Path(__file__).parent,
    )
    # Spinach's manual requires synchronized clocks.
    chaos_run(service, skip_faults=["clock", "strobe"])
