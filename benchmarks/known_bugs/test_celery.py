"""Celery's worker with its prefork pool, and a real Redis as the broker."""

import importlib
import sys
from contextlib import suppress

from stormcellar import Redis, Scenario, Service, eventually, operation


class Tasks(Scenario):
    def __init__(self):
        self.tasks = importlib.import_module("celery_tasks")  # it needs the node's environment

    @operation
    def submit(self, id):
        self.tasks.record.delay(id)

    @eventually(within="2m")
    def new_tasks_run(self):
        self.tasks.record.delay("last")
        assert self.tasks.redis.sismember("done", "last")


WORKER = [sys.executable, "-m", "celery", "--app", "celery_tasks", "worker", "--concurrency", "1"]
NODES, ENV = {"app": Tasks, "worker": WORKER, "db": Redis()}, {"REDIS_URL": "{db_url}"}


def test_worker_recovers(chaos_run):
    chaos_run(Service(NODES, env=ENV), rate=10)


def test_threads_share_a_task(chaos_run):
    chaos_run(Service(NODES, env=ENV), rate=100, faults=[], forbid_errors=["AttributeError"])


class PreparedTasks(Tasks):
    def __init__(self):
        super().__init__()
        self.tasks.app.finalize()  # which avoids the race of the test above

    @operation
    def submit(self, id):
        with suppress(AttributeError):  # which the sender, too, may raise when it loses Redis
            self.tasks.record.delay(id)


def test_worker_does_not_crash(chaos_run):
    """With a supervisor the run continues after a crash, so that it can be shrunk."""
    service = Service(NODES | {"app": PreparedTasks}, env=ENV, supervised=["worker"])
    chaos_run(service, rate=10, faults=["kill:db"], forbid_errors=["AttributeError"])
